"""The real listener on a real disk without a free byte. test_rescue.py runs this in namespaces of its own."""

import os
import re
import signal
import sys
from contextlib import asynccontextmanager, suppress
from pathlib import Path
from types import SimpleNamespace

import pytest
import trio

from node.access.devices import DeviceDesktop, load_record
from node.access.visiting.reserve import OWNER_ONLY, RESCUE_BYTES
from node.exits import CheckFailedError
from node.sharing.protocol import SharingMessageKind as Kind
from node.testbed.cli_runner import command
from node.wallet.sign_in_factors import code_at
from pipeline.child import child
from pipeline.clock import wall_ms
from pipeline.stores import free_bytes
from tests.node.access.machine import Machine, add, new_home
from tests.node.access.visits import processes_with, verified
from tests.system.waiting import awaited


def fill(file):
    with suppress(OSError), file.open("ab", buffering=0) as out:
        while True:
            out.write(bytes(1 << 20))
    assert free_bytes(file.parent) == 0


@asynccontextmanager
async def serving(home):
    async with child(command(home.path, ["access", "serve"]), stderr=2) as service:

        async def gateway():
            rows = (await trio.run_process(["ss", "-Hltnp"], capture_stdout=True)).stdout.decode()
            return re.search(rf"127.0.0.1:(\d+) .*pid={service.pid},", rows)

        await awaited("tor", (home.access_tor / "data" / "state").exists)
        machine = Machine(home, SimpleNamespace(port=int((await awaited("gateway", gateway))[1])))
        machine.address = load_record(home).address
        yield machine
        os.kill(service.pid, signal.SIGTERM)
        await service.wait()
    (home.access_tor / "data" / "state").unlink()


async def main(disk, torrc):
    home, large, sent = new_home(disk / "home"), disk / "large", disk.parent / "alerts"
    sent.touch()
    home.torrc.write_text(torrc)
    home.settings.write_text(settings := f'[alerts]\nfile = "{sent}"\n')
    plain = DeviceDesktop(is_sandboxed=False)
    owner, other = add(home, totp=True, is_owner=True, desktop=plain), add(home, "contractor", desktop=plain)

    async with serving(home) as machine:
        link = await machine.sign_in(other)
        async with machine.connected(link) as guest:
            home.settings.write_text(f"{settings}flie = 1\n")
            while Kind.NO not in guest.seen:  # the listener keeps making room for its tor, which has no network
                fill(large)
                await guest.socket.send(Kind.CHAT, b"x" * 2000)
                with trio.move_on_after(0.2):
                    assert b"no space left for recordings: tell its owner" in await guest.until(Kind.NO)
        with pytest.raises(CheckFailedError, match="space"):
            async with machine.connected(link):
                pass
    fill(large)

    async with serving(home) as machine:
        fill(large)
        with pytest.raises(CheckFailedError, match="cannot be recorded"):
            await machine.sign_in(other)
        step = wall_ms() // 30_000
        link = await machine.sign_in(owner, code_at(owner.totp_secret, step))
        async with machine.connected(link) as crashed:
            with pytest.raises(CheckFailedError, match=OWNER_ONLY):
                await machine.sign_in(other)
            os.kill(*processes_with(f"node.access.visiting.visit_process {home.path}"), signal.SIGKILL)
        await awaited("closed session", lambda: not home.journals.directories())
        await awaited("refilled reserve", lambda: home.access_reserve.stat().st_size)
        with pytest.raises(CheckFailedError, match="the recorder has crashed"):
            async with machine.connected(link):
                pass

        fill(large)
        link = await machine.sign_in(owner, code_at(owner.totp_secret, max(step + 1, wall_ms() // 30_000)))
        async with machine.connected(link) as rescuer:
            large.unlink()
            await awaited("whole reserve", lambda: home.access_reserve.stat().st_size == RESCUE_BYTES)
        async with machine.connected(await machine.sign_in(other)):
            pass
        expected = "SettingsInvalid", "RescueVisit", "the recorder has crashed"
        await awaited("alerts", lambda: all(words in sent.read_text() for words in expected))
    home.settings.write_text(settings)
    for guest in (crashed, rescuer):
        assert "this is a rescue visit, because the disk is full" in await verified(home, guest.session)


if __name__ == "__main__":
    trio.run(main, Path(sys.argv[1]), sys.argv[2])
