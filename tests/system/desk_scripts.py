"""Seeded scripts of work in xterm, vim and Mousepad, with the files and clipboards that they must leave.

A script is a timetable. Its pauses are those of a person who knows how long each program takes, and nothing in it
depends on the picture. The positions are those of the default virtual desktop, with the windows at EDITOR and TERMINAL.
"""

from collections import defaultdict
from dataclasses import dataclass, field
from enum import Enum, auto
from itertools import accumulate
from random import Random
from typing import Final

from tests.system.slow_link import DIRECTIONS

EDITOR, TERMINAL = (0, 0, 500, 440), (510, 0, 460, 440)
"""The left and top edge, the width and the height."""
DOCUMENT: Final = "document.txt"
FIRST_CLIPBOARD: Final = "unrelated"
KEY_S: Final = 0.07
BRIEF_S, GLANCE_S, MENU_S, WINDOW_S = 0.3, 1.0, 1.5, 4.0
"""The pauses between two steps, after a command, for a menu to open, and for a window or a program to open."""
STALL_S, WINDOW_STALL_S, BETWEEN_STALLS_S = (2.0, 9.0), (WINDOW_S + 2, 9.0), 1.0
OUTAGE_S: Final = 26.0
"""Long enough that input must be lost."""
DESKTOP_COPIES: Final = 2

_SYLLABLES: Final = [consonant + vowel for consonant in "bdfgklmnprstvz" for vowel in "aeiou"]
# A negative y counts from the bottom.
_NEW_TERMINAL, _PANEL_TERMINAL, _PANEL_EDITOR = (45, -16), (320, -16), (540, -16)
_IN_EDITOR, _IN_TERMINAL, _FIRST_WORD = (400, 400), (800, 400), (530, 35)
_FILE, _SAVE_AS = (20, 36), (60, 212)
_EDIT, _COPY, _CONVERT, _UPPERCASE = (60, 36), (90, 136), (100, 288), (440, 313)
_REPLACE, _CLOSE = (332, 381), (422, 381)


class Act(Enum):
    TYPE = auto()
    KEY = auto()
    PASTE = auto()
    POINT = auto()
    CLICK = auto()
    DOUBLE_CLICK = auto()
    LEAVE = auto()
    """Go to another window of the guest's computer, copy the step's text there if it has one, and return."""


@dataclass(frozen=True)
class Copy:
    text: str
    is_local: bool


@dataclass(frozen=True)
class Step:
    act: Act
    text: str
    """The characters, or xdotool's name of the key."""
    position: tuple[int, int]
    pause_s: float
    newest_copy: Copy
    """What a paste at this point is meant to deliver."""

    @property
    def inputs(self) -> int:
        """The number of keys, clicks and pastes, as the viewer counts them after a loss."""
        return {Act.TYPE: len(self.text), Act.DOUBLE_CLICK: 2, Act.POINT: 0, Act.LEAVE: 0}.get(self.act, 1)


@dataclass(frozen=True)
class Stall:
    seconds: float
    directions: tuple[str, ...]


@dataclass
class Script:
    """All tasks in a random order. Guests with an even seed may not copy, and every third seed has an outage."""

    seed: int
    steps: list[Step] = field(default_factory=list)
    files: dict[str, str] = field(default_factory=lambda: defaultdict(str))

    def __post_init__(self) -> None:
        self.may_copy, self.has_outage = self.seed % 2 == 1, self.seed % 3 == 2
        self._draw = Random(self.seed)
        self._copy = Copy(FIRST_CLIPBOARD, is_local=True)
        self._name, self._text, self._is_in_editor = DOCUMENT, "", False
        tasks = [
            *(self._use_new_terminal, self._interrupt_command, self._edit_in_vim, self._paste_over_selection),
            *(self._save_as, self._replace, self._use_submenu, self._copy_to_terminal, self._paste_into_editor),
        ]
        for task in self._draw.sample(tasks, len(tasks)):
            task()
        self._go(to_editor=True)
        self._key("ctrl+s", GLANCE_S)
        self.files[self._name] = self._text

    def result(self) -> dict[str, str]:
        """Return the content of each file and of both clipboards at the end."""
        copies = [step.newest_copy for step in self.steps if self.may_copy or step.newest_copy.is_local]
        return {**self.files, "desktop's clipboard": self._copy.text, "guest's clipboard": copies[-1].text}

    def stalls(self) -> dict[int, Stall]:
        """Return the stalls by the number of the step before which they start.

        They hold the input around as many opening windows as possible, and fill the time between those at random.
        """
        draw, stalls = Random(f"{self.seed} stalls"), dict[int, Stall]()
        starts = [0.0, *accumulate(step.inputs * KEY_S + step.pause_s for step in self.steps)]
        if self.has_outage:
            stalls[len(self.steps) // 3] = Stall(OUTAGE_S, DIRECTIONS)
        numbers = draw.sample(range(len(self.steps)), len(self.steps))
        for number in sorted(numbers, key=lambda number: self.steps[number].pause_s < WINDOW_S):
            opens_window = self.steps[number].pause_s >= WINDOW_S
            seconds = round(draw.uniform(*(WINDOW_STALL_S if opens_window else STALL_S)), 1)
            directions = draw.choice([DIRECTIONS, DIRECTIONS[:1], *([] if opens_window else [DIRECTIONS[1:]])])
            if all(
                starts[number] + seconds + BETWEEN_STALLS_S <= starts[other]
                or starts[other] + stall.seconds + BETWEEN_STALLS_S <= starts[number]
                for other, stall in stalls.items()
            ):
                stalls[number] = Stall(seconds, directions)
        return stalls

    # ------------------------------------------------------------------ tasks in the terminal

    def _use_new_terminal(self) -> None:
        """Only the first terminal has the variable, so the file shows which one ran the command."""
        word = self._word()
        self._mouse(Act.CLICK, _NEW_TERMINAL, WINDOW_S)
        self._enter(f"echo {word}$first >terminal; exit", MENU_S)
        self.files["terminal"] = f"{word}\n"

    def _interrupt_command(self) -> None:
        word = self._word()
        self._go(to_editor=False)
        self._enter(f"sleep 1; echo {word} >job; cat", WINDOW_S)
        self._key("ctrl+c", GLANCE_S)
        self.files["job"] = f"{word}\n"

    def _edit_in_vim(self) -> None:
        """Without the pause, Escape and OB are the arrow key Down."""
        first, second = self._word(), f"B{self._word()}"
        self._go(to_editor=False)
        self._enter("vim --clean -n vim", WINDOW_S)
        self._type(f"i{first}")
        self._key("Escape", GLANCE_S)
        self._type(f"O{second}")
        self._key("Escape", BRIEF_S)
        self._enter(":wq", MENU_S)
        self.files["vim"] = f"{second}\n{first}\n"

    def _paste_over_selection(self) -> None:
        """Selecting copies in xterm. The guest pastes that, or copies something newer first."""
        word = self._word()
        self._go(to_editor=False)
        self._enter(f"clear; echo {word}", MENU_S)
        self._mouse(Act.DOUBLE_CLICK, _FIRST_WORD, GLANCE_S)
        self._copy = Copy(word, is_local=False)
        if self._draw.random() < 0.5:
            self._paste_into_command()
        self._leave(self._word())
        self._paste_into_command()

    def _paste_into_command(self) -> None:
        self._type("echo >>pasted ")
        self._add(Act.PASTE, BRIEF_S, "ctrl+shift+v")
        self._key("Return", GLANCE_S)
        self.files["pasted"] += f"{self._copy.text}\n"

    # ------------------------------------------------------------------ tasks in the editor

    def _save_as(self) -> None:
        self._write_line()
        self._key("ctrl+s", GLANCE_S)
        self.files[self._name] = self._text
        self._write_line()
        way = self._draw.choice(("shortcut", "menu", "letter"))
        if way == "shortcut":
            self._key("ctrl+shift+s", WINDOW_S)
        else:
            self._mouse(Act.CLICK, _FILE, MENU_S)
            if way == "menu":
                self._mouse(Act.CLICK, _SAVE_AS, WINDOW_S)
            else:
                self._key("Down")  # GTK follows the letters of a menu only once an item is selected
                self._key("a", WINDOW_S)
        # The dialog selects the name without .txt. Ctrl+A does nothing in it once Mousepad has shown Replace.
        stem = self._word()
        self._enter(stem, WINDOW_S)
        self._name = f"{stem}.txt"

    def _replace(self) -> None:
        old, new = self._write_line(), self._word()
        self._key("ctrl+r", WINDOW_S)
        self._type(old)
        self._key("Tab")
        self._type(new, GLANCE_S)
        self._mouse(Act.CLICK, _REPLACE, GLANCE_S)
        self._mouse(Act.CLICK, _CLOSE, MENU_S)
        self._text = self._text.replace(old, new)

    def _use_submenu(self) -> None:
        """The submenu opens because the pointer rests on its item."""
        word = self._select_new_line()
        self._mouse(Act.CLICK, _EDIT, MENU_S)
        self._mouse(Act.POINT, _CONVERT, MENU_S)
        self._mouse(Act.POINT, (_UPPERCASE[0], _CONVERT[1]), BRIEF_S)
        self._mouse(Act.CLICK, _UPPERCASE, GLANCE_S)
        self._text = self._text.replace(word, word.upper())

    def _copy_to_terminal(self) -> None:
        word = self._select_new_line()
        if self._draw.random() < 0.5:
            self._key("ctrl+c", GLANCE_S)
        else:
            self._mouse(Act.CLICK, _EDIT, MENU_S)
            self._mouse(Act.CLICK, _COPY, GLANCE_S)
        self._copy = Copy(word, is_local=False)
        if self._draw.random() < 0.5:
            self._leave("")
        self._go(to_editor=False)
        self._paste_into_command()

    def _paste_into_editor(self) -> None:
        self._write_line()
        for _ in range(2):
            self._leave(f" {self._word()} Größe")
            self._add(Act.PASTE, BRIEF_S, "ctrl+v")
            self._type(",", GLANCE_S)
            self._text += f"{self._copy.text},"

    def _write_line(self) -> str:
        word = self._word()
        self._go(to_editor=True)
        self._key("ctrl+End")
        self._key("Return")
        self._type(word)
        self._text += f"\n{word}"
        return word

    def _select_new_line(self) -> str:
        word = self._write_line()
        self._key("shift+Home")
        return word

    # ------------------------------------------------------------------ steps

    def _go(self, *, to_editor: bool) -> None:
        """Activate a window, by a click into it or on the panel."""
        if to_editor != self._is_in_editor:
            targets = (_IN_EDITOR, _PANEL_EDITOR) if to_editor else (_IN_TERMINAL, _PANEL_TERMINAL)
            self._mouse(Act.CLICK, self._draw.choice(targets), GLANCE_S)
            self._is_in_editor = to_editor

    def _leave(self, copied: str) -> None:
        if copied:
            self._copy = Copy(copied, is_local=True)
        self._add(Act.LEAVE, GLANCE_S, copied)

    def _enter(self, line: str, pause_s: float) -> None:
        self._type(line)
        self._key("Return", pause_s)

    def _type(self, text: str, pause_s: float = KEY_S) -> None:
        self._add(Act.TYPE, pause_s, text)

    def _key(self, key: str, pause_s: float = BRIEF_S) -> None:
        self._add(Act.KEY, pause_s, key)

    def _mouse(self, act: Act, position: tuple[int, int], pause_s: float) -> None:
        self._add(act, pause_s, position=position)

    def _add(self, act: Act, pause_s: float, text: str = "", position: tuple[int, int] = (0, 0)) -> None:
        self.steps.append(Step(act, text, position, pause_s, self._copy))

    def _word(self) -> str:
        return "".join(self._draw.choices(_SYLLABLES, k=3))
