"""The state that the owner's desktop shows, and the rules that the indicator and the notifications share."""

import unicodedata
from typing import Final, Literal, NamedTuple

Decision = Literal["allow", "once", "deny"]

ARMING_S: Final = 0.5
"""Allow and Once ignore clicks for this long after a question appears: such a click was aimed at something else."""
MARKS_MAX: Final = 4
"""Combining marks on one character. Real scripts need no more, and a taller stack would overprint other lines."""
_JOINERS: Final = "\u200c\u200d"
"""The only format characters that spelling needs, in Persian, Indic scripts and emoji."""


class GuestView(NamedTuple):
    """A connected guest. `name` is unverified text and may be empty; `node` is a prefix of the node ID."""

    name: str
    node: str
    rights: tuple[str, ...]
    watches: bool


class Question(NamedTuple):
    """A request that waits for the owner's decision. `key` identifies it in the answer."""

    key: int
    text: str
    offers_once: bool
    blocks_input: bool = False
    """Whether guests wait for the answer. Dismissing the notification then declines."""

    @property
    def decisions(self) -> tuple[Decision, ...]:
        """List the possible answers in the order of their buttons."""
        return ("allow", "once", "deny") if self.offers_once else ("allow", "deny")


class DesktopView(NamedTuple):
    """The content of the owner's on-screen indicator. `note` is a short state such as "paused", or empty."""

    guests: tuple[GuestView, ...]
    question: Question | None
    note: str
    is_shared: bool = True
    """False for a recording without guests, which has no rights to revoke."""
    stays: bool = False
    """Whether it is shown even without guests, because no terminal reminds the owner of the session."""

    @property
    def is_visible(self) -> bool:
        """Whether there is anything to show."""
        return bool(self.guests) or self.question is not None or self.stays


def plain_text(text: str) -> str:
    """Reduce untrusted text to one line without control characters or direction overrides."""
    kept = list[str]()
    marks = 0
    for character in text:
        category = unicodedata.category(character)
        if category == "Cf" and character not in _JOINERS:
            continue
        marks = marks + 1 if category in {"Mn", "Me", "Cf"} else 0
        if marks > MARKS_MAX:
            continue
        is_invalid = category == "Cs" or ord(character) & 0xFFFE == 0xFFFE or "\ufdd0" <= character <= "\ufdef"
        kept.append(" " if category == "Cc" else "\ufffd" if is_invalid else character)
    return " ".join("".join(kept).split())
