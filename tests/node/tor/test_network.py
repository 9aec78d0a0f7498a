"""The private network with real tors: publishing and dialling onion services, and process cleanup."""

import json
import re
import secrets
import subprocess
import sys
import tempfile
from collections.abc import AsyncIterator, Sequence
from contextlib import asynccontextmanager
from datetime import UTC, datetime, timedelta
from pathlib import Path
from types import SimpleNamespace

import pytest
import trio

from node.testbed import tor_network as network
from node.testbed.tor_network import NoTorNetworkError, TorNetwork, tor_network
from node.tor.control import COLLISION, TorCommandError, TorControl, open_control
from node.tor.interface import is_private
from node.tor.onion import Onion, reader_key
from node.tor.socks import DialFailedError, dial_onion
from tests.node.tor.conftest import PrivateTor
from tests.node.tor.echo import echo_at, echoed
from tests.system.waiting import PATIENCE_S

pytestmark = pytest.mark.component


@asynccontextmanager
async def published(control: TorControl, target: Path, *, readers: Sequence[str] = ()) -> AsyncIterator[Onion]:
    async with control.events("HS_DESC") as events:
        onion = await control.add_onion(secrets.token_bytes(32), {80: target}, readers=readers, streams_max=100)
        uploads = 0
        with trio.fail_after(PATIENCE_S):
            async for event in events:
                uploads += event.words[:2] == ["UPLOADED", onion]
                if uploads == 4:
                    break
    yield onion
    await control.del_onion(onion)


async def dial_with_retry(socks: Path, onion: Onion, isolation: str) -> trio.SocketStream:
    """Return a stream, retrying while a new descriptor is not found: tor can be slow on a busy machine."""
    with trio.fail_after(PATIENCE_S):
        while True:
            try:
                return await dial_onion(socks, onion, 80, isolation)
            except DialFailedError as failed:
                if not failed.retry:
                    raise
            await trio.sleep(1)


async def test_published_onion_can_be_dialled_and_echoes(private_tor: PrivateTor) -> None:
    async with echo_at(private_tor.folder / "b1", 0o770) as target, open_control(private_tor.controls[0]) as control:
        async with published(control, target) as onion:
            async with await dial_with_retry(private_tor.socks[1], onion, "a") as stream:
                assert await echoed(stream) == b"hello"
                async with await dial_with_retry(private_tor.socks[0], onion, "hairpin") as own:
                    assert await echoed(own) == b"hello"
                with pytest.raises(DialFailedError) as failed:
                    await dial_onion(private_tor.socks[1], onion, 81, "a")
                assert failed.value.code == 5


async def test_onion_with_client_authorisation_requires_the_key(private_tor: PrivateTor) -> None:
    ours, others = secrets.token_bytes(32), secrets.token_bytes(32)
    async with (
        echo_at(private_tor.folder / "b2", 0o770) as target,
        open_control(private_tor.controls[0]) as control,
        open_control(private_tor.controls[1]) as reader,
        published(control, target, readers=[reader_key(ours), reader_key(secrets.token_bytes(32))]) as onion,
    ):
        with pytest.raises(DialFailedError) as failed:
            await dial_onion(private_tor.socks[1], onion, 80, "b")
        assert (failed.value.code, failed.value.retry) == (0xF4, False)
        await reader.add_reader(onion, others)
        with pytest.raises(DialFailedError) as failed:
            await dial_onion(private_tor.socks[1], onion, 80, "b")
        assert (failed.value.code, failed.value.retry) == (0xF5, False)
        await reader.add_reader(onion, ours)
        async with await dial_with_retry(private_tor.socks[1], onion, "b") as stream:
            assert await echoed(stream) == b"hello"


async def test_onion_belongs_to_its_control_connection(private_tor: PrivateTor) -> None:
    seed, target = secrets.token_bytes(32), private_tor.folder / "b3"
    async with open_control(private_tor.controls[0]) as first, open_control(private_tor.controls[0]) as second:
        onion = await first.add_onion(seed, {80: target})
        with pytest.raises(TorCommandError) as refused:
            await second.add_onion(seed, {80: target})
        assert refused.value.code == COLLISION
        with pytest.raises(TorCommandError, match="552"):
            await second.del_onion(onion)
        assert onion in await first.info("onions/current")
    async with open_control(private_tor.controls[0]) as third:
        with pytest.raises(TorCommandError):
            await third.del_onion(onion)
        assert await third.add_onion(seed, {80: target}) == onion


async def test_non_onion_address_is_rejected_by_tor(private_tor: PrivateTor) -> None:
    stranger = Onion("example.com.onion.of.nobody")
    with pytest.raises(DialFailedError) as failed:
        await dial_onion(private_tor.socks[0], stranger, 80, "x")
    assert failed.value.code in {2, 0xF6}


def tors_of(folder: Path) -> list[int]:
    """Return the PIDs of the tors whose torrc is in `folder`."""
    pids = []
    for entry in Path("/proc").glob("[0-9]*"):
        try:
            words = (entry / "cmdline").read_bytes().split(b"\0")
        except OSError:
            continue
        if words[0] == b"tor" and any(word.startswith(bytes(folder) + b"/") for word in words):
            pids.append(int(entry.name))
    return pids


async def test_tors_exit_with_parent_and_network_restarts_unchanged(monkeypatch: pytest.MonkeyPatch) -> None:
    with tempfile.TemporaryDirectory(prefix="tn") as directory:
        folder = Path(directory)
        command = [sys.executable, "-P", "-m", "node.testbed.tor_network", directory, "--relays", "3"]
        running = subprocess.Popen(command, stdin=subprocess.DEVNULL, stdout=subprocess.PIPE)
        assert running.stdout is not None
        output = json.loads(await trio.to_thread.run_sync(running.stdout.readline))
        running.stdout.close()
        assert is_private(output["torrc"])
        assert "Testing" not in output["torrc"]  # test mode rotates introduction points every 30 s
        assert len(tors_of(folder)) == 4
        with pytest.raises(NoTorNetworkError, match="already running"):
            await torrc_of(folder)
        assert (folder / "authority" / "cached-consensus").exists()
        running.kill()
        await trio.to_thread.run_sync(running.wait)
        with trio.fail_after(PATIENCE_S):
            while tors_of(folder):
                await trio.sleep(0.02)  # another process's children can only be polled
        assert await torrc_of(folder) == output["torrc"]
        assert not tors_of(folder)
        certificate = folder / "authority" / "keys" / "authority_certificate"
        signing_key = certificate.with_name("authority_signing_key")
        old_key = signing_key.read_bytes()
        certificate.write_text(re.sub(r"dir-key-expires \d{4}", "dir-key-expires 2001", certificate.read_text()))
        monkeypatch.setattr(TorNetwork, "begin", TorNetwork._certify)
        async with tor_network(folder, relays=3) as net:
            assert re.findall(r"v3ident=\w+", net.torrc) == re.findall(r"v3ident=\w+", output["torrc"])
        assert time_of("dir-key-expires", certificate.read_text()) > datetime.now(UTC)
        assert signing_key.read_bytes() != old_key


def time_of(keyword: str, document: str) -> datetime:
    """Return the time that follows `keyword` in one of tor's directory documents."""
    return datetime.fromisoformat(re.findall(rf"{keyword} (.{{19}})", document)[0]).replace(tzinfo=UTC)


async def torrc_of(folder: Path) -> str:
    restarted = datetime.now(UTC)
    async with tor_network(folder, relays=3) as net:
        # A consensus from before the restart would be replaced within seconds, by one that may be useless to clients.
        for node in (net.authority, *net.relays):
            async with open_control(node.control) as control:
                consensus = await control.info("dir/status-vote/current/consensus-microdesc")
            assert time_of("valid-after", consensus) > restarted, node.name
        client = await net.client(0)
        assert client is await net.client(0)
        assert len(tors_of(folder)) == 5
        await net.stop(client)
        await net.start(client)
        async with open_control(client.control) as control:
            assert (await control.bootstrap())["PROGRESS"] == "100"
        return net.torrc


async def test_missed_vote_restarts_with_only_keys_and_longer_lead_time(monkeypatch: pytest.MonkeyPatch) -> None:
    leads: list[float] = []

    async def begin(net: TorNetwork) -> None:
        leads.append(net.lead_s)
        assert {path.name for path in net.relays[0].folder.iterdir()} <= {"keys"}
        (net.relays[0].folder / "keys").mkdir(exist_ok=True)
        (net.relays[0].folder / "cached-consensus").write_text("without us")
        if len(leads) < 3:
            raise network._MissedVoteError

    monkeypatch.setattr(TorNetwork, "begin", begin)
    with tempfile.TemporaryDirectory(prefix="tn") as folder:
        async with tor_network(Path(folder), lead_s=4.0):
            assert leads == [4.0, 14.0, 24.0]
    leads.clear()
    monkeypatch.setattr(network, "_ATTEMPTS", 2)
    with tempfile.TemporaryDirectory(prefix="tn") as folder:
        with pytest.raises(NoTorNetworkError, match=r"a relay .* missed .* first vote 2 times.*too busy"):
            async with tor_network(Path(folder), lead_s=4.0):
                pass


async def test_restart_deletes_only_the_state_of_its_nodes(monkeypatch: pytest.MonkeyPatch) -> None:
    async def begin(net: TorNetwork) -> None:
        pass

    monkeypatch.setattr(TorNetwork, "begin", begin)
    kept = ["authority/keys/secret_id_key", "relay0/keys/secret_id_key", "clients/list"]
    deleted = ["authority/cached-consensus", "relay0/diff-cache/1000", "relay11/state", "client0/cached-certs"]
    with tempfile.TemporaryDirectory(prefix="tn") as folder:
        for name in kept + deleted:
            Path(folder, name).parent.mkdir(parents=True, exist_ok=True)
            Path(folder, name).touch()
        async with tor_network(Path(folder)):
            assert [name for name in kept + deleted if Path(folder, name).exists()] == kept


async def test_startup_timeout_quotes_the_log(tmp_path: Path, autojump_clock: trio.abc.Clock) -> None:
    messages = ["one", "two", "three", "New control connection opened.", "four"]
    (tmp_path / "log").write_text("".join(f"Jan 01 01:06:52.000 [notice] {message}\n" for message in messages))
    node = network.TorNode(tmp_path, "127.0.0.1")
    node.process = SimpleNamespace(pid=1 << 30)  # no process has this ID, so none is working
    with pytest.raises(NoTorNetworkError, match=r"^no circuit within 120 s: two; three; four \(see /.*/log\)$"):
        with network._stage("no circuit", node):
            await trio.sleep_forever()


async def test_overlong_path_and_missing_tor_fail_immediately(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    with pytest.raises(NoTorNetworkError, match="shorter"):
        async with tor_network(tmp_path / ("a" * 90)):
            pass
    monkeypatch.setenv("PATH", str(tmp_path))
    with pytest.raises(NoTorNetworkError, match="tor is not installed: "):
        async with tor_network(tmp_path):
            pass


async def test_descriptor_key_period_matches_revision_counter_period(private_tor: PrivateTor) -> None:
    async with open_control(private_tor.controls[0]) as control:
        consensus = await control.info("dir/status-vote/current/consensus-microdesc")
    begins, ends = time_of("valid-after", consensus), time_of("fresh-until", consensus)
    assert timedelta(minutes=int(re.findall(r"hsdir_interval=(\d+)", consensus)[0])) == 24 * (ends - begins)
