"""The signed list of releases, and the staged rollout that decides when each node installs one.

A node derives its stage from its ID and the release's version, so the same nodes are not always first.
"""

import platform
import sys
from dataclasses import dataclass
from typing import Annotated, ClassVar, Final

from blake3 import blake3

from consensus.ids import Millis
from consensus.records import Between, Most
from consensus.time_units import HOUR_MS

NEVER: Final = Millis(0)
LISTED: Final = "releases"
"""The name of the TUF target that holds `Releases`."""
RELEASES_MAX: Final = 100


@dataclass(frozen=True, slots=True)
class RolloutStage:
    """A stage of a rollout: `hours` after publication, the release has reached `percent` of all nodes."""

    VERSION: ClassVar = 1
    hours: Annotated[int, Between(0, 10_000)]
    percent: Annotated[int, Between(0, 100)]


@dataclass(frozen=True, slots=True)
class Wheelhouse:
    """The wheels that a release installs on one platform."""

    VERSION: ClassVar = 1
    platform: Annotated[str, Most(40)]
    """For example "cp311-aarch64"."""
    wheels: Annotated[tuple[Annotated[str, Most(200)], ...], Most(500)]


@dataclass(frozen=True, slots=True)
class Release:
    """One released version of Lucid."""

    VERSION: ClassVar = 1
    version: Annotated[str, Most(40)]
    number: int
    """A sequence number, higher than that of every earlier release."""
    published: Millis
    stages: Annotated[tuple[RolloutStage, ...], Most(20)]
    wheelhouses: Annotated[tuple[Wheelhouse, ...], Most(20)]

    def wheels(self, where: str) -> tuple[str, ...]:
        """Return the wheels for a platform; empty if the release does not support it."""
        return next((wheelhouse.wheels for wheelhouse in self.wheelhouses if wheelhouse.platform == where), ())

    @property
    def viewer(self) -> str:
        """The name of the TUF target that holds the standalone viewer, if this release has one.

        It is derived and not a field, because the updaters of earlier releases reject a record with more fields.
        """
        return f"lucid-viewer-{self.version}.html"

    @property
    def auditor_page(self) -> str:
        """The name of the TUF target that holds the auditor's page without a session. It is derived like `viewer`."""
        return f"lucid-verify-{self.version}.html"

    @property
    def checker(self) -> str:
        """The name of the TUF target that holds the independent checker. It is derived like `viewer`."""
        return f"lucid-check-{self.version}.py"

    def turn(self, node: bytes) -> Millis | None:
        """Return when the rollout reaches a node, or None if it never does."""
        drawn = int.from_bytes(blake3(b"lucid/turn/v1" + self.version.encode() + node).digest()[:8], "big") % 100
        reached = [stage.hours for stage in self.stages if drawn < stage.percent]
        return Millis(self.published + min(reached) * HOUR_MS) if reached else None


@dataclass(frozen=True, slots=True)
class Releases:
    """All releases, newest first."""

    VERSION: ClassVar = 1
    releases: Annotated[tuple[Release, ...], Most(RELEASES_MAX)]


def current_platform() -> str:
    """Return the platform name of the running Python."""
    return platform_of(f"{sys.version_info.major}.{sys.version_info.minor}", platform.machine())


def platform_of(python: str, machine: str) -> str:
    """Return a platform's name: "3.11" and "aarch64" give "cp311-aarch64"."""
    return f"cp{python.replace('.', '')}-{machine}"
