"""The options of a backup."""

from dataclasses import dataclass, replace

from node.backup_destinations.receipts import BackupReceipt
from node.backup_destinations.registry import load_receipts
from node.home.data_directory import Home
from node.home.settings import Config


@dataclass(frozen=True, slots=True)
class BackupOptions:
    """Backup options: the data to include, and how many daily, weekly and monthly snapshots to keep."""

    chunks: bool | None = None
    """Whether to include the recordings. None leaves that to `includes_recordings`."""
    chain: bool = False
    days: int = 7
    weeks: int = 4
    months: int = 12
    append_only: bool = False
    """Whether to delete nothing at the destination."""
    init: bool = False
    """Whether to start over at a destination that has lost this node's backups."""
    check_bytes: int = 100_000_000
    """The daily traffic budget for checking a bucket."""


def includes_recordings(receipt: BackupReceipt | None, *, has_network: bool, has_chunks: bool = False) -> bool:
    """Return the default for a destination. In a network, one that holds only records may be too small for more."""
    return not has_network or has_chunks or receipt is None or receipt.with_recordings or bool(receipt.complete)


def effective_config(home: Home) -> Config:
    """Return the settings with the default of `backup.chunks` resolved. Raises the errors of `Home.config`."""
    config = home.config()
    if not home.is_unset("chunks"):
        return config
    receipts = (receipt for receipt in load_receipts(home.backups) if receipt.destination.was_at(config.backup_to))
    chunks = includes_recordings(next(receipts, None), has_network=home.network.exists())
    return replace(config, backup_chunks=chunks)


def options_from_config(
    home: Home, config: Config, *, chunks: bool | None = None, chain: bool = False
) -> BackupOptions:
    """Return the backup options from the settings. `chunks` overrides them, and `chain` adds the chain."""
    if chunks is None and not home.is_unset("chunks"):
        chunks = config.backup_chunks
    return BackupOptions(
        chunks=chunks,
        chain=chain or config.backup_chain,
        days=config.backup_days,
        weeks=config.backup_weeks,
        months=config.backup_months,
        append_only=config.backup_append_only,
        check_bytes=config.backup_check_mb_per_day * 1_000_000,
    )
