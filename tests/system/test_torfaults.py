"""Daemons on a private Tor network: crashed and frozen tor processes, isolated namespaces, and no traffic outside
Tor.
"""

import os
import re
import signal
import subprocess
import sys
import tempfile
from collections.abc import Iterator
from contextlib import AsyncExitStack
from pathlib import Path
from typing import Final

import pytest
import trio

from node.control.client import NoDaemonError, ask
from node.home.data_directory import TOR_ENTRANCES_VARIABLE
from tests.node.tor.conftest import PrivateTor
from tests.node.tor.road import road
from tests.system.enclosed import UNSHARE, relays_of
from tests.system.homes import Homes, Reply, typed
from tests.system.publication import check_onion_responds

pytestmark = pytest.mark.system

STRACE: Final = ("strace", "-D", "-f", "-qq", "-e", "signal=none", "--seccomp-bpf")
CALLS: Final = "connect,sendto,sendmsg,sendmmsg,bind"
FAMILY: Final = re.compile(r"^(\d+) +(\w+)\(.*?\{sa_family=(AF_\w+)(?:, sin6?_port=htons\(\d+\))?(?:.*?\"([^\"]*)\")?")
IPV6_PROBE: Final = {("bind", "AF_INET6", "::1")}
"""urllib3, a dependency of py-libp2p, probes for IPv6 support on import."""


@pytest.fixture
def homes(private_tor: PrivateTor) -> Iterator[Homes]:
    with tempfile.TemporaryDirectory(prefix="tf") as name:  # short, because socket paths are limited to 107 bytes
        yield Homes(Path(name), private_tor.torrc)


@pytest.fixture
def namespaces() -> None:
    refused = subprocess.run([*UNSHARE, "true"], capture_output=True, check=False, text=True)
    if refused.returncode:
        pytest.skip(f"this machine gives us no network namespace: {refused.stderr.strip()}")


@pytest.fixture
def tracing(tmp_path: Path) -> None:
    """Requires a working strace, and checks that a call to an external address is recognised in its output."""
    leak = "import socket; socket.socket(socket.AF_INET, socket.SOCK_DGRAM).connect(('192.0.2.1', 9))"
    command = [*STRACE, "-e", f"trace={CALLS}", "-o", str(tmp_path / "t"), "--", sys.executable, "-I", "-c", leak]
    refused = subprocess.run(command, capture_output=True, check=False, text=True)
    if refused.returncode:
        pytest.skip(f"this machine lets us trace no process: {refused.stderr.strip()}")
    assert [where for _, _, *where in addressed_calls(tmp_path / "t")] == [["AF_INET", "192.0.2.1"]]


def addressed_calls(trace: Path) -> list[tuple[str, ...]]:
    """Return the PID, call, family and address of each traced call that has an address."""
    return [match.groups("") for line in trace.read_text().splitlines() if (match := FAMILY.match(line))]


@pytest.mark.usefixtures("namespaces", "tracing")
async def test_replication_uses_only_tor_even_without_network_interface(
    homes: Homes, private_tor: PrivateTor, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Node 1 is traced from its first system call. Node 3 uses the system tor from a namespace where even lo is
    down.
    """
    monkeypatch.setenv(TOR_ENTRANCES_VARIABLE, str(homes.folder))  # as in the service
    homes.make(range(4))
    for number, client in ((1, 0), (3, 1)):
        control, socks = private_tor.controls[client], private_tor.socks[client]
        homes.set(number, f'[tor]\nmode = "system"\ncontrol = "{control}"\nsocks = "{socks}"\n')
    trace = homes.folder / "trace"
    source = homes.folder / "input"
    source.write_bytes(os.urandom(300_000))
    async with AsyncExitStack() as until:
        for number in (0, 2):
            await until.enter_async_context(homes.daemon(number))
        traced = [*STRACE, "-e", f"trace={CALLS}", "-o", str(trace)]
        await until.enter_async_context(homes.daemon(1, before=traced))
        await until.enter_async_context(homes.daemon(3, shared=()))
        await homes.met(range(4))
        await typed(homes.path(1), "record", "--input", str(source))
        await homes.until(1, lambda status: status["sessions_replicated"] == 1)
        sealed = (await homes.until(3, lambda status: status["tor"]["state"] == "up"))[-1]
        assert sealed["replicas_held"] > 0
        assert sealed["tor"]["onions"] == 1
        await check_onion_responds(private_tor, sealed["addresses"][0])
    calls = addressed_calls(trace)
    assert {(call, family) for _, call, family, _ in calls} >= {("connect", "AF_UNIX"), ("bind", "AF_UNIX")}
    assert str(private_tor.socks[0]) in [address for *_, address in calls], "it dialled nobody through tor"
    past = [call for call in calls if call[2] != "AF_UNIX" and call[1:] not in IPV6_PROBE]
    assert past == []


FAULTS: Final = {
    0: (signal.SIGKILL, "tor exited and was restarted"),
    1: (signal.SIGTERM, "tor exited and was restarted"),
    2: (signal.SIGSTOP, "tor is not responding: it is frozen"),
}
"""For each node, the signal sent to its tor and the reason that `status` must report."""


async def test_killed_or_frozen_tor_is_restarted_and_reported(homes: Homes) -> None:
    homes.make(list(FAULTS))
    async with AsyncExitStack() as until:
        for number in FAULTS:
            await until.enter_async_context(homes.daemon(number))
        await homes.met(list(FAULTS))
        before = {number: await homes.tor_pid(number) for number in FAULTS}
        for number, (fault, _) in FAULTS.items():
            os.kill(before[number], fault)
        async with trio.open_nursery() as nursery:
            for number, (_, reason) in FAULTS.items():
                nursery.start_soon(wait_for_recovery, homes, number, reason)
        assert not set(before.values()) & {await homes.tor_pid(number) for number in FAULTS}
        await homes.met(list(FAULTS))  # they must reconnect, because all connections ended with the old tor processes


async def wait_for_recovery(homes: Homes, number: int, reason: str) -> None:
    """Wait until the onion service is served again, and assert that the outage was reported with its reason."""
    lost = await homes.until(number, lambda status: status["tor"]["state"] != "up")
    states = [lost[-1]["tor"], *(status["tor"] for status in await homes.until(number, is_served))]
    assert any(reason in tor["reason"] for tor in states), states
    assert all(tor["reason"] for tor in states if tor["state"] not in {"up", "publishing"}), states


async def test_node_detects_network_change_and_reconnects(homes: Homes) -> None:
    """The old connections stay open, but receive no more responses."""
    homes.make(range(3))
    async with road() as way, AsyncExitStack() as until:
        (homes.path(1) / "torrc").write_text(homes.torrc + way.torrc)
        for number in range(3):
            await until.enter_async_context(homes.daemon(number))
        await homes.met(range(3))
        way.leave()
        alone = await homes.until(1, lambda status: status["tor"]["state"] != "up" and not status["peers"])
        assert "no relay responds to tor" in alone[-1]["tor"]["reason"]
        await homes.met(range(3))
        await homes.until(1, is_served)


def is_served(status: Reply) -> bool:
    return (status["tor"]["state"], status["tor"]["onions"]) == ("up", 1)


@pytest.mark.usefixtures("namespaces")
async def test_isolated_nodes_reconnect_over_tor_without_bootstrap_node(homes: Homes, private_tor: PrivateTor) -> None:
    """Each node has its own namespace and its own tor, which can reach only the private network's relays."""
    homes.make(range(3))
    relays = relays_of(private_tor.folder)
    async with homes.daemon(0) as server:
        async with homes.daemon(1, shared=relays) as one, homes.daemon(2, shared=relays) as two:
            await homes.met(range(3))
            spaces = {os.readlink(f"/proc/{pid}/ns/net") for pid in ("self", one.pid, two.pid)}
            assert len(spaces) == 3
            for running in (server, one, two):
                running.signal(signal.SIGKILL)
                await running.wait()
        async with homes.daemon(1, shared=relays), homes.daemon(2, shared=relays):
            await homes.met((1, 2))
            with pytest.raises(NoDaemonError):
                ask(homes.path(0), "status")
