"""Who may do what on a shared desktop, as the manual states it. It uses none of the code that decides this."""

from dataclasses import dataclass, field

INPUT = {"keyboard", "mouse", "paste"}
LEVELS = {
    "watch": set(),
    "control": {"keyboard", "mouse"},
    "full": {"keyboard", "mouse", "paste", "copy", "upload", "download"},
}


@dataclass
class ModelGuest:
    """One key. `own` and `spent_on` are by right."""

    node: bytes
    watches: bool
    has_arrived: bool = False
    has_agreed: bool = False
    is_approved: bool = False
    is_ended: bool = False
    came_s: float | None = None
    own: dict = field(default_factory=dict)
    spent_on: dict = field(default_factory=dict)


class Model:
    """An upper bound on what may pass. A grant is "no", "once" or "yes".

    The bound is exact except for single uses, which the desktop also ends when guests disconnect.
    """

    def __init__(self, guests, policy, now_s, *, asks):
        self.guests, self.policy, self.now_s, self.asks = guests, policy, now_s, asks
        self.session = {}
        self.is_paused = self.has_gap = self.is_confirming = False

    def grant(self, guest, right):
        return guest.own.get(right) or self.session.get(right, "no")

    def change(self, right, grant, only=None):
        for guest in [only] if only else self.guests:
            if grant == "no":
                guest.spent_on.pop(right, None)
            if grant == "no" or guest.own.get(right) != "yes":
                guest.own.pop(right, None)
        (only.own if only else self.session)[right] = grant

    def admit(self, guest, level):
        guest.is_approved = True
        for right in LEVELS["full"] if level else ():
            self.change(right, "yes" if right in LEVELS[level] and right in self.policy.rights else "no", guest)

    def spend(self, guest, right, item=None):
        if self.grant(guest, right) == "once" and (item is None or guest.spent_on.get(right) != item):
            (guest.own if right in guest.own else self.session)[right] = "no"
            if item is not None:
                guest.spent_on[right] = item

    def objection(self, guest, channel, item=None):
        """Return why nothing may pass on a channel, which is a right, "video", "chat" or "pointer"."""
        policy, now_s = self.policy, self.now_s()
        is_right = channel not in {"video", "chat", "pointer"}
        is_spent_on = item is not None and guest.spent_on.get(channel) == item
        objections = {
            "the visit has ended": guest.is_ended,
            "no consent": not guest.has_agreed,
            "not admitted": self.asks and not guest.is_approved,
            "not on the policy's list": policy.guests and guest.node not in policy.guests,
            "outside the policy's hours": any(now_s >= 60 * hours.end for hours in policy.hours),
            "past the policy's limit": guest.came_s is not None and 0 < policy.visit_s <= now_s - guest.came_s,
            "an observer": is_right and guest.watches and channel != "sound",
            "no right": is_right and self.grant(guest, channel) == "no" and not is_spent_on,
            "paused": self.is_paused and channel not in {"video", "chat"},
            "no video": self.has_gap and channel in {"keyboard", "paste", "pointer"},  # the mouse may wake the screen
            "the owner is answering": self.is_confirming and channel in INPUT,
        }
        return next((why for why, applies in objections.items() if applies), "")

    def check(self, guest, channel, item=None):
        why = self.objection(guest, channel, item)
        assert not why, f"{channel} passed: {why}"
