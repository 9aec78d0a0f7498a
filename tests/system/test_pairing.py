"""Two devices of one owner are paired by file and code, edited while offline, and converge when they reconnect."""

from collections.abc import AsyncIterator, Callable
from contextlib import AsyncExitStack, asynccontextmanager
from functools import partial
from pathlib import Path

import pytest
import trio

from node.home.data_directory import Home
from node.testbed.devnet import run_daemon
from tests.node.computers import Computer
from tests.reservations import free_port
from tests.system.homes import Homes, Reply, poll_until, typed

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


async def test_a_device_that_is_paired_with_an_archive_holds_what_that_has_received(folder: Path, capsys) -> None:
    homes = Homes(folder)
    await trio.to_thread.run_sync(homes.make, [0])
    office, laptop, ann = Computer(homes.path(0), capsys, is_new=False), folder / "laptop", folder / "ann"
    await typed(ann, "init", "--insecure-plaintext-keys")
    await typed(office.home.path, "name", Home(ann).node_id.read_text().strip(), "ann")

    async def receive(file: Path) -> str:
        await typed(ann, "record", "--input", "/etc/passwd")
        await typed(ann, "export", "last", "--to", office.key, "--out", str(file))
        return (await typed(office.home.path, "import", str(file)))["session"]

    earlier = await receive(folder / "earlier.tar")
    offer = await typed(office.home.path, "pair", "offer", "--out", str(folder / "offer"))
    (folder / "code").write_text(offer["code"])
    opens = ("--pair", str(folder / "offer"), "--code-file", str(folder / "code"))
    await typed(laptop, "init", "--insecure-plaintext-keys", "--quota-gb", "1", *opens)
    terminal = Computer(laptop, capsys, is_new=False)
    await trio.to_thread.run_sync(partial(terminal, "hold", "--since", "2 days", code=3))
    assert "not heard from" in terminal.errors

    async def wait_for_both(holds: Callable[[Reply], object]) -> None:
        await poll_until(laptop, lambda reply: len([*filter(holds, reply["sessions"])]) == 2, "annotations")

    async with running(office.home.path, laptop):
        await wait_for_annotations(laptop, lambda row: row["session"] == earlier)
        later = await receive(folder / "later.tar")
        await wait_for_both(lambda row: row["stored_on"])
        held = await typed(laptop, "hold", "--recorder", "ann", "--since", "2 days")
        assert {row["session"] for row in held["sessions"]} == {earlier, later}
        await wait_for_both(lambda row: row["hold_state"] == "confirmed")
        await typed(office.home.path, "delete", later, "--yes", expected=1)
