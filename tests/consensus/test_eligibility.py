"""Voting eligibility: three full payout periods, 80 % uptime and one LUCID earned. Exceeding these adds no weight."""

import pytest
from hypothesis import given
from hypothesis import strategies as st

from consensus.ids import NodeId
from consensus.rewards.eligibility import Attendance, electorate, ineligibility_reason
from consensus.rewards.reward import LUCID

PERIOD_EPOCHS = 720
FULL = 1000 * PERIOD_EPOCHS
NODE = NodeId(b"n" * 32)

nodes = st.integers(0, 30).map(lambda number: NodeId(bytes((number,)) * 32))
periods = st.sampled_from((0, 799 * PERIOD_EPOCHS, 800 * PERIOD_EPOCHS - 1, 800 * PERIOD_EPOCHS, FULL, FULL))
starts = st.sampled_from((0, 0, 3 * PERIOD_EPOCHS, 3 * PERIOD_EPOCHS + 1, 9 * PERIOD_EPOCHS))
attendances = st.builds(
    Attendance, nodes, starts, st.tuples(periods, periods, periods), st.sampled_from((0, LUCID - 1, LUCID, 3 * LUCID))
)


@pytest.mark.parametrize(
    ("since", "uptime", "earned", "reason"),
    [
        (0, (FULL, FULL, FULL), LUCID, None),
        (7 * PERIOD_EPOCHS, (FULL, FULL, FULL), LUCID, None),
        (
            7 * PERIOD_EPOCHS + 1,
            (FULL, FULL, FULL),
            LUCID,
            "registered since epoch 5041, but required since epoch 5040",
        ),
        (0, (FULL, FULL, 400 * PERIOD_EPOCHS), LUCID, None),  # uptime is averaged over the three periods
        (
            0,
            (FULL, FULL, 400 * PERIOD_EPOCHS - 1),
            LUCID,
            "799 ‰ uptime in 3 payout periods, but 800 of 1000 are required",
        ),
        (0, (0, 0, FULL), LUCID, "333 ‰ uptime in 3 payout periods, but 800 of 1000 are required"),
        (0, (FULL, FULL, FULL), LUCID - 1, "has not earned a LUCID yet"),
    ],
)
def test_ineligibility_reason(since: int, uptime: tuple[int, ...], earned: int, reason: str | None) -> None:
    assert ineligibility_reason(Attendance(NODE, since, uptime, earned), 10, PERIOD_EPOCHS) == reason


def test_founders_become_eligible_in_fourth_payout_period() -> None:
    founder = Attendance(NODE, 0, (12_000, 12_000, 12_000), 5 * LUCID)
    assert [electorate([founder], period, 12) for period in range(5)] == [(), (), (), (NODE,), (NODE,)]


def test_attendance_with_wrong_number_of_periods_is_rejected() -> None:
    with pytest.raises(ValueError, match="3 payout periods"):
        ineligibility_reason(Attendance(NODE, 0, (FULL,), LUCID), 10, PERIOD_EPOCHS)


@given(st.lists(attendances, max_size=8), st.integers(2, 12), st.data())
def test_one_vote_per_node_regardless_of_order_or_earnings(
    registered: list[Attendance], period: int, data: st.DataObject
) -> None:
    voters = electorate(registered, period, PERIOD_EPOCHS)
    assert list(voters) == sorted(set(voters))
    assert electorate(data.draw(st.permutations(registered)), period, PERIOD_EPOCHS) == voters
    richer = [one._replace(earned=one.earned * 10**6 if one.earned >= LUCID else one.earned) for one in registered]
    assert electorate(richer, period, PERIOD_EPOCHS) == voters
    assert voters == tuple(
        sorted(
            {
                one.node
                for one in registered
                if one.since <= (period - 3) * PERIOD_EPOCHS
                and 5 * sum(one.uptime) >= 4 * 3 * FULL
                and one.earned >= 10**18
            }
        )
    )
