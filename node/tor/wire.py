"""The wire format of Tor's control protocol: parsing replies and events, and encoding commands.

    reply = *(CODE "-" text CRLF / CODE "+" text CRLF *(data CRLF) "." CRLF) CODE " " text CRLF        CODE = 3 digits

The process on the control port may be an impostor, so input is bounded and anything malformed is rejected.

Source: Tor control-spec §2.3, §4.1.
"""

import re
from collections.abc import Mapping
from dataclasses import dataclass
from types import MappingProxyType
from typing import Final

from consensus.errors import LucidError

REPLY_BYTES_MAX: Final = 16 << 20
"""Size limit for a whole reply. The largest we request, a descriptor or a private consensus, is about 100 kB."""

_CODE: Final = re.compile(rb"[1-9][0-9]{2}[ +-]")
_PAIR: Final = re.compile(r'([A-Za-z0-9_/.-]+)=(?:"((?:[^"\\]|\\.)*)"|(\S*))')
_ESCAPE: Final = re.compile(rb"\\(?:([0-3]?[0-7]{1,2})|(.))", re.DOTALL)
_LETTERS: Final = {b"n": b"\n", b"r": b"\r", b"t": b"\t"}
_UNSAFE: Final = re.compile(r"[\r\n\0]")
_ASYNCHRONOUS: Final = 650


class ControlProtocolError(LucidError):
    """The control connection received invalid data, so the process on that port is not tor."""


@dataclass(frozen=True, slots=True)
class ControlReply:
    """A reply: its status code, the text of each line, and any data blocks by line number."""

    code: int
    lines: tuple[str, ...]
    data: Mapping[int, str]

    @property
    def ok(self) -> bool:
        return 200 <= self.code < 300

    @property
    def asynchronous(self) -> bool:
        return self.code == _ASYNCHRONOUS

    def values(self) -> dict[str, str]:
        """Return the `KEY=value` lines as a dictionary. A multi-line value is taken from the line's data block."""
        pairs = {}
        for number, line in enumerate(self.lines):
            key, equals, value = line.partition("=")
            if equals:
                pairs[key] = self.data.get(number, value)
        return pairs


@dataclass(frozen=True, slots=True)
class TorEvent:
    """An asynchronous event: its name and the rest of its first line."""

    name: str
    text: str

    @property
    def words(self) -> list[str]:
        return self.text.split()

    @property
    def pairs(self) -> dict[str, str]:
        return pairs(self.text)


def event_of(reply: ControlReply) -> TorEvent:
    """Return the event contained in an asynchronous reply."""
    name, _, text = reply.lines[0].partition(" ")
    return TorEvent(name, text)


def pairs(text: str) -> dict[str, str]:
    """Return the `KEY=word` and `KEY="quoted text"` pairs in a line, with the values unquoted."""
    values = {}
    for match in _PAIR.finditer(text):
        quoted = match[2]
        values[match[1]] = match[3] if quoted is None else _unescape(quoted)
    return values


def _unescape(text: str) -> str:
    """Decode C escapes. tor writes each non-ASCII byte in octal (esc_for_log, lib/string/escape.c)."""

    def spelled(match: "re.Match[bytes]") -> bytes:
        return bytes([int(match[1], 8)]) if match[1] else _LETTERS.get(match[2], match[2])

    return _ESCAPE.sub(spelled, text.encode()).decode("utf-8", "replace")


def line_of(command: str) -> bytes:
    """Encode a command as one line. Raises ValueError if it contains a line break or NUL."""
    if _UNSAFE.search(command):
        raise ValueError(
            "a control command must not contain a line break or NUL: one of its arguments was not validated"
        )
    return command.encode() + b"\r\n"


class ReplyParser:
    """An incremental parser for control protocol replies."""

    def __init__(self) -> None:
        self._buffer = bytearray()
        self._searched = 0
        self._size = 0
        self._code = 0
        self._lines: list[str] = []
        self._data: dict[int, str] = {}
        self._block: list[str] | None = None

    def feed(self, data: bytes) -> list[ControlReply]:
        """Consume bytes and return the replies they complete.

        Raises ControlProtocolError for invalid input, after which the parser must be discarded.
        """
        self._buffer += data
        replies = []
        start = 0
        while (end := self._buffer.find(b"\r\n", max(start, self._searched))) >= 0:
            line = bytes(self._buffer[start:end])
            start = self._searched = end + 2
            self._size += len(line)
            if (reply := self._line(line)) is not None:
                replies.append(reply)
        del self._buffer[:start]
        self._searched = max(0, len(self._buffer) - 1)
        if self._size + len(self._buffer) > REPLY_BYTES_MAX:
            raise ControlProtocolError(f"received a reply of over {REPLY_BYTES_MAX} bytes on the control connection")
        return replies

    def _line(self, raw: bytes) -> ControlReply | None:
        if self._block is not None:
            self._data_line(raw.decode("utf-8", "replace"))
            return None
        if not _CODE.match(raw):
            raise ControlProtocolError(f"received {raw[:40]!r} on the control connection, which is not a tor reply")
        code = int(raw[:3])
        kind = raw[3:4]
        text = raw[4:].decode("utf-8", "replace")
        if self._lines and code != self._code:
            raise ControlProtocolError(
                f"a reply on tor's control connection started with status code {self._code} and continued with {code}"
            )
        self._code = code
        self._lines.append(text)
        if kind == b"+":
            self._block = []
        if kind != b" ":
            return None
        reply = ControlReply(code, tuple(self._lines), MappingProxyType(self._data))
        self._lines = []
        self._data = {}
        self._size = 0
        return reply

    def _data_line(self, line: str) -> None:
        assert self._block is not None
        if line == ".":
            self._data[len(self._lines) - 1] = "\n".join(self._block)
            self._block = None
        else:
            self._block.append(line.removeprefix("."))
