"""Two devices of one owner are paired by file and code, edited while offline, and converge when they reconnect."""

from collections.abc import AsyncIterator, Callable
from contextlib import AsyncExitStack, asynccontextmanager
from pathlib import Path

import pytest

from node.home.data_directory import Home
from node.testbed.devnet import run_daemon
from tests.reservations import free_port
from tests.system.homes import Reply, poll_until, typed

pytestmark = pytest.mark.system


@asynccontextmanager
async def running(*homes: Path) -> AsyncIterator[None]:
    async with AsyncExitStack() as stack:
        for home in homes:
            await stack.enter_async_context(run_daemon(Home(home)))
        yield


async def wait_for_annotations(home: Path, holds: Callable[[Reply], bool]) -> Reply:
    """Wait until the only session's annotations meet the condition, and return them."""
    reply = await poll_until(home, lambda reply: any(map(holds, reply["sessions"])), "annotations")
    (row,) = reply[-1]["sessions"]
    return dict(row)


async def test_offline_edits_of_paired_devices_merge_on_reconnect(folder: Path) -> None:
    desktop, laptop, port = folder / "desk", folder / "laptop", free_port()
    await typed(desktop, "init", "--insecure-plaintext-keys")
    settings = desktop / "config.toml"
    settings.write_text(settings.read_text().replace('# listen = "127.0.0.1:0"', f'listen = "127.0.0.1:{port}"'))
    local = ("--mode", "devnet", "--transport", "loopback", "--out", str(folder / "net"))
    await typed(desktop, "network", "create", "pair", *local)
    await typed(desktop, "network", "join", str(folder / "net"))
    (folder / "input").write_bytes(b"frame" * 1000)
    session = (await typed(desktop, "record", "--input", str(folder / "input")))["session"]
    await typed(desktop, "label", session[:8], "by the desk")
    offer = await typed(desktop, "pair", "offer", "--out", str(folder / "offer"))
    (folder / "code").write_text(offer["code"])
    opens = ("--pair", str(folder / "offer"), "--code-file", str(folder / "code"))
    await typed(laptop, "init", "--insecure-plaintext-keys", "--quota-gb", "1", *opens)

    async with running(desktop, laptop):
        await wait_for_annotations(laptop, lambda row: row["label"] == "by the desk")
        (row,) = (await typed(laptop, "sessions"))["sessions"]
        assert (row["session"], row["state"], row["chunks"]) == (session, "elsewhere", None)

    await typed(desktop, "hold", session[:8], "--reason", "case 7")
    await typed(laptop, "label", session[:8], "by the laptop")
    await typed(laptop, "note", session[:8], "seen on the way")

    async with running(desktop, laptop):

        def together(row):
            return row["label"] == "by the laptop" and row["hold_state"] == "confirmed" and row["notes"]

        assert await wait_for_annotations(desktop, together) == await wait_for_annotations(laptop, together)
        names = [len((await typed(home, "pair", "devices"))["devices"]) for home in (desktop, laptop)]
        assert names == [2, 2]
        (row,) = (await typed(desktop, "sessions"))["sessions"]
        assert (row["state"], row["label"], row["legal_hold"]) == ("sealed", "by the laptop", True)
