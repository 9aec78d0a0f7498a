"""`payout setup`, `attest`, `sign` and `send` as they are typed: what they show, and that a refusal changes nothing."""

import os
import sys
from dataclasses import replace
from io import StringIO
from pathlib import Path
from typing import Any

import pytest
import trio

from consensus.records import pack
from node.cli import parser
from node.commands.confirming import describe_cost, explain_interruption
from node.control.server import ControlServer, Request
from node.exits import CheckFailedError, UnavailableError, UsageError
from node.home.data_directory import Home
from node.network_spec.membership import current_payouts, joined_network, load, network_of
from node.network_spec.network_file import TIMINGS, Carrier, Mode, stage_of, stages_of
from node.payouts.batches.batch import Approval, BatchFile, read_batch, transactions
from node.payouts.batches.batch_api import PayoutSetupApi
from node.payouts.batches.kyc import kyc_hash
from node.payouts.calls import REVIEW_BATCH, SEND_BATCH, SendBatchArguments, SendBatchResult
from node.testbed.devnet import create_nodes
from node.text.console import Console
from node.tron.addresses import format_address
from node.tron.transactions import TrxTransfer
from node.wallet.passphrases import unlock
from node.wallet.rotation import rotate
from node.wallet.signers import VaultSigner
from pipeline.clock import wall_ms
from tests.node.payouts.bank import ME, OTHER, PAYEE, SECRET, TRX, bank
from tests.node.payouts.batches import BATCH, BOB
from tests.node.payouts.commands import Keyboard

pytestmark = pytest.mark.component


async def test_person_is_asked_and_a_script_is_not(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.delenv("LUCID_PASSPHRASE_FILE", raising=False)
    ((home, _),) = create_nodes(tmp_path, 1, Carrier.LOOPBACK, TIMINGS[Mode.DEVNET])

    async def run(*words: str | Path, answer: str | None = None) -> tuple[int, str]:
        """Run a command as a script, or as a person who gives an answer."""
        monkeypatch.setattr(Console, "is_interactive", answer is not None)
        monkeypatch.setattr(sys, "stdin", StringIO() if answer is None else Keyboard(answer))
        args, said = parser().parse_args([*map(str, words)]), StringIO()
        args.passphrase_file = None
        return await trio.to_thread.run_sync(args.handler, args, home, Console(out=said, err=said)), said.getvalue()

    async with bank(tmp_path / "box") as on, trio.open_nursery() as nursery:
        control = ControlServer(home.path)
        PayoutSetupApi(on.tron, on.outbox, network_of(home), SECRET).register(control)
        await nursery.start(control.serve)
        await on.done(TrxTransfer(on.payouts.treasury, ME, 2 * TRX))
        revision = tmp_path / "2.network"
        setup = (
            *("payout", "found", "--usdt", format_address(on.payouts.usdt), "--out", revision),
            *("--signer", *map(format_address, (ME, PAYEE, OTHER))),
            *("--compliance", f"0x{unlock(home, None).address.hex()}"),
        )
        with pytest.raises(UsageError, match=r"100\.000 could be 100000 or 100"):
            await run(*setup, "--most-payment", "100.000")
        with pytest.raises(UnavailableError, match=rf"account has 2: send [\d.]+ TRX to {format_address(ME)}$"):
            await run(*setup)
        assert f"TRX to {format_address(ME)} first" in (await run(*setup, answer="n\nn\n"))[1]
        await on.done(TrxTransfer(on.payouts.treasury, ME, 1_998 * TRX))
        code, said = await run(*setup, answer="y\nn\n")
        assert (code, revision.exists(), (await on.tron.account(ME)).sun) == (1, False, 2_000 * TRX)
        for part in ("is taken as an account of this network", "limit per payment  100000 USDT", "It costs up to"):
            assert part in said
        assert said.index("40 USDT are shared") < said.index("Lucid 0.3.0 or later") < said.index("Create them?")
        for options, answer, version in (
            ((), "y\ny\n", 2),
            ((), "n\ny\n", 1),
            (("--payroll", "2"), None, 2),
            (("--yes",), "", 1),
            ((), None, 1),
        ):
            revision.unlink(missing_ok=True)
            assert (await run(*setup, *options, answer=answer))[0] == 0
            terms = load(revision)[1]
            assert (stage_of(terms, 0).payroll_version, len(stages_of(terms))) == (version, version)
        nursery.cancel_scope.cancel()

    home.network.write_bytes(revision.read_bytes())
    batch, people = write_batch(home, tmp_path), tmp_path / "people.csv"
    bob, attest = format_address(BOB), ("payout", "attest", batch, "--approved", people)
    await run("payout", "attest", batch, "--template", people)
    assert people.read_text() == f"account,reference,status,member\n{bob},,,\n"
    with pytest.raises(UsageError, match="has not been filled in"):
        await run(*attest)
    people.write_text(f"account,reference,status\n{bob},passport 7,\n")
    assert "is not approved (line 2 has no status)" in (await run(*attest))[1]
    people.write_text(f"{bob},REJECTED")
    with pytest.raises(UsageError, match="account,reference,status"):
        await run(*attest)
    people.write_text(f"{bob},passport 7")
    code, said = await run(*attest, answer="n\n")
    assert (code, f"{bob}  passport 7\n" in said) == (1, True)
    assert [payment.attestation for payment in read_batch(batch.read_bytes()).batch.payments] == [None] * 3
    assert "Attested 1 payment in" in (await run(*attest))[1]
    (on_chain,) = [one.attestation.kyc for one in read_batch(batch.read_bytes()).batch.payments if one.attestation]
    guessed = kyc_hash(network_of(home), BOB, "passport 7")
    assert on_chain != guessed
    rotate(home.vault, None, account=True)
    for reference, given, code in (
        ("passport 7", on_chain, 0),
        ("passport 8", on_chain, 1),
        ("passport 7", guessed, 0),
    ):
        assert (await run("payout", "check-kyc", bob, reference, given.hex()))[0] == code

    async def quote(request: Request[SendBatchArguments]) -> SendBatchResult:
        os.close(request.take_fd())
        sent.extend([] if request.args.get("look") else [request.args])
        return {"month": 3, "transactions": [], "sun": 42 * TRX, "worst_sun": 99 * TRX}

    other_key = VaultSigner(b"\x23" * 32)
    other = other_key.address
    signers, sent = [other], []

    async def review(request: Request[Any]) -> Any:
        os.close(request.take_fd())
        return {"waiting": [], "signers": [signer.hex() for signer in signers]}

    async with trio.open_nursery() as nursery:
        control = ControlServer(home.path)
        control.register(SEND_BATCH, quote)
        control.register(REVIEW_BATCH, review)
        await nursery.start(control.serve)
        with pytest.raises(CheckFailedError, match="is not one of the three signers"):
            await run("payout", "sign", batch, "--yes")
        signers.append(unlock(home, None).address)
        assert (await run("payout", "sign", batch, answer="n\n"))[0] == 1
        assert not read_batch(batch.read_bytes()).approvals
        assert f"from {format_address(other)}, with" in (await run("payout", "sign", batch, "--yes"))[1]
        assert [approval.signer for approval in read_batch(batch.read_bytes()).approvals] == signers[1:]
        code, said = await run("payout", "send", batch, answer="\n")

        first = read_batch(batch.read_bytes())
        rival = replace(first.batch, made=first.batch.made + 1)
        orders = transactions(first.network, current_payouts(joined_network(home)), rival)
        approval = Approval(other, tuple(other_key.sign(order.raw) for order in orders))
        signed_once = pack(BatchFile(first.network, rival, (approval,)))
        for words, answer, sends in (
            (["--yes"], None, 0),
            ([], "y\nn\n", 0),
            ([], "y\ny\n", 1),
            (["--yes", "--send"], None, 2),
        ):
            batch.write_bytes(signed_once)
            assert (
                "signed another batch with some of these"
                in (await run("payout", "sign", batch, *words, answer=answer))[1]
            )
            assert len(sent) == sends
        nursery.cancel_scope.cancel()
    assert code == 1
    for part in ("3 payments totalling 114 USDT", "burns up to 42 of", "up to 99 if", "Nothing was sent"):
        assert part in said


def write_batch(home: Home, folder: Path) -> Path:
    payouts = current_payouts(joined_network(home))
    assert payouts is not None
    file = folder / "3.batch"
    file.write_bytes(
        pack(
            BatchFile(
                network_of(home),
                replace(BATCH, made=(now := wall_ms()), expires=now + 3_600_000, routers=payouts.batch_tag),
                (),
            )
        )
    )
    return file


def test_interruption_while_sending_says_that_money_may_have_moved() -> None:
    with pytest.raises(UnavailableError, match="may have been sent: repeat it"), explain_interruption("repeat it"):
        raise KeyboardInterrupt


def test_cost_warns_only_of_a_shortfall_and_states_it_exactly() -> None:
    assert [*describe_cost(5 * TRX, 5 * TRX, "T1")] == ["It costs up to 5 TRX; this node has 5."]
    assert [*describe_cost(5 * TRX, 5 * TRX - 1, "T1")] == [
        "It costs up to 5 TRX; this node has 4.999999.",
        "Warning: this node has too little TRX. Send 0.000001 TRX to T1 first.",
    ]
