"""Remembers how far an unfinished scan for events has come, so that it continues after a failure or a restart.

A finished scan is forgotten, so that computing a period again reads TRON again. The files are a cache: one that is
damaged, old or cannot be written only costs time.
"""

import time
from collections.abc import Sequence
from contextlib import suppress
from pathlib import Path
from typing import Any, Final

from blake3 import blake3

from consensus.encoding import MalformedError, decode, encode
from consensus.time_units import DAY_S
from node.tron.responses import TronLog, log_from
from pipeline import durable

KEPT_S: Final = 7 * DAY_S
"""How long the file of an abandoned scan is kept."""
_VERSION: Final = "lucid/tron-scan/v1"
_CHECKSUM_BYTES: Final = 32


def name_scan(question: Sequence[Any]) -> str:
    """Return the name of a scan, from everything that its result depends on."""
    return blake3(encode([_VERSION, *question])).hexdigest(16)


class ScanProgress:
    """The unfinished scans, in files if there is a directory, and otherwise in memory. The methods block."""

    def __init__(self, directory: Path | None) -> None:
        self._directory = directory
        self._scans: dict[str, tuple[int, list[TronLog]]] = {}

    def load(self, name: str) -> tuple[int, list[TronLog]] | None:
        """Return the next block to read and the events before it, or None."""
        if self._directory is None or name in self._scans:
            return self._scans.get(name)
        with suppress(OSError, MalformedError):
            for file in self._directory.iterdir():
                if file.stat().st_mtime < time.time() - KEPT_S:
                    file.unlink()
            data = (self._directory / name).read_bytes()
            body = data[_CHECKSUM_BYTES:]
            if data[:_CHECKSUM_BYTES] == blake3(name.encode() + body).digest():
                fields: Any = decode(body)
                return fields[0], list(map(log_from, fields[1]))
        return None

    def save(self, name: str, following: int, logs: Sequence[TronLog]) -> None:
        """Record that the blocks before `following` have been read."""
        self._scans[name] = following, list(logs)
        if self._directory is not None:
            body = encode([following, list(logs)])
            with suppress(OSError):
                self._directory.parent.mkdir(mode=0o700, exist_ok=True)
                self._directory.mkdir(mode=0o700, exist_ok=True)
                durable.replace(self._directory / name, blake3(name.encode() + body).digest() + body)

    def forget(self, name: str) -> None:
        """Drop a finished scan."""
        self._scans.pop(name, None)
        if self._directory is not None:
            with suppress(OSError):
                (self._directory / name).unlink()
