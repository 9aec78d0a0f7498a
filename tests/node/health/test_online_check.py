"""The online check without a Tor network: consent, timeouts, verdicts, services and the page."""

import io
import socket
import threading
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from dataclasses import dataclass, replace
from functools import partial
from html import unescape
from http.server import SimpleHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path
from typing import Any

import pytest
import trio
from trio.testing import MockClock

from node.alerts.findings import Finding
from node.appliance.installed_versions import Versions
from node.commands.getting_started.doctor_online import doctor_online
from node.exits import UsageError
from node.health.online import check, circuits, recording
from node.health.online.check import check_online, plan_online_check
from node.health.online.report import CheckStep, OnlineResult, StepResult, report_of
from node.home.data_directory import Home
from node.home.settings import Config
from node.testbed.sandbox.blocks import MAINNET_HEIGHT
from node.testbed.sandbox.process import sandbox
from node.text.console import Console
from node.tor.interface import OnionService, TorState, TorStatus
from node.tor.onion import Onion, onion_of
from node.tor.socks import DialFailedError
from tests.node.health.online import logged_checks, outcomes, safe_report, webhook
from tests.node.updates.publishers import Publishers
from tests.node.web.clients import csrf_of, served, signed_in
from tests.reservations import free_port
from tests.system.homes import typed
from tests.system.waiting import awaited

pytestmark = pytest.mark.component
AFTER_TOR = ("publish", "dial", "round_trip", "throughput")


@dataclass
class Line:
    """A stand-in for tor whose circuits have the given round trips. `stalls` names what never ends."""

    round_trips_s: list[float]
    kbit_per_s: int = 4_000
    stalls: str = ""
    is_published: bool = False

    async def start(self) -> "Line":
        return self

    @property
    def started(self) -> "Line":
        return self

    def status(self) -> TorStatus:
        return TorStatus(TorState.UP, progress=100, version="0.4.9.11 (git-planted)")

    async def connected(self, _report: object) -> None:
        await self.reach("tor")

    async def reach(self, step: str) -> None:
        if step == self.stalls:
            await trio.sleep_forever()

    async def serve(self, _service: OnionService) -> None:
        self.is_published = True
        await self.reach("publish")

    async def withdraw(self, _onion: Onion) -> None:
        self.is_published = False

    async def dial(self, onion: Onion, _port: int, _isolation: str) -> "Circuit":
        await self.reach("dial")
        if not self.round_trips_s:
            raise DialFailedError(onion, "no descriptor", code=0xF0, retry=True)
        return Circuit(self, self.round_trips_s.pop())


@dataclass(eq=False)
class Circuit:
    line: Line
    round_trip_s: float
    is_transfer: bool = False

    async def send_all(self, data: bytes) -> None:
        self.is_transfer |= data == b"t"
        await self.line.reach("throughput" if self.is_transfer else "round_trip")
        await trio.sleep(self.round_trip_s * len(data))

    async def receive_some(self, max_bytes: int) -> bytes:
        if (count := min(max_bytes, 50_000)) > 1:
            await trio.sleep(count * 8 / 1000 / self.line.kbit_per_s)
        return bytes(count)

    async def aclose(self) -> None:
        pass


@pytest.fixture
def no_recording(monkeypatch: pytest.MonkeyPatch) -> None:
    async def passes(_encoder: str) -> str:
        return ""

    monkeypatch.setattr(check, "record_and_verify", passes)


def use_line(line: Line, monkeypatch: pytest.MonkeyPatch) -> None:
    @asynccontextmanager
    async def opened(_home: Home, _config: Config) -> AsyncIterator[Line]:
        yield line

    monkeypatch.setattr(check, "open_command_tor", opened)


async def report_in(path: Path) -> dict[str, Any]:
    return safe_report(report_of(await check_online(Home(path), plan_online_check(Home(path)))).encode())


@pytest.mark.usefixtures("no_recording")
@pytest.mark.parametrize(
    ("round_trips_s", "rate", "round_trip_ms", "sharing", "codes"),
    [
        ([2.0, 0.816, 500.0], 1_000, 816, "good", []),
        ([0.817], 4_000, 817, "slow", ["online.latency"]),
        ([0.3], 990, 300, "slow", ["online.throughput"]),
    ],
)
async def test_verdict_follows_the_fastest_circuit(
    autojump_clock: MockClock,
    tmp_path: Path,
    monkeypatch: pytest.MonkeyPatch,
    round_trips_s: list[float],
    rate: int,
    round_trip_ms: int,
    sharing: str,
    codes: list[str],
) -> None:
    use_line(line := Line([*round_trips_s], rate), monkeypatch)
    monkeypatch.setattr(circuits, "TRANSFER_S", 14.801 if rate == 1_000 else 15.0)  # just after a piece has arrived
    report = await report_in(tmp_path)
    assert (report["round_trip_ms"], report["sharing"]) == (round_trip_ms, sharing)
    assert report["kbit_per_s"] == pytest.approx(rate, rel=0.02)
    assert [code for step in report["steps"] for code in step["codes"]] == codes
    assert not line.is_published


@pytest.mark.usefixtures("no_recording")
@pytest.mark.parametrize("stalls", ["tor", *AFTER_TOR])
async def test_every_step_times_out(
    autojump_clock: MockClock, tmp_path: Path, monkeypatch: pytest.MonkeyPatch, stalls: str
) -> None:
    use_line(line := Line([0.3], stalls=stalls), monkeypatch)
    report = await report_in(tmp_path)
    (at,) = (number for number, step in enumerate(report["steps"]) if step["timed_out"])
    assert (report["steps"][at]["step"], report["sharing"]) == (stalls, "fails")
    assert report["steps"][at]["ms"] <= 120_000
    assert all(step["ms"] is None for step in report["steps"][at + 1 :])
    assert not line.is_published


@pytest.mark.usefixtures("no_recording")
async def test_failed_dial_is_reported_by_its_code(
    autojump_clock: MockClock, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    use_line(Line([]), monkeypatch)
    dial = (await report_in(tmp_path))["steps"][3]
    assert (dial["codes"], dial["socks_reply"]) == (["online.dial"], 0xF0)


def test_report_drops_text_from_every_source(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("platform.machine", lambda: "planted")
    monkeypatch.setattr("platform.python_version", lambda: "3.11.2+planted")
    config = Config(tor_bridges="obfs4 192.0.2.7:443 cert=planted", tor_proxy="socks5://planted:1")
    findings = (Finding("planted", "planted"), Finding("online.bucket", "planted"))
    result = OnlineResult(config, False, (StepResult(CheckStep.BUCKET, "planted", 1, findings),), tor_version="planted")
    data = report_of(result).encode()
    assert b"planted" not in data
    assert outcomes(safe_report(data)) == [("bucket", "online.bucket")]


async def test_nobody_is_contacted_without_consent(
    tmp_path: Path, no_network: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.chdir(tmp_path)
    (home := Home(tmp_path / "home")).create({})
    with webhook() as hook:
        home.torrc.write_text(no_network)
        home.write_settings({"alerts_webhook": f"http://127.0.0.1:{hook.port}/secret"})
        assert "confirm with `--yes`" in (await typed(home.path, "doctor", "--online", expected=2))["error"]
        monkeypatch.setattr("sys.stdin", io.StringIO("y\n"))
        with pytest.raises(UsageError, match="nobody was contacted"):
            doctor_online(home, Console(out=io.StringIO()), None, yes=False)
        monkeypatch.setattr("sys.stdin", keyboard := io.StringIO("\n"))
        monkeypatch.setattr(keyboard, "isatty", lambda: True)
        assert doctor_online(home, Console(out=(shown := io.StringIO())), None, yes=False) == 1
    assert shown.getvalue().splitlines() == [
        "This check takes about two minutes. It will contact:",
        "  the public Tor network, directly, so your provider can see that you use Tor",
        "  127.0.0.1 (webhook), on this machine, for its front page; no alert is sent",
        "Start the check? [y/N]",
        "Nobody was contacted.",
    ]
    assert (hook.requests, home.command_tor.exists(), [*tmp_path.iterdir()]) == ([], False, [home.path])


async def test_mistyped_data_directory_is_refused_because_it_has_no_bridges(tmp_path: Path, monkeypatch) -> None:
    monkeypatch.chdir(tmp_path)
    refused = await typed(tmp_path / "mistyped", "doctor", "--online", expected=3)
    assert "mistyped is not a data directory" in refused["error"]


@pytest.mark.usefixtures("no_recording")
async def test_stopped_system_tor_gets_no_advice_about_the_network(tmp_path: Path) -> None:
    (tmp_path / "config.toml").write_text(f'[tor]\nmode = "system"\ncontrol = "{tmp_path}/control"\n')
    result = await check_online(Home(tmp_path), plan_online_check(Home(tmp_path)))
    (stopped,) = (finding for step in result.steps for finding in step.findings)
    assert (stopped.code, "bridges" in stopped.message) == ("online.no_tor", False)


async def test_service_tries_no_virtual_display(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(recording, "is_headless_service", lambda: True)
    assert "sandbox" in await recording.record_and_verify("auto")


async def test_page_of_a_service_without_a_network_names_the_command(tmp_path: Path, monkeypatch) -> None:
    monkeypatch.setattr("node.web.settings.connection.has_loopback", lambda: False)
    (home := Home(tmp_path / "home")).create({})
    async with served(home.path) as (client, accounts, _):
        await signed_in(client, accounts)
        page = (await client.get("/settings/connection")).text
    assert ("lucid-node doctor --online" in page, "Start the test" in page) == (True, False)


def test_timestamp_authorities_wait_for_their_own_consent(tmp_path: Path) -> None:
    assert plan_online_check(Home(tmp_path / "absent")).services == ()
    (tmp_path / "config.toml").write_text('[record]\ntimestamps = "on"\n')
    hosts = [service.host for service in plan_online_check(Home(tmp_path)).services]
    assert hosts == ["timestamp.digicert.com", "timestamp.sectigo.com"]


def test_without_tor_or_a_display_the_rest_is_still_tried(
    tmp_path: Path, no_network: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setitem(check.TIMEOUTS_S, CheckStep.TOR, 1.0)
    monkeypatch.setattr(recording, "SCREEN", (0, 0))  # with which Xvfb does not start
    with webhook() as hook:
        hook.status = 502
        (tmp_path / "torrc").write_text(no_network)
        (tmp_path / "config.toml").write_text(
            f'[alerts]\nwebhook = "http://127.0.0.1:{hook.port}/secret"\n[backup]\nto = "https://s3.example/bucket"\n'
        )
        console = Console(out=(shown := io.StringIO()))
        assert doctor_online(Home(tmp_path), console, str(tmp_path / "report"), yes=True) == 1
    assert outcomes(safe_report((tmp_path / "report").read_bytes())) == [
        ("recording", "online.no_video"),
        ("tor", "online.tor"),
        *((step, "skipped") for step in (*AFTER_TOR, "bucket")),
        ("webhook", "online.webhook"),
    ]
    assert hook.requests == ["HEAD /"]
    assert "set tor.bridges" in shown.getvalue()
    assert "Sharing will not work" in shown.getvalue()
    assert "Not all of your outside services work" in shown.getvalue()


@pytest.mark.usefixtures("no_recording")
async def test_external_tor_cannot_publish_but_is_used_for_services(tmp_path: Path) -> None:
    (tmp_path / "config.toml").write_text(
        f'[tor]\nmode = "external"\nsocks = "{tmp_path}/socks"\nonion = "{onion_of(bytes(32))}.onion:80"\n'
        '[alerts]\nwebhook = "https://push.example/secret"\n'
    )
    result = await check_online(Home(tmp_path), plan_online_check(Home(tmp_path)))
    unusable, unreached = (finding for step in result.steps for finding in step.findings)
    assert (unusable.code, "bridges" in unusable.message) == ("online.no_tor", False)
    assert "cannot connect to tor's SOCKS port" in unreached.message


async def test_damaged_trial_recording_fails(monkeypatch: pytest.MonkeyPatch) -> None:
    record = recording.record

    async def damaging(home: Home, *arguments: Any) -> object:
        result = await record(home, *arguments)
        for chunk in filter(Path.is_file, home.chunks.rglob("*")):
            chunk.chmod(0o600)
            chunk.write_bytes(bytes(chunk.stat().st_size))
        return result

    monkeypatch.setattr(recording, "record", damaging)
    monkeypatch.setattr(recording, "SCREEN", (0, 0))
    with pytest.raises(recording.CheckFailedError, match="the recording is not valid"):
        await recording.record_and_verify("auto")


@pytest.mark.usefixtures("no_recording")
async def test_update_source_and_tron_nodes_are_only_read(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    use_line(Line([0.0], 10**9), monkeypatch)
    publishers, versions = Publishers(tmp_path), Versions(tmp_path / "opt")
    publishers.release("1.0")
    monkeypatch.setattr(Versions, "ours", lambda: versions)
    versions.path.mkdir()
    versions.root.write_bytes(publishers.root)
    files = partial(SimpleHTTPRequestHandler, directory=str(publishers.folder.path))
    async with sandbox(tmp_path / "tron", height=MAINNET_HEIGHT) as box:
        lite = await box.front("lite", constant_calls=False)
        entry = f"{lite.url},solidity={lite.solidity_url.rpartition(':')[2]},jsonrpc={lite.jsonrpc_url}"
        absent = f"http://127.0.0.1:{free_port()}"
        (tmp_path / "config.toml").write_text(f'[tron]\nnodes = "{entry} {absent}"\n')
        with ThreadingHTTPServer(("127.0.0.1", 0), files) as server:
            threading.Thread(target=server.serve_forever, args=(0.05,), daemon=True).start()
            versions.store_state(replace(versions.state(), source=f"http://{'a' * 56}.onion"))
            before = sorted(versions.path.rglob("*"))
            socks = _route_onions_to(server.server_port, monkeypatch)
            monkeypatch.setattr(Line, "exit_socks", socks, raising=False)
            report = await report_in(tmp_path)
            server.shutdown()
    assert outcomes(report)[6:] == [("updates",), ("tron", "tron.calls", "tron.history"), ("tron", "online.tron")]
    assert sorted(versions.path.rglob("*")) == before


def _route_onions_to(port: int, monkeypatch: pytest.MonkeyPatch) -> object:
    async def exit_socks(_line: Line) -> Path:
        return Path("socks")

    monkeypatch.setattr("node.tor.http.plain_socket", lambda *_, **__: socket.create_connection(("127.0.0.1", port)))
    return exit_socks


@pytest.mark.usefixtures("no_recording")
async def test_page_needs_an_operator_shows_progress_and_offers_the_report(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    use_line(Line([0.0], 10**9), monkeypatch)
    (home := Home(tmp_path / "home")).create({})
    at = "/settings/connection"
    with webhook() as hook:
        async with served(home.path) as (client, accounts, _):
            csrf = await signed_in(client, accounts, "auditor")
            refused = [
                await client.get(at),
                await client.get(f"{at}/report"),
                await client.post(at, data={"csrf": csrf}),
            ]
            assert [response.status_code for response in refused] == [403] * 3

            async def form() -> dict[str, str]:
                page = await client.get(at)
                contacts = page.text.partition('name="contacts" value="')[2].partition('"')[0]
                return {"csrf": csrf_of(page), "contacts": unescape(contacts)}

            await signed_in(client, accounts)
            outdated = await form()
            home.write_settings({"alerts_webhook": f"http://127.0.0.1:{hook.port}/secret"})
            page = (await client.post(at, data=outdated, follow_redirects=True)).text
            assert "nothing was started" in page
            assert "127.0.0.1, on this computer" in page
            assert "secret" not in page
            assert client.app.state.online_check is None

            hook.is_open.clear()
            hook.status = 403
            for sent in [await form()] * 2:
                assert (await client.post(at, data=sent)).status_code == 303
            await awaited("request for the webhook", lambda: hook.requests)
            running = await client.get(at)
            assert running.headers["refresh"] == "2"
            assert '<progress max="7" value="6"' in running.text
            assert (await client.get(f"{at}/report")).status_code == 404
            hook.is_open.set()
            await trio.to_thread.run_sync(client.app.state.online_check.thread.join)
            ended = await client.get(at)
            assert "refresh" not in ended.headers
            assert "The server may block Tor" in ended.text
            download = await client.get(f"{at}/report")
    assert "attachment" in download.headers["content-disposition"]
    assert outcomes(safe_report(download.content))[-1] == ("webhook", "online.webhook_refused")
    assert hook.requests == ["HEAD /"]
    assert logged_checks(home.path) == ["refused", *["started", "succeeded"] * 3]
