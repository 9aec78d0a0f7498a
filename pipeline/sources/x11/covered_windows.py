"""Decides which windows are covered (redacted): those that a policy names, and their menus and dialogs.

Menus, lists, tooltips, dialogs and drag images are windows of their own, with another title and often another class or
none. Such a secondary window is covered if the owner that it names is covered. If it names no reliable owner, it is
covered while its program has any covered window. A pop-up of a program without windows, such as an input method,
belongs to the window that had the keyboard focus when it opened.
"""

import json
from collections.abc import Collection, Iterable, Mapping, Sequence
from dataclasses import asdict, dataclass
from enum import Enum, auto
from fnmatch import fnmatchcase
from typing import Final

PANEL_CLASS: Final = "Tint2"
"""The panel of Lucid's virtual desktops. It shows the titles of windows, so it is covered while any of them is."""
INDICATOR_CLASS: Final = "lucid-indicator"
"""The owner's indicator. It is a pop-up without a program, but shows nothing of the window that had the focus."""


@dataclass(frozen=True, slots=True)
class RedactionRules:
    """The redaction rules: the windows and areas that are never shown."""

    windows: tuple[str, ...] = ()
    """Patterns (with * and ?) for the classes or titles of covered windows."""
    applications: tuple[str, ...] = ()
    """Patterns for the classes of the only windows that are shown. If empty, all are shown."""
    zones: tuple[tuple[int, int, int, int], ...] = ()
    """Covered areas as x, y, width and height."""

    def text(self) -> str:
        """Encode the rules for the screen process. The result is empty if nothing is covered."""
        return json.dumps(asdict(self)) if self != RedactionRules() else ""

    @classmethod
    def read(cls, text: str) -> "RedactionRules":
        """Decode redaction rules that `text` encoded for the capture process."""
        fields = json.loads(text) if text else {"windows": (), "applications": (), "zones": ()}
        return cls(tuple(fields["windows"]), tuple(fields["applications"]), tuple(map(tuple, fields["zones"])))

    def names(self, names: Iterable[str]) -> bool:
        """Check whether the rules list one of these window classes or titles for redaction."""
        return any(_fits(name, self.windows) for name in names)

    def hides(self, kinds: Iterable[str], titles: Iterable[str]) -> bool:
        """Check whether a window with these classes and titles must be covered."""
        named = [*kinds]
        if self.names((*named, *titles)):
            return True
        return bool(self.applications) and not any(_fits(name, self.applications) for name in named)


def _fits(name: str, patterns: Sequence[str]) -> bool:
    return any(fnmatchcase(name.casefold(), pattern.casefold()) for pattern in patterns)


class WindowRole(Enum):
    """The role of a window."""

    MAIN = auto()
    DIALOG = auto()
    """Any other window that a window manager handles."""
    MENU = auto()
    """A pop-up that is opened for one owner."""
    FLOATING = auto()
    """A tooltip or a drag image. Toolkits move these between windows without updating the owner that they name."""


@dataclass(frozen=True, slots=True)
class WindowProperties:
    """The properties that a top-level window declares."""

    role: WindowRole = WindowRole.MAIN
    classes: frozenset[str] = frozenset()
    titles: tuple[str, ...] = ()
    program: frozenset[tuple[str, int]] = frozenset()
    """Its X connection, process and window group. Windows that share one of these belong to one program."""
    owner: int | None = None
    """The top-level window that it names as its owner."""
    opened_over: int | None = None
    """The top-level window that had the keyboard focus when this one appeared."""
    in_use: bool = False
    """Whether it is on the screen, minimised or on another workspace. Programs also have windows they never show."""

    @property
    def is_popup(self) -> bool:
        """Whether it is a menu, a tooltip or the like."""
        return self.role in {WindowRole.MENU, WindowRole.FLOATING}


def is_named(hidden: RedactionRules, window: WindowProperties) -> bool:
    """Check whether a policy covers a window by its own class or title."""
    if window.classes and window.in_use:
        return hidden.hides(window.classes, window.titles)
    return hidden.names((*window.classes, *window.titles))


def covered_windows(
    hidden: RedactionRules, windows: Mapping[int, WindowProperties], already: Collection[int] = ()
) -> set[int]:
    """Find the top-level windows that must be redacted. Those in `already` are known to need it."""
    covered = {*already, *(number for number, window in windows.items() if is_named(hidden, window))}
    secondary = [number for number, window in windows.items() if window.in_use and window.role is not WindowRole.MAIN]
    while more := {n for n in secondary if n not in covered and _inherits(hidden, n, windows, covered)}:
        covered |= more
    if any(number in covered and window.in_use and not window.is_popup for number, window in windows.items()):
        covered |= {number for number, window in windows.items() if PANEL_CLASS in window.classes}
    return covered


def _inherits(hidden: RedactionRules, number: int, windows: Mapping[int, WindowProperties], covered: set[int]) -> bool:
    """Check whether a menu, dialog or other secondary window belongs, or may belong, to a redacted one."""
    window = windows[number]
    if window.owner in covered:
        return True
    siblings = {
        other: properties
        for other, properties in windows.items()
        if other != number and not properties.is_popup and properties.program & window.program
    }
    has_program = any(properties.in_use and properties.classes for properties in siblings.values())
    if hidden.applications and not window.classes and not has_program:
        return True
    if window.role is not WindowRole.FLOATING and _has_main_owner(window, windows):
        return False
    if covered & siblings.keys():
        return True
    is_input_method = window.is_popup and not has_program and INDICATOR_CLASS not in window.classes
    return is_input_method and window.opened_over in covered


def _has_main_owner(window: WindowProperties, windows: Mapping[int, WindowProperties]) -> bool:
    """Check whether a window's chain of owner windows leads to a main window that is in use."""
    seen = set[int]()
    while window.owner is not None and window.owner in windows and window.owner not in seen:
        seen.add(window.owner)
        window = windows[window.owner]
        if not window.in_use:
            return False
        if window.role is WindowRole.MAIN:
            return True
    return False
