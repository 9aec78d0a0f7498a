from hypothesis import given
from hypothesis import strategies as st

from node.net.clock import SLEW, STEP_MS, SteadyClock

HOUR = 3_600_000


class ManualClocks:
    """A host whose monotonic and wall clocks are advanced manually."""

    def __init__(self) -> None:
        self.elapsed, self.wall = 1_000, 1_700_000_000_000
        self.clock = SteadyClock(lambda: self.elapsed, lambda: self.wall)

    def pass_ms(self, ms: int) -> None:
        self.elapsed += ms
        self.wall += ms


def test_now_is_initial_wall_time_plus_elapsed_time() -> None:
    watch = ManualClocks()
    watch.pass_ms(1234)
    assert watch.clock.now() == watch.wall
    assert watch.clock.detect_step() == 0


def test_clock_step_is_reported_once_and_slewed() -> None:
    for delta in (HOUR, -HOUR):
        watch = ManualClocks()
        watch.wall += delta
        before = watch.clock.now()
        assert watch.clock.detect_step() == delta
        assert watch.clock.detect_step() == 0
        watch.pass_ms(60_000)
        assert watch.clock.now() == before + 60_000 + (500 if delta > 0 else -500)
        assert watch.clock.detect_step() == 0


def test_clock_matches_wall_clock_after_slew() -> None:
    watch = ManualClocks()
    watch.wall += 2_000
    assert watch.clock.detect_step() == 2_000
    watch.pass_ms(2_000 * SLEW)
    assert watch.clock.now() == watch.wall


@given(st.lists(st.tuples(st.integers(0, 100_000), st.integers(-HOUR, HOUR), st.booleans()), max_size=40))
def test_time_is_monotonic_and_small_steps_are_not_reported(moves: list[tuple[int, int, bool]]) -> None:
    watch = ManualClocks()
    last = watch.clock.now()
    for passed, step, asked in moves:
        watch.pass_ms(passed)
        watch.wall += step
        now = watch.clock.now()
        assert last <= now <= last + passed + passed // SLEW + 1
        last = now
        if asked:
            told = watch.clock.detect_step()
            assert told == 0 or abs(told) >= STEP_MS


def test_peers_do_not_pull_the_clock_away_from_a_wall_clock_that_latency_can_explain() -> None:
    """A request takes longer than its response, so in every round each node finds the others slightly ahead."""
    watch = ManualClocks()
    for _ in range(100):
        watch.clock.correct(250)
        watch.pass_ms(600_000)
    assert watch.clock.now() == watch.wall


def test_step_just_before_a_peer_correction_is_still_reported() -> None:
    watch = ManualClocks()
    watch.wall += HOUR
    watch.clock.correct(0)
    assert watch.clock.detect_step() == HOUR


def test_peer_correction_is_slewed_and_latest_one_wins() -> None:
    watch = ManualClocks()
    for said in (9_000, 3_000):
        watch.clock.correct(said)
    assert watch.clock.detect_step() == 0
    watch.pass_ms(60_000)
    assert watch.clock.now() == watch.wall + 500
    assert watch.clock.detect_step() == 0
    watch.pass_ms(3_000 * SLEW)
    assert watch.clock.now() == watch.wall + 3_000
    watch.wall += HOUR
    assert watch.clock.detect_step() == HOUR
    watch.clock.correct(-HOUR)
    assert watch.clock.detect_step() == 0
    watch.pass_ms(60_000)
    assert watch.clock.now() == watch.wall - HOUR + 3_000 - 500
