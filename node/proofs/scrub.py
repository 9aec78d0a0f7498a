"""The `scrub` action: check every part of every session, and repair what a backup, replica or authority can replace."""

from collections.abc import Callable, Mapping
from dataclasses import dataclass, field, replace
from functools import partial

from node.backup_destinations.outcomes import SCRUB, save_check
from node.exits import explain_os_errors
from node.home.data_directory import Home
from node.proofs import scrub_checks
from node.proofs.scrub_checks import DamagedPart
from node.proofs.vault_check import check_vault
from node.sessions import parts
from node.sessions.local import LocalSessions
from node.sessions.read_home import is_outdated, open_for_reading
from node.text.console import format_count
from node.wallet.passphrases import unlock


@dataclass(frozen=True, slots=True)
class ScrubRequest:
    """How to scrub. Only the vault, the search index and repairs from a backup need the passphrase."""

    repair: bool = True
    passphrase_file: str | None = None


@dataclass(frozen=True, slots=True)
class ScrubResult:
    """The outcome of a scrub."""

    chunks: int
    size: int
    faults: tuple[DamagedPart, ...]
    """The parts that are still damaged or missing."""
    unreached: int
    """The number of offloaded chunks whose destination could not be reached."""
    is_outdated: bool
    """Whether the store is missing the newest records, whose chunks were therefore not checked."""
    orphans: int
    """The number of sealed files that no record refers to."""
    orphan_bytes: int
    warnings: tuple[str, ...]
    repaired: Mapping[DamagedPart, str] = field(default_factory=dict)
    """The parts that were repaired, and how."""

    @property
    def is_complete(self) -> bool:
        """Whether every chunk was checked."""
        return not self.unreached and not self.is_outdated


def scrub(
    home: Home, request: ScrubRequest, progress: Callable[[int, int], None] = lambda _done, _total: None
) -> ScrubResult:
    """Check and repair a data directory's sessions. Blocks; raises CommandError if the records cannot be read."""
    result = _check(home, request, progress)
    if result.faults and request.repair:
        result = _repair(home, request, result)
    if result.faults:
        count = format_count(len(result.faults), "damaged or missing part")
        save_check(home.backups, SCRUB, f"a scrub left {count}: `lucid-node scrub` checks again and shows the fix")
    elif result.is_complete:
        save_check(home.backups, SCRUB, None)
    return result


def _repair(home: Home, request: ScrubRequest, result: ScrubResult) -> ScrubResult:
    from node.proofs.scrub_repair import Repairer  # it loads the backup code, and damage is rare

    repairer = Repairer(home, result.faults, partial(unlock, home, request.passphrase_file))
    repairer.run()
    faults = tuple(item for item in result.faults if item not in repairer.repaired)
    warnings = (*result.warnings, *dict.fromkeys(repairer.obstacles if faults else ()))
    size = LocalSessions.of(home).open_chunks().usage()
    if any(item.part is parts.REDO_LOG for item in repairer.repaired):
        result = replace(result, is_outdated=False)  # the log was the one that lacked records
    return replace(result, size=size, faults=faults, warnings=warnings, repaired=repairer.repaired)


def _check(home: Home, request: ScrubRequest, progress: Callable[[int, int], None]) -> ScrubResult:
    local = LocalSessions.of(home)
    files = local.open_chunks()
    with open_for_reading(local.records) as reader:
        damages = scrub_checks.check_sealed_files(files, reader, progress)
        faults = [*scrub_checks.check_sessions(local, reader, damages), *scrub_checks.check_annotations(home, reader)]
        with explain_os_errors(f"{home.redo} cannot be read"):
            faults += scrub_checks.check_redo_log(home, reader)
        orphans = [files.size(digest) for digest in files.digests() if reader.get("files", (digest,)) is None]
        count = reader.count("files")
        is_behind = is_outdated(local.records, reader)
    with explain_os_errors(f"{home.path} cannot be read"):
        encrypted, warnings = _check_with_keys(home, request.passphrase_file)
        faults += [*encrypted, *scrub_checks.check_admin_log(home)]
    return ScrubResult(
        count, files.usage(), tuple(faults), files.unreached, is_behind, len(orphans), sum(orphans), warnings
    )


def _check_with_keys(home: Home, passphrase_file: str | None) -> tuple[list[DamagedPart], tuple[str, ...]]:
    """Check the vault and the search index, and return the damage and the warnings. A locked vault is no failure."""
    vault = check_vault(home, passphrase_file)
    if vault.damage:
        return [DamagedPart(parts.VAULT, home.vault, vault.damage)], ()
    if vault.secrets is None:
        unchecked = "the keys and the search index" if home.search.sessions() else "the keys"
        return [], (f"{unchecked} are encrypted and were not checked: {vault.obstacle}",)
    return list(scrub_checks.check_search_index(home, vault.secrets)), ()
