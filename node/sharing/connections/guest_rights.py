"""What each guest may do at this moment. `Grants.refusal` is the one check that every way in asks.

A right is allowed for the whole session, or for one guest. A guest's own grant or denial takes precedence, until the
owner decides about that right for the whole session again.
"""

from collections.abc import Callable, Mapping
from enum import Enum, StrEnum, auto
from typing import Final

from consensus.ids import Millis, NodeId
from node.sharing.connections.guest_list import GuestList
from node.sharing.policies.policy import PolicyViolationError, guest_refusal
from pipeline.proofs.policy import Policy
from pipeline.proofs.rights import CONTROL, Right, known_rights

INPUT: Final = CONTROL | {Right.PASTE}
PAUSED: Final = "the owner has paused the recording"
CONFIRMING: Final = "the owner is answering a question"


class GuestChannel(Enum):
    """A way in that needs admission, but no right."""

    VIDEO = auto()
    CHAT = auto()
    POINTER = auto()
    RDP = auto()


class Level(StrEnum):
    """The rights that the owner chooses when admitting a guest."""

    WATCH = "watch"
    CONTROL = "control"
    FULL = "full"

    @property
    def rights(self) -> frozenset[Right]:
        """The rights that it gives. Sound belongs to the picture, and stays as it is allowed for the session."""
        if self is Level.FULL:
            return frozenset(Right) - {Right.SOUND}
        return frozenset(CONTROL if self is Level.CONTROL else ())


class _Grant(Enum):
    DENIED = auto()
    ONCE = auto()
    ALWAYS = auto()


class Grants:
    """The rights of the guests of one session. `note` writes a line of the audit trail."""

    def __init__(
        self,
        guest_list: GuestList,
        policy: Policy,
        now: Callable[[], Millis],
        note: Callable[..., None],
        refusals: Mapping[Right, str],
    ) -> None:
        self.guest_list = guest_list
        self.policy = policy
        self.allowed = {*known_rights(policy.begin)} - refusals.keys()
        """The session-wide rights."""
        self.once = set[Right]()
        self.asked = dict[tuple[NodeId, Right], Millis]()
        """Open requests, and when each was made."""
        self.is_paused = self.is_confirming = False
        self.is_prompting = False
        """Whether a request is shown with buttons that a guest could press."""
        self.refusals = dict(refusals)
        """The rights that this session can never give, whatever its policy, each with the reason."""
        self.withheld = dict[Right, str]()
        """The rights that the owner's desktop blocks until the owner consents there too, each with the reason."""
        self.missing = ""
        """Why no video is being recorded, or an empty string while it is."""
        self.had_control = False
        """Whether a guest has had the keyboard or the mouse in this session."""
        self._own = dict[tuple[NodeId, Right], _Grant]()
        self._spent_on = dict[tuple[NodeId, Right], str]()
        """The item on which each single use was spent, until it has arrived."""
        self._now = now
        self._note = note

    # ------------------------------------------------------------------ the check

    def refusal(self, node: NodeId, channel: Right | GuestChannel, item: str = "", *, despite_gap: bool = False) -> str:
        """Return why nothing may pass between a key and the desktop on a channel now; empty if it may.

        `item` names what is being transferred. `despite_gap` is for input that can wake a blanked screen.
        """
        if (guest := self.guest_list.get(node)) is None:
            return "only a guest of this desktop may do that"
        if why := guest.refusal or self.policy_refusal(node):
            return why
        if channel in {GuestChannel.VIDEO, GuestChannel.CHAT}:  # both are recorded, or else there is nothing to send
            return ""
        if isinstance(channel, GuestChannel):
            return self._interruption(despite_gap=False)
        if guest.watches and channel is not Right.SOUND:
            return "only a guest of this desktop may do that, and not an observer"
        if self._grant(node, channel) is _Grant.DENIED and not (item and self._spent_on.get((node, channel)) == item):
            return f"the desktop's owner has not allowed this ({channel})"
        if self.is_paused:
            return PAUSED
        return self.withheld.get(channel) or (self.input_refusal(despite_gap=despite_gap) if channel in INPUT else "")

    def policy_refusal(self, node: NodeId, at: Millis | None = None) -> str:
        """Return why the policy does not admit a key now, or at a later time; empty if it does."""
        guest, now = self.guest_list.get(node), self._now()
        return guest_refusal(self.policy, node, now if guest is None or guest.came is None else guest.came, at or now)

    def _interruption(self, *, despite_gap: bool) -> str:
        if self.is_paused:
            return PAUSED
        return f"there is no video: {self.missing}" if self.missing and not despite_gap else ""

    def input_refusal(self, *, despite_gap: bool) -> str:
        """Return why no guest's input may pass now; empty if it may."""
        if why := self._interruption(despite_gap=despite_gap):
            return why
        if self.withheld and (control := CONTROL & self.in_use) and control <= self.withheld.keys():
            return self.withheld[min(control)]
        return CONFIRMING if self.is_confirming or self.is_prompting else ""

    # ------------------------------------------------------------------ what is held

    @property
    def suspension(self) -> str:
        """Why guests' input is dropped at the moment; empty if it is not."""
        return self.input_refusal(despite_gap=False)

    @property
    def in_use(self) -> set[Right]:
        """The rights that are allowed for the session or for any guest."""
        return self.allowed | {right for (_, right), grant in self._own.copy().items() if grant is not _Grant.DENIED}

    @property
    def someone_has_control(self) -> bool:
        """Whether a guest could type or click, if only after reconnecting or after a pause."""
        return any(not guest.refusal and CONTROL & self.held(guest.node) for guest in self.guest_list)

    def held(self, node: NodeId | None = None) -> set[Right]:
        """Return the rights that are allowed for a guest, usable now or not. The default is the session's."""
        guest = self.guest_list.get(node) if node else None
        if guest is not None and guest.ending:
            return set()
        rights = (Right.SOUND,) if guest is not None and guest.watches else Right
        return {right for right in rights if self._grant(node, right) is not _Grant.DENIED}

    def is_once(self, node: NodeId | None, right: Right) -> bool:
        """Return whether a right is allowed for a single use."""
        return self._grant(node, right) is _Grant.ONCE

    def _grant(self, node: NodeId | None, right: Right) -> _Grant:
        if node is not None and (own := self._own.get((node, right))):
            return own
        return _Grant.ONCE if right in self.once else _Grant.ALWAYS if right in self.allowed else _Grant.DENIED

    def labels(self, node: NodeId | None = None) -> tuple[str, ...]:
        """Name a guest's or the session's rights for the owner, marking those that are allowed once."""
        return tuple(f"{right} (once)" if self.is_once(node, right) else right for right in sorted(self.held(node)))

    def describe(self, node: NodeId | None = None) -> str:
        """List a guest's or the session's rights in a sentence."""
        return ", ".join(self.labels(node)) or "nothing"

    def impossibility(self, right: Right) -> str:
        """Return why a right can never be allowed in this session, or an empty string if it can."""
        if right not in self.policy.rights:
            return f"the policy of this session never allows {right}"
        return self.refusals.get(right, "")

    # ------------------------------------------------------------------ changes

    def change(self, right: Right, *, yes: bool, once: bool = False, node: NodeId | None = None) -> bool:
        """Allow or deny a right for one guest or for all, closing the requests for it. Return whether anything changed.

        Raises PolicyViolationError.
        """
        if yes and (why := self.impossibility(right)):
            raise PolicyViolationError(why)
        grant = (_Grant.ONCE if once else _Grant.ALWAYS) if yes else _Grant.DENIED
        before = self._outcome(right)
        keys = [(node, right)] if node else [(guest.node, right) for guest in self.guest_list]
        for key in keys:
            self.asked.pop(key, None)
            if not yes:
                self._spent_on.pop(key, None)
            if not (yes and self._own.get(key) is _Grant.ALWAYS):
                self._own.pop(key, None)
        if node:
            self._own[node, right] = grant
        else:
            (self.once.add if grant is _Grant.ONCE else self.once.discard)(right)
            (self.allowed.add if yes else self.allowed.discard)(right)
        if before == self._outcome(right):
            return False
        self._note_change(right, grant, node)
        return True

    def _outcome(self, right: Right) -> object:
        grants = [self._grant(node, right) for node in (None, *(guest.node for guest in self.guest_list))]
        return grants, len(self.asked), len(self._spent_on)

    def _note_change(self, right: Right, grant: _Grant, node: NodeId | None, **fields: object) -> None:
        fields |= {"once": True} if grant is _Grant.ONCE else {}
        fields |= {"node": node.hex()} if node else {}
        self._note("deny" if grant is _Grant.DENIED else "allow", right=right, **fields)

    def give(self, node: NodeId, level: Level) -> None:
        """Give one guest the rights of a level, as far as the session can, and no others."""
        for right in sorted(Level.FULL.rights):
            self.change(right, yes=right in level.rights and not self.impossibility(right), node=node)

    def spend(self, node: NodeId | None, right: Right, item: str = "") -> bool:
        """End a right if it is allowed once, and return whether it was. `item` alone can still pass, until `finish`."""
        if not self.is_once(node, right) or (node and item and self._spent_on.get((node, right)) == item):
            return False
        owner = node if (node, right) in self._own else None
        if owner:
            self._own[owner, right] = _Grant.DENIED
        else:
            self.once.discard(right)
            self.allowed.discard(right)
        if node and item:
            self._spent_on[node, right] = item
        self._note_change(right, _Grant.DENIED, owner, spent=True)
        return True

    def finish(self, node: NodeId, right: Right, item: str) -> None:
        """Note that the item on which a single use was spent has arrived."""
        if self._spent_on.get((node, right)) == item:
            del self._spent_on[node, right]

    def single_uses(self, node: NodeId) -> list[Right]:
        """Return the rights that are allowed once for this guest alone."""
        return [right for right in Right if self._own.get((node, right)) is _Grant.ONCE]

    def forget(self, node: NodeId) -> None:
        """Drop what a guest was given, so that a later invitation starts afresh."""
        for right in Right:
            self._own.pop((node, right), None)
            self._spent_on.pop((node, right), None)
