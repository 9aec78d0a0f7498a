"""The boot partition of a disk image, which every machine can read: found in the image's table, and written to without mounting it.

Source: the master boot record's table, 16 bytes for each of four partitions; mtools(1), `IMAGE@@OFFSET`.
"""

import shutil
import subprocess
from collections.abc import Sequence
from pathlib import Path
from typing import Final

from node.exits import UnavailableError, UsageError

SECTOR: Final = 512
_TABLE: Final = 446
_FAT: Final = {0x01, 0x04, 0x06, 0x0B, 0x0C, 0x0E, 0xEF}
"""Kinds of partitions with a FAT."""
_PACKED: Final = {b"\xfd7zXZ": "xz -d", b"\x1f\x8b": "gunzip", b"PK\x03\x04": "unzip", b"\x28\xb5\x2f\xfd": "unzstd"}


def boot_offset(image: Path) -> int:
    """Where the first partition with a FAT begins, in bytes; 0 for an image that is one itself. Raises Usage, OSError."""
    with image.open("rb") as file:
        head = file.read(SECTOR)
    for magic, unpack in _PACKED.items():
        if head.startswith(magic):
            raise UsageError(f"{image} is packed: unpack it first, as by `{unpack} {image}`")
    if len(head) < SECTOR or head[510:] != b"\x55\xaa":
        raise UsageError(f"{image} is no image of a disk: name the .img file that a card would be written with")
    if head[54:57] == b"FAT" or head[82:85] == b"FAT":
        return 0
    for at in range(_TABLE, _TABLE + 64, 16):
        if head[at + 4] in _FAT:
            return int.from_bytes(head[at + 8 : at + 12], "little") * SECTOR
    raise UsageError(
        f"{image} has no partition that cloud-init's files could go to: take Ubuntu Server for Raspberry Pi"
    )


def copy_into(image: Path, files: Sequence[Path]) -> None:
    """Put files into the boot partition, in place of those of their names; raises Usage, Unavailable, OSError."""
    place = f"{image}@@{boot_offset(image)}"
    if shutil.which("mcopy") is None:
        raise UnavailableError("mtools is not installed, which writes into images: apt-get install mtools")
    done = subprocess.run(
        ["mcopy", "-o", "-i", place, *map(str, files), "::/"], capture_output=True, text=True, check=False
    )
    if done.returncode:
        raise UnavailableError(f"{image} could not be written to: {' '.join(done.stderr.split())}")
