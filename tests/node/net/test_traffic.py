"""The monthly traffic count and its limit."""

from datetime import UTC, datetime
from io import StringIO

import pytest
import trio

from node.files.failures import load_failures
from node.net.traffic import MonthlyTraffic, TrafficMeter
from node.overlay.replica_protocol.limits import Shedding
from node.runtime.log import EventLog


class Line:
    """A clock and a byte counter for a meter."""

    def __init__(self, file, limit=0, steady=0):
        self.carried, self.now, self.log = (0, 0), datetime(2027, 12, 16, tzinfo=UTC), StringIO()
        self.meter = TrafficMeter(
            file,
            limit,
            lambda: self.carried,
            lambda: steady,
            lambda: int(self.now.timestamp() * 1000),
            EventLog(out=self.log),
        )


async def test_count_survives_a_stop_and_a_crash(tmp_path, autojump_clock):
    first = Line(tmp_path / "traffic")
    async with trio.open_nursery() as nursery:
        nursery.start_soon(first.meter.run)
        first.carried = (5, 7)
        await trio.sleep(30)
        nursery.cancel_scope.cancel()
    second = Line(tmp_path / "traffic")
    second.carried = (10, 10)
    assert second.meter.poll() == MonthlyTraffic("2027-12", 15, 17)
    async with trio.open_nursery() as nursery:
        nursery.start_soon(second.meter.run)
        while Line(tmp_path / "traffic").meter.poll().sent != 17:
            await trio.sleep(1)
        nursery.cancel_scope.cancel()


@pytest.mark.parametrize(("bytes_per_minute", "saves"), [(3_000, 3), (5_000_000, 13)])
async def test_count_is_saved_hourly_or_after_much_traffic(
    tmp_path, autojump_clock, monkeypatch, bytes_per_minute, saves
):
    async def inline(function, *arguments):  # the virtual clock would run on during a thread
        function(*arguments)

    written = []
    monkeypatch.setattr("trio.to_thread.run_sync", inline)
    monkeypatch.setattr("pipeline.durable.replace", lambda _file, data: written.append(data))
    line = Line(tmp_path / "traffic")
    async with trio.open_nursery() as nursery:
        nursery.start_soon(line.meter.run)
        await trio.sleep(1)
        for minute in range(120):
            line.carried = (minute * bytes_per_minute, 0)
            await trio.sleep(60)
        nursery.cancel_scope.cancel()
    assert len(written) == saves
    assert written[-1] == f"2027-12 {119 * bytes_per_minute} 0\n".encode()


def test_limit_sheds_in_two_steps_and_ends_with_the_month(tmp_path):
    line = Line(tmp_path / "traffic", limit=1000, steady=400)
    levels = []
    for carried in ((400, 300), (400, 400), (500, 500)):
        line.carried = carried
        line.meter.poll()
        levels.append(line.meter.shedding)
    assert levels == [Shedding.NONE, Shedding.INTAKE, Shedding.PROOFS]
    assert line.log.getvalue().count("traffic.limited") == 2
    line.now = datetime(2028, 1, 1, tzinfo=UTC)
    assert (line.meter.poll(), line.meter.shedding) == (MonthlyTraffic("2028-01"), Shedding.NONE)


@pytest.mark.parametrize(
    ("saved", "counted"), [("2028-01 1 2\n", 2), ("2031-01 1 2\n", 0), ("2027-11 1 2\n", 0), ("2027-12 x", 0)]
)
def test_only_a_plausible_count_is_resumed(tmp_path, saved, counted):
    (tmp_path / "traffic").write_text(saved)
    assert Line(tmp_path / "traffic").meter.poll().sent == counted


async def test_a_failed_save_is_reported_until_one_succeeds(tmp_path, autojump_clock):
    (tmp_path / "traffic").mkdir()
    meter = Line(tmp_path / "traffic").meter
    with trio.move_on_after(1):
        await meter.run()
    assert list(load_failures(tmp_path)) == ["traffic"]
    (tmp_path / "traffic").rmdir()
    with trio.move_on_after(1):
        await meter.run()
    assert load_failures(tmp_path) == {}
