"""Placement opening window: storage nodes accept exactly the slots that an honest owner can use within the allowed
clock skew.
"""

import hypothesis.strategies as st
from hypothesis import given

from consensus.replicas.placement import PLACING_EPOCHS, SKEW_EPOCHS, accepted_opening_range, opening_range


@given(st.integers(0, 1 << 30), st.integers(1, 1 << 12), st.integers(-SKEW_EPOCHS, SKEW_EPOCHS))
def test_owner_opening_range_is_accepted_within_clock_skew(epoch: int, epoch_slots: int, skew: int) -> None:
    first, end = opening_range(epoch, epoch_slots)
    least, most = accepted_opening_range(epoch + skew, epoch_slots)
    assert least <= first < end <= most


def test_opening_window_covers_previous_day_and_current_epoch() -> None:
    assert (PLACING_EPOCHS, SKEW_EPOCHS) == (24, 2), "consensus/README: changing them parts the network"
    assert opening_range(100, 30) == (76 * 30, 101 * 30)
    assert accepted_opening_range(100, 30) == (74 * 30, 103 * 30)
