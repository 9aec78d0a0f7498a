"""`payout` and `status` while payments wait for signatures."""

import os
import time
from dataclasses import replace
from pathlib import Path

import pytest

from consensus.ids import Millis
from consensus.records import pack
from node.home.data_directory import Home
from node.payouts.batches.batch import BatchFile
from node.payouts.batches.inbox import BatchStep, mark_paid, next_batch
from node.payouts.batches.send_problems import SHOWN_S, note_problem
from tests.node.command_line import Typed
from tests.node.payouts.batches import BATCH, NETWORK, SIGNERS, approved

pytestmark = pytest.mark.component


def test_status_lists_periods_whose_newest_batch_needs_signatures(home: Path, typed: Typed) -> None:
    assert typed("status")[1]["payouts_unsigned"] == []
    for command in ("sign", "send", "attest"):
        code, _, said = typed("payout", command, *(["--approved", "none"] if command == "attest" else []))
        assert code == 2
        assert "no batch is waiting" in said
    now = Millis(time.time_ns() // 1_000_000)
    once, twice = ([approved(BATCH, key) for key in SIGNERS[:count]] for count in (1, 2))
    for name, period, made, lasts, approvals in (
        ("old", 3, now - 9, 1_000_000, ()),
        ("signed", 3, now + 1, 1_000_000, twice),
        ("waits", 4, now, 1_000_000, once),
        ("unseen", 6, now, 1_000_000, ()),
        ("over", 5, now - 9, 1, ()),
    ):
        batch = replace(BATCH, month=period, made=Millis(made), expires=Millis(made + lasts))
        if name == "unseen":  # only a node operator's payment, without KYC attestation
            batch = replace(batch, payments=batch.payments[1:2])
        path = Home(home).inbox / f"{name}.batch"
        path.parent.mkdir(parents=True, exist_ok=True)
        path.write_bytes(pack(BatchFile(NETWORK, batch, tuple(sorted(approvals, key=lambda one: one.signer)))))
    status = typed("status")[1]
    assert (status["payouts_unsigned"], status["payouts_unattested"]) == ([4], [6])

    def chosen(step: BatchStep) -> str:
        return next_batch(Home(home).inbox, step, now).path.stem

    assert [*map(chosen, BatchStep)] == ["unseen", "waits", "signed"], "each command takes the batch that needs it"
    assert mark_paid(Home(home).inbox, lambda period, _: period == 3) == {3}
    assert chosen(BatchStep.SEND) != "signed"


def test_status_shows_why_a_period_is_not_being_paid_for_a_day(home: Path, typed: Typed) -> None:
    folder = Home(home).payrolls
    for period in (3, 4):
        note_problem(folder, period, "TRON rejects transactions of this batch")
    os.utime(folder / "3.problem", (0, time.time() - SHOWN_S - 1))
    assert typed("status")[1]["payout_problems"] == [{"month": 4, "problem": "TRON rejects transactions of this batch"}]
    note_problem(folder, 4, "")
    assert typed("status")[1]["payout_problems"] == []
