"""Rules 4: a node's usual work."""

from math import comb

import pytest

from consensus.members.tally import Credit, EpochCredits, recompute
from consensus.members.usual import USUAL_PERIODS, confirmed_work, latest_confirmed

NODE = bytes(32)
THIN = Credit(7, 0, 1, 1_000, 0)
EMPTY_DISK = Credit(0, 1, 1, 1_000, 0)


def confirmed(mb):
    return Credit(mb, 0, 1, 1_000, mb)


def tally_of(entries, others=0):
    crowd = [(number.to_bytes(32, "big"), confirmed(1)) for number in range(1, others + 1)]
    return recompute(
        EpochCredits.of(epoch, [*([(NODE, credit)] if credit else []), *crowd]) for epoch, credit in enumerate(entries)
    )


def usual(entries, span=24, others=0):
    return confirmed_work(tally_of(entries, others), span, [NODE]).get(NODE)


@pytest.mark.parametrize("others", [0, 50])
@pytest.mark.parametrize(("epochs", "count"), [(24, 6), (72, 10), (336, 20)])
def test_each_period_takes_its_nth_highest_confirmed_value(epochs, count, others):
    reports = [confirmed(100 + number) for number in range(count)]
    idle = [THIN, None] * ((epochs - count) // 2)
    assert usual([*reports, *idle], others=others) == 100
    assert usual([*reports, *idle, None], others=others) is None
    assert usual([None, *reports[1:], *idle], others=others) is None


def test_last_day_overrides_earlier_ones():
    assert usual([confirmed(900)] * 100 + [confirmed(50)] * 19) == 50
    assert usual([confirmed(900)] * 100 + [confirmed(50)] * 18) == 900


def test_devnet_needs_two_epochs():
    assert [usual([confirmed(9), *more], span=3) for more in ([], [confirmed(5)])] == [None, 5]


def test_node_without_confirmed_storage_has_none():
    assert usual([THIN] * 30) is None
    assert usual([None] * 30, others=1) is None


def test_luck_rarely_gives_a_fifth_of_the_nodes_a_usual_work_of_their_choice():
    def tail(trials, least, chance):
        return sum(
            comb(trials, hits) * chance**hits * (1 - chance) ** (trials - hits) for hits in range(least, trials + 1)
        )

    assert max(tail(24 * days, count, tail(9, 5, 0.2)) for days, count in USUAL_PERIODS) < 1 / 50_000


def test_lost_disk_shows_after_three_well_attended_reports():
    def latest(entries):
        return latest_confirmed(tally_of(entries), 24, NODE)

    assert latest([confirmed(80), EMPTY_DISK, THIN, None, EMPTY_DISK]) == 80
    assert latest([confirmed(80), *[EMPTY_DISK] * 3]) == 0
    assert [latest([confirmed(80), *[THIN] * epochs]) for epochs in (335, 336)] == [80, 0]
