"""Applies new payout stages to HOME/payrolls before the daemon starts, however late the node has learnt of them.

Files that a stage outdates move to a subdirectory, so the payrolls are calculated again and nothing is lost.

Source: docs/internals/protocol.md §8.
"""

import re
from collections.abc import Iterator
from contextlib import suppress
from dataclasses import dataclass
from functools import partial
from pathlib import Path
from typing import ClassVar, Final

from consensus.ids import Millis
from consensus.records import pack, unpack
from node.exits import explain_os_errors
from node.files.state_file import DamagedFileError, OnDamage, StateFile
from node.home.data_directory import Home
from node.home.loss_check import LossCheck
from node.network_spec.network_file import NetworkTerms, first_stages, in_force, period_at, stage_of, stages_of
from pipeline import durable

APPLIED: Final = "stages"
"""The name of the file that contains the `AppliedStages`."""
OUTDATED: Final = "outdated"
"""The name of the directory with a subdirectory of outdated files for each change."""
SUGGESTED: Final = "suggested"
"""The name of the empty file that marks a cashbook as read from TRON nodes that the network's author suggests."""
_PERIOD: Final = re.compile(r"(\d+)[.-]")


@dataclass(frozen=True, slots=True)
class AppliedStages:
    """The payout stages under which this node's stored payrolls were calculated."""

    VERSION: ClassVar = 1
    count: int
    routers_since: Millis
    """When this node stopped signing for the former routers; 0 if it never did."""


APPLIED_STAGES: Final = StateFile(
    f"payrolls/{APPLIED}",
    partial(unpack, AppliedStages),
    OnDamage.REFUSE,
    "this node cannot tell whether former routers could still pay",
    "run `rm {file}`, and restart the node",
)


def _find_lost_stages(home: Home) -> Iterator[str]:
    if (home.payrolls / OUTDATED).exists() and not (home.payrolls / APPLIED).exists():
        yield f"{home.payrolls / APPLIED} is missing, so {APPLIED_STAGES.effect}: restart the node"


LOST_APPLIED_STAGES: Final = LossCheck(_find_lost_stages, is_restorable=False)


def read_applied(folder: Path) -> AppliedStages:
    """Return the stages that need not be applied again. Raises DamagedFileError if the file cannot be read."""
    try:
        applied = APPLIED_STAGES.read(folder / APPLIED)
    except DamagedFileError as error:
        if isinstance(error.__cause__, OSError):
            raise
        applied = None  # applying a stage again is safe
    return applied or AppliedStages(1, Millis(0))


def apply_stages(folder: Path, terms: NetworkTerms, now: Millis) -> NetworkTerms:
    """Move aside the files that new stages outdate, and return the terms that the daemon follows.

    Blocks. Raises UnavailableError.
    """
    if not stages_of(terms):
        return terms
    with explain_os_errors(f"cannot apply the new payout stage to {folder}"):
        applied = read_applied(folder)
        # A clock that is set back must not reopen closed books.
        followed = first_stages(terms, max(applied.count, len(stages_of(in_force(terms, now)))))
        stages = stages_of(followed)
        if len(stages) < applied.count:  # an older file was restored by hand: the stages must be applied again later
            durable.replace(folder / APPLIED, pack(AppliedStages(len(stages), applied.routers_since)))
        elif len(stages) > applied.count:
            before = stages[applied.count - 1]
            folder.mkdir(mode=0o700, exist_ok=True)
            _move_aside(folder, list(_outdated(folder, followed, applied.count)), now)
            has_new_routers = stages[-1].payouts.former_routers != before.payouts.former_routers
            since = now if has_new_routers else applied.routers_since
            durable.replace(folder / APPLIED, pack(AppliedStages(len(stages), since)))
    return followed


def track_suggested_nodes(folder: Path, are_used: bool) -> None:
    """Discard a cashbook that was read from suggested TRON nodes, once this node has its own and so can sign.

    The payrolls stay, because each one's income is compared with the cashbook before it is paid. Blocks. Raises
    UnavailableError.
    """
    marker = folder / SUGGESTED
    with explain_os_errors(f"cannot write to {folder}"):
        if are_used:
            durable.make_directory(folder)
            durable.touch(marker)
        elif marker.exists():
            for file in (*folder.glob("cashbook/*/*.page"), marker):
                durable.remove(file)


def outdated_periods(folder: Path) -> set[int]:
    """Return the periods whose payrolls this node had calculated before it learnt of a stage that affects them."""
    with explain_os_errors(f"cannot read {folder / OUTDATED}"), suppress(FileNotFoundError):
        files = [file for change in (folder / OUTDATED).iterdir() if change.is_dir() for file in change.iterdir()]
        return {int(file.stem) for file in files if file.suffix == ".payroll" and file.stem.isdecimal()}
    return set()


def _outdated(folder: Path, terms: NetworkTerms, known: int) -> Iterator[Path]:
    """Yield the entries of the directory that are wrong if it reflects only the first `known` stages."""
    stages = stages_of(terms)
    before = stages[known - 1].payouts
    entries = [entry for entry in sorted(folder.iterdir()) if entry.name not in {APPLIED, OUTDATED}]
    if stages[-1].payouts.books != before.books:
        yield from entries
        return
    earlier = first_stages(terms, known)
    changed = [
        stage.period
        for stage in stages
        if stage_of(earlier, stage.period).reference_fee != stage_of(terms, stage.period).reference_fee
    ]
    migration = next((stage for stage in stages[known:] if stage.payouts != before), None)
    if migration is not None:  # the routers may have returned funds since then, which would have counted as income
        entries += sorted(folder.glob("cashbook/*/*.page"))
        changed.append(period_at(terms, migration.signed))
    for entry in entries:
        numbered = _PERIOD.match(entry.name)
        is_later = numbered is not None and any(int(numbered[1]) >= period for period in changed)
        depends_on_routers = entry.name in {"received", "inbox"} or entry.suffix == ".batch"
        if is_later or (migration is not None and depends_on_routers):
            yield entry


def _move_aside(folder: Path, entries: list[Path], now: Millis) -> None:
    if not entries:
        return
    target = folder / OUTDATED / str(now)
    durable.make_directory(target)
    for entry in entries:
        durable.rename(entry, target / entry.name)
