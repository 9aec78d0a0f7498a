"""Replaces several stored payrolls as one step, so that a crash cannot leave a mix of old and new ones.

    old files copied to replaced/N/ → new files written to a hidden directory → renamed to recomputed/ → moved in place

The rename decides. Whoever reads a payroll first completes the moves.
"""

import shutil
from collections.abc import Mapping, Sequence
from dataclasses import replace
from itertools import count
from pathlib import Path
from typing import Final

from node.files.state_file import OnDamage, StateFile
from node.payouts.payrolls.payroll import read_payroll
from pipeline import durable

_DECIDED: Final = "recomputed"
PAYROLL: Final = StateFile(
    "payrolls/*.payroll",
    read_payroll,
    OnDamage.IGNORE,
    "that period must be calculated again",
    "run `rm {file}`, then `lucid-node payroll show PERIOD`",
)
TAKEN_PAYROLL: Final = replace(
    PAYROLL,
    pattern="payrolls/*.taken",
    remedy="run `rm {file}`, then `lucid-node payroll check FILE` with another node's payroll",
)


def replace_payrolls(folder: Path, files: Mapping[str, bytes], outdated: Sequence[Path]) -> Path:
    """Store new payrolls by file name and remove the outdated batches. Return where the old files are kept.

    Raises OSError.
    """
    (folder / "replaced").mkdir(mode=0o700, exist_ok=True)
    kept = next(path for number in count(1) if not (path := folder / "replaced" / str(number)).exists())
    kept.mkdir(mode=0o700)
    for old in (*(folder / name for name in files), *outdated):
        if old.exists():
            durable.create(kept / old.name, old.read_bytes())
    durable.sync(kept.parent)
    draft = folder / f".{_DECIDED}"
    shutil.rmtree(draft, ignore_errors=True)
    draft.mkdir(mode=0o700)
    for name, data in files.items():
        durable.create(draft / name, data)
    durable.rename(draft, folder / _DECIDED)
    finish_replacement(folder)
    for batch in outdated:
        batch.unlink(missing_ok=True)
    return kept


def finish_replacement(folder: Path) -> None:
    """Complete a replacement that has been decided, if there is one. Raises OSError."""
    decided = folder / _DECIDED
    if decided.is_dir():
        for file in sorted(decided.iterdir()):
            durable.rename(file, folder / file.name)
        decided.rmdir()
