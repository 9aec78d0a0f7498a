"""Opening the configured transport: system and external tors, Unix sockets and invalid settings."""

import secrets
import tempfile
from collections.abc import Iterator
from contextlib import suppress
from pathlib import Path

import pytest
import trio

from consensus.ids import Millis, NodeId
from consensus.params import LeaderRule
from node.exits import UsageError
from node.home.data_directory import TOR_ENTRANCES_VARIABLE, Home
from node.net.swarm import PeerUnreachableError
from node.network_spec.network_file import TIMINGS, Carrier, Genesis, Mode, NetworkTerms
from node.runtime.log import EventLog
from node.tor.control import open_control
from node.tor.interface import TorState
from node.tor.onion import onion_of
from node.tor.transport import multiaddr
from node.transport.setup import OpenTransport, open_transport
from tests.node.tor.conftest import PrivateTor
from tests.reservations import free_port
from tests.system.waiting import PATIENCE_S

MADE = Genesis(
    "test",
    Mode.DEVNET,
    NodeId(bytes(32)),
    Millis(0),
    TIMINGS[Mode.DEVNET],
    LeaderRule.SORTITION,
    (NodeId(bytes(32)),),
    0,
    Carrier.TOR,
)
TERMS = NetworkTerms(MADE, 1, Millis(0), ())


@pytest.fixture
def folder() -> Iterator[Path]:
    with tempfile.TemporaryDirectory(prefix="tc") as directory:  # socket paths are limited to 107 bytes
        yield Path(directory)


def home_of(folder: Path, name: str, settings: str, torrc: str = "") -> Home:
    home = Home(folder / name)
    home.create()
    (home.path / "config.toml").write_text(settings)
    (home.path / "torrc").write_text(torrc)
    return home


async def greet(stream: trio.abc.Stream) -> None:
    async with stream:
        with suppress(trio.BrokenResourceError):  # a dial that timed out has left, and is repeated
            await stream.send_all(b"here")


async def dial_and_read(carried: OpenTransport, address: bytes) -> bytes:
    with trio.fail_after(90):
        while True:
            try:
                stream = await carried.transport.dial(address, b"peer")
            except PeerUnreachableError:
                continue
            async with stream:
                return b"".join([bytes(part) async for part in stream])


@pytest.mark.component
@pytest.mark.parametrize("unix", [True, False])
async def test_system_tor_and_external_onion_nodes_reach_each_other(
    private_tor: PrivateTor, folder: Path, unix: bool, monkeypatch: pytest.MonkeyPatch
) -> None:
    if unix:
        monkeypatch.setenv(TOR_ENTRANCES_VARIABLE, str(folder))  # as in the service
    seed = secrets.token_bytes(32)
    port = free_port()
    ours = folder / "77.socket" if unix else ("127.0.0.1", port)
    listen = "" if unix else f'[network]\nlisten = "127.0.0.1:{port}"\n'
    external = (
        f'{listen}[tor]\nmode = "external"\nsocks = "{private_tor.socks[0]}"\nonion = "{onion_of(seed)}.onion:77"\n'
    )
    system = f'[tor]\nmode = "system"\ncontrol = "{private_tor.controls[1]}"\nsocks = "{private_tor.socks[1]}"\n'
    homes = home_of(folder, "external", external), home_of(folder, "system", system, private_tor.torrc)
    log = EventLog()
    async with (
        open_control(private_tor.controls[0]) as controller,
        open_transport(homes[0], homes[0].config(), TERMS, log) as one,
        open_transport(homes[1], homes[1].config(), TERMS, log) as other,
        trio.open_nursery() as nursery,
    ):
        await controller.add_onion(seed, {77: ours})
        (here,) = await nursery.start(one.transport.listen, greet)
        (there,) = await nursery.start(other.transport.listen, greet)
        assert here == multiaddr(onion_of(seed), 77)
        assert await dial_and_read(other, here) == b"here"
        assert await dial_and_read(one, there) == b"here"
        assert one.tor is not None
        status = one.tor.status()
        with trio.fail_after(PATIENCE_S):
            while status.state is not TorState.UP:
                status = await one.tor.changed(status)
        assert status.onions == (onion_of(seed),)
        nursery.cancel_scope.cancel()


@pytest.mark.parametrize(
    ("settings", "remedy"),
    [
        (f'mode = "external"\nsocks = "/s"\nonion = "{"a" * 56}.onion:77"', "tor.onion: .* copy the address again"),
        (
            f'mode = "external"\nsocks = "/{"s" * 107}"\nonion = "{onion_of(bytes(32))}.onion:77"',
            "tor.socks: .* shorter",
        ),
        (f'mode = "system"\ncontrol = "/{"c" * 107}"', "tor.control: .* use a shorter path"),
        (
            'mode = "system"\ncontrol = "/c"\nsocks = "192.0.2.1:9050"',
            "line 4: tor.socks .* must be an absolute socket path or 127",
        ),
    ],
)
async def test_invalid_tor_setting_is_reported_by_name(folder: Path, settings: str, remedy: str) -> None:
    home = home_of(folder, "home", f"[tor]\n{settings}\n")
    with pytest.raises(UsageError, match=remedy):
        async with open_transport(home, home.config(), TERMS, EventLog()):
            pass
