"""Mapping of timestamps to slots, epochs and eras, and interim seeds for a network without a chain."""

import pytest
from blake3 import blake3

from consensus.calendar import Timeline, interim_seed
from consensus.ids import Millis, Network

BEGAN = 1_000_000
CALENDAR = Timeline(Millis(BEGAN), slot_ms=2_000, hour_slots=4, era_hours=3)


@pytest.mark.parametrize(
    ("passed", "slot", "epoch", "era"),
    [
        (-1, 0, 0, 0),
        (0, 0, 0, 0),
        (1_999, 0, 0, 0),
        (2_000, 1, 0, 0),
        (7_999, 3, 0, 0),
        (8_000, 4, 1, 0),
        (23_999, 11, 2, 0),
        (24_000, 12, 3, 1),
    ],
)
def test_timestamp_maps_to_slot_epoch_and_era(passed: int, slot: int, epoch: int, era: int) -> None:
    moment = Millis(BEGAN + passed)
    assert (CALENDAR.slot(moment), CALENDAR.epoch(moment), CALENDAR.era(moment)) == (slot, epoch, era)


def test_epoch_starts_with_its_first_slot() -> None:
    assert CALENDAR.epoch_ms == 8_000
    assert CALENDAR.starts(3) == BEGAN + 24_000


def test_interim_seed_is_derived_from_network_and_slot() -> None:
    network = Network(bytes(range(32)))
    hashed = blake3(b"lucid/interim seed/v1" + network + (7).to_bytes(8, "big")).digest()
    assert interim_seed(network, 7) == hashed
