"""An owner with two backup disks uses the computer for a few minutes a day, and types nothing to keep it safe.

Backups, upkeep, health checks, rules and wording are real. The clock, the disks' identity and the desktop are not.
"""

import time
from dataclasses import dataclass, field
from pathlib import Path
from random import Random

import pytest

from consensus.time_units import DAY_MS, HOUR_MS
from node.alerts import desktop
from node.alerts.advice import UNKNOWN, advice_for
from node.alerts.notifications import Notification
from node.backup.upkeep import DRILL, FULL_DRILL, READ_BACK
from node.health import check_system
from node.home import disks
from node.search.upkeep import INDEX
from node.sessions.upkeep import RECOVERY, RETENTION, STAMPING
from node.upkeep.schedule import UpkeepHost
from tests.node.backup.machines import Machine
from tests.node.upkeep.single_pass import run_pass

pytestmark = pytest.mark.component
FIRST_WARNING_DAYS = 4
"""A recording that is so many days without a second copy has been preceded by a warning about the backup."""
GRACE_DAYS = 5
"""From then on, the last seven days always have a notification that says just that."""
ERASURE_DAYS = 14
"""How long one disk may be away while the other works."""
UNUSED = (RECOVERY, RETENTION, STAMPING, DRILL, FULL_DRILL, INDEX)
"""Jobs that only cost time here. For the same reason, the computer stays on for the read-back only once a week."""


@dataclass
class Day:
    disk: str
    """The connected disk, if any."""
    records: bool = False
    deletes: bool = False
    exposed_days: int = -1
    """The age of the oldest recording without a second copy."""
    shown: list[Notification] = field(default_factory=list)


@pytest.fixture
def disk(tmp_path: Path) -> Path:
    return tmp_path / "red"


def live(machine: Machine, days: list[Day], rng: Random, monkeypatch: pytest.MonkeyPatch) -> None:
    """Run upkeep once on each day, at a random hour, and note what the owner sees."""
    real_ns, ahead_ms, shown = time.time_ns, 0, list[Notification]()
    monkeypatch.setattr(time, "time_ns", lambda: real_ns() + ahead_ms * 10**6)
    monkeypatch.setattr(time, "time", lambda: time.time_ns() / 1e9)
    monkeypatch.setattr(disks, "is_same_disk", lambda *_paths: False)
    monkeypatch.setattr(disks, "mounted_disks", list)
    for check in "disk", "clock":  # of the machine that runs the test
        monkeypatch.setattr(check_system, check, lambda _home: iter(()))
    monkeypatch.setattr(desktop, "show_on_desktop", lambda notifications, _click: not shown.extend(notifications))
    folder, secrets = machine.path.parent, machine.secrets
    sessions, uncopied = [machine.record()], dict[str, int]()
    for name in "red", "blue":
        (folder / name).mkdir()
        assert machine.run("backup", "add", folder / name, "--name", name).code == 0
        (folder / name).rename(folder / f"{name} in the drawer")
    for number, day in enumerate(days):
        ahead_ms = number * DAY_MS + rng.randrange(HOUR_MS, 13 * HOUR_MS)
        if day.disk:
            (folder / f"{day.disk} in the drawer").rename(folder / day.disk)
        if day.deletes and len(sessions) > 1:
            assert machine.run("delete", sessions[0], "--yes").code == 0
            uncopied.pop(sessions.pop(0), None)
        if day.records:
            sessions.append(machine.record())
            uncopied[sessions[-1]] = number
        run_pass(machine.home, secrets, UpkeepHost.LOGIN, skip=(*UNUSED, READ_BACK) if number % 7 else UNUSED)
        desktop.DesktopAlerts(machine.home).show_new()
        if day.disk:
            assert len([*(folder / day.disk).glob("*/chunks/*/*")]) == len(sessions), f"day {number}"
            uncopied.clear()
            (folder / day.disk).rename(folder / f"{day.disk} in the drawer")
        day.exposed_days = number - min(uncopied.values(), default=number + 1)
        day.shown, shown[:] = shown[:], []


def judge(days: list[Day]) -> None:
    """Check each day's past week, and that both kinds of week have occurred."""
    exposed = healthy = 0
    for number, day in enumerate(days):
        week = [each for past in days[max(0, number - 6) : number + 1] for each in past.shown]
        if day.exposed_days >= FIRST_WARNING_DAYS:
            assert any(each.is_data_at_risk for each in week), f"day {number}: no warning for a week"
        if day.exposed_days >= GRACE_DAYS:
            exposed += 1
            assert advice_for("sessions.unprotected").sentence in [each.title for each in week], f"day {number}"
        problems = [each for each in day.shown if each.stays]
        for each in problems:
            assert (each.page, each.title == UNKNOWN.sentence) == ("/backups", False), each
            assert not any(word in each.title + each.text for word in ("`", "UTC", "upkeep", "node", "/")), each
        if day.disk:
            assert not [each for each in problems if each.is_data_at_risk], f"day {number}: a false alarm"
        if all(is_healthy(days, past) for past in range(max(0, number - 2), number + 1)):  # the all-clear takes a day
            healthy += 1
            assert day.shown == [], f"day {number} is healthy"
    assert min(exposed, healthy) >= 7


def is_healthy(days: list[Day], number: int) -> bool:
    recent = {day.disk for day in days[max(0, number - ERASURE_DAYS + 1) : number + 1]}
    return bool(days[number].disk) and (number < ERASURE_DAYS - 1 or recent >= {"red", "blue"})


def test_total_stop_is_announced_weekly_after_a_lesser_problem(machine, monkeypatch):
    drawer = [Day("blue", records=True, deletes=True), *[Day("blue") for _ in range(15)]]
    stop = [Day("", records=True), *[Day("") for _ in range(13)]]
    days = [Day("red", records=True), *drawer, *stop, *map(Day, ("red", "blue", "blue", "blue"))]
    live(machine, days, Random(1), monkeypatch)
    judge(days)
    assert [each.title for day in drawer for each in day.shown] == [advice_for("backup.deleted_copies").sentence]


@pytest.mark.long
@pytest.mark.timeout(1800)  # it needs over two minutes of CPU time
@pytest.mark.parametrize("seed", [1])
def test_year(seed, machine, monkeypatch):
    rng, plugged = Random(seed), list[str]()
    while len(plugged) < 365:
        plugged += (["red"] * 7 + ["blue"] * 7) * rng.randint(1, 3)
        plugged += [rng.choice(("red", "blue"))] * rng.choice((0, 20, 40))
        plugged += [""] * rng.choice((1, 4, 12, 30, 83))
    days = [Day(name, records=rng.random() < 0.1, deletes=rng.random() < 0.04) for name in plugged[:365]]
    live(machine, days, rng, monkeypatch)
    judge(days)
