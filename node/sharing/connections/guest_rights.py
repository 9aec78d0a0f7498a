"""The guests' rights (keyboard, mouse and so on), their pending requests, and the conditions that suspend them."""

from collections.abc import Callable, Mapping
from typing import Final

from consensus.ids import Millis, NodeId
from node.sharing.policies.policy import PolicyViolationError
from pipeline.proofs.policy import Policy
from pipeline.proofs.rights import CONTROL, Right, known_rights

INPUT: Final = CONTROL | {Right.PASTE}
PAUSED: Final = "the owner has paused the recording"
CONFIRMING: Final = "the owner is answering a question"


class Grants:
    """The rights of all guests of one session. `note` writes a line of the audit trail."""

    def __init__(self, policy: Policy, note: Callable[..., None], refusals: Mapping[Right, str]) -> None:
        self.allowed = {*known_rights(policy.begin)} - refusals.keys()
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
        self._note = note

    @property
    def suspension(self) -> str:
        """Why guests' input is dropped at the moment; empty if it is not."""
        if self.is_paused:
            return PAUSED
        if self.missing:
            return f"there is no video: {self.missing}"
        if (control := CONTROL & self.allowed) and control <= self.withheld.keys():
            return self.withheld[min(control)]
        return CONFIRMING if self.is_confirming or self.is_prompting else ""

    def may(self, right: Right) -> bool:
        """Return whether a right can be used at this moment."""
        is_blocked = self.is_paused or right in self.withheld or (right in INPUT and self.suspension)
        return right in self.allowed and not is_blocked

    def may_inject(self, right: Right) -> bool:
        """Return whether input that was accepted may still be injected. Checked before each event."""
        return right in self.allowed and not (self.is_paused or self.is_confirming or self.is_prompting)

    def usable(self) -> list[Right]:
        """Return the rights that can be used at this moment."""
        return sorted(filter(self.may, Right))

    def refusal(self, policy: Policy, right: Right) -> str:
        """Return why a right can never be allowed in this session, or an empty string if it can."""
        if right not in policy.rights:
            return f"the policy of this session never allows {right}"
        return self.refusals.get(right, "")

    def change(self, policy: Policy, right: Right, *, yes: bool, once: bool) -> bool:
        """Allow or deny a right, closing any requests for it, and return whether anything changed.

        Raises PolicyViolationError.
        """
        if yes and (refusal := self.refusal(policy, right)):
            raise PolicyViolationError(refusal)
        before = right in self.allowed, right in self.once
        (self.once.add if yes and once else self.once.discard)(right)
        (self.allowed.add if yes else self.allowed.discard)(right)
        requests = [request for request in self.asked if request[1] == right]
        for request in requests:
            del self.asked[request]
        if before == (yes, right in self.once) and not requests:
            return False
        self._note("allow" if yes else "deny", right=right, **{"once": True} if yes and once else {})
        return True

    def labels(self) -> tuple[str, ...]:
        """Name the allowed rights for the owner, marking those that are allowed once."""
        return tuple(f"{right} (once)" if right in self.once else right for right in sorted(self.allowed))

    def describe(self) -> str:
        """List the allowed rights in a sentence."""
        return ", ".join(self.labels()) or "nothing"
