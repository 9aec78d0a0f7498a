"""A check that repairs what it finds: test, back up, and test again."""

from typing import Final

from node.backup.checks.restore_test import RestoreTest, RestoreTestResult
from node.backup.checks.results import CheckScope
from node.backup.options import BackupOptions
from node.backup.runs.create import back_up_and_record
from node.backup.source import BackupSource
from node.backup.storage.vaults import OpenedSeries
from node.backup.storage.workers import ProgressCallback
from node.backup_destinations.repository import SnapshotSeries
from node.objectstore.backends import ObjectStore
from node.wallet.vault import Secrets, seal_vault

_REPAIRS: Final = 2
"""Damaged records hide damaged chunks, so those may need a repair of their own."""


def check_and_repair(
    source: BackupSource,
    secrets: Secrets,
    store: ObjectStore,
    options: BackupOptions,
    scope: CheckScope,
    progress: ProgressCallback,
) -> RestoreTestResult:
    """Check a destination with the keys in use, and store the result. Its faults are those that remain.

    Raises CommandError or OSError if the check or the repair cannot run. Damage that was found stays reported.
    """
    opened = OpenedSeries(SnapshotSeries.of(secrets), secrets, seal_vault(secrets, None))
    test = RestoreTest(source, secrets, opened, store, options, scope)
    result = test.run(progress)
    for _ in range(_REPAIRS if result.faults else 0):
        before = result.faults
        back_up_and_record(source, secrets, store, options, progress)
        result = test.run(progress)
        if set(result.faults) <= set(before):
            break
    return result
