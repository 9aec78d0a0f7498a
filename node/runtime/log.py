"""The daemon's log: one line per event, with a dotted name and fields, as text or JSON.

    2026-11-25 20:08:18.123 info  peer.up peer=3dac3c75 dialled=true

Levels: error needs attention now, warning will need attention, info is normal operation, debug is traffic. IDs are
shortened to eight hex digits. Keys, other nodes' onion addresses and recorded content are never logged.
"""

import json
import logging
import os
import sys
import time
from contextlib import suppress
from dataclasses import dataclass, field
from traceback import walk_tb
from typing import Final, TextIO

LEVELS: Final = ("debug", "info", "warning", "error")
REPEAT_INTERVAL_S: Final = 60.0


@dataclass(frozen=True, slots=True)
class EventLog:
    """A log that writes events at or above a level to a stream. The default is stderr, which journald collects."""

    level: str = "info"
    as_json: bool = False
    out: TextIO = field(default_factory=lambda: sys.stderr)

    def debug(self, name: str, **fields: object) -> None:
        """Log a detail of network traffic."""
        self._write("debug", name, fields)

    def info(self, name: str, **fields: object) -> None:
        """Log an event of normal operation."""
        self._write("info", name, fields)

    def warning(self, name: str, **fields: object) -> None:
        """Log a problem that will need attention."""
        self._write("warning", name, fields)

    def error(self, name: str, **fields: object) -> None:
        """Log a problem that needs attention now."""
        self._write("error", name, fields)

    def _write(self, level: str, name: str, fields: dict[str, object]) -> None:
        if LEVELS.index(level) < LEVELS.index(self.level):
            return
        now = time.time()
        if self.as_json:
            stamp = time.strftime("%Y-%m-%dT%H:%M:%S", time.gmtime(now)) + f".{int(now * 1000) % 1000:03}Z"
            line = json.dumps(
                {"time": stamp, "level": level, "event": name, **{k: _plain(v) for k, v in fields.items()}}
            )
        else:
            stamp = time.strftime("%Y-%m-%d %H:%M:%S", time.gmtime(now)) + f".{int(now * 1000) % 1000:03}"
            line = " ".join([stamp, f"{level:<7}", name, *(f"{k}={_word(_plain(v))}" for k, v in fields.items())])
        with suppress(OSError):  # a full disk must not stop the node
            self.out.write(line + "\n")
            self.out.flush()


class ListenerLog(logging.Handler):
    """A rate limiter for trio's accept errors, which trio logs ten times a second with a traceback."""

    def __init__(self, log: EventLog) -> None:
        super().__init__()
        self._log = log
        self._last_logged = -REPEAT_INTERVAL_S

    def emit(self, record: logging.LogRecord) -> None:
        """Log the error as `connection.refused`, at most once a minute."""
        if time.monotonic() - self._last_logged >= REPEAT_INTERVAL_S:
            self._last_logged = time.monotonic()
            self._log.error(
                "connection.refused",
                reason=record.getMessage(),
                mend="raise `ulimit -n`, or check which other files are open",
            )

    def install(self) -> None:
        """Send trio's listener messages to this handler instead of stderr."""
        speaker = logging.getLogger("trio.serve_listeners")
        speaker.handlers = [self]
        speaker.propagate = False


def error_location(error: BaseException) -> str:
    """Return "file:line" of the innermost project frame of an exception, or of the first exception in a group."""
    while isinstance(error, BaseExceptionGroup):
        error = error.exceptions[0]
    frames = [(frame.f_code.co_filename, line) for frame, line in walk_tb(error.__traceback__)]
    ours = [(name, line) for name, line in frames if f"{os.sep}site-packages{os.sep}" not in name] or frames
    return f"{os.sep.join(ours[-1][0].split(os.sep)[-3:])}:{ours[-1][1]}" if ours else "nowhere"


def _plain(value: object) -> object:
    if isinstance(value, bytes):
        return value[:4].hex()
    return value if isinstance(value, (int, float, str, bool)) or value is None else str(value)


def _word(value: object) -> str:
    text = json.dumps(value) if not isinstance(value, str) else value
    return json.dumps(text) if any(letter in text for letter in ' "=') or not (text and text.isprintable()) else text
