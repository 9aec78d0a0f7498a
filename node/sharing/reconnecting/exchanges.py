"""Creating and using reconnect agreements (grants), which let a guest join later sessions without an invitation.

Both exchanges use a separate socket next to the desktop's:

    the owner types `again`              a later session
    guest ── A entry key ──→ host        guest ── H agreement's name ──────────→ host
          ←─ T record ──────                   ←─ T session, nonce ─────────────
          ── C signature ──→                   ── C signed by the entry key ───→
          ←─ W ─────────────                   ←─ W an invitation ──────────────

A guest who is admitted by an agreement receives an invitation to that session, and continues like any other guest. The
exchange cannot be replayed, because each nonce is used once.
"""

import json
import secrets
from collections.abc import Awaitable, Callable
from contextlib import suppress
from dataclasses import replace
from typing import Final

import trio

from consensus.encoding import MalformedError
from consensus.ids import Digest, Millis, NodeId
from consensus.records import pack, unpack
from consensus.signing import KeyPair, verify
from consensus.time_units import DAY_MS
from node.exits import CheckFailedError, UnavailableError
from node.sharing.connections.entrance import HELLO_S
from node.sharing.connections.guests import GuestRefusedError
from node.sharing.invitation import Invitation, read
from node.sharing.protocol import (
    GUEST_BYTES_MAX,
    BadMessageError,
    SharingMessage,
    SharingMessageKind,
    SharingMessageReader,
)
from node.sharing.reconnecting.agreements import (
    CHECK_INTERVAL_S,
    JOINED_MAX,
    Agreements,
    GuestAgreement,
    SignedAgreement,
    count_join,
)
from node.text.console import format_time
from pipeline.proofs.manifest import Opening, Role

ENTRY: Final = "entry"
"""The signature domain in which a guest proves possession of both the phrase and the node's half of the key."""
NONCE_BYTES: Final = 32
ASK_ANOTHER: Final = "ask the desktop's owner for an invitation"
ENDED: Final = f"the owner of the desktop has revoked this grant: {ASK_ANOTHER}"
Sign = Callable[[GuestAgreement], Awaitable[bytes]]
"""Signs an agreement to which this node is a party, with the node's key."""


class ReconnectEndpoint:
    """The host's endpoint for creating reconnect agreements and for admitting guests who have one."""

    def __init__(
        self,
        opening: Opening,
        agreements: Agreements,
        sign: Sign,
        invite: Callable[[Role, NodeId], Invitation],
        now: Callable[[], Millis],
        audit: Callable[..., None],
        *,
        on_refused: Callable[[], None] = lambda: None,
    ) -> None:
        """Create the endpoint. `invite` creates an invitation that only one node can use."""
        self._opening = opening
        self._agreements = agreements
        self._sign = sign
        self._invite = invite
        self._now = now
        self._audit = audit
        self._offers = dict[NodeId, tuple[Role, Millis]]()
        self._on_refused = on_refused
        self._admitted = dict[Digest, NodeId]()
        """The guest of each agreement that was used to enter this session."""
        self._was_used = trio.Event()

    def offer(self, guest: NodeId, role: Role, days: int) -> Millis:
        """Offer a guest an agreement to join later sessions without an invitation. Return its expiry time."""
        until = Millis(self._now() + days * DAY_MS)
        self._offers[guest] = role, until
        return until

    async def watch(self, end: Callable[[NodeId], Awaitable[None]]) -> None:
        """Call `end` for each guest who entered by an agreement that has since ended or expired, until cancelled."""
        await self._was_used.wait()
        while True:
            await trio.sleep(CHECK_INTERVAL_S)
            for name in [name for name in self._admitted if not self._agreements.is_valid(name, self._now())]:
                node = self._admitted.pop(name)
                self._offers.pop(node, None)
                await end(node)

    async def serve(self, node: NodeId, stream: trio.abc.Stream) -> None:
        """Serve one stream from an authenticated node."""
        reader = SharingMessageReader(stream.receive_some, GUEST_BYTES_MAX)
        async with stream:
            with suppress(BadMessageError, trio.BrokenResourceError, StopAsyncIteration):
                try:
                    with trio.fail_after(HELLO_S):
                        first = await anext(reader)
                        if first.kind is SharingMessageKind.ASK:
                            await self._agree(node, first.content, reader, stream)
                        elif first.kind is SharingMessageKind.HELLO:
                            await self._admit(node, first.content, reader, stream)
                except (GuestRefusedError, trio.TooSlowError) as error:
                    self._on_refused()
                    await stream.send_all(SharingMessage(SharingMessageKind.NO, json.dumps(str(error)).encode()).pack())

    async def _agree(self, node: NodeId, entry: bytes, reader: SharingMessageReader, stream: trio.abc.Stream) -> None:
        if len(entry) != 32 or (offer := self._offers.pop(node, None)) is None:
            raise GuestRefusedError("the owner of the desktop has not offered you a grant to reconnect")
        of = self._opening
        (role, until) = offer
        agreement = GuestAgreement(of.network, of.identity, node, of.session, of.policy, role, entry, until)
        ours = SignedAgreement(agreement, await self._sign(agreement), bytes(64))
        await stream.send_all(SharingMessage(SharingMessageKind.TERMS, pack(ours)).pack())
        signature = await reader.expect(SharingMessageKind.CONSENT)
        if not agreement.is_signed(node, signature):
            raise GuestRefusedError("your node has not signed the grant")
        self._agreements.save(replace(ours, guest=signature), self._now())
        self._audit("agreement", node=node.hex(), agreement=agreement.name.hex(), until=until)
        await stream.send_all(SharingMessage(SharingMessageKind.WELCOME, b"").pack())

    async def _admit(self, node: NodeId, name: bytes, reader: SharingMessageReader, stream: trio.abc.Stream) -> None:
        kept = self._valid_agreement(node, name)
        agreement = kept.agreement
        question = self._opening.session + secrets.token_bytes(NONCE_BYTES)
        await stream.send_all(SharingMessage(SharingMessageKind.TERMS, question).pack())
        answer = await reader.expect(SharingMessageKind.CONSENT)
        if not verify(agreement.entry, answer, ENTRY, agreement.network, name + question):
            raise GuestRefusedError("the phrase or your node's key does not match the grant: type the phrase again")
        kept = self._valid_agreement(node, name)  # the guest can take long to answer
        counts = count_join(kept.joined, self._opening.session, self._now())
        if isinstance(counts, int):
            raise GuestRefusedError(
                f"you have joined {JOINED_MAX} sessions within 24 hours: try again after {format_time(counts)}, "
                f"or {ASK_ANOTHER}"
            )
        if not self._agreements.update(replace(kept, joined=counts), self._now()):
            raise GuestRefusedError(ENDED)
        self._audit("again", node=node.hex(), agreement=name.hex())
        invitation = self._invite(agreement.role, node)
        self._admitted[agreement.name] = node
        self._was_used.set()
        await stream.send_all(SharingMessage(SharingMessageKind.WELCOME, invitation.text().encode()).pack())

    def _valid_agreement(self, node: NodeId, name: bytes) -> SignedAgreement:
        """Return the named agreement if it admits this node to this session. Raises GuestRefusedError otherwise."""
        kept = self._agreements.get(name)
        if kept is None or (kept.agreement.host, kept.agreement.guest) != (self._opening.identity, node):
            raise GuestRefusedError(ENDED)
        agreement = kept.agreement
        if self._now() > agreement.until:
            raise GuestRefusedError(f"this grant expired on {format_time(agreement.until)}: {ASK_ANOTHER}")
        if agreement.policy != self._opening.policy:
            raise GuestRefusedError(f"the desktop's policy has changed since this grant was issued: {ASK_ANOTHER}")
        return kept


async def agree(stream: trio.abc.Stream, host: NodeId, entry: bytes, key: bytes, sign: Sign) -> SignedAgreement:
    """Accept the owner's offer of a reconnect agreement, and return it with both nodes' signatures.

    Raises CheckFailedError with the host's reason for refusing, or UnavailableError.
    """
    reader = await _send_request(stream, SharingMessageKind.ASK, entry)
    try:
        offered = unpack(SignedAgreement, await _read_response(reader, SharingMessageKind.TERMS))
    except MalformedError as error:
        raise UnavailableError("the desktop runs a newer version of Lucid: update yours") from error
    agreement = offered.agreement
    if (agreement.host, agreement.entry) != (host, entry) or not agreement.is_signed(host, offered.host):
        raise UnavailableError("the desktop's node has not signed the grant")
    signature = await sign(agreement)
    await stream.send_all(SharingMessage(SharingMessageKind.CONSENT, signature).pack())
    await _read_response(reader, SharingMessageKind.WELCOME)
    return replace(offered, guest=signature, key=key)


async def redeem_agreement(stream: trio.abc.Stream, agreement: GuestAgreement, pair: KeyPair) -> Invitation:
    """Present a stored reconnect agreement to a desktop, and obtain an invitation to its current session.

    Raises CheckFailedError with the host's reason for refusing, or UnavailableError.
    """
    reader = await _send_request(stream, SharingMessageKind.HELLO, agreement.name)
    question = await _read_response(reader, SharingMessageKind.TERMS)
    answer = pair.sign(ENTRY, agreement.network, agreement.name + question)
    await stream.send_all(SharingMessage(SharingMessageKind.CONSENT, answer).pack())
    return read((await _read_response(reader, SharingMessageKind.WELCOME)).decode(errors="replace"))


async def _send_request(stream: trio.abc.Stream, kind: SharingMessageKind, content: bytes) -> SharingMessageReader:
    await stream.send_all(SharingMessage(kind, content).pack())
    return SharingMessageReader(stream.receive_some, GUEST_BYTES_MAX)


async def _read_response(reader: SharingMessageReader, kind: SharingMessageKind) -> bytes:
    """Return the content of the host's response. Raises CheckFailedError for a refusal, or UnavailableError."""
    try:
        message = await anext(reader)
    except (StopAsyncIteration, BadMessageError, trio.BrokenResourceError) as error:
        raise UnavailableError("the connection to the desktop was lost: try again") from error
    with suppress(ValueError, RecursionError):
        if message.kind is SharingMessageKind.NO:
            raise CheckFailedError(str(json.loads(message.content)))
    if message.kind is not kind:
        raise UnavailableError("the desktop runs an incompatible version of Lucid: update both sides")
    return message.content
