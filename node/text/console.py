"""Command output: text on stdout, one JSON object as the last line with --json, and progress on a terminal.

Text can come from a guest, a bundle or a peer. Each string is therefore printed as exactly one line, in which nothing
can move the cursor or reverse the text. Callers pass several lines as several strings, and escape nothing.
"""

import json
import os
import re
import shlex
import shutil
import sys
import time
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from contextlib import contextmanager, suppress
from dataclasses import dataclass, field
from typing import Final, Literal, TextIO

from consensus.time_units import DAY_MS, HOUR_MS, MINUTE_MS
from node.exits import UnavailableError, UsageError, reason
from node.text.ordinary_text import CONTROLS

_SUGGESTION: Final = re.compile(r"(?:`|: +|^ +)lucid-node (?![^`]*--(?:home|help))\w")


@dataclass
class Console:
    """The output streams of a command. With `as_json`, text for people is suppressed and `result` prints JSON."""

    as_json: bool = False
    out: TextIO = field(default_factory=lambda: sys.stdout)
    err: TextIO = field(default_factory=lambda: sys.stderr)
    has_suggested: bool = field(default=False, init=False)
    """Whether the output has suggested a `lucid-node` command line that does not include --home."""
    last_result: Mapping[str, object] = field(default_factory=dict, init=False, repr=False)
    """The most recent result, whether or not it was printed."""
    json_warnings: dict[str, object] = field(default_factory=dict, init=False, repr=False)
    """Fields that are added to the JSON result, even if it is an error."""
    typed_reason: str | None = field(default=None, init=False, repr=False)
    """The answer to `ask_reason`, for the administrative log."""
    logged_sessions: list[str] = field(default_factory=list, init=False, repr=False)
    logged_outcome: Literal["succeeded", "failed"] | None = field(default=None, init=False, repr=False)
    """The outcome to log for exit code 1, if the command has changed something and so was not refused."""
    _on_failure: Callable[[OSError], None] | None = field(default=None, init=False, repr=False)
    _drawn: "Progress | None" = field(default=None, init=False, repr=False)
    """The progress line that was drawn last, which other output must clear first."""

    @contextmanager
    def deferring_failures(self, notify: Callable[[], None]) -> Iterator[None]:
        """Call `notify` when stdout cannot be written, and raise only at the end, so that the work can finish first."""
        failures = list[OSError]()

        def defer(error: OSError) -> None:
            failures.append(error)
            notify()

        before = self._on_failure
        self._on_failure = defer
        try:
            yield
        finally:
            self._on_failure = before
        if failures:
            raise _write_failure(failures[0])

    def say(self, *lines: str) -> None:
        """Print each string as one line, unless JSON was requested."""
        if lines and not self.as_json:
            self._print(self._format(lines))

    def print_document(self, text: str) -> None:
        """Print a text of Lucid's own, such as a script, with its line breaks. It must not quote foreign text."""
        self.say(*text.rstrip("\n").split("\n"))

    def report(self, sentence: str, **_data: object) -> None:
        """Print an event that matters without a terminal too. The web UI gets its facts, or else the sentence."""
        self.say(sentence)

    def report_wait(self, sentence: str) -> None:
        """Print what the command is waiting for. In the web UI, it replaces the previous such line."""
        self.report(sentence, progress=sentence)

    def _format(self, lines: Sequence[str]) -> str:
        self.has_suggested |= any(map(_SUGGESTION.search, lines))
        return "\n".join(map(one_line, lines))

    def result(self, data: Mapping[str, object]) -> None:
        """Print the result as one line of JSON, if that was requested. Bytes are encoded as lowercase hex."""
        self.last_result = data
        if self.as_json:
            # Use JSON's own escapes unless the stream is UTF-8: Python's backslashreplace escapes are not valid JSON.
            is_whole = (getattr(self.out, "encoding", None) or "utf-8").lower().replace("-", "") == "utf8"
            text = json.dumps({**data, **self.json_warnings}, default=_json_default, ensure_ascii=not is_whole)
            self._print(CONTROLS.sub(lambda control: f"\\u{ord(control[0]):04x}", text))

    def log_sessions(self, sessions: Iterable[bytes | str]) -> None:
        """Name sessions that the command affects in its final entry in the administrative log."""
        self.logged_sessions += [session.hex() if isinstance(session, bytes) else session for session in sessions]

    def _print(self, text: str) -> None:
        self._clear_progress()
        try:
            print(text, file=self.out)
            # Python 3.14 handles no signal after a call with keywords, so Ctrl-C would wait for the next blocking call.
            self.out.flush()
        except OSError as error:
            if self._on_failure is None:
                raise _write_failure(error) from None
            self._on_failure(error)

    @property
    def is_live(self) -> bool:
        """Whether text output goes to a terminal, which can be redrawn."""
        return not self.as_json and self.out.isatty()

    @property
    def is_interactive(self) -> bool:
        """Whether a person typed this command at a terminal.

        A script that was started there inherits the terminal, but only an interactive shell gives each command a
        process group of its own.
        """
        return self.is_live and sys.stdin.isatty() and (not hasattr(os, "getpgrp") or _leads_process_group())

    def redraw(self, lines: Sequence[str], over: int) -> int:
        """Overwrite the last `over` lines with these, and return the number of lines drawn."""
        self._clear_progress()
        up = f"\x1b[{over}A" if over else ""
        print(up + "".join([f"\x1b[2K{one_line(line)}\n" for line in lines]), end="", file=self.out, flush=True)
        return len(lines)

    def warn(self, *lines: str) -> None:
        """Print each string as one line on stderr, even with JSON. A closed stderr does not interrupt the work."""
        if lines:
            self._clear_progress()
            _try_write(self.err, f"{self._format(lines)}\n")

    def confirm(self, question: str, undone: str, *, yes: bool) -> bool:
        """Ask for confirmation on the terminal, unless `--yes` is set. Raise UsageError if prompting is impossible."""
        if yes:
            return True
        if self.as_json or not sys.stdin.isatty():
            raise UsageError(
                f"{undone}: cannot ask for confirmation without a terminal or with --json; confirm with `--yes`"
            )
        self.say(f"{question} [y/N]")
        if sys.stdin.readline().strip().lower() in {"y", "yes"}:
            return True
        self.say(f"{undone[0].upper()}{undone[1:]}.")
        return False

    def choose(self, question: str, answers: Sequence[str]) -> str:
        """Ask until the start of exactly one answer is typed, and return it. Raise UsageError without input."""
        while True:
            self.say(f"{question} [{'/'.join(answers)}]")
            if not (typed := sys.stdin.readline()):
                raise UsageError("the question was not answered, so nothing was changed")
            matching = [answer for answer in answers if answer.startswith(typed.strip().lower())]
            if len(matching) == 1:
                return matching[0]

    def ask_reason(self, question: str) -> str:
        """Ask a person at a terminal for a reason. Scripts are not asked, and the answer may be empty."""
        self.typed_reason = ""
        if self.is_interactive:
            self.say(f"{question} Type a reason, or press Enter to give none.")
            self.typed_reason = sys.stdin.readline().strip()
        return self.typed_reason

    @property
    def window(self) -> os.terminal_size:
        """The size of the terminal, which for a command that is detaching is no longer on the standard output."""
        try:
            columns, lines = os.get_terminal_size(self.out.fileno())
        except (OSError, ValueError):
            columns = lines = 0
        return shutil.get_terminal_size((columns or 80, lines or 24))

    def draw(self, picture: Callable[[int], str | None]) -> None:
        """Print a graphic that is rendered for the terminal's width. Print nothing to a pipe or a file."""
        if not self.as_json and self.out.isatty():
            made = picture(self.window.columns)
            if made is not None:
                self._print(made)

    def progress(self, what: str, unit: str = "B", total: int | None = None) -> "Progress":
        """Return a progress line, which is shown only if stderr is a terminal."""
        return Progress(what, unit, total, self.err if self.err.isatty() else None, on_draw=self._note_progress)

    def _note_progress(self, progress: "Progress") -> None:
        self._drawn = progress

    def _clear_progress(self) -> None:
        drawn, self._drawn = self._drawn, None
        if drawn is not None:
            drawn.end()


def _leads_process_group() -> bool:
    """Return whether this command leads its group. Under sudo, which may create a group itself, sudo must lead one."""
    command, parent, group = os.getpid(), os.getppid(), os.getpgrp()
    with suppress(OSError):  # there is no /proc, or it hides the parent
        while True:
            with open(f"/proc/{parent}/stat", "rb") as file:
                name, _, figures = file.read().rpartition(b")")
            if not name.endswith(b"(sudo"):
                break
            command = parent
            parent, group = map(int, figures.split()[1:3])
    return group == command


def is_in_background() -> bool:
    """Return whether this is a background job of the terminal that is its input. Reading that would stop it."""
    try:
        return hasattr(os, "tcgetpgrp") and os.tcgetpgrp(sys.stdin.fileno()) != os.getpgrp()
    except (OSError, ValueError):
        return False


def _write_failure(error: OSError) -> Exception:
    if isinstance(error, BrokenPipeError):
        return error
    return UnavailableError(f"the output cannot be written: {reason(error)}")


def _try_write(stream: TextIO, text: str) -> None:
    with suppress(OSError):
        stream.write(text)
        stream.flush()


def one_line(text: str) -> str:
    """Replace each character that can end a line or control a terminal with its escape, as Python writes it."""
    return CONTROLS.sub(lambda control: control[0].encode("unicode_escape").decode(), text)


def _json_default(value: object) -> object:
    if isinstance(value, (bytes, memoryview)):
        return bytes(value).hex()
    raise TypeError(f"{type(value).__name__} cannot be encoded as JSON")


@dataclass
class Progress:
    """A progress line with amount, rate and, given a total, the time left. It is updated at most 5 times a second."""

    what: str
    unit: str
    total: int | None
    out: TextIO | None
    started: float = field(default_factory=time.monotonic)
    shown: float = 0.0
    on_draw: Callable[["Progress"], None] | None = None

    def update(self, done: int, note: str = "") -> None:
        """Redraw the progress line with the amount completed so far."""
        now = time.monotonic()
        if self.out is None or now - self.shown < 0.2:
            return
        elapsed = max(now - self.started, 1e-6)
        rate = done / elapsed
        left = f", {clock((self.total - done) / rate)} left" if self.total and rate else ""
        share = f" of {size(self.total)}" if self.total else ""
        self._draw(one_line(f"{self.what}: {size(done)}{share}, {size(rate)}/s{left} {note}"))

    def show(self, text: str) -> None:
        """Show arbitrary text instead, truncated to the terminal's width."""
        self._draw(one_line(text)[: shutil.get_terminal_size().columns - 1])

    def _draw(self, line: str) -> None:
        if self.out is not None:
            self.shown = time.monotonic()
            _try_write(self.out, f"\r\x1b[K{line}")
            if self.on_draw is not None:
                self.on_draw(self)

    def end(self) -> None:
        """Clear the line."""
        if self.out is not None and self.shown:
            self.shown = 0.0
            _try_write(self.out, "\r\x1b[K")


def shell_word(name: object) -> str:
    """Format a file name for a suggested command, so that neither the shell nor the option parser misreads it."""
    text = str(name)
    return shlex.quote(f"./{text}" if text.startswith("-") else text)


def size(count: float) -> str:
    """Format a number of bytes, such as 12.3 MB."""
    for unit in ("B", "kB", "MB", "GB"):
        if count < 1000:
            return f"{count:.0f} {unit}" if unit == "B" else f"{count:.1f} {unit}"
        count /= 1000
    return f"{count:.1f} TB"


def clock(seconds: float) -> str:
    """Format a duration, such as 1:02:03 or 0:09."""
    minutes, second = divmod(int(seconds), 60)
    hours, minute = divmod(minutes, 60)
    return f"{hours}:{minute:02}:{second:02}" if hours else f"{minute}:{second:02}"


def span(ms: float) -> str:
    """Format a duration in one rounded unit, such as 3 days, 62 hours or 40 minutes."""
    for unit, of in (("day", DAY_MS), ("hour", HOUR_MS), ("minute", MINUTE_MS)):
        if ms >= (3 if unit == "day" else 2) * of:
            return f"{round(ms / of)} {unit}s"
    return f"{max(1, round(ms / 1000))} seconds" if ms >= 1500 else "1 second"


def format_count(count: int, singular: str, several: str = "") -> str:
    """Format a count with its noun, such as 1 session or 1,200 sessions. `several` is an irregular plural."""
    return f"{count:,} {singular if count == 1 else several or singular + 's'}"


def format_local_time(ms: int) -> str:
    """Format a Unix time in milliseconds in this computer's time zone, in which the web UI shows it too."""
    return time.strftime("%Y-%m-%d %H:%M:%S %Z", time.localtime(ms / 1000))


def format_time(ms: int) -> str:
    """Format a Unix time in milliseconds as UTC, to the second."""
    return time.strftime("%Y-%m-%d %H:%M:%S UTC", time.gmtime(ms / 1000))
