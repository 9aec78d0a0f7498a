"""Releases for the drill: this checkout under other version numbers, signed like real releases.

Nothing is downloaded: each installed dependency is repacked into a wheel from its files (PEP 427, PEP 376).
"""

import os
import re
from collections.abc import Sequence
from importlib.metadata import distribution
from pathlib import Path
from typing import Final
from zipfile import ZipFile, ZipInfo

from node.appliance.release_info import Release, RolloutStage, Wheelhouse, current_platform
from node.updates import build
from node.updates.tuf_repository import KEYS, ReleaseRepository, signer
from pipeline.clock import wall_ms

_CRASHES: Final = b'raise RuntimeError("this release is bad, for the drill")\n'


def build_wheels(checkout: Path, into: Path) -> list[Path]:
    """Build Lucid's wheel, then one for each dependency in requirements.lock. Raises UnavailableError or UsageError."""
    made = [build.own_wheel(checkout, into)]
    for pin in build.pins(checkout / "requirements.lock"):
        name, _, version = pin.partition("==")
        made.append(into / f"{name.replace('-', '_')}-{version}-py3-none-any.whl")
        with ZipFile(made[-1], "w") as archive:
            for file in distribution(name).files or ():
                if ".." not in file.parts and "__pycache__" not in file.parts:
                    archive.write(file.locate(), str(file))
    return made


def copy_as_version(wheel: Path, version: str, *, crashes: bool = False) -> Path:
    """Copy Lucid's wheel under another version, optionally with a daemon that crashes on start."""
    made = wheel.with_name(f"lucid_node-{version}-py3-none-any.whl")
    with ZipFile(wheel) as source, ZipFile(made, "w") as archive:
        for item in source.infolist():
            data = _CRASHES if crashes and item.filename == "node/daemon/wiring.py" else source.read(item)
            place = re.sub(r"^lucid_node-[^/]+\.dist-info", f"lucid_node-{version}.dist-info", item.filename)
            archive.writestr(ZipInfo(place), re.sub(rb"(?m)^Version: .*$", f"Version: {version}".encode(), data))
    return made


class DrillPublisher:
    """A release repository together with all of its signing keys."""

    def __init__(self, folder: Path) -> None:
        self.folder = ReleaseRepository(folder)
        people = {role: [signer(os.urandom(32)) for _ in range(count)] for role, (count, _) in KEYS.items()}
        online = signer(os.urandom(32))
        self._signers = [*(signer for each in people.values() for signer in each), online]
        self.folder.create(
            {role: [signer.public_key for signer in each] for role, each in people.items()}, online.public_key
        )
        self.folder.sign(self._signers)
        self.root = folder / "metadata" / "1.root.json"

    def publish(self, version: str, own: Path, packages: Sequence[Path]) -> None:
        """Publish a release that every node installs at once. The dependencies are uploaded with the first release."""
        first = [] if self.folder.releases() else packages
        now = wall_ms()
        house = Wheelhouse(current_platform(), tuple(file.name for file in (own, *packages)))
        made = Release(version, now, now, (RolloutStage(0, 100),), (house,))
        self.folder.list_releases(lambda known: (made, *known), [own, *first])
        self.folder.sign(self._signers)
