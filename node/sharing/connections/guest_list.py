"""Everyone who has used an invitation to a session, whether or not they are connected. This module does no I/O.

               agrees            the owner admits           disconnects
    invited ──────────→ waiting ─────────────────→ admitted ←──────────→ away        any state ──→ ended

A guest who disconnects while waiting is away too, and waits again on returning. Only a new invitation leads out of
`ended`.
"""

import secrets
from collections.abc import Callable, Iterator
from dataclasses import dataclass
from enum import StrEnum
from typing import Final

from consensus.ids import Millis, NodeId
from node.exits import UsageError
from node.sharing.calls import UnusedInvitation
from node.sharing.connections.guests import GuestRefusedError, LinkGuest, guest_title
from node.sharing.links.link import SECRET_BYTES
from pipeline.proofs.manifest import Role

REUSES_NOTED_MAX: Final = 32
"""Later second uses are only counted, because whoever has a link can make any number of keys."""
ENDED: Final = "the owner of the desktop has ended your visit"
WAITING: Final = "waiting for the owner to admit you"
_UNKNOWN: Final = (
    "this link or invitation was already used, or was not copied exactly: check it, or ask the owner for a new one"
)


class GuestState(StrEnum):
    """Where a guest stands."""

    INVITED = "invited"
    WAITING = "waiting"
    ADMITTED = "admitted"
    AWAY = "away"
    ENDED = "ended"


@dataclass(slots=True)
class _Invitation:
    watches: bool
    expires: Millis
    node: NodeId | None = None
    """The first node that used it; no other may."""
    is_standing: bool = False
    """Whether it comes from standing access, with which the owner has admitted the guest in advance."""
    is_for_device: bool = False
    """Whether a device has brought it. Its session asks the owner only if that device has to wait."""
    is_revoked: bool = False


class ListedGuest:
    """A key that has used an invitation. Only GuestList changes what decides its state."""

    def __init__(self, node: NodeId, came: Millis | None, *, watches: bool) -> None:
        self.node = node
        self.watches = watches
        self.name = ""
        """The display name, which nothing verifies."""
        self.link: LinkGuest | None = None
        self.signature = b""
        """The consent to the recording."""
        self.is_approved = False
        self.came = came
        """When the guest was first let in. A new invitation does not restart the policy's limit on a visit."""
        self.is_in = False
        """Whether the guest is approved and named in the manifest. Nothing passes before that."""
        self.is_connected = False
        self.is_contested = False
        """Whether another key has presented this guest's invitation, so that either may be the wrong person."""
        self.has_timed_out = False
        """Whether the last connection ended because a dialog expired."""
        self.ending = ""
        """Why the visit has ended, as the guest is told."""

    @property
    def state(self) -> GuestState:
        """The guest's state."""
        if self.ending:
            return GuestState.ENDED
        if not self.signature:
            return GuestState.INVITED
        if not self.is_connected:
            return GuestState.AWAY
        return GuestState.ADMITTED if self.is_approved else GuestState.WAITING

    @property
    def role(self) -> Role:
        """The guest's role in the manifest."""
        return Role.OBSERVER if self.watches else Role.CLIENT

    @property
    def title(self) -> str:
        """The name by which messages refer to the guest."""
        return guest_title(self.node, self.name)

    @property
    def question(self) -> str:
        """What the owner is asked. The guest chose the name, so quotation marks keep it apart from the code."""
        who = f"“{self.name}”" if self.name else self.node.hex()[:12]
        return f"Admit {who}? Code {self.link.code}" if self.link else f"Admit {who}? Node {self.node.hex()[:12]}"

    @property
    def refusal(self) -> str:
        """Why nothing may pass to or from this guest; empty once the guest is in."""
        if not self.ending and not self.signature:
            return "you have not agreed to the recording"
        return self.ending or ("" if self.is_in else WAITING)


class GuestList:
    """The invitations and the guests of one session. `note` writes a line of the audit trail."""

    def __init__(self, note: Callable[..., None], *, asks: bool = False) -> None:
        self.asks = asks
        """Whether a guest who has agreed waits for the owner."""
        self.reused = 0
        """How often an invitation that another key had used was presented."""
        self._note = note
        self._invitations = dict[bytes, _Invitation]()
        self._guests = dict[NodeId, ListedGuest]()
        self._closing = ""

    def __iter__(self) -> Iterator[ListedGuest]:
        """Iterate over the guests in the order of their arrival."""
        return iter(tuple(self._guests.values()))

    def get(self, node: NodeId) -> ListedGuest | None:
        """Return the guest with this key, if any."""
        return self._guests.get(node)

    @property
    def waiting(self) -> list[ListedGuest]:
        """The guests who wait for the owner's answer."""
        return [guest for guest in self if guest.state is GuestState.WAITING]

    def find(self, text: str) -> ListedGuest:
        """Return the guest whom the owner means by the start of an ID, a name or a word of it. Raises UsageError."""
        wanted = text.casefold()
        guests = [guest for guest in self if not guest.ending]
        matches = [
            guest
            for guest in guests
            if wanted
            and (guest.node.hex().startswith(wanted) or wanted in {(name := guest.name.casefold()), *name.split()})
        ]
        if len(matches) == 1:
            return matches[0]
        choices = ", ".join(guest.title for guest in matches or guests)
        problem = f"{len(matches)} guests match" if matches else "no guest has the name or ID"
        raise UsageError(f"{problem} “{text[:64]}”: {f'choose from {choices}' if choices else 'there are no guests'}")

    # ------------------------------------------------------------------ invitations

    def invite(self, expires: Millis, *, watches: bool, secret: bytes = b"") -> bytes:
        """Create an invitation for the first key that presents it, and return its secret.

        A device brings its own `secret`. That invitation is not the owner's to pass on.
        """
        invitation = _Invitation(watches, expires, is_standing=bool(secret), is_for_device=bool(secret))
        secret = secret or secrets.token_bytes(SECRET_BYTES)
        self._invitations[secret] = invitation
        return secret

    def reserve(self, secret: bytes, node: NodeId) -> None:
        """Bind an unused invitation to a node with standing access, so that `end` revokes it.

        Raises GuestRefusedError if the owner has ended that node's visit to this session.
        """
        if (guest := self._guests.get(node)) and guest.ending:
            del self._invitations[secret]
            raise GuestRefusedError(guest.ending)
        invitation = self._invitations[secret]
        invitation.node, invitation.is_standing = node, True

    def unused(self, now: Millis) -> dict[bytes, UnusedInvitation]:
        """Describe the invitations that can still be redeemed, by their secrets."""
        return {
            secret: {"watches": invitation.watches, "expires": invitation.expires}
            for secret, invitation in self._invitations.items()
            if invitation.node is None and invitation.expires > now and not (invitation.is_standing or self._closing)
        }

    def redeem(self, secret: bytes, node: NodeId, now: Millis, objection: str = "") -> ListedGuest:
        """Bind an invitation to a key, and return its guest. Raises GuestRefusedError.

        `objection` is the policy's reason to refuse this key, if any. It is disclosed only if the secret is valid.
        """
        if (invitation := self._invitations.get(secret)) is None:
            raise GuestRefusedError(_UNKNOWN)
        if self._closing:
            raise GuestRefusedError(self._closing)
        if invitation.node not in {None, node}:
            self.reused += 1
            if invitation.node and (first := self._guests.get(invitation.node)):
                first.is_contested = True
            if self.reused <= REUSES_NOTED_MAX:
                self._note("reused", node=node.hex())
            raise GuestRefusedError(
                "this link or invitation was already used, and its owner has been told: ask the owner for a new one"
            )
        if invitation.is_revoked:
            raise GuestRefusedError(f"{ENDED}: ask the owner for a new link or invitation")
        if objection:
            raise GuestRefusedError(objection)
        if invitation.node is None and now > invitation.expires:
            raise GuestRefusedError("this link or invitation has expired: ask the desktop's owner for a new one")
        invitation.node = node
        return self._arrive(node, invitation)

    def _arrive(self, node: NodeId, invitation: _Invitation) -> ListedGuest:
        guest = self._guests.get(node)
        if guest is None or guest.ending:
            guest = self._guests[node] = ListedGuest(node, guest.came if guest else None, watches=invitation.watches)
            self._note("arrive", node=node.hex())
        elif guest.watches and not invitation.watches:  # an observer who becomes a guest is admitted anew
            guest.watches = guest.is_approved = guest.is_in = False
        guest.is_approved |= invitation.is_standing and not (invitation.is_for_device and self.asks)
        guest.has_timed_out = False
        return guest

    # ------------------------------------------------------------------ transitions

    def agree(self, guest: ListedGuest, signature: bytes) -> None:
        """Note a guest's consent. If the owner is not asked, that is enough."""
        guest.signature = signature
        guest.is_approved |= not self.asks

    def approve(self, guest: ListedGuest, **fields: object) -> None:
        """Note the owner's decision to admit a guest. Raises UsageError."""
        if guest.is_approved:
            raise UsageError(f"{guest.title} is already admitted: change their rights with `allow` and `deny`")
        if not guest.signature:
            raise UsageError(f"{guest.title} has not agreed to the recording yet: wait until you are asked")
        guest.is_approved = True
        self._note("admit", node=guest.node.hex(), **fields)

    def let_in(self, guest: ListedGuest, now: Millis) -> None:
        """Note that the manifest names an approved guest."""
        guest.is_in = guest.is_approved
        guest.came = now if guest.came is None else guest.came

    def set_connected(self, guest: ListedGuest, *, is_connected: bool) -> None:
        """Note that a guest who has agreed has connected or disconnected."""
        guest.is_connected = is_connected
        if guest.state is GuestState.WAITING:
            self._note("wait", node=guest.node.hex())

    def time_out(self, guest: ListedGuest) -> None:
        """Note that the guest's or the owner's dialog has expired. The guest can try again."""
        guest.has_timed_out = True
        self._note("unanswered", node=guest.node.hex(), question="admission" if guest.signature else "consent")

    def end(self, node: NodeId, why: str = ENDED) -> None:
        """End a visit in whatever state, and revoke the invitations that the key has used."""
        for invitation in self._invitations.values():
            invitation.is_revoked |= invitation.node == node
        if (guest := self._guests.get(node)) and not guest.ending:
            guest.ending = why
            self._note("ended", node=node.hex(), reason=why)

    def close(self, why: str) -> None:
        """End every visit and every invitation, because the session is over."""
        self._closing = self._closing or why
        for guest in self:
            guest.ending = guest.ending or why
