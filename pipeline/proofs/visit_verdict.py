"""The result of verifying a visit file, and what it proves in plain words. page/visit.mjs has the same sentences."""

import json
import re
from dataclasses import asdict, dataclass, field
from datetime import UTC, datetime, timedelta
from typing import Any, Final, NamedTuple

from pipeline.proofs.bundle import NO_SIGNER, Fault
from pipeline.proofs.delivery import Delivery
from pipeline.proofs.link_guests import unproven_by_link

TIME_MAX: Final = 253_402_300_799_000
"""The last second of the year 9999, in ms. Later times are reported as this one."""
_SURROGATE: Final = re.compile(r"[\ud800-\udfff]")
_CHAT_AUTHORS: Final = (
    "who wrote the chat lines: only the owner signed them, and a guest with control can write as the owner"
)
_NOT_PROVEN: Final = (
    "that nothing else was sent: a guest can leave out blocks, whole connections and the end of the visit",
    "who used a guest's key, and whether that person read the notice or looked at the screen",
    "that the recording shows what was really on the screen",
    "when it was sent: the times come from the owner's clock alone",
    NO_SIGNER,
)


class ChatLine(NamedTuple):
    """A chat line as the owner sent it to the guest."""

    at: int
    sender: str
    """Either "owner" or a guest's key in hex."""
    name: str
    """The name that the sender chose. Nobody has verified it."""
    text: str


class VisitGap(NamedTuple):
    """Consecutive blocks that the owner signed and that are not in the file."""

    after: int | None
    """The time of the last frame before the gap, or None if there is none."""
    blocks: int


CHAT_LINE_BYTES: Final = 16 << 10
"""More than any chat message needs. It bounds the nesting, which can crash Python's parser once the EVM is loaded."""


@dataclass(slots=True)
class VisitVerdict:
    """The result of verifying a visit file. After a fault, only `valid_start` is set beside it."""

    fault: Fault | None = None
    statement: Delivery | None = None
    """The last statement. All statements name the same session, owner and guest."""
    size: int = 0
    frames: int = 0
    first: int | None = None
    """The Unix time of the first frame in ms, by the owner's clock."""
    last: int | None = None
    connections: int = 0
    shown: int = 0
    """The frames for which the owner countersigned a receipt that says "shown"."""
    received: int = 0
    chat_lines: int = 0
    chat: list[ChatLine] = field(default_factory=list)
    gap_count: int = 0
    gaps: list[VisitGap] = field(default_factory=list)
    other_items: int = 0
    """Signed items that are neither a frame nor a valid chat line."""
    other_receipts: int = 0
    """Countersigned receipts that are invalid, or are not for the video."""
    valid_start: int = 0
    """The length of the longest start of a faulty file that is a valid visit file, as a power cut leaves one."""

    @property
    def proven(self) -> tuple[str, ...]:
        """The statements that are proven to a reader who trusts the signer's key."""
        if self.statement is None:
            return ()
        kind = "link" if self.statement.by_link else "node"
        guest = f"the guest by {kind} with key {self.statement.guest.hex()}"
        content = f"video frames: {self.frames}, chat lines: {self.chat_lines}"
        lines = [f"that the signer sent this file's content to {guest} ({content})"]
        if self.first is not None and self.last is not None:
            lines.append(f"that the signer dated the frames from {format_utc(self.first)} to {format_utc(self.last)}")
        if self.shown or self.received:
            lines.append(
                "that the signer countersigned the guest's receipts "
                f"(frames shown: {self.shown}, frames only received: {self.received})"
            )
        return tuple(lines)

    @property
    def not_proven(self) -> tuple[str, ...]:
        """The statements that do not follow from this file."""
        if self.statement is None:
            return ()
        by_link = (unproven_by_link(self.statement.guest),) if self.statement.by_link else ()
        chat = (_CHAT_AUTHORS,) if self.chat_lines else ()
        return (*by_link, *chat, *_NOT_PROVEN)

    @property
    def notes(self) -> tuple[str, ...]:
        """The gaps, and whatever was verified but is not listed."""
        gaps = [
            f"gap before the first frame (missing blocks: {gap.blocks})"
            if gap.after is None
            else f"gap after {format_utc(gap.after)} (missing blocks: {gap.blocks})"
            for gap in self.gaps
        ]
        counts = {
            "further gaps that are not listed": self.gap_count - len(self.gaps),
            "times that the guest reconnected": max(0, self.connections - 1),
            "further chat lines that are signed but not listed": self.chat_lines - len(self.chat),
            "signed items that this version cannot display": self.other_items,
            "receipts that are invalid or not for the video, and were not counted": self.other_receipts,
        }
        return (*gaps, *(f"{what}: {count}" for what, count in counts.items() if count))

    def to_json(self) -> dict[str, Any]:
        """Return the fields of `verify --json` that do not depend on its options."""
        statement = self.statement
        return {
            "kind": "visit",
            "valid": self.fault is None,
            "faults": [asdict(self.fault)] if self.fault else [],
            "session": statement.session.hex() if statement else None,
            "signer": statement.owner.hex() if statement else None,
            "guest": statement.guest.hex() if statement else None,
            "by_link": statement.by_link if statement else None,
            "bytes": self.size,
            "frames": self.frames,
            "first": self.first,
            "last": self.last,
            "connections": self.connections,
            "shown": self.shown,
            "received": self.received,
            "gaps": self.gap_count,
            "chat_lines": self.chat_lines,
            "chat": [{"at": one.at, "from": one.sender, "name": one.name, "text": one.text} for one in self.chat],
            "notes": self.notes,
            "proven": self.proven,
            "not_proven": self.not_proven,
        }


def format_utc(ms: int) -> str:
    """Format a Unix time up to TIME_MAX. On Windows, `time.gmtime` does not reach that far."""
    return f"{datetime(1970, 1, 1, tzinfo=UTC) + timedelta(milliseconds=ms):%Y-%m-%d %H:%M:%S} UTC"


def read_chat_line(content: bytes) -> ChatLine | None:
    """Decode the JSON of a chat message as JavaScript does, or return None if it is not one."""
    if len(content) > CHAT_LINE_BYTES:
        return None
    try:
        fields = json.loads(content.decode(), parse_int=float, parse_constant=int)  # `int` rejects NaN and Infinity
    except (ValueError, RecursionError):
        return None
    match fields:
        case {"at": float(at), "from": str(sender), "name": str(name), "text": str(text)} if 0 <= at <= TIME_MAX:
            return ChatLine(int(at), *(_SURROGATE.sub("\ufffd", one) for one in (sender, name, text)))
        case _:
            return None
