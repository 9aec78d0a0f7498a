"""The FAT partition of a card image, read and written with mtools, which needs neither root nor a mount.

Source: the MBR partition table, 16 bytes for each of four partitions; mtools(1), `IMAGE@@OFFSET`.
"""

import re
import shutil
import subprocess
from collections.abc import Sequence
from dataclasses import dataclass
from pathlib import Path
from typing import Final

from node.exits import CheckFailedError, UnavailableError, UsageError
from node.text.console import shell_word, size
from pipeline.system_packages import install_command

SECTOR: Final = 512
_TABLE: Final = 446
_FAT: Final = {0x01, 0x04, 0x06, 0x0B, 0x0C, 0x0E, 0xEF}
"""The partition types that hold a FAT file system."""
_PACKED: Final = {b"\xfd7zXZ": "xz -d", b"\x1f\x8b": "gunzip", b"PK\x03\x04": "unzip", b"\x28\xb5\x2f\xfd": "unzstd"}


def boot_offset(image: Path, title: str = "") -> int:
    """Return the byte offset of the first FAT partition; 0 if the image is itself one. Raises UsageError or OSError."""
    title = title or str(image)
    with image.open("rb") as file:
        head = file.read(SECTOR)
    for magic, unpack in _PACKED.items():
        if head.startswith(magic):
            other = "name it with --base, or " if unpack == "xz -d" else ""
            raise UsageError(f"{title} is compressed: {other}unpack it first with `{unpack} {shell_word(title)}`")
    if len(head) < SECTOR or head[510:] != b"\x55\xaa":
        raise UsageError(f"{title} is not a disk image: give the .img file that you would write to a card")
    if head[54:57] == b"FAT" or head[82:85] == b"FAT":
        return 0
    for at in range(_TABLE, _TABLE + 64, 16):
        if head[at + 4] in _FAT:
            return int.from_bytes(head[at + 8 : at + 12], "little") * SECTOR
    raise UsageError(f"{title} has no boot partition for cloud-init's files: use Ubuntu Server for Raspberry Pi")


def require_mtools() -> None:
    """Raise UnavailableError unless mtools is installed."""
    if shutil.which("mcopy") is None:
        raise UnavailableError(f"mtools is required to write into disk images: {install_command('mtools')}")


@dataclass(frozen=True, slots=True)
class BootPartition:
    """The partition at `offset` of an image, which messages call `title`. The methods raise CommandError."""

    image: Path
    offset: int
    title: str

    def label(self) -> str:
        """Return the name of the file system, or an empty string."""
        match = re.search(
            r"Volume label is (.*?)\s*(?:\(abbr=.*)?$", self._run("mlabel", "-s", "::").decode(errors="replace")
        )
        return match[1] if match else ""

    def names(self) -> set[str]:
        """Return the paths of all files and directories, in lower case, as FAT ignores case."""
        listed = self._run("mdir", "-b", "-a", "-/", "::", may_fail=True)  # it fails for an empty partition
        return {line.removeprefix("::/").rstrip("/").lower() for line in listed.decode(errors="replace").splitlines()}

    def read(self, name: str) -> bytes:
        """Return the content of a file."""
        return self._run("mtype", f"::/{name}")

    def write(self, file: Path, name: str) -> None:
        """Copy a file into the partition, replacing one of that name, and read it back. Also raises OSError."""
        self._run("mcopy", "-o", str(file), f"::/{name}")
        if self.read(name) != file.read_bytes():
            raise CheckFailedError(f"{name} in {self.title} differs from what was written: check the disk")

    def check_room(self, files: Sequence[Path]) -> None:
        """Raise UsageError unless some files fit, in place of those of the same names. Also raises OSError."""
        match = re.search(rb"([\d ]+) bytes free", self._run("mdir", "::"))
        replaced = self.names() & {file.name.lower() for file in files}
        free = int(match[1].replace(b" ", b"")) + sum(len(self.read(name)) for name in replaced) if match else None
        if free is not None and (needed := sum(file.stat().st_size for file in files)) > free:
            raise UsageError(
                f"the boot partition of {self.title} has {size(free)} free, but the seed needs {size(needed)}: "
                "use Ubuntu Server for Raspberry Pi"
            )

    def _run(self, program: str, *words: str, may_fail: bool = False) -> bytes:
        require_mtools()
        command = [program, "-i", f"{self.image}@@{self.offset}", *words]
        done = subprocess.run(command, stdin=subprocess.DEVNULL, capture_output=True, check=False)
        if done.returncode and not may_fail:
            cause = " ".join(done.stderr.decode(errors="replace").split())
            raise UnavailableError(f"cannot use the boot partition of {self.title}: {cause}")
        return done.stdout
