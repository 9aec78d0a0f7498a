"""The handshake that starts every connection through a link, without I/O. It does what Noise does between daemons.

    guest ── secret, key, commitment ───────────────────────────→ owner
          ←─ owner, session, nonce, challenge, signature, token ──
          ── signature, the value that it committed to ──────────→

Someone who has only the address learns nothing about the owner. The verification code depends on one random value from
each side, and each is fixed before the other is known. An intermediary therefore cannot search for keys that give both
sides the same code, and has one chance in a million. Source: RFC 6189 §4.4.1.1 (ZRTP's hash commitment).
"""

import json
import secrets
from collections.abc import Callable
from contextlib import suppress
from dataclasses import dataclass
from typing import Final, NamedTuple

from blake3 import blake3

from consensus.ids import NO_NETWORK, Network, NodeId, SessionId
from consensus.signing import KeyPair, verify
from node.exits import CheckFailedError
from node.sharing.connections.guests import GuestRefusedError, LinkGuest
from node.sharing.links.link import SECRET_BYTES, Link
from node.sharing.protocol import BadMessageError
from pipeline.proofs.manifest import Opening

OWNER_DOMAIN: Final = "link-owner"
GUEST_DOMAIN: Final = "link-guest"
MESSAGE_BYTES: Final = 2_048
"""More than any handshake message needs. It bounds the nesting that a stranger can make the JSON parser follow."""
NOT_THE_OWNER: Final = (
    "this desktop does not have the key that the link names: check the link for a typo, or ask the owner for a new one"
)


@dataclass(frozen=True, slots=True)
class _Commitment:
    digest: bytes
    in_browser: bool
    nonce: bytes


@dataclass(frozen=True, slots=True)
class Challenge:
    """The owner's state between the guest's two messages."""

    key: NodeId
    value: bytes
    token: str
    """Authorises file transfers over HTTP, once the guest has proven the key."""
    message: bytes


class OwnerHandshake:
    """The owner's side of the handshakes of one session."""

    def __init__(
        self,
        address: str,
        opening: Opening,
        identity: KeyPair,
        redeem: Callable[[bytes, NodeId], object],
        terms_for: Callable[[NodeId], object] = lambda _key: None,
    ) -> None:
        """Create the state. `redeem` binds a link's secret to a key, or raises GuestRefusedError.

        `terms_for` returns the notice that a key has yet to sign, if any. A browser gets it with the challenge.
        """
        self._terms_for = terms_for
        self._address = address.encode()
        self._opening = opening
        self._identity = identity
        self._redeem = redeem
        self._commitments = dict[NodeId, _Commitment]()
        self._ahead = dict[NodeId, Challenge]()

    def challenge(self, content: bytes) -> Challenge:
        """Answer a guest's first message. Raises BadMessageError or GuestRefusedError."""
        fields = _parse(content, secret=SECRET_BYTES, key=32, commitment=32)
        key = NodeId(fields["key"])
        self._redeem(fields["secret"], key)
        in_browser = json.loads(content).get("node") is not True
        offered = _Commitment(fields["commitment"], in_browser, secrets.token_bytes(32))
        nonce = self._commitments.setdefault(key, offered).nonce  # a later commitment could depend on the nonce
        of = self._opening
        value = secrets.token_bytes(32)
        token = secrets.token_hex(16)
        signature = self._identity.sign(OWNER_DOMAIN, of.network, self._address + of.session + key + nonce)
        message = _encode(
            owner=of.identity,
            session=of.session,
            network=of.network,
            nonce=nonce,
            challenge=value,
            signature=signature,
            files=token,
            terms=self._terms_for(key) if in_browser else None,
        )
        return Challenge(key, value, token, message)

    def challenge_ahead(self, content: bytes) -> bytes:
        """Answer a first message that has come before its WebSocket, and keep the challenge for `resume`."""
        challenge = self.challenge(content)
        self._ahead[challenge.key] = challenge
        return challenge.message

    def resume(self, content: bytes) -> Challenge | None:
        """Return the kept challenge that a second message names, once. Return None for any other message."""
        with suppress(BadMessageError):
            value = _parse(content, challenge=32)["challenge"]
            for challenge in self._ahead.values():
                if secrets.compare_digest(challenge.value, value):
                    return self._ahead.pop(challenge.key)
        return None

    def finish(self, challenge: Challenge, content: bytes) -> LinkGuest:
        """Check a guest's second message. Raises BadMessageError or GuestRefusedError."""
        fields = _parse(content, signature=64, reveal=32)
        of = self._opening
        commitment = self._commitments[challenge.key]
        signed = self._address + of.session + challenge.value
        is_signed = verify(challenge.key, fields["signature"], GUEST_DOMAIN, of.network, signed)
        if not is_signed or blake3(fields["reveal"]).digest() != commitment.digest:
            raise GuestRefusedError("your key is not the one that first used this link: ask the owner for a new link")
        code = verification_code(of.identity, challenge.key, of.session, commitment.nonce, fields["reveal"])
        return LinkGuest(challenge.key, commitment.in_browser, code)


class LinkedDesktop(NamedTuple):
    """What a guest learns from the handshake."""

    owner: NodeId
    session: SessionId
    code: str


class GuestHandshake:
    """The side of a guest who has a node key. The viewer page implements the same steps."""

    def __init__(self, link: Link, identity: KeyPair) -> None:
        self._link = link
        self._identity = identity
        # Ed25519 signatures are deterministic, so a restarted `connect` reveals the value that it committed to.
        self._reveal = blake3(identity.sign("link-reveal", NO_NETWORK, link.address.encode())).digest()
        self._first: LinkedDesktop | None = None

    def hello(self) -> bytes:
        """Return the first message."""
        commitment = blake3(self._reveal).digest()
        return _encode(secret=self._link.secret, key=self._identity.public, commitment=commitment, node=True)

    def answer(self, content: bytes) -> tuple[bytes, LinkedDesktop]:
        """Check the owner's message and return the reply. Raises BadMessageError or CheckFailedError."""
        fields = _parse(content, owner=32, session=32, network=32, nonce=32, challenge=32, signature=64)
        owner, session, network = NodeId(fields["owner"]), SessionId(fields["session"]), Network(fields["network"])
        key = self._identity.public
        context = self._link.address.encode() + session
        is_signed = verify(owner, fields["signature"], OWNER_DOMAIN, network, context + key + fields["nonce"])
        if not is_signed or not owner.startswith(self._link.fingerprint):
            raise CheckFailedError(NOT_THE_OWNER)
        desktop = LinkedDesktop(owner, session, verification_code(owner, key, session, fields["nonce"], self._reveal))
        self._first = self._first or desktop
        if desktop != self._first:
            raise CheckFailedError("the desktop's verification code has changed: ask its owner for a new link")
        signature = self._identity.sign(GUEST_DOMAIN, network, context + fields["challenge"])
        return _encode(signature=signature, reveal=self._reveal), desktop


def verification_code(owner: bytes, guest: bytes, session: bytes, nonce: bytes, reveal: bytes) -> str:
    """Return the six digits that owner and guest compare by phone."""
    digest = blake3(b"lucid/link-code/v1" + owner + guest + session + nonce + reveal).digest()
    digits = f"{int.from_bytes(digest[:8], 'big') % 1_000_000:06}"
    return f"{digits[:3]} {digits[3:]}"


def _encode(**fields: object) -> bytes:
    return json.dumps(fields, default=bytes.hex).encode()


def _parse(content: bytes, **sizes: int) -> dict[str, bytes]:
    """Parse a JSON object, and decode the named hex fields, which must have these sizes. Raises BadMessageError."""
    if len(content) > MESSAGE_BYTES:
        raise BadMessageError("the link's handshake message is too long")
    try:
        fields = json.loads(content)
        decoded = {name: bytes.fromhex(fields[name]) for name in sizes}
    except (ValueError, TypeError, KeyError, RecursionError):
        raise BadMessageError("the link's handshake message is malformed") from None
    if any(len(decoded[name]) != size for name, size in sizes.items()):
        raise BadMessageError("a field of the link's handshake message has the wrong size")
    return decoded
