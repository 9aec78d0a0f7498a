"""The scheduler on a simulated clock, with jobs that only note their start."""

import errno
import io
from contextlib import asynccontextmanager, closing
from unittest.mock import AsyncMock, Mock

import pytest
import trio

from consensus.time_units import DAY_MS
from node.alerts import Alert, overflow, queue_alert
from node.backup.api import BackupApi
from node.backup.checks.results import Destinations
from node.backup.upkeep import BACKUP, ERASURE, FULL_DRILL
from node.control.server import ControlServer
from node.health.upkeep import HEALTH
from node.health.upkeep_catalog import UPKEEP
from node.home.data_directory import Home
from node.runtime.log import EventLog
from node.search.upkeep import INDEX
from node.sessions.upkeep import count_sessions
from node.upkeep import scheduler
from node.upkeep.declaration import UpkeepOutcome
from node.upkeep.hosting import HostLock, is_hosted
from node.upkeep.problems import upkeep_problems
from node.upkeep.schedule import UpkeepHost
from node.upkeep.scheduler import OwnStore, UpkeepScheduler
from node.wallet.new_home import create_home

pytestmark = pytest.mark.component


class World:
    def __init__(self, path):
        self.home, self.sent = Home(path / "home"), path / "sent"
        create_home(self.home, None)
        self.home.backups.mkdir()
        self.home.write_settings({"backup_to": str(path), "alerts_file": str(self.sent), "alerts_desktop": False})
        self.offset_ms = 20_000 * DAY_MS
        self.disks = Destinations()
        self.sessions = count_sessions(lambda _table: 0)
        self.behaviour = {}
        self.started = []

    def now(self):
        return self.offset_ms + int(trio.current_time() * 1000)

    async def run_job(self, _program, _home, job, host, progress):
        self.started.append((job, host))
        return await self.behaviour[job](progress) if job in self.behaviour else UpkeepOutcome()

    async def runs(self, job, seconds):
        """Return the host of each run that starts in the next seconds."""
        await trio.sleep(seconds)
        hosts = [host for each, host in self.started if each is job]
        self.started = [run for run in self.started if run[0] is not job]
        return hosts

    @asynccontextmanager
    async def host(self, host):
        log = EventLog(out=io.StringIO())
        upkeep = UpkeepScheduler(self.home, UPKEEP, host, AsyncMock(return_value=host), log, now=self.now)
        async with upkeep.using(OwnStore(self.sessions.copy, lambda _job: True)), trio.open_nursery() as nursery:
            nursery.start_soon(upkeep.run)
            yield upkeep
            nursery.cancel_scope.cancel()
        assert "part.failed" not in log.out.getvalue()


@pytest.fixture
def world(tmp_path, monkeypatch):
    async def without_thread(work, *arguments, **_options):  # the clock would jump while a thread works
        await trio.lowlevel.checkpoint()
        return work(*arguments)

    made = World(tmp_path)
    monkeypatch.setattr(trio.to_thread, "run_sync", without_thread)
    monkeypatch.setattr(scheduler, "run_in_child", made.run_job)
    monkeypatch.setattr("node.backup.upkeep.find_destinations", lambda *_: made.disks)
    return made


async def hang(_progress):
    await trio.sleep_forever()


async def test_one_host_at_a_time_continues_the_work(world, autojump_clock):
    world.behaviour[BACKUP] = hang
    async with world.host(UpkeepHost.ACCESS) as access:
        assert await world.runs(BACKUP, 1) == [UpkeepHost.ACCESS]
        async with world.host(UpkeepHost.LOGIN):
            assert await world.runs(BACKUP, 60) == []
        async with world.host(UpkeepHost.DAEMON):
            assert await world.runs(BACKUP, 25) == [UpkeepHost.DAEMON]
            assert not access.running
        world.behaviour.clear()
        assert await world.runs(BACKUP, 25) == [UpkeepHost.ACCESS]
    assert not is_hosted(world.home)
    async with world.host(UpkeepHost.LOGIN):
        assert await world.runs(BACKUP, 60) == [], "the stored state says that it is done"
        assert is_hosted(world.home)


async def test_frozen_host_does_not_stop_a_daemon(world, autojump_clock):
    with closing(HostLock(world.home, UpkeepHost.LOGIN)) as frozen:
        assert frozen.claim()
        async with world.host(UpkeepHost.DAEMON):
            assert await world.runs(BACKUP, 50) == []
            assert await world.runs(BACKUP, 20) == [UpkeepHost.DAEMON]
            assert not frozen.claim()


@pytest.mark.parametrize("host", UpkeepHost)
async def test_session_and_disk_start_work_within_two_minutes(world, autojump_clock, host):
    async with world.host(host):
        await world.runs(BACKUP, 1)
        world.sessions.update(closed=2, deleted=1)
        assert await world.runs(BACKUP, 60) == await world.runs(ERASURE, 0) == [host]
        world.disks = Destinations(("blue",), ("blue",))
        assert await world.runs(BACKUP, 120) == await world.runs(ERASURE, 0) == [host]


async def test_disk_that_was_away_between_two_probes_gets_its_backup(world, autojump_clock):
    world.disks = Destinations(("blue", "green"), ("blue", "green"))
    reached = [UpkeepOutcome(result=["red", "green"]), UpkeepOutcome(result=["blue", "green"])]
    world.behaviour[BACKUP] = AsyncMock(side_effect=reached)
    async with world.host(UpkeepHost.DAEMON):
        assert len(await world.runs(BACKUP, 120)) == 2
        assert await world.runs(BACKUP, 600) == []
        assert upkeep_problems(world.home, UPKEEP.jobs, world.now()) == {}


async def test_hung_and_crashing_jobs_starve_nothing(world, autojump_clock):
    world.home.write_settings({"search_index": True})
    world.sessions.update(closed=1, deleted=1)
    world.behaviour = {
        BACKUP: hang,
        HEALTH: AsyncMock(side_effect=OSError(errno.ENOMEM, "no memory")),
    }
    async with world.host(UpkeepHost.ACCESS):
        assert await world.runs(INDEX, 900)
        assert world.sent.read_text().count("the health check keeps failing") == 1
        world.behaviour = {}
        assert await world.runs(ERASURE, 2710)
        assert "no progress" in upkeep_problems(world.home, UPKEEP.jobs, world.now())["upkeep.backup"]
        await trio.sleep(120)
        assert upkeep_problems(world.home, UPKEEP.jobs, world.now()) == {}


async def test_requested_test_reports_progress_and_may_take_hours(world, autojump_clock):
    async def slow(progress):
        for done in range(3):
            progress(done, 3)
            await trio.sleep(2000)
        return UpkeepOutcome("unplugged")

    world.behaviour[FULL_DRILL] = slow
    async with world.host(UpkeepHost.ACCESS) as upkeep:
        BackupApi(Mock(), upkeep, lambda: True).register(control := ControlServer(world.home.path))
        ask = control.calls["backups"]
        assert await ask(Mock(args={"do": "full_drill"})) == {"doing": "full_drill"}
        await trio.sleep(5000)
        assert await ask(Mock(args={})) == {"doing": "full_drill", "progress": [2, 3]}
        await trio.sleep(1100)
        assert await ask(Mock(args={})) == {"doing": None, "test_error": "unplugged"}


@pytest.mark.parametrize("days", [-20_000, -1, 1, 20_000])
async def test_clock_step_causes_one_run_and_no_alarm(world, autojump_clock, days):
    async with world.host(UpkeepHost.ACCESS):
        await world.runs(BACKUP, 1)
        world.offset_ms += days * DAY_MS
        assert await world.runs(BACKUP, 200) == [UpkeepHost.ACCESS]
        assert upkeep_problems(world.home, UPKEEP.jobs, world.now()) == {}


async def test_work_that_reboots_always_interrupt_becomes_overdue(world, autojump_clock):
    world.behaviour[BACKUP] = hang
    for expected in ([], ["upkeep-overdue.backup"]):
        async with world.host(UpkeepHost.LOGIN):
            assert await world.runs(BACKUP, 60)
            assert list(upkeep_problems(world.home, UPKEEP.jobs, world.now())) == expected
        world.offset_ms += DAY_MS


async def test_upkeep_runs_when_nothing_can_be_stored(world, autojump_clock, monkeypatch):
    queue_alert(world.home, Alert("Test", "still delivered"))
    full = Mock(side_effect=OSError(errno.ENOSPC, "full"))
    monkeypatch.setattr(overflow, "write", full)
    monkeypatch.setattr("node.upkeep.hosting.open_lock", full)
    async with world.host(UpkeepHost.ACCESS):
        assert await world.runs(BACKUP, 600) == [UpkeepHost.ACCESS]
        assert await world.runs(HEALTH, 0)
    assert world.sent.read_text().count("still delivered") == 1
