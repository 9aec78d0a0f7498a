"""Release publishers with all their keys, and releases small enough for a test to make many."""

import io
from collections.abc import Sequence
from datetime import UTC, datetime, timedelta
from pathlib import Path
from zipfile import ZipFile, ZipInfo

from consensus.ids import Millis
from node.appliance.release_info import Release, RolloutStage, Wheelhouse, current_platform
from node.updates.build import AUDITOR_PAGE_IN_WHEEL, CHECKER_IN_WHEEL, VIEWER_IN_WHEEL
from node.updates.tuf_repository import ReleaseRepository, signer

SEEDS = {
    name: bytes([number]) * 32 for number, name in enumerate(("r1", "r2", "r3", "t1", "t2", "t3", "online", "thief"), 1)
}
SIGNERS = {name: signer(seed) for name, seed in SEEDS.items()}
KEYS = {name: one.public_key for name, one in SIGNERS.items()}
USUAL = ("t1", "t2", "online")
AT_ONCE = ((0, 100),)
PROGRAM = """import sys


def main():
    print("lucid-node {version}")
    return {code}
"""


def wheel(version: str, *, starts: bool = True) -> tuple[str, bytes]:
    """Return the name and content of a minimal wheel whose program starts, or fails if `starts` is false."""
    data = io.BytesIO()
    with ZipFile(data, "w") as archive:
        archive.writestr(ZipInfo("node/__main__.py"), PROGRAM.format(version=version, code=0 if starts else 4))
        archive.writestr(ZipInfo(VIEWER_IN_WHEEL), f"<!doctype html>viewer {version}")
        archive.writestr(ZipInfo(AUDITOR_PAGE_IN_WHEEL), f"<!doctype html>auditor {version}")
        archive.writestr(ZipInfo(CHECKER_IN_WHEEL), f"# checker {version}")
        about = f"lucid_node-{version}.dist-info"
        archive.writestr(ZipInfo(f"{about}/entry_points.txt"), "[console_scripts]\nlucid-node = node.__main__:main\n")
        archive.writestr(ZipInfo(f"{about}/WHEEL"), "Wheel-Version: 1.0\nRoot-Is-Purelib: true\nTag: py3-none-any\n")
        archive.writestr(ZipInfo(f"{about}/METADATA"), f"Metadata-Version: 2.1\nName: lucid-node\nVersion: {version}\n")
    return f"lucid_node-{version}-py3-none-any.whl", data.getvalue()


class Publishers:
    """The publishers of a release repository. Their clock is ahead by `days`."""

    def __init__(self, folder: Path) -> None:
        self.days = 0
        self.folder = ReleaseRepository(folder / "releases", lambda: datetime.now(UTC) + timedelta(days=self.days))
        self._wheels = folder / "wheels"
        self._wheels.mkdir()
        people = {
            role: [KEYS[name] for name in KEYS if name.startswith(role[0]) and len(name) == 2]
            for role in ("root", "targets")
        }
        self.folder.create(people, KEYS["online"])
        assert self.sign("r1", "r3", *USUAL) == {}
        self.root = (self.folder.path / "metadata" / "1.root.json").read_bytes()

    def sign(self, *names: str) -> dict[str, int]:
        return self.folder.sign([SIGNERS[name] for name in names])

    def release(
        self,
        version: str,
        *,
        starts: bool = True,
        stages: Sequence[tuple[int, int]] = AT_ONCE,
        at: int = 0,
        signed: Sequence[str] = USUAL,
    ) -> Path:
        """Publish a minimal release and return the path of its wheel."""
        name, data = wheel(version, starts=starts)
        (self._wheels / name).write_bytes(data)
        self.release_of(version, [self._wheels / name], stages=stages, at=at, signed=signed)
        return next((self.folder.path / "targets").glob(f"*.{name}"))

    def release_of(
        self,
        version: str,
        wheels: Sequence[Path],
        *,
        stages: Sequence[tuple[int, int]] = AT_ONCE,
        at: int = 0,
        signed: Sequence[str] = USUAL,
    ) -> None:
        """Publish a release of these wheels."""
        number = 1 + max((one.number for one in self.folder.releases()), default=0)
        spread = tuple(RolloutStage(*stage) for stage in stages)
        house = Wheelhouse(current_platform(), tuple(file.name for file in wheels))
        made = Release(version, number, Millis(at), spread, (house,))
        self.folder.list_releases(lambda known: (made, *known), wheels)
        self.sign(*signed)
