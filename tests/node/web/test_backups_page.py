"""The backups page: no destination, an overdue backup, the snapshot list, and its actions."""

from dataclasses import replace
from pathlib import Path

import pytest

from consensus.ids import Millis
from node.backup.destinations.cache import DestinationCache
from node.backup.destinations.repository import HomeCopy
from node.backup.last_run import BackupAccount, save_backup_status
from node.backup.paths import BackupPaths
from node.home.data_directory import Home
from node.objectstore.backends import DirectoryObjectStore
from node.sessions.backup_receipts import BackupReceipt, save_receipt
from tests.node.web.clients import served, signed_in

pytestmark = pytest.mark.component


async def test_page_shows_destination_snapshots_and_errors(tmp_path: Path) -> None:
    home, store = Home(tmp_path / "home"), DirectoryObjectStore(tmp_path / "<disk>")
    home.create({})
    async with served(home.path) as (client, accounts, node):
        csrf = await signed_in(client, accounts)
        assert "Nothing is backed up yet" in (await client.get("/backups")).text
        home.write_settings({"backup_to": store.title})
        assert "was never backed up" in (await client.get("/backups")).text

        known = DestinationCache(BackupPaths.of(home), store)
        older, newer = 400 * 86_400_000, 800 * 86_400_000
        for at in (older, newer):
            known.save_snapshot(f"a/copies/{at:016x}", HomeCopy(Millis(at), 1, 3, 4, ()))
        account = BackupAccount(made=Millis(9), place=store.title, trouble="the disk is full")
        save_backup_status(home.backups, account)
        page = (await client.get("/backups")).text
        assert page.index(", 1972") < page.index(", 1971")
        assert all(
            text in page
            for text in ("the disk is full", f"--from &#39;{tmp_path}/&lt;disk&gt;&#39;", "days old", 'value="drill"')
        )
        known.forget_others([f"a/copies/{newer:016x}"])
        save_backup_status(home.backups, replace(account, trouble=""))
        page = (await client.get("/backups")).text
        assert (", 1972" in page, ", 1971" in page) == (True, False)
        assert "the disk is full" not in page
        save_receipt(home.backups, BackupReceipt("/media/first", Millis(1), same_disk=True))
        save_receipt(home.backups, BackupReceipt("/media/second", Millis(2)))
        table = (await client.get("/backups")).text.partition("All destinations")[2]
        assert table.index("/media/second") < table.index("/media/first") < table.index("on the same disk")

        assert (await client.post("/backups", data={"csrf": csrf, "do": "backup"})).status_code == 303
        assert node.asked[-1]["do"] == "backup"
        await signed_in(client, accounts, "observer")
        assert 'value="backup"' not in (await client.get("/backups")).text
