"""A flashable card image: a downloaded base image with a seed in its boot partition.

Nothing outside that partition changes, and the keys are made at the first boot, so one image serves many cards.
"""

import hashlib
import lzma
import os
from collections.abc import Callable
from contextlib import nullcontext
from pathlib import Path
from typing import BinaryIO, Final

from node.appliance.boot_partition import BootPartition, boot_offset, require_mtools
from node.appliance.cloud_init import Seed, seed_partition
from node.exits import CheckFailedError, UsageError, explain_os_errors
from node.files.output_files import output

LABELS: Final = ("system-boot", "cidata")
"""The labels by which cloud-init finds its files: on Ubuntu for Raspberry Pi, and by default."""
_XZ: Final = b"\xfd7zXZ\0"
_BLOCK: Final = 1 << 20
_ZEROS: Final = bytes(_BLOCK)

Progress = Callable[[int, int], None]
"""Receives the bytes of the base image that have been read, and its size."""


def build_image(base: Path, sha256: str, seed: Seed, package: Path, target: Path, progress: Progress) -> list[str]:
    """Create `target` from a base image, which may be compressed with xz, and return warnings.

    Raises CommandError, and then creates nothing.
    """
    require_mtools()
    with explain_os_errors(f"{base} cannot be read"):
        source = base.open("rb")
    with source, output(target, mode=0o644 if seed.wifi is None else 0o600) as out:
        # Hashing is much faster than unpacking, and a wrong download should be named as that.
        if (actual := hashlib.file_digest(source, "sha256").hexdigest()) != sha256:
            raise CheckFailedError(
                f"{base} has the SHA-256 {actual}, not {sha256}: download it again, "
                "and copy the line with its name from the publisher's SHA256SUMS. That is for the file as downloaded, "
                "so do not unpack it"
            )
        try:
            _unpack(source, out, progress)
        except (lzma.LZMAError, EOFError) as error:
            raise CheckFailedError(f"{base} cannot be unpacked ({error}): download it again") from error
        image = Path(f"/proc/{os.getpid()}/fd/{out.fileno()}")  # the file has no name until it is complete
        partition = BootPartition(image, boot_offset(image, str(base)), str(base))
        _check_base(partition, seed)
        return seed_partition(seed, package, partition)


def _unpack(source: BinaryIO, out: BinaryIO, progress: Progress) -> None:
    """Copy an image, leaving holes for its empty blocks."""
    total = source.seek(0, os.SEEK_END)
    source.seek(0)
    is_packed = source.read(len(_XZ)) == _XZ
    source.seek(0)
    with lzma.open(source) if is_packed else nullcontext(source) as plain:
        while block := plain.read(_BLOCK):
            if block == _ZEROS:
                out.seek(_BLOCK, os.SEEK_CUR)
            else:
                out.write(block)
            progress(source.tell(), total)
    out.truncate()
    out.flush()


def _check_base(partition: BootPartition, seed: Seed) -> None:
    names = partition.names()
    if "config.txt" in names and "arm64" not in seed.package:  # only a Raspberry Pi's firmware reads that file
        raise UsageError("a Raspberry Pi cannot install a package for another processor: use lucid-node_…_arm64.deb")
    if any(name.startswith(("lucid-recovery-", ".lucid-kit", "lucid-receipt-")) for name in names):
        raise UsageError(
            f"{partition.title} is a copy of a node that has been set up, so every card would get that node's keys: "
            "use the image as you downloaded it"
        )
    if partition.label().lower() not in LABELS or "user-data" not in names:
        raise UsageError(
            f"{partition.title} would ignore the seed, because it has no partition named {LABELS[0]} with a file "
            "user-data: use Ubuntu Server for Raspberry Pi"
        )
