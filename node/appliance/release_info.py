"""What a folder of releases lists, signed, and which nodes take a release when.

A release reaches more and more nodes as its stages tell. Each node knows its turn from its own id, and a node that is among the
first of one release is not so of the next.
"""

import platform
import sys
from dataclasses import dataclass
from typing import Annotated, ClassVar, Final

from blake3 import blake3

from consensus.ids import Millis
from consensus.records import Between, Most

HOUR_MS: Final = 3_600_000
NEVER: Final = Millis(0)
LISTED: Final = "releases"
"""The target that holds `Releases`."""
RELEASES_MAX: Final = 100


@dataclass(frozen=True, slots=True)
class RolloutStage:
    """From so many hours after its publication on, a release is for so many nodes of a hundred."""

    VERSION: ClassVar = 1
    hours: Annotated[int, Between(0, 10_000)]
    percent: Annotated[int, Between(0, 100)]


@dataclass(frozen=True, slots=True)
class Wheelhouse:
    """All that a release installs on one platform."""

    VERSION: ClassVar = 1
    platform: Annotated[str, Most(40)]
    """As "cp311-aarch64"."""
    wheels: Annotated[tuple[Annotated[str, Most(200)], ...], Most(500)]


@dataclass(frozen=True, slots=True)
class Release:
    """One version of the program."""

    VERSION: ClassVar = 1
    version: Annotated[str, Most(40)]
    number: int
    """Higher than those of all releases before it."""
    published: Millis
    stages: Annotated[tuple[RolloutStage, ...], Most(20)]
    wheelhouses: Annotated[tuple[Wheelhouse, ...], Most(20)]

    def wheels(self, where: str) -> tuple[str, ...]:
        """What it installs on a platform; nothing where it is not made for that."""
        return next((one.wheels for one in self.wheelhouses if one.platform == where), ())

    def turn(self, node: bytes) -> Millis | None:
        """From when on a node takes it by itself; None for never."""
        drawn = int.from_bytes(blake3(b"lucid/turn/v1" + self.version.encode() + node).digest()[:8], "big") % 100
        reached = [one.hours for one in self.stages if drawn < one.percent]
        return Millis(self.published + min(reached) * HOUR_MS) if reached else None


@dataclass(frozen=True, slots=True)
class Releases:
    """All that there are, the newest first."""

    VERSION: ClassVar = 1
    releases: Annotated[tuple[Release, ...], Most(RELEASES_MAX)]


def here() -> str:
    """The platform of this Python."""
    return platform_of(f"{sys.version_info.major}.{sys.version_info.minor}", platform.machine())


def platform_of(python: str, machine: str) -> str:
    """The name of a platform: of "3.11" and "aarch64" cp311-aarch64."""
    return f"cp{python.replace('.', '')}-{machine}"
