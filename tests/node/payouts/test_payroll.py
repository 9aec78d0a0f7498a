"""A payroll has one encoding, determined by the chain, the income and the previous period. A comparison of two payrolls
reports their first difference.
"""

from dataclasses import replace
from random import Random

import cbor2
import pytest
from blake3 import blake3

from consensus.encoding import MalformedError
from consensus.ids import Address, Digest, Millis, Network
from consensus.merkle import included, leaf, prove
from consensus.records import pack, unpack
from consensus.rewards.revenue import PAYABLE_MIN, USDT
from node.payouts.books.received import PaymentsSeen
from node.payouts.payrolls.payroll import (
    Entitlement,
    Payroll,
    PeriodSpan,
    Snapshot,
    calculate_payroll,
    first_difference,
    largest_holders,
    payroll_hash,
    read_payroll,
    root_of,
)
from tests.vectors.payroll import GONE, LUCID, NETWORK, POOR, RECEIVED, RICH, payrolls
from tests.vectors.stored import vector

SPAN = PeriodSpan(0, Millis(0), Millis(1))


def test_shares_of_two_periods_match_expected_values() -> None:
    first, later = payrolls()
    assert [(one.account, one.due, one.is_worker) for one in first.rows()] == [
        (POOR, 8 * USDT, True),
        (GONE, 4 * USDT, False),
        (RICH, 388 * USDT, False),
    ]
    assert first.entitlements() == [Entitlement(RICH, 388 * USDT, False)]
    assert later.entitlements() == [Entitlement(POOR, 11_200_000, False), Entitlement(RICH, 156_800_000, True)]
    assert later.close().books.rolled == {GONE: 4 * USDT}
    assert (later.vault, later.dust) == (560 * USDT, 1)


def test_golden_vectors_round_trip_and_decode_independently() -> None:
    stored = [bytes.fromhex(one) for one in vector("payroll_v1")["payrolls"]]
    assert [read_payroll(one) for one in stored] == payrolls()
    assert [pack(one) for one in payrolls()] == stored
    kept = bytes.fromhex(vector("payroll_v1")["received"])
    assert (unpack(PaymentsSeen, kept), pack(RECEIVED)) == (RECEIVED, kept)
    assert cbor2.loads(kept)["payments"] == [
        {"v": 1, "id": b"\3" * 32, "amount": 387 * USDT, "txid": b"\4" * 32, "at": 8_000}
    ]
    first, later = map(cbor2.loads, stored)
    assert later["before"] == blake3(stored[0]).digest()
    assert first["holdings"][:45] == POOR + (20 * LUCID).to_bytes(16, "big") + (8 * USDT).to_bytes(8, "big") + b"\x01"
    one, other = (
        blake3(b"\0" + who + due.to_bytes(8, "big") + worker).digest()
        for who, due, worker in ((POOR, 11_200_000, b"\0"), (RICH, 156_800_000, b"\1"))
    )
    assert later["root"] == blake3(b"\2" + (2).to_bytes(8, "big") + blake3(b"\1" + one + other).digest()).digest()


def random_inputs(seed: int, before: Payroll | None) -> tuple[Snapshot, int, Payroll | None]:
    lots = Random(seed)
    accounts = [Address(lots.randbytes(20)) for _ in range(lots.randrange(60))]
    balances = {one: lots.choice((0, lots.randrange(10**6), lots.randrange(10**24))) for one in accounts}
    workers = lots.sample(accounts, len(accounts) // 2)
    return Snapshot(seed, Digest(lots.randbytes(32)), balances, workers), lots.randrange(10**12), before


def test_amounts_add_up_and_input_order_does_not_change_the_encoding() -> None:
    before = None
    for seed in range(40):
        snapshot, income, before = random_inputs(seed, before)
        made = calculate_payroll(NETWORK, SPAN, snapshot, income, before)
        again = snapshot._replace(balances=dict(reversed(snapshot.balances.items())), workers=sorted(snapshot.workers))
        assert pack(calculate_payroll(NETWORK, SPAN, again, income, before)) == pack(made)
        assert read_payroll(pack(made)) == made
        rolled = 0 if before is None else sum(before.close().books.rolled.values())
        assert sum(one.due for one in made.rows()) + made.dust == made.distributable + rolled
        assert all(one.gross >= PAYABLE_MIN for one in made.entitlements())
        leaves = [
            leaf(one.account + one.gross.to_bytes(8, "big") + bytes([one.is_worker])) for one in made.entitlements()
        ]
        assert all(included(made.root, len(leaves), at, one, prove(leaves, at)) for at, one in enumerate(leaves))
        before = made


def test_dust_accounts_do_not_displace_larger_token_holders() -> None:
    balances = {Address(bytes([at]) * 20): amount for at, amount in enumerate((1, 7, 1, 900, 7, 1))}
    assert [one[0] for one in largest_holders(balances, 3)] == [3, 1, 4]
    assert largest_holders(balances, 6) == balances


def test_malformed_or_non_canonical_payroll_is_rejected() -> None:
    payroll, lots = payrolls()[1], Random(22)
    data, refused = pack(payroll), 0
    for _ in range(2_000):
        wrong = bytearray(data)
        at = lots.randrange(len(wrong))
        wrong[at : at + lots.randrange(3)] = lots.randbytes(lots.randrange(3))
        try:
            assert pack(read_payroll(bytes(wrong))) == wrong
        except MalformedError:
            refused += 1
    assert refused > 500
    rows = [payroll.holdings[at : at + 45] for at in range(0, len(payroll.holdings), 45)]
    for holdings in (
        rows[::-1],
        [*rows, rows[-1]],
        [*rows, bytes([9] * 20 + [0] * 25)],
        [rows[0][:-1] + b"\2", *rows[1:]],
        rows[1:],
    ):
        with pytest.raises(MalformedError, match="the payroll"):
            read_payroll(pack(replace(payroll, holdings=b"".join(holdings))))
    with pytest.raises(MalformedError, match="ends in the middle"):
        read_payroll(pack(replace(payroll, holdings=payroll.holdings[:-1])))


def test_first_difference_is_reported_in_readable_units() -> None:
    first, later = payrolls()
    assert first_difference(later, later) is None
    assert first_difference(later, replace(later, income=1)) == (
        "the income is 400.000000 USDT on this node, but 0.000001 USDT in the file"
    )
    other = replace(later, before=payroll_hash(later))
    assert first_difference(later, other) == (
        f"the hash of the previous payroll is {payroll_hash(first).hex()} on this node, "
        f"but {payroll_hash(later).hex()} in the file"
    )
    less = Snapshot(180, Digest(b"\x02" * 32), {RICH: 980 * LUCID, POOR: 20 * LUCID}, {RICH, POOR})
    changed = calculate_payroll(NETWORK, PeriodSpan(4, Millis(4_000), Millis(5_000)), less, 400 * USDT, first)
    assert first_difference(later, changed) == f"0x{POOR.hex()} is a worker: no on this node, but yes in the file"
    assert first_difference(later, replace(later, network=Network(bytes(32)))).startswith("the network is 0a0a")  # type: ignore[union-attr]
    gone = [one for one in later.rows() if one.account != GONE]
    bare = replace(
        later, holdings=b"".join([later.holdings[:45], later.holdings[90:]]), root=root_of(later.entitlements())
    )
    assert bare.rows() == gone
    assert first_difference(later, bare) == (
        f"0x{GONE.hex()} is due: 4.000000 USDT on this node, but 0.000000 USDT in the file"
    )
