"""The backups page: its destinations, what it claims about them, and its actions."""

import os
import re
from functools import partial
from html import unescape
from pathlib import Path
from types import SimpleNamespace
from unittest.mock import Mock

import pytest
from trio.to_thread import run_sync

from consensus.ids import Millis
from node.alerts.advice import advice_for
from node.backup.passphrase import replace_passphrase
from node.backup_destinations.cache import mark_old_passphrase
from node.backup_destinations.outcomes import BackupAccount, save_backup_status
from node.backup_destinations.settings import connected_destinations
from node.control.client import NoDaemonError
from node.home.data_directory import Home
from node.jobs.start_at_login import login_start
from node.sessions.keys.key_api import PassphraseApi
from node.wallet.keyring import is_remembered
from node.wallet.new_home import create_home
from node.web.folders import OfferedFolder, backup_places
from tests.node.backup.fake_s3 import KEYS, fake_s3
from tests.node.backup.machines import Machine, flip_a_bit
from tests.node.web.backups_page import page_of
from tests.node.web.clients import Operator, served, signed_in

pytestmark = pytest.mark.component


async def cards(ann: Operator) -> list[str]:
    """Return the text of each destination."""
    found = re.findall(r'(?s)<section class="card destination">(.*?)</section>', await page_of(ann))
    return [" ".join(unescape(re.sub("<.*?>", " ", card)).split()) for card in found]


async def add(ann: Operator, disk: Path, name: str, **fields: str) -> tuple[int, str]:
    return await ann.post(
        "/settings/backups", {"kind": "directory", "to": str(disk), "name": name, "chunks": "1"} | fields
    )


async def add_two_disks(ann: Operator, machine: Machine, disk: Path) -> None:
    """Back up to two disks at one path. The second stays connected."""
    assert (await add(ann, disk, "<Blue>"))[0] == 303
    assert (await run_sync(machine.run, "backup")).code == 0
    disk.rename(disk.with_name("drawer"))
    assert "No backup disk is connected" in await page_of(ann)
    assert 'id="refusal-name"' in (await add(ann, disk, "<blue>"))[1]
    assert (await add(ann, disk, "Red"))[0] == 303
    assert (await run_sync(machine.run, "backup")).code == 0


async def test_disks_at_one_path_are_listed_tested_and_retired(
    backup_operator: Operator, machine: Machine, disk: Path
) -> None:
    await add_two_disks(backup_operator, machine, disk)
    await run_sync(machine.run, "backup", "check", "--all")
    blue, red = await cards(backup_operator)
    assert re.match("<Blue> Not connected Last backup .* Details .* Sessions 1 1 saved backup", blue)
    assert re.match("Red Connected .* passed .*Details .* Coverage 100 % read back in the last 30 days", red)
    assert ["unplug this disk" in card for card in (blue, red)] == [False, True]
    failed = advice_for("backup.check_failed").sentence.removesuffix(".")
    assert failed not in await page_of(backup_operator)

    for file in (*disk.glob("*/chunks/**/*"), *backup_operator.home.chunks.rglob("*")):
        if file.is_file() and file.stat().st_size > 20_000:
            flip_a_bit(file)
    await run_sync(machine.run, "backup", "check", "--all")
    assert re.search("Last test .* : failed", (await cards(backup_operator))[1])
    assert (await page_of(backup_operator)).count(failed) == 1

    assert (await backup_operator.post("/settings/backups/retire", {"name": "Red", "code": ""}))[0] == 403
    await backup_operator.post("/settings/backups/retire", {"name": "Red"})
    await backup_operator.post("/settings/backups/rename", {"destination": "<Blue>", "name": "Office"})
    assert [card.split()[:2] for card in await cards(backup_operator)] == [["Office", "Not"], ["Red", "Retired"]]
    await backup_operator.post("/settings/backups/retire", {"name": "Office", "destroyed": "1"})
    assert len(await cards(backup_operator)) == 1
    assert re.search("(?s)no second copy.*Automatic backups are off", await page_of(backup_operator))


@pytest.fixture
def newer_disk(recorded_machine: Machine, disk: Path) -> Path:
    """A disk with one recording more than the library, as after a restore from an older one."""
    assert recorded_machine.run("backup", "add", disk).code == 0
    later = recorded_machine.clone("later")
    later.record()
    assert later.backup().code == 0
    recorded_machine.backup()
    return disk


async def test_newer_disk_offers_its_recordings(newer_disk: Path, backup_operator: Operator, disk: Path) -> None:
    (card,) = await cards(backup_operator)
    assert ("has 1 recording that your library lacks" in card, "unplug" in card) == (True, False)
    (link,) = re.findall('href="([^"]*)">Add to the library', await page_of(backup_operator))
    assert f'name="to" value="{disk}"' in (await backup_operator.client.get(link)).text


async def test_unusable_disk_gets_a_remedy_and_cannot_be_chosen(
    backup_operator: Operator, monkeypatch: pytest.MonkeyPatch
) -> None:
    owned = OfferedFolder(Path("/media/New"), Path("/media/New/Lucid backup"), 1, command="sudo install -d")
    locked = OfferedFolder(Path("/media/Old"), Path("/media/Old/Lucid backup"), 1, is_read_only=True)
    monkeypatch.setattr("node.web.pages.backups.backup_places", lambda _home: [owned, locked])
    page = await page_of(backup_operator)
    assert re.search("(?s)New belongs to the administrator.*<code>sudo install -d</code>.*Old is read-only", page)
    assert not re.search('name="place"|No other disk is connected', page)


def test_only_a_plugged_in_disk_is_reported_as_read_only(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    mounts = [Path("/media/ann/Old"), Path("/mnt/tools/python")]
    monkeypatch.setattr("node.web.folders._disks", lambda: [(mount, 1) for mount in mounts])
    with monkeypatch.context() as patch:
        patch.setattr("os.statvfs", Mock(return_value=Mock(f_flag=os.ST_RDONLY)))
        assert [(place.disk, place.is_read_only) for place in backup_places(tmp_path)] == [(mounts[0], True)]


async def test_a_picked_disk_keeps_its_label_unless_that_is_taken(
    backup_operator: Operator, tmp_path: Path, monkeypatch
) -> None:
    mounts = [tmp_path / "one" / "RED", tmp_path / "two" / "RED"]
    monkeypatch.setattr("node.home.disks.mounted_disks", lambda: mounts)
    for mount in mounts:
        mount.mkdir(parents=True)
        assert (await add(backup_operator, mount, "", place=f"{mount}/Lucid backup"))[0] == 303
    assert [card.partition(" Connected")[0] for card in await cards(backup_operator)] == ["Disk 1", "RED"]


async def test_the_first_backup_offers_the_keyring(tmp_path: Path, disk: Path, monkeypatch) -> None:
    monkeypatch.setenv("XDG_CONFIG_HOME", str(tmp_path))
    monkeypatch.setenv("DISPLAY", ":7")
    monkeypatch.setattr("node.wallet.secret_service.store_secret", Mock())
    create_home(home := Home(tmp_path / "owner"), b"correct horse")
    async with served(home.path) as (client, accounts, _):
        await signed_in(client, accounts, "operator")
        page = (await client.get("/backups")).text
        assert 'name="remember"' in page
        form = dict(re.findall(r'name="(csrf|version)" value="([^"]*)"', page))
        form |= {"kind": "directory", "to": str(disk), "remember": "1"}
        for typed, is_right in (("misremembered", False), ("correct horse", True)):
            answer = await client.post("/settings/backups", data=form | {"vault": typed})
            assert (answer.status_code == 303, is_remembered(home)) == (is_right, is_right)
    assert login_start(home).command


async def test_a_new_passphrase_opens_the_connected_disk_at_once(
    backup_operator: Operator, machine: Machine, disk: Path
) -> None:
    async def status(_request: object) -> dict[str, object]:
        return {"node": "ab" * 32, "account": None}

    await add_two_disks(backup_operator, machine, disk)
    del backup_operator.node.control.calls["status"]
    backup_operator.node.control.add("status", status)
    PassphraseApi(
        SimpleNamespace(home=backup_operator.home), partial(replace_passphrase, backup_operator.home)
    ).register(backup_operator.node.control)
    form = dict.fromkeys(("passphrase", "again"), "battery staple")
    assert (await backup_operator.post("/keys/passphrase", form | {"code": ""}))[0] == 403
    _, page = await backup_operator.post("/keys/passphrase", form)
    assert re.search("(?s)It opens the backup at Red.*does not open the backup at <Blue>", page)
    assert (
        'id="refusal-vault"' in (await backup_operator.post("/keys/passphrase", form | {"vault": "misremembered"}))[1]
    )
    (file := disk.with_name("phrase")).write_text("battery staple")
    restored = await run_sync(machine.backup, "restore", disk.with_name("new"), "--passphrase-file", file)
    assert (restored.code, restored.result["sessions"]) == (0, 1)


async def test_each_bucket_keeps_its_credentials_and_options(backup_operator: Operator, disk: Path) -> None:
    with fake_s3() as first, fake_s3() as second:
        bucket = {"kind": "bucket", "access": KEYS.access, "secret": KEYS.secret}
        await backup_operator.post("/settings/backups", bucket | {"to": first.url, "append_only": "1"})
        await backup_operator.post("/settings/backups", bucket | {"to": second.url})
        await add(backup_operator, disk, "")
    used = {config.backup_to: config for config in connected_destinations(backup_operator.home)}
    assert [used[place].backup_append_only for place in (first.url, second.url, str(disk))] == [True, False, False]
    assert used[first.url].backup_keys_file != used[second.url].backup_keys_file


async def test_login_start_lateness_progress_and_roles(
    backup_operator: Operator, disk: Path, tmp_path: Path, monkeypatch
) -> None:
    monkeypatch.setenv("XDG_CONFIG_HOME", str(tmp_path))
    monkeypatch.setattr("node.home.data_directory.is_desktop_session", lambda: True)
    assert 'name="at_login" value="1" checked' in await page_of(backup_operator)
    await add(backup_operator, disk, "", at_login="1")
    assert login_start(backup_operator.home).command
    await backup_operator.post("/settings/backups/login", {"do": "off"})
    assert ">Start Lucid at login</button>" in await page_of(backup_operator)

    save_backup_status(
        backup_operator.home.backups, BackupAccount(made=Millis(9), place=str(disk), trouble="the disk is full")
    )
    assert "days old (the disk is full)" in await page_of(backup_operator)
    await backup_operator.post("/backups", {"do": "full_drill"})
    assert backup_operator.node.asked[-1] == {"do": "full_drill"}
    await signed_in(backup_operator.client, backup_operator.accounts, "observer")
    assert not re.search('action="[^"]*backups', await page_of(backup_operator))

    async def testing(_request: object) -> dict[str, object]:
        return {"doing": "full_drill", "progress": [3, 8]}

    del backup_operator.node.control.calls["backups"]
    backup_operator.node.control.add("backups", testing)
    assert 'value="3" max="8"' in await page_of(backup_operator)


async def test_pages_name_an_old_passphrase_and_failed_work(
    backup_operator: Operator, machine: Machine, disk: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    await run_sync(machine.backup)
    mark_old_passphrase(machine.home.backups, str(disk), is_old=True)
    assert "Only your earlier passphrase" in (await cards(backup_operator))[0]
    monkeypatch.setattr("node.health.status.upkeep_problems", lambda *_: {"upkeep.read_back": f"{disk} is full"})
    for module in ("node.web.pages.overview", "node.health.status"):  # the fake node's status is incomplete
        monkeypatch.setattr(f"{module}.ask", Mock(side_effect=NoDaemonError("stopped")))
    monkeypatch.setattr("node.web.pages.overview.check_daemon", lambda _home: iter(()))
    page = (await backup_operator.client.get("/")).text
    assert re.search('(?s)may be full.*href="/backups">Open Backups', page), page.partition("<main")[2]
