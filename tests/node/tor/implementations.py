"""The implementations of the Tor interface, each as a pair of a server and a client."""

import tempfile
from collections.abc import AsyncIterator, Callable
from contextlib import AbstractAsyncContextManager, asynccontextmanager
from pathlib import Path

import pytest

from node.testbed.doubles.loopback_tor import LoopbackOnions
from node.tor.interface import ManagedTor, SystemTor, Tor, TorLimits
from node.tor.supervisor import open_tor
from tests.node.tor.conftest import PrivateTor

Pair = Callable[[pytest.FixtureRequest], AbstractAsyncContextManager[tuple[Tor, Tor]]]
LIMITS = TorLimits(dial_s=30)


@asynccontextmanager
async def loopback(_: pytest.FixtureRequest) -> AsyncIterator[tuple[Tor, Tor]]:
    onions = LoopbackOnions()
    yield onions.tor(), onions.tor()


@asynccontextmanager
async def system(request: pytest.FixtureRequest) -> AsyncIterator[tuple[Tor, Tor]]:
    net: PrivateTor = request.getfixturevalue("private_tor")
    one, other = (SystemTor(net.controls[n], net.socks[n], private=True) for n in (0, 1))
    async with open_tor(one, LIMITS) as server, open_tor(other, LIMITS) as client:
        yield server, client


@asynccontextmanager
async def managed(request: pytest.FixtureRequest) -> AsyncIterator[tuple[Tor, Tor]]:
    net: PrivateTor = request.getfixturevalue("private_tor")
    other = SystemTor(net.controls[1], net.socks[1], private=True)
    with tempfile.TemporaryDirectory(prefix="mt") as folder:
        async with (
            open_tor(ManagedTor(Path(folder, "Jürgen's tor"), net.torrc), LIMITS) as server,
            open_tor(other, LIMITS) as client,
        ):
            yield server, client


every_tor = pytest.mark.parametrize(
    "pair",
    [loopback, pytest.param(system, marks=pytest.mark.component), pytest.param(managed, marks=pytest.mark.component)],
)
