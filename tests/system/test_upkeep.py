"""Upkeep in a running node, with its jobs in their own processes."""

import shutil

import pytest

from node.home.data_directory import Home
from node.testbed.cli_runner import command
from node.upkeep.state import load_upkeep
from pipeline.child import child
from tests.system.homes import typed
from tests.system.waiting import awaited

pytestmark = pytest.mark.system


async def test_running_node_backs_up_a_session_unasked(tmp_path):
    home, disk, restored = tmp_path / "home", tmp_path / "disk", tmp_path / "restored"
    disk.mkdir()
    (work := tmp_path / "work").write_bytes(b"a day's work")
    (passphrase := tmp_path / "passphrase").write_text("correct horse battery staple")
    passphrase.chmod(0o600)
    unlock = "--passphrase-file", str(passphrase)
    await typed(home, "init", *unlock)
    assert (await typed(home, "backup", "add", str(disk), "--name", "disk", *unlock))["sessions"] == 0
    session = (await typed(home, "record", "--input", str(work), *unlock))["session"]

    async with child(command(home, ["run", "--standalone", *unlock])):
        await awaited("backup", lambda: load_upkeep(Home(home))["jobs"].get("backup", {}).get("ended"))

    shutil.rmtree(home)
    await typed(home, "backup", "restore", str(restored), "--from", str(disk), "--trial", *unlock)
    await typed(restored, "extract", session, "--out", str(tmp_path / "extracted"), *unlock)
    assert (tmp_path / "extracted").read_bytes() == work.read_bytes()
