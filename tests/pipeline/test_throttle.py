"""The frame rate on an overloaded or hot machine."""

from pipeline.sources.encoding.throttle import FPS_MIN, HOT, OVERLOADED, RateLimit, Thermometer, Throttle


def run(throttle, start, seconds, cost_ms):
    """Encode a screen that always changes, and return the limits that were announced."""
    now, limits = start, []
    while now < start + 1000 * seconds:
        if throttle.account(now, now + cost_ms, 1):
            limits.append(throttle.limit)
        now += max(cost_ms, 1000 // throttle.limit.fps)
    return limits


def test_rate_falls_while_frames_are_slow_and_returns_afterwards():
    throttle = Throttle(25, 0, lambda: False)
    assert run(throttle, 0, 60, 20) == []
    assert run(throttle, 60_000, 60, 100)[-1] == RateLimit(5, OVERLOADED)
    assert run(throttle, 120_000, 60, 900) == [RateLimit(FPS_MIN, OVERLOADED)]
    assert [limit.fps for limit in run(throttle, 180_000, 60, 5)] == [4, 8, 16, 25]
    assert throttle.limit.reason == ""


def zone(root, number, kind, **trips):
    folder = root / f"thermal_zone{number}"
    folder.mkdir()
    (folder / "type").write_text(f"{kind}\n")
    for index, (name, temperature) in enumerate(trips.items()):
        (folder / f"trip_point_{index}_type").write_text(f"{name}\n")
        (folder / f"trip_point_{index}_temp").write_text(f"{temperature}\n")
    return folder / "temp"


def test_hot_raspberry_pi_records_slower_until_it_has_cooled(tmp_path):
    sensor = zone(tmp_path, 0, "cpu-thermal", critical=110_000, active=50_000)
    throttle, readings = Throttle(25, 0, Thermometer(tmp_path).is_hot), []
    for minute, degrees in enumerate([79, 80, 76, 74]):
        sensor.write_text(f"{degrees}000\n")
        readings.append(run(throttle, 60_000 * minute, 60, 5))
    assert readings == [[], [RateLimit(8, HOT)], [], [RateLimit(25)]]


def test_only_a_used_passive_trip_point_counts_on_other_machines(tmp_path):
    zone(tmp_path, 0, "x86_pkg_temp", passive=-274_000).write_text("92000\n")
    zone(tmp_path, 1, "iwlwifi_1", passive=60_000)  # the sensor of a device that is switched off cannot be read
    sensor = zone(tmp_path, 2, "acpitz", passive=95_000)
    thermometer = Thermometer(tmp_path)
    sensor.write_text("92000\n")
    assert not thermometer.is_hot()
    sensor.write_text("95000\n")
    assert thermometer.is_hot()
