"""In a browser: choose among backups, restore an older one as a trial, add the newer one, and end the trial."""

import os
from pathlib import Path

import pytest

from node.control.client import stop_daemon
from node.home.data_directory import Home
from node.home.trial_restore import is_declared_trial, is_trial
from node.wallet.new_home import create_home
from tests.browser import browser
from tests.showcase import recent_starts, store_visits
from tests.system.first_run import PHRASE, launched, new_computer
from tests.system.homes import typed
from tests.system.waiting import PATIENCE_S

pytestmark = pytest.mark.long


async def test_older_disk_first(tmp_path: Path) -> None:
    older, newer, phrase, data = (tmp_path / name for name in ("older", "newer", "phrase", "data"))
    phrase.write_text(PHRASE)
    data.write_bytes(bytes(1000))
    older.mkdir()
    newer.mkdir()

    async def run(name: str, *words: str | Path) -> None:
        await typed(tmp_path / name, *map(str, (*words, "--passphrase-file", phrase)))

    for name, count in (("other", 1), ("lost", 2)):
        await store_visits(Home(tmp_path / name), create_home(Home(tmp_path / name), PHRASE), recent_starts(count))
        new = new_computer(tmp_path, f"after-{name}", "DisableNetwork 1\n")
        (tmp_path / name / "config.toml").write_text(new.settings.read_text())
        await run(name, "backup", "--to", older)
    await run("lost", "record", "--input", data)
    await run("lost", "backup", "--to", newer)
    try:
        async with browser("chromium") as tab:
            async with launched(new, tab, tmp_path):
                await tab.press(label="Restore from a backup")
                await tab.says("Where is your backup?")
                await tab.send("/setup/restore", to=str(older), passphrase=PHRASE)
                await tab.says("2 sessions, backed up on")
                await tab.press(label="Restore this backup")
                await tab.says("2 sessions are back")
                await tab.press("[name=replaces][value=no]")
                await tab.press(label="Open Lucid")
                await tab.says("This is a trial restore.")
            assert is_declared_trial(new.backups)
            await tab.press(label="Finish the restore")
            await tab.says("Add sessions from a backup")
            await tab.send("/backups/restore", to=str(newer), passphrase="misremembered")
            await tab.says("This passphrase is wrong.")
            await tab.send("/backups/restore", passphrase=PHRASE)
            await tab.says("1 session was added.")
            await tab.run(f"document.querySelector('[name=passphrase]').value = {PHRASE!r}")
            await tab.press(label="List the backups")
            await tab.says("3 sessions, backed up on")
            await tab.says(os.uname().nodename)
            await tab.press(label="Yes, the old one is lost or no longer in use")
            await tab.says("Details and other options")
        assert not is_trial(new.backups)
        await run(new.path.name, "verify", "last")
    finally:
        stop_daemon(new.path, PATIENCE_S)
