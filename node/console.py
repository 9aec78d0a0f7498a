"""What a command says: sentences for people on stdout, one JSON object as the last line with --json, progress on a terminal."""

import json
import re
import shlex
import shutil
import sys
import time
from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import contextmanager, suppress
from dataclasses import dataclass, field
from typing import Final, TextIO

from node.exits import UnavailableError, UsageError, reason

_SUGGESTION: Final = re.compile(r"(?:`|: +|^ +)lucid-node (?![^`]*--(?:home|help))\w")


@dataclass
class Console:
    """The command's mouth; with `as_json` people's sentences go nowhere and only `result` speaks."""

    as_json: bool = False
    out: TextIO = field(default_factory=lambda: sys.stdout)
    err: TextIO = field(default_factory=lambda: sys.stderr)
    has_suggested: bool = field(default=False, init=False)
    """Whether a command without --home was suggested to the user."""
    _on_failure: Callable[[OSError], None] | None = field(default=None, init=False, repr=False)

    @contextmanager
    def deferring_failures(self, notify: Callable[[], None]) -> Iterator[None]:
        """Call `notify` when stdout cannot be written, and raise only at the end, so that the work can finish first."""
        failures = list[OSError]()

        def defer(error: OSError) -> None:
            failures.append(error)
            notify()

        before, self._on_failure = self._on_failure, defer
        try:
            yield
        finally:
            self._on_failure = before
        if failures:
            raise _write_failure(failures[0])

    def say(self, sentence: str = "") -> None:
        """A line for people."""
        if not self.as_json:
            self._note_suggestion(sentence)
            self._print(_shown(sentence))

    def _note_suggestion(self, sentence: str) -> None:
        self.has_suggested |= _SUGGESTION.search(sentence) is not None

    def result(self, facts: Mapping[str, object]) -> None:
        """The facts as one JSON object on a line of its own, if that was asked for; bytes become lowercase hex."""
        if self.as_json:
            # What a terminal's encoding lacks is written as \\uXXXX, which JSON reads; Python's own way for it is none of JSON's.
            is_whole = (getattr(self.out, "encoding", None) or "utf-8").lower().replace("-", "") == "utf8"
            self._print(json.dumps(facts, default=_plain, ensure_ascii=not is_whole))

    def _print(self, text: str) -> None:
        try:
            print(text, file=self.out, flush=True)
        except OSError as error:
            if self._on_failure is None:
                raise _write_failure(error) from None
            self._on_failure(error)

    @property
    def is_live(self) -> bool:
        """Whether people look at a terminal that can be drawn over."""
        return not self.as_json and self.out.isatty()

    def redraw(self, lines: Sequence[str], over: int) -> int:
        """Draw these lines over so many that were drawn before; how many there are now."""
        up = f"\x1b[{over}A" if over else ""
        print(up + "".join([f"\x1b[2K{line}\n" for line in lines]), end="", file=self.out, flush=True)
        return len(lines)

    def warn(self, sentence: str) -> None:
        """Print a line on stderr, whatever the form of the output. A closed stderr does not interrupt the work."""
        self._note_suggestion(sentence)
        _try_write(self.err, f"{_shown(sentence)}\n")

    def agrees(self, question: str, undone: str, *, yes: bool) -> bool:
        """Whether the owner says yes, on a terminal or beforehand by `--yes`; raises Usage where nobody can be asked."""
        if yes:
            return True
        if self.as_json or not sys.stdin.isatty():
            raise UsageError(f"{undone}: there is nobody to ask; `--yes` says that you are sure")
        self.say(f"{question} [y/N]")
        if sys.stdin.readline().strip().lower() in {"y", "yes"}:
            return True
        self.say(f"{undone[0].upper()}{undone[1:]}.")
        return False

    def draw(self, picture: Callable[[int], str | None]) -> None:
        """A picture for people at a terminal, made to fit its columns; nothing in a pipe or a file."""
        if not self.as_json and self.out.isatty():
            made = picture(shutil.get_terminal_size().columns)
            if made is not None:
                self._print(made)

    def progress(self, what: str, unit: str = "B", total: int | None = None) -> "Progress":
        """A progress line on stderr, if that is a terminal."""
        return Progress(what, unit, total, self.err if self.err.isatty() else None)


def _write_failure(error: OSError) -> Exception:
    if isinstance(error, BrokenPipeError):
        return error
    return UnavailableError(f"what this command says cannot be written: {reason(error)}")


def _try_write(stream: TextIO, text: str) -> None:
    with suppress(OSError):
        print(text, end="", file=stream, flush=True)


_SHOWN: Final = {code: f"\\x{code:02x}" for code in (*range(32), *range(127, 160)) if chr(code) not in "\n\t"}


def _shown(text: str) -> str:
    """Text that can stand in a file's name or a label, and moves no cursor: orders to the terminal are spelled out."""
    return text.translate(_SHOWN)


def _plain(value: object) -> object:
    if isinstance(value, (bytes, memoryview)):
        return bytes(value).hex()
    raise TypeError(f"{type(value).__name__} has no JSON form")


@dataclass
class Progress:
    """One line that is overwritten: amount, rate, and the time left where the total is known; at most 5 times a second."""

    what: str
    unit: str
    total: int | None
    out: TextIO | None
    started: float = field(default_factory=time.monotonic)
    shown: float = 0.0

    def update(self, done: int, note: str = "") -> None:
        """Show how much is done."""
        now = time.monotonic()
        if self.out is None or now - self.shown < 0.2:
            return
        self.shown = now
        elapsed = max(now - self.started, 1e-6)
        rate = done / elapsed
        left = f", {clock((self.total - done) / rate)} left" if self.total and rate else ""
        share = f" of {size(self.total)}" if self.total else ""
        _try_write(self.out, f"\r\x1b[K{self.what}: {size(done)}{share}, {size(rate)}/s{left} {note}")

    def tell(self, text: str) -> None:
        """Show a line of the caller's own words, as much of it as the terminal has room for."""
        if self.out is not None:
            self.shown = time.monotonic()
            _try_write(self.out, f"\r\x1b[K{text[: shutil.get_terminal_size().columns - 1]}")

    def end(self) -> None:
        """Wipe the line."""
        if self.out is not None and self.shown:
            _try_write(self.out, "\r\x1b[K")


def shell_word(name: object) -> str:
    """Format a file name for a suggested command, so that neither the shell nor the option parser misreads it."""
    text = str(name)
    return shlex.quote(f"./{text}" if text.startswith("-") else text)


def size(count: float) -> str:
    """Bytes for people: 12.3 MB."""
    for unit in ("B", "kB", "MB", "GB"):
        if count < 1000:
            return f"{count:.0f} {unit}" if unit == "B" else f"{count:.1f} {unit}"
        count /= 1000
    return f"{count:.1f} TB"


def clock(seconds: float) -> str:
    """A duration for people: 1:02:03 or 0:09."""
    minutes, second = divmod(int(seconds), 60)
    hours, minute = divmod(minutes, 60)
    return f"{hours}:{minute:02}:{second:02}" if hours else f"{minute}:{second:02}"


def span(ms: float) -> str:
    """A length of time in words, as exactly as matters: 3 days, 62 hours, 40 minutes."""
    for unit, of in (("day", 86_400_000), ("hour", 3_600_000), ("minute", 60_000)):
        if ms >= (3 if unit == "day" else 2) * of:
            return f"{round(ms / of)} {unit}s"
    return f"{max(1, round(ms / 1000))} seconds" if ms >= 1500 else "1 second"


def counted(count: int, one: str, several: str = "") -> str:
    """How many there are of something, in words: 1 session, 1,200 sessions. With `several` where that is not `one` and an s."""
    return f"{count:,} {one if count == 1 else several or one + 's'}"


def moment(ms: int) -> str:
    """A point in time for people, UTC to the second."""
    return time.strftime("%Y-%m-%d %H:%M:%S UTC", time.gmtime(ms / 1000))
