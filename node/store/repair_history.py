"""The recent automatic repairs of a data directory. They limit further ones, and reveal a failing disk."""

from collections.abc import Sequence
from pathlib import Path
from typing import Final, NamedTuple

from consensus.time_units import DAY_MS
from node.files.state_file import OnDamage, StateFile
from pipeline import durable

REMEMBERED_DAYS: Final = 7
FAILING_REPAIRS: Final = 3
"""A disk counts as failing after this many repairs within REMEMBERED_DAYS."""


class PastRepair(NamedTuple):
    """One repair."""

    time_ms: int
    part: str


def _parse(data: bytes) -> list[PastRepair]:
    return [PastRepair(int(time_ms), part) for time_ms, part in map(str.split, data.decode().splitlines())]


REPAIRS: Final = StateFile("store/repairs", _parse, OnDamage.REBUILD, "earlier repairs are not counted")


def load_repairs(root: Path, now: int) -> list[PastRepair]:
    """Return the repairs of the last REMEMBERED_DAYS, oldest first."""
    repairs = REPAIRS.read(root / REPAIRS.pattern) or ()
    return [repair for repair in repairs if abs(now - repair.time_ms) < REMEMBERED_DAYS * DAY_MS]


def save_repairs(root: Path, repairs: Sequence[PastRepair]) -> None:
    """Replace the stored repairs. Raises OSError."""
    durable.replace(root / REPAIRS.pattern, "".join(f"{time_ms} {part}\n" for time_ms, part in repairs).encode())


def describe_failing_disk(root: Path, now: int) -> str | None:
    """Return the advice for a disk whose data keeps getting damaged, or None."""
    if (count := len(load_repairs(root, now))) < FAILING_REPAIRS:
        return None
    return (
        f"data in {root} was damaged {count} times in {REMEMBERED_DAYS} days, so its disk is probably failing: "
        "back up to another disk with `lucid-node backup --chunks --to DIR`, then replace this disk"
    )
