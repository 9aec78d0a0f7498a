"""TRON and S3 requests over real tors, through a managed tor's SOCKS port for outside traffic."""

import secrets
import tempfile
from pathlib import Path

import pytest
import trio

from node.exits import UnavailableError
from node.home.data_directory import Home
from node.home.settings import Config
from node.net.endpoints import parse_endpoint
from node.testbed.sandbox.process import sandbox
from node.tor.interface import ManagedTor, OnionService, SystemTor, TorLimits
from node.tor.supervisor import open_tor
from node.transport.setup import open_exit_socks
from node.tron.worker_client import tron
from tests.node.backup.servers import KEYS, rclone
from tests.node.tor.conftest import PrivateTor
from tests.system.homes import typed

pytestmark = pytest.mark.component
LIMITS = TorLimits(dial_s=30)


async def test_tron_node_is_queried_at_its_onion_address(private_tor: PrivateTor, tmp_path: Path) -> None:
    theirs = SystemTor(private_tor.controls[0], private_tor.socks[0], private=True)
    with tempfile.TemporaryDirectory(prefix="mt") as folder:
        ours = ManagedTor(Path(folder, "tor"), private_tor.torrc)
        async with sandbox(tmp_path) as box, open_tor(theirs, LIMITS) as server, open_tor(ours, LIMITS):
            endpoint = parse_endpoint(box.url.removeprefix("http://"))
            with trio.fail_after(90):
                onion = await server.serve(OnionService(secrets.token_bytes(32), {80: endpoint}))
                async with tron([f"http://{onion}.onion"], Path(folder, "tor", "outside")) as asked:
                    assert await asked.genesis() == box.genesis
                    assert (await asked.prices()).energy == 100


async def test_backup_is_restored_over_tor_without_a_running_node(private_tor: PrivateTor, tmp_path: Path) -> None:
    theirs = SystemTor(private_tor.controls[0], private_tor.socks[0], private=True)
    lost, bare, new, phrase, keys = (tmp_path / name for name in ("lost", "bare", "new", "phrase", "keys"))
    phrase.write_text("correct horse battery\n")
    keys.write_text("\n".join(KEYS))
    opened = ("--passphrase-file", str(phrase))
    await typed(lost, "init", *opened)
    made = await typed(lost, "record", "--input", str(keys), *opened)
    bare.mkdir()
    (bare / "torrc").write_text(private_tor.torrc)
    with rclone(tmp_path / "rclone") as port:
        at = ("--keys-file", str(keys), *opened, "--to")
        await typed(lost, "backup", "--chunks", *at, f"http://127.0.0.1:{port}/bucket")
        async with open_tor(theirs, LIMITS) as server:
            onion = await server.serve(OnionService(secrets.token_bytes(32), {80: ("127.0.0.1", port)}))
            await typed(bare, "backup", "restore", str(new), *at, f"http://{onion}.onion/bucket")
    assert (await typed(new, "verify", made["session"]))["complete"]


def test_command_reports_why_tor_cannot_start(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("PATH", str(tmp_path))
    with (
        pytest.raises(UnavailableError, match="tor is not installed: "),
        open_exit_socks(Home(tmp_path), Config(), print),
    ):
        pass
