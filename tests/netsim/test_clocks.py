"""A simulated node's clock is monotonic, exact and converges after a step."""

from hypothesis import given
from hypothesis import strategies as st

from netsim.engine.clocks import DRIFT_PPM_MAX, Clock

TURNS = st.lists(
    st.tuples(st.integers(0, 100_000), st.sampled_from(["step", "drift", "settle"]), st.integers(-50_000, 50_000)),
    max_size=8,
)


def apply_adjustments(turns: list[tuple[int, str, int]]) -> tuple[Clock, int, list[int]]:
    clock, now, shown = Clock(1_000_000), 1_000_000, []
    for wait, what, amount in turns:
        now += wait
        shown.append(clock.read(now))
        if what == "step":
            clock.step(now, amount)
        elif what == "drift":
            clock.drift(now, amount * DRIFT_PPM_MAX // 50_000)
        else:
            clock.settle(now)
        shown.append(clock.read(now))
    return clock, now, shown


@given(TURNS)
def test_clock_is_monotonic_under_any_adjustment(turns: list[tuple[int, str, int]]) -> None:
    _, _, shown = apply_adjustments(turns)
    assert shown == sorted(shown)


@given(TURNS, st.integers(0, 1_000_000))
def test_when_returns_first_moment_clock_reaches_time(turns: list[tuple[int, str, int]], ahead: int) -> None:
    clock, now, _ = apply_adjustments(turns)
    at = clock.read(now) + ahead
    moment = clock.when(at)
    assert clock.read(moment) >= at > clock.read(moment - 1)


@given(st.integers(-100_000, 100_000), st.lists(st.integers(1, 50_000), max_size=5))
def test_step_is_fully_applied_by_slewing(delta: int, looks: list[int]) -> None:
    clock, now = Clock(0), 5000
    left = clock.step(now, delta)
    for look in looks:  # extra calls to settle() during the slew
        if look < left:
            now += look
            left = clock.settle(now)
    while left:
        now += left
        left = clock.settle(now)
    assert clock.read(now + 77) == now + 77 + delta
    assert clock.ppm == 0


def test_restarted_process_starts_at_wall_clock() -> None:
    clock = Clock(0)
    clock.step(1000, -60_000)
    assert clock.read(2000) == 1900  # slewed by a tenth
    clock.boot(2000)
    assert clock.read(2500) == -57_500
