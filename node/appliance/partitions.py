"""Finds the FAT boot partition of a disk image and writes to it without mounting it.

Source: the MBR partition table, 16 bytes for each of four partitions; mtools(1), `IMAGE@@OFFSET`.
"""

import shutil
import subprocess
from collections.abc import Sequence
from pathlib import Path
from typing import Final

from node.exits import UnavailableError, UsageError
from node.text.console import shell_word
from pipeline.system_packages import install_command

SECTOR: Final = 512
_TABLE: Final = 446
_FAT: Final = {0x01, 0x04, 0x06, 0x0B, 0x0C, 0x0E, 0xEF}
"""The partition types that hold a FAT file system."""
_PACKED: Final = {b"\xfd7zXZ": "xz -d", b"\x1f\x8b": "gunzip", b"PK\x03\x04": "unzip", b"\x28\xb5\x2f\xfd": "unzstd"}


def boot_offset(image: Path) -> int:
    """Return the byte offset of the first FAT partition; 0 if the image is itself one. Raises UsageError or OSError."""
    with image.open("rb") as file:
        head = file.read(SECTOR)
    for magic, unpack in _PACKED.items():
        if head.startswith(magic):
            raise UsageError(f"{image} is compressed: unpack it first with `{unpack} {shell_word(image)}`")
    if len(head) < SECTOR or head[510:] != b"\x55\xaa":
        raise UsageError(f"{image} is not a disk image: give the .img file that you would write to a card")
    if head[54:57] == b"FAT" or head[82:85] == b"FAT":
        return 0
    for at in range(_TABLE, _TABLE + 64, 16):
        if head[at + 4] in _FAT:
            return int.from_bytes(head[at + 8 : at + 12], "little") * SECTOR
    raise UsageError(f"{image} has no boot partition for cloud-init's files: use Ubuntu Server for Raspberry Pi")


def copy_into(image: Path, files: Sequence[Path]) -> None:
    """Copy files into the boot partition, replacing any of the same name.

    Raises UsageError, UnavailableError or OSError.
    """
    partition = f"{image}@@{boot_offset(image)}"
    if shutil.which("mcopy") is None:
        raise UnavailableError(f"mtools is required to write into disk images: {install_command('mtools')}")
    done = subprocess.run(
        ["mcopy", "-o", "-i", partition, *map(str, files), "::/"], capture_output=True, text=True, check=False
    )
    if done.returncode:
        raise UnavailableError(f"cannot write to {image}: {' '.join(done.stderr.split())}")
