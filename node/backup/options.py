"""The options of a backup."""

from dataclasses import dataclass

from node.home.settings import Config


@dataclass(frozen=True, slots=True)
class BackupOptions:
    """Backup options: the data to include, and how many daily, weekly and monthly snapshots to keep."""

    chunks: bool = False
    chain: bool = False
    days: int = 7
    weeks: int = 4
    months: int = 12
    append_only: bool = False
    """Whether to delete nothing at the destination."""
    init: bool = False
    """Whether to start over at a destination that has lost this node's backups."""


def options_from_config(config: Config, *, chunks: bool = False, chain: bool = False) -> BackupOptions:
    """Return the backup options from the settings; `chunks` and `chain` enable these parts in addition."""
    return BackupOptions(
        chunks=chunks or config.backup_chunks,
        chain=chain or config.backup_chain,
        days=config.backup_days,
        weeks=config.backup_weeks,
        months=config.backup_months,
        append_only=config.backup_append_only,
    )
