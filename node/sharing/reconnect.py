"""Coming again: how a guest and a desktop agree on it, and how he is let in by it later. Both talk at a door beside the desktop.

    `again` is typed     guest ── A entry ──→ host      guest ── H agreement's name ──→ host      a later session
                               ←─ T record ──                 ←─ T session, nonce ─────
                               ── C signed ──→                ── C signed by the entry's key ──→
                               ←─ W ─────────                 ←─ W an invitation ──────

What is let in by an agreement gets an invitation of that session, and goes on like every other guest. Who recorded his words can
repeat them to nobody: each nonce is asked once.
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
from node.console import moment
from node.exits import CheckFailedError, UnavailableError
from node.sharing.desktop import HELLO_S
from node.sharing.guests import GuestRefusedError
from node.sharing.invitation import Invitation, read
from node.sharing.protocol import GUEST_BYTES_MAX, BadMessageError, DeskMessage, DeskMessages, Said
from node.sharing.reconnect_grants import (
    CHECK_INTERVAL_S,
    DAY_MS,
    JOINED_MAX,
    Agreements,
    GuestAgreement,
    SignedAgreement,
    joined,
)
from pipeline.proofs.manifest import Opening, Role

ENTRY: Final = "entry"
"""The domain in which a guest shows that he has both halves of the key."""
NONCE_BYTES: Final = 32
ASK_ANOTHER: Final = "ask the desktop's owner for an invitation"
ENDED: Final = f"the owner of the desktop has ended this agreement: {ASK_ANOTHER}"
Sign = Callable[[GuestAgreement], Awaitable[bytes]]
"""Has this node sign an agreement in which it takes part."""


class Door:
    """Where a session's owner and its guests agree on a next time, and where those of earlier sessions come in."""

    def __init__(
        self,
        opening: Opening,
        agreements: Agreements,
        sign: Sign,
        invite: Callable[[Role], Invitation],
        now: Callable[[], Millis],
        told: Callable[..., None],
    ) -> None:
        """`told` hears what happens, as that of a desktop does."""
        self._opening, self._agreements, self._sign, self._invite = opening, agreements, sign, invite
        self._now, self._told = now, told
        self._offers = dict[NodeId, tuple[Role, Millis]]()
        self.refused_guest: Callable[[], None] = lambda: None
        """Hears of each who was not let in."""
        self.reserve: Callable[[bytes, NodeId], None] = lambda _secret, _node: None
        """Ties an invitation to a node, so that ending that node's visit also revokes an invitation not used yet."""
        self._admitted = dict[Digest, NodeId]()
        """The guest of each agreement that was used to enter this session."""

    def offer(self, guest: NodeId, role: Role, days: int) -> Millis:
        """Let a guest's node agree to this, once; until when he may come."""
        until = Millis(self._now() + days * DAY_MS)
        self._offers[guest] = role, until
        return until

    async def watch(self, end: Callable[[NodeId], Awaitable[None]]) -> None:
        """Call `end` for each guest who entered by an agreement that has since been ended or expired, until cancelled."""
        while True:
            await trio.sleep(CHECK_INTERVAL_S)
            for name in [name for name in self._admitted if not self._agreements.is_valid(name, self._now())]:
                node = self._admitted.pop(name)
                self._offers.pop(node, None)
                await end(node)

    async def serve(self, node: NodeId, stream: trio.abc.Stream) -> None:
        """One who comes to the door; his node is proven."""
        said = DeskMessages(stream.receive_some, GUEST_BYTES_MAX)
        async with stream:
            with suppress(BadMessageError, trio.BrokenResourceError, StopAsyncIteration):
                try:
                    with trio.fail_after(HELLO_S):
                        first = await anext(said)
                        if first.kind is Said.ASK:
                            await self._agree(node, first.content, said, stream)
                        elif first.kind is Said.HELLO:
                            await self._let_in(node, first.content, said, stream)
                except (GuestRefusedError, trio.TooSlowError) as error:
                    self.refused_guest()
                    await stream.send_all(DeskMessage(Said.NO, json.dumps(str(error)).encode()).pack())

    async def _agree(self, node: NodeId, entry: bytes, said: DeskMessages, stream: trio.abc.Stream) -> None:
        if len(entry) != 32 or (offer := self._offers.pop(node, None)) is None:
            raise GuestRefusedError("the owner of the desktop has not asked you to come again")
        of, (role, until) = self._opening, offer
        agreement = GuestAgreement(of.network, of.identity, node, of.session, of.policy, role, entry, until)
        ours = SignedAgreement(agreement, await self._sign(agreement), bytes(64))
        await stream.send_all(DeskMessage(Said.TERMS, pack(ours)).pack())
        signature = await said.expect(Said.CONSENT)
        if not agreement.is_signed(node, signature):
            raise GuestRefusedError("your node has not signed the agreement")
        self._agreements.keep(replace(ours, guest=signature), self._now())
        self._told("agreement", node=node.hex(), agreement=agreement.name.hex(), until=until)
        await stream.send_all(DeskMessage(Said.WELCOME, b"").pack())

    async def _let_in(self, node: NodeId, name: bytes, said: DeskMessages, stream: trio.abc.Stream) -> None:
        kept = self._holds(node, name)
        agreement = kept.agreement
        question = self._opening.session + secrets.token_bytes(NONCE_BYTES)
        await stream.send_all(DeskMessage(Said.TERMS, question).pack())
        answer = await said.expect(Said.CONSENT)
        if not verify(agreement.entry, answer, ENTRY, agreement.network, name + question):
            raise GuestRefusedError(
                "the phrase or the key of your node is not that of the agreement: type the phrase again"
            )
        kept = self._holds(node, name)  # the guest can take long to answer
        counts = joined(kept.joined, self._opening.session, self._now())
        if isinstance(counts, int):
            raise GuestRefusedError(
                f"you have come to {JOINED_MAX} sessions within 24 hours: come after {moment(counts)}, or {ASK_ANOTHER}"
            )
        if not self._agreements.update(replace(kept, joined=counts), self._now()):
            raise GuestRefusedError(ENDED)
        self._told("again", node=node.hex(), agreement=name.hex())
        invitation = self._invite(agreement.role)
        self.reserve(invitation.secret, node)
        self._admitted[agreement.name] = node
        await stream.send_all(DeskMessage(Said.WELCOME, invitation.text().encode()).pack())

    def _holds(self, node: NodeId, name: bytes) -> SignedAgreement:
        """The agreement of that name, if it lets this node into this session; raises NotLetIn."""
        kept = self._agreements.get(name)
        if kept is None or (kept.agreement.host, kept.agreement.guest) != (self._opening.identity, node):
            raise GuestRefusedError(ENDED)
        agreement = kept.agreement
        if self._now() > agreement.until:
            raise GuestRefusedError(f"this agreement ended on {moment(agreement.until)}: {ASK_ANOTHER}")
        if agreement.policy != self._opening.policy:
            raise GuestRefusedError(
                f"what guests may do is not what it was when you agreed to come again: {ASK_ANOTHER}"
            )
        return kept


async def agree(stream: trio.abc.Stream, host: NodeId, entry: bytes, key: bytes, sign: Sign) -> SignedAgreement:
    """The guest's side of an agreement, signed by both; raises Refuted with what the host says, Unavailable."""
    said = await _ask(stream, Said.ASK, entry)
    try:
        offered = unpack(SignedAgreement, await _answer(said, Said.TERMS))
    except MalformedError as error:
        raise UnavailableError("the desktop runs a newer program: update this one") from error
    agreement = offered.agreement
    if (agreement.host, agreement.entry) != (host, entry) or not agreement.is_signed(host, offered.host):
        raise UnavailableError("the desktop's node has not signed what was agreed")
    signature = await sign(agreement)
    await stream.send_all(DeskMessage(Said.CONSENT, signature).pack())
    await _answer(said, Said.WELCOME)
    return replace(offered, guest=signature, key=key)


async def come_again(stream: trio.abc.Stream, agreement: GuestAgreement, pair: KeyPair) -> Invitation:
    """The invitation that an agreement is worth now; raises Refuted with what the host says, Unavailable."""
    said = await _ask(stream, Said.HELLO, agreement.name)
    question = await _answer(said, Said.TERMS)
    answer = pair.sign(ENTRY, agreement.network, agreement.name + question)
    await stream.send_all(DeskMessage(Said.CONSENT, answer).pack())
    return read((await _answer(said, Said.WELCOME)).decode(errors="replace"))


async def _ask(stream: trio.abc.Stream, kind: Said, content: bytes) -> DeskMessages:
    await stream.send_all(DeskMessage(kind, content).pack())
    return DeskMessages(stream.receive_some, GUEST_BYTES_MAX)


async def _answer(said: DeskMessages, kind: Said) -> bytes:
    """What the host answers, unless that is no; raises Refuted, Unavailable."""
    try:
        message = await anext(said)
    except (StopAsyncIteration, BadMessageError, trio.BrokenResourceError) as error:
        raise UnavailableError("the line to the desktop broke: try again") from error
    with suppress(ValueError, RecursionError):
        if message.kind is Said.NO:
            raise CheckFailedError(str(json.loads(message.content)))
    if message.kind is not kind:
        raise UnavailableError("the desktop runs another program than this one: update both")
    return message.content
