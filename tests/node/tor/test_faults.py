"""A real tor on the private network that is killed, frozen, misconfigured or externally managed."""

import math
import os
import secrets
import signal
import subprocess
import sys
import tempfile
from collections.abc import AsyncIterator, Callable
from contextlib import asynccontextmanager
from pathlib import Path
from typing import Final

import pytest
import trio

from node.home.data_directory import TOR_ENTRANCES_VARIABLE
from node.tor.control import open_control
from node.tor.heartbeat import Heartbeat
from node.tor.interface import (
    ExternalOnion,
    ManagedTor,
    OnionService,
    SystemTor,
    Tor,
    TorLimits,
    TorState,
    TorStatus,
)
from node.tor.onion import Onion, onion_of
from node.tor.socks import DialFailedError
from node.tor.supervisor import open_tor
from tests.node.tor.conftest import RUNNING, PrivateTor
from tests.node.tor.echo import echo_at, echoed
from tests.node.tor.road import road
from tests.system.waiting import PATIENCE_S

pytestmark = pytest.mark.component

WITHOUT_INTERFACES: Final = (
    "test_interface.py::test_every_tor_serves_and_dials",
    "test_rotation.py::test_old_and_new_onion_answer_during_the_overlap",
)
SENT: Final = 5_000
LIMITS = TorLimits(dial_s=30, heartbeat_s=0.5, answer_s=0.5, silences=6)


@asynccontextmanager
async def managed_tor(net: PrivateTor, torrc: str = "", limits: TorLimits = LIMITS) -> AsyncIterator[tuple[Tor, Path]]:
    """Run a managed tor. Yield it and the directory of its sockets."""
    with tempfile.TemporaryDirectory(prefix="mt") as directory:
        folder = Path(directory, "t")
        async with open_tor(ManagedTor(folder, net.torrc + torrc), limits) as tor:
            yield tor, folder


@asynccontextmanager
async def peer(net: PrivateTor, limits: TorLimits = LIMITS) -> AsyncIterator[Tor]:
    """Yield the tor of another node."""
    async with open_tor(SystemTor(net.controls[1], net.socks[1], private=True), limits) as tor:
        yield tor


async def until(tor: Tor, holds: Callable[[TorStatus], bool]) -> TorStatus:
    status = tor.status()
    with trio.fail_after(PATIENCE_S):
        while not holds(status):
            status = await tor.changed(status)
    return status


async def reach(tor: Tor, onion: Onion) -> trio.abc.Stream:
    """Dial, retrying as any caller must: `serve` does not wait for slow HSDirs, and the client may ask one of them."""
    with trio.fail_after(PATIENCE_S):
        while True:
            try:
                return await tor.dial(onion, 80, secrets.token_hex(8))
            except DialFailedError as failed:
                if not failed.retry:
                    raise


async def wait_for_echo(tor: Tor, onion: Onion) -> None:
    with trio.fail_after(PATIENCE_S):
        async with await reach(tor, onion) as stream:
            assert await echoed(stream) == b"hello"


async def pid_of(folder: Path) -> int:
    async with open_control(folder / "control") as control:
        return int(await control.info("process/pid"))


async def test_killed_tor_is_restarted_and_onion_is_republished(private_tor: PrivateTor) -> None:
    async with (
        echo_at(private_tor.folder / "f1") as target,
        managed_tor(private_tor) as (tor, folder),
        peer(private_tor) as client,
    ):
        onion = await tor.serve(OnionService(secrets.token_bytes(32), {80: target}))
        await wait_for_echo(client, onion)
        first = await pid_of(folder)
        os.kill(first, signal.SIGKILL)
        status = await until(tor, lambda status: status.state is not TorState.UP)
        assert (status.state, status.onions) == (TorState.DOWN, ())
        status = await until(tor, lambda status: status.state is TorState.UP)
        assert status.onions == (onion,)
        assert await pid_of(folder) != first
        await wait_for_echo(client, onion)


async def test_frozen_tor_is_degraded_then_recovers_or_is_killed(private_tor: PrivateTor) -> None:
    async with (
        echo_at(private_tor.folder / "f2") as target,
        managed_tor(private_tor, limits=TorLimits(dial_s=30, heartbeat_s=0.2, answer_s=0.5, silences=10)) as (
            tor,
            folder,
        ),
        peer(private_tor) as client,
    ):
        onion = await tor.serve(OnionService(secrets.token_bytes(32), {80: target}))
        first = await pid_of(folder)
        os.kill(first, signal.SIGSTOP)
        status = await until(tor, lambda status: status.state is TorState.DEGRADED)
        assert "tor is not responding" in status.reason
        os.kill(first, signal.SIGCONT)
        await until(tor, lambda status: status.state is TorState.UP)
        assert await pid_of(folder) == first
        await wait_for_echo(client, onion)
        os.kill(first, signal.SIGSTOP)
        status = await until(tor, lambda status: status.state is TorState.DOWN)
        assert "has been killed" in status.reason
        await until(tor, lambda status: status.onions == (onion,))
        assert await pid_of(folder) != first
        await wait_for_echo(client, onion)


async def test_onion_is_reachable_again_after_silent_network_change(
    private_tor: PrivateTor,
) -> None:
    limits = TorLimits(dial_s=60, slow_s=3, heartbeat_s=2, quiet_s=2, relay_s=3)
    async with (
        echo_at(private_tor.folder / "f4") as target,
        road() as way,
        managed_tor(private_tor, way.torrc, limits) as (tor, _),
        peer(private_tor, limits) as client,
    ):
        onion = await tor.serve(OnionService(secrets.token_bytes(32), {80: target}))
        async with await reach(client, onion) as stream:
            assert await echoed(stream) == b"hello"
            way.leave()
            await wait_for_echo(client, onion)


async def test_tor_returns_over_a_link_that_takes_several_heartbeats_to_connect(private_tor: PrivateTor) -> None:
    limits = TorLimits(heartbeat_s=0.5, quiet_s=1, relay_s=1)
    async with road() as way, managed_tor(private_tor, way.torrc, limits) as (tor, _):
        await tor.serve(OnionService(secrets.token_bytes(32), {80: private_tor.folder / "unused"}))
        way.delay_s = 3
        way.leave()
        await until(tor, lambda status: "no relay responds" in status.reason)
        await until(tor, lambda status: status.state is TorState.UP)


async def test_byte_count_shows_relay_traffic_as_on_the_public_network(private_tor: PrivateTor) -> None:
    """tor counts the bytes of relays at private addresses only with CountPrivateBandwidth."""
    heart = Heartbeat(TorLimits(), lambda _subject, _problem: None)
    async with (
        echo_at(private_tor.folder / "f5") as target,
        road() as way,
        managed_tor(private_tor, f"{way.torrc}CountPrivateBandwidth 1\n", TorLimits(quiet_s=math.inf)) as (tor, folder),
        peer(private_tor) as server,
    ):
        onion = await server.serve(OnionService(secrets.token_bytes(32), {80: target}))
        await until(tor, lambda status: status.state is TorState.UP)
        async with open_control(folder / "control") as control, await reach(tor, onion) as stream:

            async def hears_relay() -> bool:
                before = heart._heard
                assert await heart.check_responsive(control)
                return heart._heard != before

            await hears_relay()
            assert await echoed(stream) == b"hello"
            assert await hears_relay(), "circuit events are not counted yet, so only the byte count shows it"
            async with trio.open_nursery() as nursery:
                nursery.start_soon(heart.count, control)
                way.open = False
                way.leave()
                assert not await heart.probe_relays(control, 2)
                await hears_relay()
                read = heart._bytes
                await stream.send_all(bytes(SENT))
                with trio.fail_after(PATIENCE_S):
                    while heart._sent < SENT:
                        await trio.sleep(0.1)
                assert not await hears_relay(), "our own data is no sign of a relay"
                assert heart._bytes - read >= SENT
                nursery.cancel_scope.cancel()


async def test_tor_startup_failure_is_reported_with_its_output(private_tor: PrivateTor) -> None:
    async with managed_tor(private_tor, "NoSuchOption 1\n") as (tor, _):
        status = await until(tor, lambda status: "NoSuchOption" in status.reason)
        assert status.state is TorState.CONNECTING
        assert "tor exited and was restarted" in status.reason


async def test_external_onion_is_served_without_control_port(private_tor: PrivateTor) -> None:
    seed, backend = secrets.token_bytes(32), private_tor.folder / "f3"
    limits = TorLimits(dial_s=30, probe_s=0.2, reprobe_s=0.2)
    mode = ExternalOnion(onion_of(seed), backend, 80, private_tor.socks[0])
    async with open_tor(mode, limits) as tor, peer(private_tor) as client, trio.open_nursery() as nursery:
        nursery.start_soon(tor.serve, OnionService(bytes(32), {80: backend}))
        status = await until(tor, lambda status: status.state is TorState.PUBLISHING)
        assert status.onions == ()
        assert len(nursery.child_tasks) == 1
        async with open_control(private_tor.controls[0]) as external:
            await external.add_onion(seed, {80: backend})
            status = await until(tor, lambda status: status.state is TorState.DEGRADED)
            assert status == TorStatus(
                TorState.DEGRADED,
                f"nothing is listening at unix:{backend}, the target of this node's onion service",
                100,
                "",
                (mode.onion,),
            )
            async with echo_at(backend, 0o770):
                await until(tor, lambda status: status.state is TorState.UP)
                assert await tor.serve(OnionService(secrets.token_bytes(32), {80: backend})) == mode.onion
                await wait_for_echo(client, mode.onion)
            await external.del_onion(mode.onion)
            status = await until(tor, lambda status: "could not be reached" in status.reason)
            assert status.state is TorState.DEGRADED


SEALED: Final = """
import errno, os, socket, sys
for family, address in ((socket.AF_INET, ("127.0.0.1", 9)), (socket.AF_INET, ("192.0.2.1", 9))):
    with socket.socket(family, socket.SOCK_DGRAM) as sock:
        assert sock.connect_ex(address) == errno.ENETUNREACH, address
os.execv(sys.executable, [sys.executable, *sys.argv[1:]])
"""


def test_node_without_network_interfaces_serves_and_dials(private_tor: PrivateTor) -> None:
    """Run in a new network namespace with loopback down, where only Unix sockets work, as in the service."""
    mapped = [] if os.getuid() == 0 else ["--map-root-user"]
    folder = str(private_tor.folder)
    tests = [f"tests/node/tor/{name}[system]" for name in WITHOUT_INTERFACES]
    done = subprocess.run(
        ["unshare", *mapped, "--net", sys.executable, "-c", SEALED, "-P", "-m", "pytest", "-q", *tests],
        env={**os.environ, RUNNING: private_tor.description, "TMPDIR": folder, TOR_ENTRANCES_VARIABLE: folder},
        capture_output=True,
        check=False,
        text=True,
    )
    assert done.returncode == 0, done.stdout + done.stderr
    assert f"{len(tests)} passed" in done.stdout
