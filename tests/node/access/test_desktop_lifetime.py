"""How long a virtual desktop and its programs run without systemd."""

import os
import signal
from contextlib import asynccontextmanager, suppress
from dataclasses import replace
from pathlib import Path

import pytest

from node.access.desktops.assignment import VirtualDesktops
from node.access.desktops.control import connect_desktop, restart_desktop, started_desktops
from node.access.devices import DeviceDesktop, editing
from node.access.managing.actions import revoke_device, turn_off
from node.control.client import peer_pid
from node.files.file_lock import file_lock
from node.runtime.nursery import bare_nursery
from tests.node.access.machine import add, new_home
from tests.system.waiting import awaited

pytestmark = [pytest.mark.component, pytest.mark.real_start]


class Desk:
    """A device whose desktop starts a detached job that ignores SIGTERM."""

    def __init__(self, folder):
        self.home = new_home(folder / "my data")
        self._job = folder / "job"
        script = folder / "session"
        script.write_text(f"trap '' TERM HUP\n(setsid sleep 600 & echo $! >{self._job})\nexec sleep 600\n")
        self.device = add(self.home, desktop=DeviceDesktop(session=f"sh {script}", is_sandboxed=False)).device

    @asynccontextmanager
    async def listener(self):
        async with bare_nursery() as nursery:
            desktops = VirtualDesktops(self.home, nursery, are_lasting=True)
            desktops.adopt()
            yield desktops
            nursery.cancel_scope.cancel()

    async def visit(self):
        async with self.listener() as desktops:
            opened = await desktops.open(self.device)
        await awaited("job", lambda: self._job.exists() and self._job.read_text())
        return opened

    def has_job(self):
        return Path(f"/proc/{int(self._job.read_text())}/exe").exists()

    def supervisor(self):
        parent = int(Path(f"/proc/{int(self._job.read_text())}/stat").read_text().split()[3])
        with suppress(OSError):
            return b"virtual_desktops.processes" in Path(f"/proc/{parent}/cmdline").read_bytes() and parent


@pytest.fixture
def desk(tmp_path, monkeypatch):
    monkeypatch.setenv("RUNTIME_DIRECTORY", str(tmp_path))  # a killed desktop leaves its files behind
    made = Desk(tmp_path)
    yield made
    turn_off(made.home)


async def test_desktop_outlives_its_listener_and_a_revocation_without_one_ends_its_programs(desk):
    opened = await desk.visit()
    cookie = Path(opened.XAUTHORITY)
    with pytest.raises(BlockingIOError), file_lock(cookie.parent, busy=BlockingIOError()):
        pass  # systemd-tmpfiles makes this attempt before it removes old files
    os.unlink(f"/tmp/.X11-unix/X{opened.DISPLAY[1:]}")
    assert await desk.visit() == opened
    assert desk.has_job()
    revoke_device(desk.home, "laptop")
    assert (desk.has_job(), cookie.exists(), started_desktops(desk.home)) == (False, False, [])


async def test_desktop_ends_by_itself_when_its_device_expires(desk):
    await desk.visit()
    with editing(desk.home) as editor:
        editor.put(replace(desk.device, expires=desk.device.added))
    await awaited("end of the desktop", lambda: not started_desktops(desk.home))
    assert not desk.has_job()


async def test_new_command_replaces_only_a_guest_s_desktop_or_a_failing_one(desk):
    opened = await desk.visit()
    changed = replace(desk.device, desktop=replace(desk.device.desktop, session="false"))
    async with desk.listener() as desktops:
        assert (await desktops.open(replace(changed, is_owner=True)), desktops.failing) == (opened, [])
        failed = await desktops.open(changed)
        assert not desk.has_job()
        await awaited("failed start", lambda: desktops.failing)
        assert await desktops.open(replace(desk.device, is_owner=True)) != failed


async def test_restart_needs_no_listener(desk):
    await desk.visit()
    assert [restart_desktop(desk.home, "laptop") for _ in range(2)] == [True, False]
    assert not desk.has_job()


async def test_programs_end_with_a_killed_desktop(desk):
    await desk.visit()
    with connect_desktop(desk.home, desk.device.id) as sock:
        os.kill(peer_pid(sock), signal.SIGKILL)
    await awaited("end of the job", lambda: not desk.has_job())


async def test_next_listener_ends_the_programs_of_a_killed_desktop_and_supervisor(desk):
    await desk.visit()
    os.kill(await awaited("the job's adoption", desk.supervisor), signal.SIGKILL)
    with connect_desktop(desk.home, desk.device.id) as sock:
        os.kill(peer_pid(sock), signal.SIGKILL)
    async with desk.listener() as desktops:
        await awaited("end of the desktop", lambda: not desktops.devices)
    assert (desk.has_job(), started_desktops(desk.home)) == (False, [])
