"""A recorder that runs beside other commands in one data directory."""

import os
import subprocess
import sys
from pathlib import Path
from typing import Self


class Recorder:
    """A recorder subprocess that records its standard input."""

    def __init__(self, home: Path) -> None:
        words = ["--home", str(home), "record", "--input", "-", "--chunk-bytes", "65536:131072"]
        command = [sys.executable, "-m", "node", *words]
        self.process = subprocess.Popen(
            command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, stderr=subprocess.DEVNULL
        )
        self.given = b""
        self.give(1000)
        assert self.process.stdout is not None
        announcement = next(line for line in self.process.stdout if line.startswith(b"Recording session"))
        self.session = announcement.split()[-1].decode()

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_exception: object) -> None:
        self.process.kill()
        self.process.communicate()

    def give(self, size: int) -> None:
        """Feed the recorder `size` more random bytes."""
        assert self.process.stdin is not None
        data = os.urandom(size)
        self.given += data
        self.process.stdin.write(data)
        self.process.stdin.flush()

    def end(self) -> int:
        """Close the recorder's input and return its exit status."""
        self.process.communicate()
        return self.process.returncode
