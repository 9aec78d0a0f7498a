"""The mempool: ordering, per-account limits and removal of included transactions."""

import random
from contextlib import suppress

import pytest
from hypothesis import given
from hypothesis import strategies as st

from consensus.encoding import MalformedError
from consensus.ids import Address
from node.chain import mempool
from node.chain.execution.transactions import Transaction
from node.chain.mempool import ACCOUNT_MOST, AHEAD_MOST, DuplicateTransactionError, Mempool

COINS = 10**18


def account(number: int) -> Address:
    return Address(number.to_bytes(20, "big"))


def one(
    sender: int, nonce: int, tip: int = 1, gas: int = 21_000, size: int = 100, fee: int = 1_000
) -> tuple[Transaction, bytes]:
    data = b"%d/%d/%d/%d/" % (sender, nonce, tip, fee) + bytes(size)
    return Transaction(account(sender), nonce, tip, fee, gas, account(99), 0, b"", data[:32], len(data)), data


def filled(*transactions: tuple[Transaction, bytes], rich: int = 10) -> Mempool:
    pool = Mempool()
    pool.settle({account(number): (0, COINS) for number in range(rich)})
    for made in transactions:
        pool.add(*made)
    return pool


CALLS = st.tuples(st.integers(0, 4), st.integers(0, 6), st.integers(0, 9), st.sampled_from([21_000, 7_000_000]))


@given(st.lists(CALLS, max_size=40))
def test_selection_has_gapless_nonces_and_fits_gas_limit(
    calls: list[tuple[int, int, int, int]],
) -> None:
    pool, kept = filled(), dict[bytes, Transaction]()
    for sender, nonce, tip, gas in calls:
        made, data = one(sender, nonce, tip, gas)
        try:
            pool.add(made, data)
        except (DuplicateTransactionError, MalformedError):
            continue
        kept = {
            **{have: what for have, what in kept.items() if (what.sender, what.nonce) != (made.sender, made.nonce)},
            data: made,
        }
    assert len(pool) == len(kept)
    best = [kept[data] for data in pool.best(7)]
    for whose in {made.sender for made in best}:
        mine = [made.nonce for made in best if made.sender == whose]
        assert mine == [*range(len(mine))]
    assert sum(made.gas for made in best) <= 15_000_000
    left = [made for made in kept.values() if made not in best]
    for made in left:  # left out because of a nonce gap or the gas limit
        before = [*(other for other in best if other.sender == made.sender)]
        assert made.nonce != len(before) or made.gas == 7_000_000
    assert pool.best(7, without=[made.sender for made in kept.values()]) == []


def test_higher_tip_goes_first_and_fee_below_base_fee_waits() -> None:
    poor, rich, thrifty = one(1, 0, 1), one(2, 0, 5), one(3, 0, 9, fee=20)
    pool = filled(poor, rich, thrifty)
    assert pool.best(7) == [thrifty[1], rich[1], poor[1]]
    assert pool.best(18) == [rich[1], thrifty[1], poor[1]]
    assert pool.best(21) == [rich[1], poor[1]]


def test_replacement_requires_10_percent_more_on_both_fees() -> None:
    first = one(1, 0, tip=100)
    pool = filled(first)
    for tip, fee in ((100, 1_100), (109, 1_100), (110, 1_099)):
        with pytest.raises(
            MalformedError, match=r"^replacement transaction underpriced: raise both fees by at least 10 %"
        ):
            pool.add(*one(1, 0, tip=tip, fee=fee))
    better = one(1, 0, tip=110, fee=1_100)
    pool.add(*better)
    assert pool.best(7) == [better[1]]
    assert (len(pool), first[0].hash in pool, pool.get(better[0].hash)) == (1, False, better[1])
    with pytest.raises(DuplicateTransactionError):
        pool.add(*better)


def test_per_account_limit_prefers_lower_nonces() -> None:
    pool = filled(*(one(1, nonce) for nonce in range(1, ACCOUNT_MOST + 1)))
    with pytest.raises(MalformedError, match=r"^nonce too high: .* too far ahead"):
        pool.add(*one(1, AHEAD_MOST + 1))
    pool.add(*one(1, 0))
    assert len(pool.best(7)) == ACCOUNT_MOST
    with pytest.raises(MalformedError, match="already has 64 pending"):
        pool.add(*one(1, ACCOUNT_MOST))
    assert pool.next_nonce(account(1), 0) == ACCOUNT_MOST


def test_stale_or_unfunded_transactions_are_rejected_and_pruned() -> None:
    pool = filled(one(1, 0), one(1, 1), one(2, 0))
    with pytest.raises(MalformedError, match=r"^insufficient funds for gas \* price \+ value: balance 0, tx cost"):
        _poor().add(*one(1, 0))
    pool.settle({account(1): (1, COINS), account(2): (0, 20_999)})
    assert pool.best(7) == [one(1, 1)[1]]
    assert pool.senders == (account(1),)
    with pytest.raises(MalformedError, match=r"^nonce too low: next nonce 1, tx nonce 0"):
        pool.add(*one(1, 0))


def _poor() -> Mempool:
    pool = Mempool()
    pool.settle({account(1): (0, 0)})
    return pool


def test_transaction_waits_until_its_account_is_known() -> None:
    pool = filled(one(20, 3), rich=0)
    assert (pool.unknown, pool.best(7)) == ((account(20),), [])
    pool.learn(account(20), 3, COINS)
    assert (pool.unknown, pool.best(7)) == ((), [one(20, 3)[1]])


def test_eviction_drops_unknown_accounts_then_lowest_tips(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(mempool, "MOST", 3)
    pool = filled(one(1, 0, tip=5), one(50, 0, tip=9), one(2, 0, tip=3), one(3, 0, tip=4))
    assert one(50, 0, tip=9)[0].hash not in pool
    pool.add(*one(4, 0, tip=7))
    assert pool.best(7) == [one(4, 0, tip=7)[1], one(1, 0, tip=5)[1], one(3, 0, tip=4)[1]]
    monkeypatch.setattr(mempool, "MOST_BYTES", 250)
    pool.add(*one(5, 0, tip=8))
    assert pool.best(7) == [one(5, 0, tip=8)[1], one(4, 0, tip=7)[1]]


def test_eviction_does_not_depend_on_remembered_standings(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(mempool, "MOST", 8)
    dice, usual, forgetful = random.Random(1), Mempool(), Mempool()
    for _ in range(2_000):
        sender, nonce, tip, choice = dice.randrange(12), dice.randrange(4), dice.randrange(9), dice.random()
        forgetful._standings.clear()
        for pool in (usual, forgetful):
            if choice < 0.05:
                pool.settle({account(number): (nonce, COINS) for number in range(sender)})
            elif choice < 0.2:
                pool.learn(account(sender), 0, COINS)
            else:
                with suppress(MalformedError, DuplicateTransactionError):
                    pool.add(*one(sender, nonce, tip))
        assert usual.split() == forgetful.split()


def test_transactions_of_an_orphaned_block_are_pending_again():
    calls = [one(1, nonce) for nonce in range(5)]
    pool = filled(*calls)

    def follow(nonce):
        return pool.settle(dict.fromkeys(pool.watched, (nonce, COINS)))

    assert (follow(5), len(pool)) == (0, 0)
    assert follow(3) == 2
    assert pool.best(7) == [data for _, data in calls[3:]]
    assert (follow(3), len(pool)) == (0, 2)
    assert (follow(5), follow(0)) == (0, 5)
    assert pool.best(7) == [data for _, data in calls]


def test_orphaned_transaction_does_not_displace_its_replacement():
    pool = filled(one(1, 0))
    pool.settle({account(1): (1, COINS)})
    pool.settle({})
    pool.add(*(better := one(1, 0, tip=9, fee=2_000)))
    pool.settle({account(1): (0, COINS)})
    assert (pool.best(7), len(pool)) == ([better[1]], 1)


@pytest.mark.parametrize("sent", [one(1, 0), one(1, 0, size=7)], ids=["the same", "another"])
def test_sender_replaces_an_orphaned_transaction_at_the_same_fee(sent):
    pool = filled(one(1, 0))
    for nonce in (1, 0):
        pool.settle({account(1): (nonce, COINS)})
    pool.add(*sent)
    assert (pool.best(7), len(pool)) == ([sent[1]], 1)
    with pytest.raises(DuplicateTransactionError):
        pool.add(*sent)
    with pytest.raises(MalformedError, match="underpriced"):
        pool.add(*one(1, 0, size=8))


def test_included_transactions_are_forgotten_after_some_heads():
    pool = filled(one(1, 0))
    for _ in range(mempool.REMEMBERED_HEADS):
        pool.settle({account(1): (1, COINS)})
        assert pool.watched == {account(1)}
    pool.settle({account(1): (1, COINS)})
    assert pool.watched == set()
