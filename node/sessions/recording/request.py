"""What to record, and the conflicts between those choices."""

from dataclasses import dataclass
from typing import Final

from node.exits import UsageError
from node.text import value_parsers
from node.text.request_fields import check_choices, check_field

PICK_WINDOW: Final = "\0"
"""The value of `window` that lets the owner pick a window in the desktop's dialog. No title can contain it."""
FROM_ADMISSION: Final = "admission"
RECORD_FROM: Final = ("start", FROM_ADMISSION)
"""When the recording of a shared desktop begins."""
SOUNDS: Final = ("desktop", "mic", "off")
NEEDS_AUDIT: Final = (
    "programs and files are recorded in the audit trail, which is off: set audit = true under [record] in config.toml, "
    "and leave --no-audit out"
)


@dataclass(frozen=True, slots=True, kw_only=True)
class RecordRequest:
    """The options of `lucid-node record`. None stands for the value in config.toml."""

    display: str | None = None
    """The X or Wayland display. The default is that of the environment."""
    input: str | None = None
    """A file whose bytes are recorded instead of a screen; "-" is standard input."""
    monitor: str | None = None
    window: str | None = None
    """A title, a part of a title, an ID, or PICK_WINDOW."""
    duration: float | None = None
    """Seconds from the first frame. The default is no limit."""
    fps: int | None = None
    encoder: str | None = None
    audit: bool | None = None
    audit_programs: bool = False
    sound: str | None = None
    """One of "desktop", "mic" and "off"."""
    choose_again: bool = False
    """Whether to ignore the consent that GNOME or KDE Plasma has remembered."""
    chunk_bytes: tuple[int, int] | None = None
    """The minimum and maximum size of a chunk."""

    def check(self, *, has_indicator: bool = False) -> None:
        """Raise UsageError for an invalid value or a conflict. An indicator counts as an option for a screen."""
        check_field("duration", self.duration, float, value_parsers.duration)
        check_field("fps", self.fps, int, value_parsers.fps)
        check_field("chunk_bytes", self.chunk_bytes, tuple, value_parsers.chunk_bytes, ":")
        check_choices("sound", [self.sound], SOUNDS)
        if self.monitor and self.window:
            raise UsageError("either a monitor or a window can be recorded: remove --monitor or --window")
        for_screen = {
            "--display": self.display,
            "--monitor": self.monitor,
            "--window": self.window,
            "--fps": self.fps,
            "--encoder": self.encoder,
            "--audit": self.audit,
            "--indicator": has_indicator,
            "--audit-programs": self.audit_programs,
            "--choose-again": self.choose_again,
            "--sound": self.sound not in {None, "off"},
        }
        if self.input is not None and (given := [option for option, value in for_screen.items() if value]):
            raise UsageError(
                f"--input records bytes as they are, so options for a screen do not apply: remove {', '.join(given)}"
            )
