"""Finds the losses that no file's own parser can see, with the checks that node/health/state_catalog.py lists."""

import hashlib
from collections.abc import Iterable, Iterator, Mapping
from contextlib import suppress
from pathlib import Path
from typing import Final

from consensus.encoding import MalformedError
from node.alerts.state import HEALTH_STATE, load_health_state
from node.exits import CommandError
from node.files.state_file import DamageScan, FileChecks, OnDamage, PermanentFile
from node.health.state_catalog import LOSS_CHECKS, PERMANENT_FILES, STATE_FILES
from node.home.data_directory import Home
from node.home.loss_check import LossCheck
from node.sessions.parts import NOT_IN_SNAPSHOTS
from node.text.console import shell_word

_SEEN: Final = "seen "
"""The key prefix with which the stored health state remembers a file's fingerprint."""


def remember_files(home: Home, before: Mapping[str, int]) -> dict[str, int]:
    """Return the fingerprints for the health state. The first one stays until the owner accepts a loss."""
    fingerprints = {}
    for file in PERMANENT_FILES:
        with suppress(OSError):  # `doctor` names what cannot be read
            if fingerprint := before.get(_SEEN + file.name) or _fingerprint(home, file):
                fingerprints[_SEEN + file.name] = fingerprint
    return fingerprints


def _fingerprint(home: Home, file: PermanentFile) -> int | None:
    identity = file.identify(home.path / file.name)
    return None if identity is None else int.from_bytes(hashlib.sha256(identity).digest()[:4]) + 1


def find_missing_files(home: Home) -> Iterator[tuple[OnDamage, str]]:
    """Describe the losses that count as damage, because without those files the node would silently do less."""
    for check in LOSS_CHECKS:
        if check.as_damage:
            yield from ((check.as_damage, message) for message in check.find(home))


def find_losses(home: Home) -> Iterator[str]:
    """Describe each other loss with its remedy."""
    return _run(home, LOSS_CHECKS)


def find_restorable_losses(root: Path) -> Iterator[str]:
    """Describe the losses that an earlier snapshot may repair."""
    home = Home(root)
    with suppress(OSError):  # a backup names what it cannot read
        yield from (message for _, message in find_missing_files(home))
    yield from _run(home, (check for check in LOSS_CHECKS if check.is_restorable))


def find_restorable_damage(root: Path) -> list[Path]:
    """Return the damaged state files that an earlier snapshot may repair."""
    scan = DamageScan()
    left_out = tuple(f"{path}/" for path in NOT_IN_SNAPSHOTS)
    for kind in STATE_FILES:
        is_needed = kind.on_damage is not OnDamage.REBUILD and not kind.is_transient
        if is_needed and not f"{kind.pattern}/".startswith(left_out):
            list(kind.find_damage(root, scan))
    return sorted(scan.damaged)


BACKUP_CHECKS: Final = FileChecks(find_restorable_damage, find_restorable_losses)


def _run(home: Home, checks: Iterable[LossCheck]) -> Iterator[str]:
    for find in (_find_replaced_files, *(check.find for check in checks if not check.as_damage)):
        with suppress(CommandError, OSError, MalformedError):  # damaged and unreadable files have their own checks
            yield from find(home)


def _find_replaced_files(home: Home) -> Iterator[str]:
    figures = load_health_state(home).figures
    for file in PERMANENT_FILES:
        known = figures.get(_SEEN + file.name)
        if known and known != _fingerprint(home, file):
            yield (
                f"{home.path / file.name} is missing or was replaced, so {file.effect}: "
                "copy it from a restored backup, "
                f"or accept that with `rm -f {shell_word(home.path / HEALTH_STATE.pattern)}`{file.caution}"
            )
