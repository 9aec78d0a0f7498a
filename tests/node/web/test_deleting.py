"""The page that says what remains of a deleted session."""

from pathlib import Path

from consensus.ids import Millis, SessionId
from node.backup_destinations.receipts import BackupReceipt
from node.backup_destinations.registry import save_receipt
from node.home.data_directory import Home
from node.home.settings import Config
from node.sessions.deletions.deletion import SessionDeleter
from node.sessions.index.annotations import Annotations
from node.sessions.open_home import open_for_writing
from node.wallet.passphrases import unlock
from pipeline.proofs.deletion import Cause
from tests.node.web.clients import signed_in
from tests.node.web.reviewed import reviewed


async def test_page_names_the_backups_that_keep_a_copy(tmp_path: Path) -> None:
    home = Home(tmp_path)
    async with reviewed(tmp_path) as (client, accounts, player):
        name = player.rpartition("/")[2]
        session = SessionId(bytes.fromhex(name))
        secrets = unlock(home, None)
        async with open_for_writing(home, Config(), secrets) as opened:
            annotations = Annotations(opened.store, opened.chunks, secrets)
            await SessionDeleter(opened.library, annotations, lambda: Millis(5)).delete(session, Cause.OWNER)
        save_receipt(home.backups, BackupReceipt("<vault>", Millis(1), append_only=True, present=frozenset([session])))
        save_receipt(home.backups, BackupReceipt("erased-disk", Millis(1)))
        await signed_in(client, accounts)
        page = (await client.get(f"/sessions/{name}/delete")).text
    assert "already deleted" in page
    assert "<li>The append-only backup &lt;vault&gt; keeps" in page
    assert "erased-disk" not in page
    assert "Storage nodes" not in page
