"""The state that the owner's desktop shows, and the rules that the indicator and the notifications share."""

import unicodedata
from typing import Final, Literal, NamedTuple

Decision = Literal["allow", "once", "deny", "watch", "control", "full", "refuse"]
Shortcut = Literal["copy", "record", "reply", "dismiss"]
"""The buttons below the notices and beside the chat."""
Action = Literal["stop", "revoke", "move", "answer"] | Shortcut | Decision
Choices = tuple[tuple[Decision, str], ...]
"""The answers to a question with their labels, in the order of the buttons."""

REQUEST: Final[Choices] = (("allow", "Allow"), ("once", "Once"), ("deny", "Deny"))
CONFIRMATION: Final[Choices] = (("allow", "Confirm"), ("deny", "Cancel"))
ADMISSION: Final[Choices] = (
    ("watch", "Admit to watch"),
    ("control", "Admit with control"),
    ("full", "Admit with control, clipboard and files"),
    ("refuse", "Refuse"),
)
DELIBERATE: Final = frozenset({"allow", "once", "watch", "control", "full", "refuse"})
"""The answers that grant something or cannot be taken back."""
ARMING_S: Final = 0.5
"""Those answers ignore clicks for this long after a question appears: such a click was aimed at something else."""
REPLY_BY_COMMAND: Final = "To reply, run “lucid-node shares say TEXT”, or type “say TEXT” in its terminal."
MARKS_MAX: Final = 4
"""Combining marks on one character. Real scripts need no more, and a taller stack would overprint other lines."""
_JOINERS: Final = "\u200c\u200d"
"""The only format characters that spelling needs, in Persian, Indic scripts and emoji."""


class GuestView(NamedTuple):
    """A listed guest. `name` is unverified text and may be empty; `node` is a prefix of the node ID, if shown."""

    name: str
    node: str
    rights: tuple[str, ...]
    watches: bool
    state: str = ""
    """A short state such as "away". It is empty for a guest who is simply connected."""


class Question(NamedTuple):
    """A request that waits for the owner's decision. `key` identifies it in the answer."""

    key: int | bytes
    text: str
    choices: Choices
    blocks_input: bool = False
    """Whether guests wait for the answer. Dismissing the notification then answers "deny"."""
    is_in_web_ui: bool = True
    """Whether Live now shows it. That has all questions of guests, but only the confirmations that it has caused."""


class ChatView(NamedTuple):
    """A guest's message. Both fields are unverified text."""

    name: str
    text: str


class Pointer(NamedTuple):
    """The place at which a guest points, in pixels of the shared area. `name` is unverified text."""

    name: str
    x: int
    y: int


class SharedArea(NamedTuple):
    """The monitor or the window that guests see. With neither, they see the whole screen."""

    monitor: str = ""
    window: int = 0


class DesktopView(NamedTuple):
    """The content of the owner's on-screen indicator. `note` is a short state such as "paused", or empty."""

    guests: tuple[GuestView, ...]
    question: Question | None
    note: str
    is_shared: bool = True
    """False for a recording without guests, which has no rights to revoke."""
    stays: bool = False
    """Whether it is shown even without guests, because no terminal reminds the owner of the session."""
    notices: tuple[str, ...] = ()
    """Sentences for the owner. They contain no text of a guest."""
    copy_label: str = ""
    """The label of the button that puts a link on the clipboard, or empty for no such button."""
    awaits_guest: bool = False
    """Whether there is a button that starts the recording now."""
    chat: tuple[ChatView, ...] = ()
    """The newest messages that the owner has not answered."""
    can_reply: bool = False
    """Whether a button opens a page on which to answer them."""
    is_separate: bool = False
    """Whether guests see a virtual desktop, and not the screen that shows this indicator."""
    is_asked_elsewhere: bool = False
    """Whether a notification or the web UI asks the question. The indicator then only offers to take it over."""

    @property
    def title(self) -> str:
        """What is happening."""
        if not self.is_shared:
            return "Screen recording"
        return "Fresh desktop shared" if self.is_separate else "Screen shared"

    @property
    def is_visible(self) -> bool:
        """Whether there is anything to show."""
        return bool(self.guests or self.chat) or self.question is not None or self.stays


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
