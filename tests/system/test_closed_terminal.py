"""When the terminal of `record` or `share` closes in any way, the session is sealed and the command exits."""

import signal
import tempfile
from collections.abc import Iterator
from pathlib import Path

import pytest

from node.network_spec.network_file import Carrier
from node.testbed.devnet import devnet
from node.virtual_desktops.x_server import virtual_display
from tests.system.homes import connected, typed, typed_here
from tests.system.terminals import started

pytestmark = pytest.mark.system


@pytest.fixture
def home() -> Iterator[Path]:
    with tempfile.TemporaryDirectory(prefix="ct-") as name:
        typed_here(Path(name), "init", "--insecure-plaintext-keys")
        yield Path(name)


async def is_sealed(home: Path) -> bool:
    return (await typed(home, "verify", "last"))["complete"] is True


@pytest.mark.parametrize("how", ["terminal", "detached", "pipe"])
async def test_record_is_sealed_when_its_output_closes(home: Path, how: str) -> None:
    async with virtual_display(320, 240) as display, started(home, "record", "--display", display, how=how) as terminal:
        await terminal.until("Ctrl-C stops the recording")
        await terminal.stream.aclose()
        assert await terminal.exit_code() in {0, 3}
    assert await is_sealed(home)


@pytest.mark.parametrize("signals", [[signal.SIGQUIT], [signal.SIGTERM, signal.SIGHUP]], ids=["quit", "logout"])
async def test_record_is_sealed_after_quit_or_logout_signals(home: Path, signals: list[signal.Signals]) -> None:
    async with virtual_display(320, 240) as display, started(home, "record", "--display", display) as terminal:
        await terminal.until("Ctrl-C stops the recording")
        for number in signals:
            terminal.process.send_signal(number)
        await terminal.until("To verify it")
        assert await terminal.exit_code() == 0
    assert await is_sealed(home)


async def test_recording_continues_under_nohup(home: Path) -> None:
    async with virtual_display(320, 240) as display:
        async with started(home, "record", "--display", display, how="nohup") as terminal:
            await terminal.until("Ctrl-C stops the recording")
            await terminal.stream.aclose()
            assert (await typed(home, "pause"))["changed"]
            assert (await typed(home, "resume"))["changed"]
            terminal.process.terminate()
            await terminal.exit_code()
        assert await is_sealed(home)


async def test_share_is_sealed_when_its_terminal_closes() -> None:
    with tempfile.TemporaryDirectory(prefix="ct-") as name:
        async with devnet(Path(name), 2, Carrier.LOOPBACK) as net, virtual_display(320, 240) as display:
            await connected(net)
            home = net.nodes[0].home.path
            for how in ("terminal", "detached"):
                async with started(home, "share", "--display", display, how=how) as terminal:
                    await terminal.until("lucid-node connect ")
                    await terminal.stream.aclose()
                    assert await terminal.exit_code() in {0, 3}
                assert await is_sealed(home), how
