"""The tor supervisor against a scripted control port: states, their reasons, and recovery from failures."""

import base64
import secrets
import tempfile
from collections.abc import AsyncIterator, Callable, Sequence
from contextlib import asynccontextmanager, suppress
from pathlib import Path

import pytest
import trio
import trio.testing

from node.daemon.local_status import tor_summary
from node.health import doctor
from node.tor import dials, heartbeat
from node.tor.interface import (
    ManagedTor,
    OnionService,
    SystemTor,
    Tor,
    TorLimits,
    TorOutdatedError,
    TorState,
    TorStatus,
)
from node.tor.onion import Onion, expand, onion_of
from node.tor.reachability import AddressState, reachability_of
from node.tor.socks import DialFailedError
from node.tor.supervisor import open_tor
from tests.node.tor.faketor import FakeTor, fake_tor

NOWHERE = Path("/nonexistent/backend")


class Script:
    """A scripted tor. By default it is bootstrapped, accepts every onion service and reports four uploads."""

    def __init__(self, seeds: list[bytes]) -> None:
        self.version = "0.4.9.11"
        self.verdict = "recommended"
        self.phase = 'NOTICE BOOTSTRAP PROGRESS=100 TAG=done SUMMARY="Done"'
        self.read, self.has_traffic, self.relays = 0, True, {"$A", "$B"}
        self.has_descriptors, self.slow = True, False
        self.frozen = False
        self.unanswered: list[str] = []
        self.uploads = 4
        self.collisions = 0
        self.held: set[Onion] = set()
        self.keys = {base64.b64encode(expand(seed)).decode(): onion_of(seed) for seed in seeds}

    def __call__(self, line: str) -> bytes | None:
        if self.frozen:
            self.unanswered.append(line)
            return None
        match line.split():
            case ["GETINFO", "version"]:
                return f"250-version={self.version}\r\n250 OK\r\n".encode()
            case ["GETINFO", "status/version/current"]:
                return f"250-status/version/current={self.verdict}\r\n250 OK\r\n".encode()
            case ["GETINFO", "status/bootstrap-phase"]:
                return f"250-status/bootstrap-phase={self.phase}\r\n250 OK\r\n".encode()
            case ["GETINFO", "network-liveness"]:
                return b"250-network-liveness=up\r\n250 OK\r\n"
            case ["GETINFO", "network-liveness", "traffic/read"]:
                self.read += 600 * self.has_traffic
                return f"250-network-liveness=up\r\n250-traffic/read={self.read}\r\n250 OK\r\n".encode()
            case ["GETINFO", "orconn-status"]:
                return b"250+orconn-status=\r\n$A~a CONNECTED\r\n$B~b CONNECTED\r\n$C~c LAUNCHED\r\n.\r\n250 OK\r\n"
            case ["EXTENDCIRCUIT", "0", relay, "purpose=controller"]:
                answer = f"650 CIRC {relay[1]} BUILT {relay} PURPOSE=CONTROLLER\r\n" if relay in self.relays else ""
                return f"250 EXTENDED {relay[1]}\r\n{answer}".encode()
            case ["GETINFO", "onions/current"]:
                return f"250+onions/current=\r\n{chr(10).join(self.held)}\r\n.\r\n250 OK\r\n".encode()
            case ["ADD_ONION", key, *_]:
                return self.add(self.keys[key.removeprefix("ED25519-V3:")])
            case ["HSFETCH", onion]:
                kinds = ["REQUESTED", "RECEIVED" if self.has_descriptors else "FAILED"][: 1 if self.slow else 2]
                events = "".join(f"650 HS_DESC {kind} {onion} NO_AUTH $A~a id REASON=NOT_FOUND\r\n" for kind in kinds)
                return f"250 OK\r\n{events}".encode()
            case ["DEL_ONION", onion]:
                self.held.discard(Onion(onion))
                return b"250 OK\r\n"
            case _:
                return b"250 OK\r\n"

    def add(self, onion: Onion) -> bytes:
        if self.collisions:
            self.collisions -= 1
            return b"550 Onion address collision\r\n"
        self.held.add(onion)
        return f"250-ServiceID={onion}\r\n250 OK\r\n{upload_events(onion, self.uploads)}".encode()


def upload_events(onion: Onion, count: int) -> str:
    begun = [f"650 HS_DESC UPLOAD {onion} UNKNOWN $A~a id{number % 2}\r\n" for number in range(count)]
    return "".join(begun) + f"650 HS_DESC UPLOADED {onion} UNKNOWN $A~a\r\n" * count


@asynccontextmanager
async def scripted(
    seeds: list[bytes], limits: TorLimits | None = None, change: Callable[[Script], None] = lambda script: None
) -> AsyncIterator[tuple[Tor, FakeTor, Script]]:
    with tempfile.TemporaryDirectory(prefix="sv") as folder:
        async with fake_tor(Path(folder)) as fake:
            script = Script(seeds)
            change(script)
            fake.answer = script
            async with open_tor(SystemTor(fake.control, Path(folder, "no socks")), limits) as tor:
                yield tor, fake, script


async def until(tor: Tor, holds: Callable[[TorStatus], bool]) -> TorStatus:
    """Return the first status that satisfies `holds`, starting with the current one."""
    status = tor.status()
    with trio.fail_after(10_000):  # simulated seconds
        while not holds(status):
            status = await tor.changed(status)
    return status


def sent(fake: FakeTor, verb: str) -> int:
    return sum(line.startswith(verb) for line in fake.lines)


@pytest.mark.parametrize("allowed", [False, True])
async def test_outdated_tor_is_rejected_on_public_network_unless_allowed(
    allowed: bool, autojump_clock: trio.testing.MockClock
) -> None:
    def old(script: Script) -> None:
        script.version = "0.4.8.10 (git-0000)"

    if allowed:
        async with scripted([], TorLimits(allow_outdated=True), old) as (tor, _, _):
            status = await until(tor, lambda status: status.state is TorState.UP)
            assert status == TorStatus(TorState.UP, "", 100, "0.4.8.10", ())
        return
    with pytest.raises(TorOutdatedError, match=r"0\.4\.8\.10.*0\.4\.9\.11.*upgrade tor"):
        async with scripted([], None, old) as (_, fake, _):
            await trio.sleep_forever()
    assert sent(fake, "ADD_ONION") == 0


async def test_version_that_the_consensus_does_not_recommend_is_only_a_warning(autojump_clock):
    async with scripted([], None, lambda script: setattr(script, "verdict", "obsolete")) as (tor, fake, script):
        assert (await until(tor, lambda status: status.state is TorState.UP)).is_unrecommended
        assert [finding.code for finding in doctor._tor(tor_summary(tor))] == ["tor.unrecommended"]
        for script.verdict, event in (("new in series", "CONSENSUS_ARRIVED"), ("unrecommended", "DANGEROUS_VERSION")):
            before = tor.status()
            await fake.send(f"650 STATUS_GENERAL WARN {event}\r\n".encode())
            status = await tor.changed(before)
            assert (status.state, status.is_unrecommended) == (TorState.UP, not before.is_unrecommended)


async def test_bootstrap_progress_is_reported_with_tor_warnings(autojump_clock: trio.testing.MockClock) -> None:
    def lost(script: Script) -> None:
        script.phase = 'NOTICE BOOTSTRAP PROGRESS=10 TAG=conn_done SUMMARY="Connected to a relay"'

    seed = secrets.token_bytes(32)
    async with scripted([seed], None, lost) as (tor, fake, _), trio.open_nursery() as nursery:
        status = await until(tor, lambda status: status.state is TorState.BOOTSTRAPPING)
        assert (status.reason, status.progress) == ("Connected to a relay (conn_done)", 10)
        nursery.start_soon(tor.serve, OnionService(seed, {80: NOWHERE}))
        await fake.send(
            b'650 STATUS_CLIENT WARN BOOTSTRAP PROGRESS=14 TAG=handshake SUMMARY="Handshaking" '
            b'WARNING="Clock skew" COUNT=3\r\n'
        )
        status = await until(tor, lambda status: status.progress == 14)
        assert "Handshaking (handshake): Clock skew; check this machine" in status.reason
        assert sent(fake, "ADD_ONION") == 0
        await fake.send(b'650 STATUS_CLIENT NOTICE BOOTSTRAP PROGRESS=100 TAG=done SUMMARY="Done"\r\n')
        status = await until(tor, lambda status: status.state is TorState.UP)
        assert status.onions == (onion_of(seed),)


async def test_state_is_down_from_lost_connection_until_republished(
    autojump_clock: trio.testing.MockClock,
) -> None:
    seed = secrets.token_bytes(32)
    async with scripted([seed]) as (tor, fake, script):
        onion = await tor.serve(OnionService(seed, {80: NOWHERE}))
        script.frozen = True  # keeps the next connection from making progress
        await fake.hang_up()
        status = await until(tor, lambda status: status.state is TorState.DOWN)
        assert (status.onions, status.reason) == ((), "tor closed the control connection")
        script.frozen = False
        status = await until(tor, lambda status: status.state is TorState.UP)
        assert status.onions == (onion,)
        assert sent(fake, "ADD_ONION") == 2


async def test_frozen_tor_is_degraded_until_it_responds(autojump_clock: trio.testing.MockClock) -> None:
    seed = secrets.token_bytes(32)
    async with scripted([seed], TorLimits(silences=2)) as (tor, fake, script):
        onion = await tor.serve(OnionService(seed, {80: NOWHERE}))
        script.frozen = True
        status = await until(tor, lambda status: status.state is TorState.DEGRADED)
        assert "tor is not responding" in status.reason
        assert status.onions == (onion,)
        await trio.sleep(1000)  # a system tor must not be killed
        assert tor.status() == status
        script.frozen = False
        for line in script.unanswered:
            await fake.send(script(line) or b"")
        assert (await until(tor, lambda status: status.state is TorState.UP)).onions == (onion,)
        assert sent(fake, "ADD_ONION") == 1


async def test_relay_outage_is_reported_and_onions_are_republished_after(
    autojump_clock: trio.testing.MockClock,
) -> None:
    seed = secrets.token_bytes(32)
    async with scripted([seed]) as (tor, fake, script):
        await tor.serve(OnionService(seed, {80: NOWHERE}))
        await trio.sleep(100)
        assert sent(fake, "EXTENDCIRCUIT") == 0  # padding traffic shows that tor is connected
        script.has_traffic = False
        await trio.sleep(100)
        assert sent(fake, "EXTENDCIRCUIT") == sent(fake, "CLOSECIRCUIT") > 0
        assert tor.status().state is TorState.UP
        script.relays = set()
        status = await until(tor, lambda status: status.state is TorState.DEGRADED)
        assert "no relay responds to tor" in status.reason
        assert sent(fake, "ADD_ONION") == 1
        script.relays, script.has_traffic = {"$B"}, True
        await until(tor, lambda status: status.state is TorState.UP)
        await trio.sleep(1)
        assert (sent(fake, "ADD_ONION"), sent(fake, "SETCONF")) == (2, 0)  # a system tor is shared, so no SETCONF


async def test_outgoing_traffic_does_not_count_as_relay_response(autojump_clock: trio.testing.MockClock) -> None:
    seed = secrets.token_bytes(32)
    async with scripted([seed]) as (tor, fake, script):
        await tor.serve(OnionService(seed, {80: NOWHERE}))
        script.has_traffic, script.relays = False, set()

        async def talk(received: int) -> None:
            while True:
                script.read += 5000 + received
                await fake.send(f"650 CIRC_BW ID=3 READ={received} WRITTEN=5140 TIME=x\r\n".encode())
                await trio.sleep(1)

        async with trio.open_nursery() as nursery:
            nursery.start_soon(talk, 514)
            await trio.sleep(100)
            assert tor.status().state is TorState.UP
            nursery.cancel_scope.cancel()
        async with trio.open_nursery() as nursery:
            nursery.start_soon(talk, 0)
            await until(tor, lambda status: "no relay responds to tor" in status.reason)
            nursery.cancel_scope.cancel()


@pytest.mark.parametrize("skew", [7_200, -90_000, -400])
async def test_clock_skew_is_reported_until_corrected(
    skew: int, autojump_clock: trio.testing.MockClock, monkeypatch: pytest.MonkeyPatch
) -> None:
    set_by = 0
    monkeypatch.setattr(heartbeat, "_boot_time", lambda: 1e9 + set_by)
    async with scripted([]) as (tor, fake, _):
        await until(tor, lambda status: status.state is TorState.UP)
        await fake.send(f"650 STATUS_GENERAL WARN CLOCK_SKEW SKEW={skew} SOURCE=CONSENSUS\r\n".encode())
        status = await until(tor, lambda status: status.state is TorState.DEGRADED)
        assert f"clock is {skew} s off" in status.reason
        set_by = skew  # adjusted in the wrong direction
        await trio.sleep(100)
        assert tor.status() == status
        set_by = -skew
        await until(tor, lambda status: status.state is TorState.UP)


async def test_tor_frozen_at_startup_is_reported(autojump_clock: trio.testing.MockClock) -> None:
    with tempfile.TemporaryDirectory(prefix="sv") as folder:
        async with fake_tor(Path(folder)) as fake:
            fake.reply = lambda line: None  # type: ignore[method-assign]
            async with open_tor(SystemTor(fake.control, Path(folder, "no socks"))) as tor:
                status = await until(tor, lambda status: status.state is TorState.CONNECTING)
                assert status.reason == f"waiting for a response from tor's control port unix:{fake.control}"
                status = await until(tor, lambda status: status.state is TorState.DOWN)
                assert "did not reply to PROTOCOLINFO within 30 s: if this persists, restart tor" in status.reason


async def test_at_most_ten_onions_are_published_concurrently(autojump_clock: trio.testing.MockClock) -> None:
    seeds = [secrets.token_bytes(32) for _ in range(25)]

    def silent(script: Script) -> None:
        script.uploads = 0

    async with scripted(seeds, None, silent) as (tor, fake, script), trio.open_nursery() as nursery:
        await until(tor, lambda status: status.state is TorState.UP)
        for seed in seeds:
            nursery.start_soon(tor.serve, OnionService(seed, {80: NOWHERE}))
        await trio.sleep(1)
        assert (tor.status().state, sent(fake, "ADD_ONION")) == (TorState.PUBLISHING, 10)
        for onion in list(script.held):
            await fake.send(upload_events(onion, 4).encode())
        await trio.sleep(1)
        assert (len(tor.status().onions), sent(fake, "ADD_ONION")) == (10, 20)
        nursery.cancel_scope.cancel()


async def test_failed_publication_is_retried_and_one_upload_suffices(
    autojump_clock: trio.testing.MockClock,
) -> None:
    seed = secrets.token_bytes(32)
    limits = TorLimits(publish_s=60, settle_s=7)

    def silent(script: Script) -> None:
        script.uploads = 0

    async with scripted([seed], limits, silent) as (tor, fake, script), trio.open_nursery() as nursery:
        nursery.start_soon(tor.serve, OnionService(seed, {80: NOWHERE}))
        while not sent(fake, "ADD_ONION"):
            await fake.line_received.wait()
        await fake.send(f"650 HS_DESC FAILED {onion_of(seed)} UNKNOWN $A~a REASON=UPLOAD_REJECTED\r\n".encode())
        status = await until(tor, lambda status: status.state is TorState.DEGRADED)
        assert "not published within 60 s: an onion service directory rejected it (UPLOAD_REJECTED)" in status.reason
        script.uploads, script.collisions = 1, 1  # collides with the service from the first attempt
        before = trio.current_time()
        status = await until(tor, lambda status: status.state is TorState.UP)
        assert (status.onions, sent(fake, "DEL_ONION")) == ((onion_of(seed),), 1)
        assert 7 <= trio.current_time() - before < 8


async def test_onion_is_served_once_all_uploads_have_finished(autojump_clock: trio.testing.MockClock) -> None:
    seed = secrets.token_bytes(32)
    begun, done, failed = (
        f"650 HS_DESC {what} {onion_of(seed)} UNKNOWN $A~a{more}\r\n".encode() for what, more in WORDS
    )

    def silent(script: Script) -> None:
        script.uploads = 0

    async with scripted([seed], TorLimits(settle_s=50), silent) as (tor, fake, _), trio.open_nursery() as nursery:
        nursery.start_soon(tor.serve, OnionService(seed, {80: NOWHERE}))
        await trio.sleep(1)
        await fake.send(4 * begun.replace(b" id ", b" other ") + 4 * done)
        await trio.sleep(1)
        assert tor.status().onions == ()  # clients may need the second descriptor
        await fake.send(6 * begun + 4 * done + failed)
        await trio.sleep(1)
        assert tor.status().onions == ()  # the sixth upload may be the one that clients need
        await fake.send(done)
        await trio.sleep(1)
        assert tor.status().onions == (onion_of(seed),)


WORDS = (("UPLOAD", " id HSDIR_INDEX=00"), ("UPLOADED", ""), ("FAILED", " REASON=UPLOAD_REJECTED"))


async def test_unreachable_onion_is_republished_then_tor_is_reconnected(
    autojump_clock: trio.testing.MockClock,
) -> None:
    seed = secrets.token_bytes(32)
    limits = TorLimits(probe_s=600, reprobe_s=60, probes_failed=3)
    async with scripted([seed], limits) as (tor, fake, _):
        onion = await tor.serve(OnionService(seed, {80: NOWHERE}))
        started = trio.current_time()
        status = await until(tor, lambda status: "3 times in a row" in status.reason)
        assert (status.state, status.onions) == (TorState.DEGRADED, (onion,))
        assert 720 <= trio.current_time() - started < 725
        await trio.sleep(1)
        assert (sent(fake, "ADD_ONION"), len(fake.streams)) == (2, 1)
        status = await until(tor, lambda status: status.state is TorState.DOWN)
        assert "still unreachable after republishing" in status.reason
        await until(tor, lambda status: status.onions == (onion,))
        assert (sent(fake, "ADD_ONION"), len(fake.streams)) == (3, 2)


async def test_missing_descriptor_is_reported_and_republished_immediately(
    autojump_clock: trio.testing.MockClock,
) -> None:
    """Our own tor can reach the service throughout, using its cached descriptor."""
    seed = secrets.token_bytes(32)
    async with scripted([seed], TorLimits(probe_s=600, reprobe_s=60)) as (tor, fake, script):
        async with socks_at(fake.control.with_name("no socks"), [b"\x00"] * 9):
            onion = await tor.serve(OnionService(seed, {80: NOWHERE}))
            await trio.sleep(700)
            assert (tor.status().state, sent(fake, "ADD_ONION")) == (TorState.UP, 1)
            script.has_descriptors = False
            status = await until(tor, lambda status: status.state is TorState.DEGRADED)
            assert "new peers cannot find it" in status.reason
            await trio.sleep(1)
            assert sent(fake, "ADD_ONION") == 2
            script.has_descriptors = True
            before = trio.current_time()
            assert (await until(tor, lambda status: status.state is TorState.UP)).onions == (onion,)
            assert trio.current_time() - before <= 60


async def test_requested_probes_are_spaced_and_concern_one_address(autojump_clock):
    seeds = [bytes([number]) * 32 for number in range(3)]
    async with (
        scripted(seeds) as (tor, fake, _),
        socks_at(fake.control.with_name("no socks"), [b"\x00"] * 9) as dialled,
    ):
        link, _ = [await tor.serve(OnionService(seed, {80: NOWHERE})) for seed in seeds[:2]]
        temporary = await tor.serve(OnionService(seeds[2], {80: NOWHERE}, is_temporary=True))
        for _ in range(90):
            tor.request_probe(link)
            tor.request_probe(temporary)
            await trio.sleep(1)
        assert len(dialled) == 2
        await trio.sleep(300)
        assert [line for line in fake.lines if "HSFETCH" in line] == [f"HSFETCH {link}"] * 3


async def test_outage_shows_before_the_probe_fails_and_lasts_until_one_succeeds(autojump_clock):
    seeds = [bytes([number]) * 32 for number in range(2)]
    async with (
        scripted(seeds, TorLimits(probe_s=5000)) as (tor, fake, _),
        socks_at(fake.control.with_name("no socks"), [None, *[b"\xf2"] * 5, b"\x00"]) as dialled,
    ):
        onions = [await tor.serve(OnionService(seed, {80: NOWHERE})) for seed in seeds]
        tor.request_probe(onions[0])
        await trio.sleep(46)
        assert [reachability_of(tor.status(), onion).state for onion in onions] == ["unreachable", "reachable"]
        await until(tor, lambda status: reachability_of(status, onions[0]).state is AddressState.REACHABLE)
        assert (len(dialled), len(fake.streams)) == (7, 2)  # reconnecting to tor alone did not end the outage


async def test_address_is_probed_after_the_relays_return(autojump_clock):
    async with scripted([bytes(32)]) as (tor, fake, script):
        onion = await tor.serve(OnionService(bytes(32), {80: NOWHERE}))
        script.has_traffic, script.relays = False, set()
        await until(tor, lambda status: onion in status.outages)
        script.has_traffic, script.relays = True, {"$A", "$B"}
        await trio.sleep(90)
        assert sent(fake, "HSFETCH") == 1


async def test_descriptor_check_waits_for_slow_directories(
    autojump_clock: trio.testing.MockClock,
) -> None:
    seed = secrets.token_bytes(32)
    async with scripted([seed], TorLimits(probe_s=600)) as (tor, fake, script):
        async with socks_at(fake.control.with_name("no socks"), [b"\x00"] * 9):
            onion = await tor.serve(OnionService(seed, {80: NOWHERE}))
            script.slow = True
            await trio.sleep(630)
            await fake.send(f"650 HS_DESC FAILED {onion} NO_AUTH $A~a id REASON=NOT_FOUND\r\n".encode())
            status = await until(tor, lambda status: status.state is TorState.DEGRADED)
            assert "new peers cannot find it" in status.reason


async def test_every_redial_fetches_a_fresh_descriptor(
    autojump_clock: trio.testing.MockClock,
) -> None:
    peers = [onion_of(secrets.token_bytes(32)) for _ in range(2)]
    async with scripted([]) as (tor, fake, _):
        await until(tor, lambda status: status.state is TorState.UP)
        for _ in range(3):
            for peer in peers:
                with pytest.raises(DialFailedError):
                    await tor.dial(peer, 80, "a")
        assert [line for line in fake.lines if "HSFETCH" in line] == [f"HSFETCH {peer}" for peer in peers * 2]


@asynccontextmanager
async def socks_at(path: Path, answers: Sequence[bytes | None]) -> AsyncIterator[list[bytes]]:
    """Run a SOCKS port that gives each connection the next answer (None: no reply). Yield the isolation keys seen."""
    asked: list[bytes] = []

    async def serve(stream: trio.SocketStream) -> None:
        async with stream:
            await stream.receive_some(3)
            await stream.send_all(b"\x05\x02")
            data = bytes(await stream.receive_some(1000))
            user = data[1]
            asked.append(data[3 + user : 3 + user + data[2 + user]])
            answer = answers[len(asked) - 1]
            if answer is not None:
                await stream.send_all(b"\x01\x00\x05" + answer + b"\x00\x01" + bytes(6) + b"hello")
            with suppress(trio.BrokenResourceError):  # "hello" was left unread
                await stream.receive_some(1)

    with trio.socket.socket(trio.socket.AF_UNIX) as listening:
        await listening.bind(str(path))
        listening.listen(8)
        async with trio.open_nursery() as nursery:
            nursery.start_soon(trio.serve_listeners, serve, [trio.SocketListener(listening)])
            yield asked
            nursery.cancel_scope.cancel()


async def test_slow_dial_is_raced_by_new_attempts_with_fresh_descriptor(
    autojump_clock: trio.testing.MockClock,
) -> None:
    peer = onion_of(secrets.token_bytes(32))
    async with scripted([], TorLimits(slow_s=10, dial_s=45)) as (tor, fake, _):
        await until(tor, lambda status: status.state is TorState.UP)
        async with socks_at(fake.control.with_name("no socks"), [None, b"\x00", None, b"\xf2", *[None] * 3]) as asked:
            started = trio.current_time()
            async with await tor.dial(peer, 80, "a") as stream:
                assert await stream.receive_some(5) == b"hello"
            assert trio.current_time() - started == 10
            assert sent(fake, "HSFETCH") == 1
            assert len(set(asked)) == 2
            started = trio.current_time()
            with pytest.raises(
                DialFailedError, match="introduction"
            ):  # the error of the second attempt, which arrives first
                await tor.dial(peer, 80, "a")
            assert (trio.current_time() - started, len(asked)) == (45, 5)  # attempts at 0, 10 and 30 s
            with trio.move_on_after(5):
                await tor.dial(peer, 80, "a")
            assert len(asked) == 6


async def test_slow_dial_runs_only_its_oldest_and_newest_attempt(
    autojump_clock: trio.testing.MockClock, monkeypatch: pytest.MonkeyPatch
) -> None:
    started = trio.current_time()
    attempts = list[tuple[float, float]]()

    async def hang(*_arguments: object, deadline_s: float) -> None:
        began = trio.current_time()
        try:
            await trio.sleep(deadline_s)
        finally:
            attempts.append((began - started, trio.current_time() - started))
        raise DialFailedError("peer", "timed out", code=None, retry=True)

    monkeypatch.setattr(dials, "dial_onion", hang)
    with pytest.raises(DialFailedError):
        await dials.OnionDialer(NOWHERE, TorLimits()).dial(onion_of(bytes(32)), 80, "a")
    assert sorted(attempts) == [(0, 120), (10, 30), (30, 70), (70, 120)]


async def test_dial_does_not_reuse_circuits_of_previous_dial(autojump_clock: trio.testing.MockClock) -> None:
    """Circuits to a peer that vanished stay open, so a new dial over them would hang."""
    peer = onion_of(secrets.token_bytes(32))
    async with scripted([]) as (tor, fake, _):
        await until(tor, lambda status: status.state is TorState.UP)
        async with socks_at(fake.control.with_name("no socks"), [b"\x00"] * 3) as asked:
            for _ in range(3):
                await (await tor.dial(peer, 80, "a")).aclose()
            assert len(set(asked)) == 3


async def test_prompt_reply_starts_no_further_attempt(autojump_clock: trio.testing.MockClock) -> None:
    peer = onion_of(secrets.token_bytes(32))
    async with scripted([]) as (tor, fake, _):
        await until(tor, lambda status: status.state is TorState.UP)
        async with socks_at(fake.control.with_name("no socks"), [b"\x00", b"\xf4"]) as asked:
            await (await tor.dial(peer, 80, "a")).aclose()
            with pytest.raises(DialFailedError) as failed:
                await tor.dial(peer, 80, "a")
            assert (failed.value.code, len(asked), sent(fake, "HSFETCH")) == (0xF4, 2, 1)


async def test_withdrawal_during_publication_unblocks_caller_and_is_final(
    autojump_clock: trio.testing.MockClock,
) -> None:
    seed = secrets.token_bytes(32)

    def silent(script: Script) -> None:
        script.uploads = 0

    async with scripted([seed], None, silent) as (tor, fake, script), trio.open_nursery() as nursery:
        nursery.start_soon(tor.serve, OnionService(seed, {80: NOWHERE}))
        await trio.sleep(1)
        await tor.withdraw(onion_of(seed))
        await trio.sleep(1)
        assert not nursery.child_tasks
        assert (script.held, tor.status().state) == (set(), TorState.UP)
        await fake.hang_up()
        await trio.sleep(10)
        assert (tor.status().state, sent(fake, "ADD_ONION")) == (TorState.UP, 1)


async def test_client_key_is_validated_and_resent_after_reconnect(
    autojump_clock: trio.testing.MockClock,
) -> None:
    async with scripted([]) as (tor, fake, _):
        with pytest.raises(ValueError, match="32 bytes"):
            await tor.add_reader(onion_of(bytes(32)), b"short")
        secret, reader = secrets.token_bytes(32), onion_of(bytes(32))
        await until(tor, lambda status: status.state is TorState.UP)
        await tor.add_reader(reader, secret)
        await fake.hang_up()
        await until(tor, lambda status: status.state is TorState.DOWN)
        await until(tor, lambda status: status.state is TorState.UP)
        line = f"ONION_CLIENT_AUTH_ADD {reader} x25519:{base64.b64encode(secret).decode()}"
        assert fake.lines.count(line) == 2  # tor loses the key when it exits


async def test_missing_tor_is_reported_with_fix(
    monkeypatch: pytest.MonkeyPatch, autojump_clock: trio.testing.MockClock
) -> None:
    monkeypatch.setenv("PATH", "/nonexistent")
    with tempfile.TemporaryDirectory(prefix="sv") as folder:
        async with open_tor(ManagedTor(Path(folder, "t"))) as tor:
            status = await until(tor, lambda status: status.state is TorState.DOWN and "install" in status.reason)
            assert status.reason == "tor is not installed: lucid-node install-tor"
        async with open_tor(SystemTor(Path(folder, "control"), Path(folder, "socks"))) as tor:
            status = await until(tor, lambda status: "start tor" in status.reason)
            assert status.state is TorState.DOWN
