"""Payout stages: what a network file may contain, which revisions a node accepts, and what it does with late ones."""

from dataclasses import replace
from pathlib import Path

import pytest

from consensus.encoding import MalformedError
from consensus.ids import Millis
from consensus.records import pack
from consensus.rewards.revenue import USDT
from node.exits import CheckFailedError, UsageError
from node.network_spec.network_file import (
    NetworkTerms,
    in_force,
    payouts_of,
    period_start,
    seal_terms,
    stage_of,
    stages_of,
    write_file,
)
from node.network_spec.stage_revisions import check_keeps_stages, choose_period, describe_spans, ledger_spans
from node.network_spec.stages import STAGES_MAX, PayoutStage
from node.payouts.batches.batch import transactions
from node.payouts.stages.stage_change import OUTDATED, apply_stages, read_applied
from tests.node.network_spec.networks import (
    AUTHOR,
    FIRST,
    GENESIS,
    MIGRATED,
    PAYOUTS,
    REAL,
    WHOLE,
    B,
    read,
    stage,
    staged,
)
from tests.node.payouts.batches import BATCH
from tests.vectors.stored import vector


def test_stages_survive_the_file_and_tell_each_period_its_rules() -> None:
    terms = read(write_file(seal_terms(WHOLE, AUTHOR), []))
    assert terms == WHOLE
    assert [stage_of(terms, period).payroll_version for period in (3, 6, 7, 9)] == [1, 1, 2, 2]
    opens = period_start(terms, 9)
    assert payouts_of(in_force(terms, Millis(0))) == payouts_of(in_force(terms, Millis(opens - 1))) == MIGRATED
    assert payouts_of(in_force(terms, opens)) == REAL
    test, real = describe_spans(ledger_spans(terms))
    assert test.startswith("periods 3 to 8: test money")
    assert "from period 9" in real
    assert "real USDT, on another TRON chain" in real
    assert list(describe_spans(ledger_spans(FIRST))) == []


def test_stored_file_with_stages_is_read_and_encoded_alike() -> None:
    stored = vector("network_v3")
    terms = read(stored["text"])
    assert pack(terms).hex() == stored["body"]
    assert [one.period for one in stages_of(terms)] == [3, 5, 7, 8, 9]


@pytest.mark.parametrize(
    ("stages", "rule"),
    [
        ([stage(5)], "changes nothing"),
        ([stage(2, fee=6)], "before the previous one"),
        ([stage(5, fee=6, signed=period_start(FIRST, 5))], "after the one in which it is signed"),
        ([stage(5, fee=6), stage(6, MIGRATED)], "earlier payroll version"),
        ([stage(5, reference_fee=USDT - 1)], "at least 1 USDT"),
        ([stage(5, fee=11)], "breaks its limit"),
        ([stage(5, fee=6, postpones=True)], "never set"),
        ([stage(5, replace(MIGRATED, former_routers=()))], "list all former routers"),
        ([stage(5, replace(MIGRATED, treasury=B[9]))], "keep the treasury"),
        ([stage(5, replace(MIGRATED, first_month=5))], "keep the treasury"),
        ([stage(5, replace(MIGRATED, router=PAYOUTS.router))], "same account"),
        ([stage(5, MIGRATED), stage(6, replace(MIGRATED, router=B[8], kyc_router=B[9]))], "only once"),
        ([stage(9, replace(REAL, books=0))], "keep the treasury"),
        ([stage(9, replace(REAL, first_month=3))], "start empty"),
        ([stage(9, replace(REAL, treasury=PAYOUTS.treasury))], "own treasury"),
        ([stage(9, replace(REAL, tron=PAYOUTS.tron, usdt=PAYOUTS.usdt))], "another TRON chain or token"),
        ([stage(9, REAL), stage(10, replace(MIGRATED, treasury=B[9], books=2, first_month=10))], "pays real USDT"),
        ([stage(5 + at, fee=1 + at % 2) for at in range(STAGES_MAX + 1)], "16 at most"),
    ],
)
def test_invalid_stage_is_refused(stages: list[PayoutStage], rule: str) -> None:
    with pytest.raises(MalformedError, match=rule):
        seal_terms(staged(*stages), AUTHOR)


def test_revision_may_only_append_stages() -> None:
    held = staged(stage(7, fee=6))
    check_keeps_stages(held, staged(stage(7, fee=6), stage(9, REAL, 6)), "file")
    others = FIRST, staged(stage(8, fee=6)), staged(stage(7, fee=5)), replace(held, payouts=REAL)
    for other in (*others, NetworkTerms(GENESIS, 9, Millis(9), ())):
        with pytest.raises(UsageError, match="nothing was changed"):
            check_keeps_stages(held, other, "file")


def test_default_period_leaves_time_to_install_and_a_given_one_must_be_near() -> None:
    early, late = period_start(FIRST, 5), Millis(period_start(FIRST, 6) - 1)
    assert [choose_period(terms, None, now) for terms, now in ((FIRST, early), (FIRST, late))] == [6, 7]
    assert (choose_period(WHOLE, None, early), choose_period(FIRST, 29, late)) == (9, 29)
    for wanted, problem in ((5, "too early"), (30, "too far away")):
        with pytest.raises(UsageError, match=problem):
            choose_period(FIRST, wanted, late)


def test_batch_is_valid_for_one_pair_of_routers() -> None:
    for made in (PAYOUTS, MIGRATED, REAL):
        batch = replace(BATCH, routers=made.batch_tag)
        assert transactions(FIRST.network, made, batch)
        for other in {PAYOUTS, MIGRATED, REAL} - {made}:
            with pytest.raises(CheckFailedError, match="other routers"):
                transactions(FIRST.network, other, batch)


def fill(folder: Path) -> set[str]:
    names = {"3.payroll", "4.payroll", "6.taken", "7.payroll", "10.payroll", "3-99.batch", "received"}
    for name in names:
        (folder / name).write_text(name)
    return names


def kept(folder: Path) -> set[str]:
    return {entry.name for entry in folder.iterdir()} - {OUTDATED, "stages"}


@pytest.mark.parametrize(
    ("late", "outdated"),
    [
        (stage(7, fee=6), {"7.payroll", "10.payroll"}),
        (stage(5, MIGRATED), {"4.payroll", "6.taken", "7.payroll", "10.payroll", "3-99.batch", "received"}),
        (stage(9, REAL), None),
    ],
)
def test_late_stage_moves_aside_what_it_outdates_once(
    late: PayoutStage, outdated: set[str] | None, tmp_path: Path
) -> None:
    names = fill(tmp_path)
    outdated = outdated or names
    now = period_start(FIRST, 11)
    assert apply_stages(tmp_path, FIRST, now) == FIRST
    assert apply_stages(tmp_path, staged(late), now) == staged(late)
    assert kept(tmp_path) == names - outdated
    assert {entry.name for entry in tmp_path.glob(f"{OUTDATED}/*/*")} == outdated
    assert read_applied(tmp_path).routers_since == (now if late.payouts == MIGRATED else 0)
    fill(tmp_path)
    apply_stages(tmp_path, staged(late), Millis(now + 1))
    assert kept(tmp_path) == names


def test_books_open_on_time_and_stay_open_when_the_clock_goes_back(tmp_path: Path) -> None:
    names = fill(tmp_path)
    terms = staged(stage(9, REAL))
    before, after = period_start(terms, 8), period_start(terms, 9)
    assert (payouts_of(apply_stages(tmp_path, terms, before)), kept(tmp_path)) == (PAYOUTS, names)
    assert (payouts_of(apply_stages(tmp_path, terms, after)), kept(tmp_path)) == (REAL, set())
    assert payouts_of(apply_stages(tmp_path, terms, before)) == REAL

    apply_stages(tmp_path, FIRST, after)  # someone has restored the old file, and the node calculates with test money
    fill(tmp_path)
    apply_stages(tmp_path, terms, Millis(after + 1))
    assert kept(tmp_path) == set()


def test_postponed_fee_never_applied(tmp_path: Path) -> None:
    missed = stage(4, fee=3), stage(6, fee=6), stage(7, MIGRATED, 6)
    terms = staged(*missed, stage(10, MIGRATED, 6, postpones=True))
    seal_terms(terms, AUTHOR)
    assert [stage_of(terms, period).reference_fee // USDT for period in (3, 4, 6, 9, 10)] == [0, 3, 3, 3, 6]
    again = staged(*terms.stages, stage(12, MIGRATED, 6, postpones=True))
    assert [stage_of(again, period).reference_fee // USDT for period in (6, 11, 12)] == [3, 3, 6]

    apply_stages(tmp_path, staged(*missed), Millis(1))
    names = fill(tmp_path)
    apply_stages(tmp_path, terms, Millis(2))
    assert names - kept(tmp_path) == {"6.taken", "7.payroll", "10.payroll"}
