"""Admission of guests, which requires a valid invitation and a signature on the recording notice."""

import json
import secrets
from dataclasses import dataclass
from typing import Final

import trio

from consensus.ids import Millis, NodeId
from consensus.signing import verify
from node.sharing.calls import UnusedInvitation
from node.sharing.connections.guests import GuestRefusedError
from node.sharing.protocol import SharingMessage, SharingMessageKind, SharingMessageReader
from pipeline.proofs.manifest import Opening, consent

SECRET_BYTES: Final = 16


@dataclass(slots=True)
class _Entry:
    watches: bool
    expires: Millis
    node: NodeId | None = None
    """The first node that used the invitation; no other may."""


class Invitations:
    """The invitations to one shared session. Each is a secret that admits the first node to present it."""

    def __init__(self) -> None:
        self._entries = dict[bytes, _Entry]()

    def add(self, expires: Millis, *, watches: bool) -> bytes:
        """Create an invitation and return its secret."""
        secret = secrets.token_bytes(SECRET_BYTES)
        self._entries[secret] = _Entry(watches, expires)
        return secret

    def reserve(self, secret: bytes, node: NodeId) -> None:
        """Bind an unused invitation to a node, so that `revoke` withdraws it."""
        self._entries[secret].node = node

    def redeem(self, secret: bytes, node: NodeId, now: Millis, objection: str) -> bool:
        """Bind an invitation to a node, and return whether it is for a view-only observer. Raises GuestRefusedError.

        `objection` is the policy's reason to refuse this node, if any. It is disclosed only if the secret is valid.
        """
        entry = self._entries.get(secret)
        if entry is None or entry.node not in {None, node}:
            raise GuestRefusedError(
                "this link or invitation was already used, or was not copied exactly: "
                "check it, or ask the owner for a new one"
            )
        if objection:
            raise GuestRefusedError(objection)
        if entry.node is None and now > entry.expires:
            raise GuestRefusedError("this link or invitation has expired: ask the desktop's owner for a new one")
        entry.node = node
        return entry.watches

    def unused(self, now: Millis) -> list[UnusedInvitation]:
        """Describe the invitations that can still be redeemed."""
        entries = [entry for entry in self._entries.values() if entry.node is None and entry.expires > now]
        return [{"watches": entry.watches, "expires": entry.expires} for entry in entries]

    def is_guest(self, node: NodeId) -> bool:
        """Return whether a node has redeemed an invitation as a non-observer, whether or not it is connected now."""
        return any(entry.node == node and not entry.watches for entry in self._entries.values())

    def revoke(self, node: NodeId) -> None:
        """Withdraw the invitations of a node."""
        self._entries = {secret: entry for secret, entry in self._entries.items() if entry.node != node}

    def clear(self) -> None:
        """Withdraw all invitations."""
        self._entries.clear()


async def ask_consent(
    node: NodeId, stream: trio.abc.Stream, reader: SharingMessageReader, of: Opening, policy: bytes
) -> bytes:
    """Send the recording notice and the signed policy, and return the guest's signature.

    Raises GuestRefusedError or BadMessageError.
    """
    fields = {
        "session": of.session.hex(),
        "network": of.network.hex(),
        "policy": of.policy.hex(),
        "started": of.started,
        "signed": policy.hex(),
    }
    await stream.send_all(SharingMessage(SharingMessageKind.TERMS, json.dumps(fields).encode()).pack())
    signature = await reader.expect(SharingMessageKind.CONSENT)
    if not verify(node, signature, "consent", of.network, consent(of.session, of.policy, of.started)):
        raise GuestRefusedError("your node has not signed the recording notice, which is required of every guest")
    return signature
