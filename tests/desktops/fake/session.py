"""The state of the fake portal's sessions."""

from dataclasses import dataclass, field
from typing import Any

from tests.desktops.desktop import Size
from tests.desktops.fake.producer import HIDDEN, Producer
from tests.desktops.fake.shell import Monitor

KEYBOARD, POINTER, ALL_DEVICES = 1, 2, 7
MONITOR, WINDOW = 1, 2


@dataclass(frozen=True)
class Consent:
    """What the owner agreed to. A restore token stands for one."""

    devices: int
    has_clipboard: bool
    monitors: tuple[int, ...]
    is_window: bool = False
    positions: tuple[int, ...] = ()
    """Where the monitors were, which is all that Plasma remembers."""


@dataclass
class Cast:
    """A stream, with the place that its monitor had when it started. A window's has no monitor."""

    node: int
    producer: Producer
    monitor: Monitor | None
    geometry: tuple[bool, int, Size] | None


@dataclass(eq=False)
class Session:
    handle: str
    sender: str
    is_remote_desktop: bool
    sources: dict[str, Any] | None = None
    """The options of SelectSources."""
    wanted_devices: int | None = None
    wants_clipboard: bool = False
    persist_mode: int = 0
    token: str | None = None
    restored: Consent | None = None
    consent: Consent | None = None
    """Set once the session has started."""
    is_orphan: bool = False
    """Whether its back end has crashed, so that calls succeed and do nothing."""
    casts: list[Cast] = field(default_factory=list)
    keys_down: list[int] = field(default_factory=list)
    buttons_down: list[int] = field(default_factory=list)

    @property
    def cursor_mode(self) -> int:
        return (self.sources or {}).get("cursor_mode", HIDDEN)
