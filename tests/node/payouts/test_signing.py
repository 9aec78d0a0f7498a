"""Batches, orders and wallet files are signed by one procedure, which follows the vote and the signers on TRON."""

import json
import random
from contextlib import asynccontextmanager
from dataclasses import replace
from functools import partial
from itertools import combinations
from pathlib import Path
from types import SimpleNamespace

import pytest
import trio

from consensus.records import pack
from node.accounts.account_names import account_names, store_owners
from node.alerts.passed_files import read_passed
from node.control.server import ControlServer
from node.ethereum.secp256k1 import address_of, sign_digest
from node.exits import NO, UNAVAILABLE
from node.home.peer_names import PeerNames
from node.payouts.batches.batch import SIGNING, Approval, read_batch
from node.payouts.batches.batch_api import BatchApi
from node.payouts.batches.disburse import PayoutSender
from node.payouts.batches.inbox import BatchInbox
from node.payouts.batches.preflight import BatchChecker
from node.payouts.multisig.signing_rule import SigningRule, permission_for
from node.payouts.multisig.treasury import accepted_signers, multisig_permissions
from node.payouts.multisig.treasury_api import TreasuryApi
from node.runtime.log import EventLog
from node.tron.addresses import format_address
from node.tron.transactions import ContractCall, TronPermission, TrxTransfer, draft, txid
from node.wallet.vault import Secrets, seal_vault
from tests.node.payouts.commands import typed
from tests.node.payouts.payer import NETWORK, PEOPLE, SIGNERS, FixedPayroll, paying, wall_clock
from tests.node.payouts.payout_homes import home_with_payouts
from tests.node.payouts.treasury_signers import close_period, signers_of

KEYS = [*SIGNERS, b"\x44" * 32]
ANN, BOB, CAROL, DAVE = ACCOUNTS = [*map(address_of, KEYS)]
PAYROLL = FixedPayroll(people=PEOPLE[:2])


@pytest.fixture(autouse=True)
def in_tmp(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)


@asynccontextmanager
async def club(monkeypatch):
    """Yield four nodes that share one daemon's calls. The first three are the signers until `elected` is changed."""
    monkeypatch.setattr(
        "node.payouts.batches.batch_files.joined_network", lambda _home: SimpleNamespace(network=NETWORK)
    )
    async with paying(Path("tron").absolute()) as stage, trio.open_nursery() as nursery:
        monkeypatch.setattr("node.payouts.batches.batch_files.current_payouts", lambda _terms: stage.payouts)
        elected, homes, outbox = ACCOUNTS[:3], {}, stage.faucet.outbox

        async def vote():
            return elected

        accepted = partial(accepted_signers, stage.tron, stage.payouts.treasury, vote)
        for key in KEYS:
            home = homes[address_of(key)] = home_with_payouts(Path(key[:1].hex()).absolute(), stage.payouts)
            home.vault.write_bytes(seal_vault(replace(Secrets.generate(), account_key=key), None))
            store_owners(home.payrolls, {"own": [], "nodes": {BOB.hex(): ["b0" * 32]}, "pools": {}})
            PeerNames(home.names).set("b0" * 32, "Bob")
            control, names = ControlServer(home.path, EventLog("error")), partial(account_names, home)
            checker = BatchChecker(stage.payouts, stage.tron, wall_clock)
            sender = PayoutSender(stage.payouts, outbox, home.payrolls, vote, EventLog("error"), checker, names)
            BatchApi(NETWORK, stage.preparing(PAYROLL), sender, accepted).register(control)
            TreasuryApi(stage.payouts, stage.tron, outbox, vote, names).register(control)
            await nursery.start(control.serve)
        yield SimpleNamespace(stage=stage, homes=homes, elected=elected, accepted=accepted)
        nursery.cancel_scope.cancel()


async def write(name, stage, operation, *keys):
    newest = await stage.tron.newest()
    raw = draft(operation, newest.ref, newest.time, max(newest.time, wall_clock()) + 3_600_000)
    signatures = [sign_digest(key, txid(raw)).hex() for key in keys]
    Path(name).write_text(json.dumps({"raw_data_hex": raw.hex(), "signature": signatures}))


def signatures_in(name):
    return len(json.loads(Path(name).read_text())["signature"])


@pytest.mark.component
async def test_unelected_change_of_signers_is_refused_except_in_an_emergency(monkeypatch):
    async with club(monkeypatch) as people:
        stage, ann, carol = people.stage, people.homes[ANN], people.homes[CAROL]
        treasury = stage.payouts.treasury
        elected = multisig_permissions(treasury, people.elected)
        alone = elected._replace(actives=(elected.actives[0]._replace(threshold=1),))
        for change in (alone, multisig_permissions(treasury, [ANN, CAROL, DAVE])):
            await write("change.json", stage, change)
            code, shown = await typed(ann, "wallet", "sign", "change.json", "--yes")
            assert (code, signatures_in("change.json")) == (NO, 0)
            assert "have not voted for this change" in shown
            assert f"Bob ({format_address(BOB)})" in shown
            assert (
                "Do not sign it: the members have not voted" in (await typed(ann, "wallet", "read", "change.json"))[1]
            )
        for home in (ann, carol):
            assert (await typed(home, "wallet", "sign", "change.json", "--yes", "--emergency"))[0] == 0
        assert [len(note["signers"]) for note in read_passed(carol).values()] == [2]
        assert (await typed(ann, "wallet", "send", "change.json"))[0] == NO
        assert await people.accepted() == (ANN, BOB, CAROL)
        assert (await typed(ann, "wallet", "send", "change.json", "--emergency"))[0] == 0
        assert await people.accepted() == (ANN, CAROL)


@pytest.mark.component
async def test_wallet_file_drops_what_tron_would_reject_and_can_be_signed_offline(monkeypatch, tmp_path):
    async with club(monkeypatch) as people:
        stage, ann = people.stage, people.homes[ANN]
        transfer = TrxTransfer(stage.payouts.treasury, PEOPLE[0], 5_000_000)
        await write("trx.json", stage, transfer, KEYS[3], KEYS[1])
        code, shown = await typed(ann, "wallet", "send", "trx.json")
        assert (code, "has 1 of the 2 signatures" in shown) == (UNAVAILABLE, True)
        assert (await typed(people.homes[DAVE], "wallet", "sign", "trx.json", "--yes"))[0] == NO

        offline = home_with_payouts(tmp_path / "offline", stage.payouts)
        offline.vault.write_bytes(ann.vault.read_bytes())
        code, shown = await typed(offline, "wallet", "sign", "trx.json", "--yes")
        assert (code, signatures_in("trx.json")) == (0, 3)
        assert "not compared with the members' vote or with the signers on TRON" in shown
        assert (await typed(ann, "wallet", "send", "trx.json"))[0] == 0, "the stranger's signature is not sent"
        assert (await stage.tron.account(PEOPLE[0])).sun == transfer.sun

        await write("again.json", stage, transfer._replace(sun=1), KEYS[3])
        code, shown = await typed(ann, "wallet", "sign", "again.json", "--yes")
        assert (code, signatures_in("again.json"), "A signature does not count" in shown) == (0, 1, True)


@pytest.mark.component
async def test_batch_goes_on_after_one_of_its_signers_is_voted_out(monkeypatch):
    async with club(monkeypatch) as people:
        stage, homes = people.stage, people.homes
        file = stage.signed(await stage.prepare(PAYROLL), KEYS[0], KEYS[1])
        Path("0.batch").write_bytes(pack(file))
        inbox = BatchInbox(homes[ANN].inbox, NETWORK, stage.payouts, people.accepted, wall_clock)
        await inbox.take(file)
        people.elected[:] = [ANN, CAROL, DAVE]
        (kept,) = await inbox.batches()
        received = await BatchInbox(homes[CAROL].inbox, NETWORK, stage.payouts, people.accepted, wall_clock).take(file)
        assert kept.file.approvals == received.file.approvals == file.approvals[:1]

        code, shown = await typed(homes[ANN], "payout", "send", "0.batch")
        assert (code, "has 1 of the 2 signatures" in shown, "Bob (" in shown) == (NO, True, True)
        code, shown = await typed(homes[BOB], "payout", "sign", "0.batch", "--yes")
        assert (code, "was voted out" in shown) == (NO, True)
        code, shown = await typed(homes[DAVE], "payout", "sign", "0.batch", "--yes")
        assert (code, "does not accept that key yet" in shown) == (NO, True)
        assert (await typed(homes[CAROL], "payout", "sign", "0.batch", "--yes"))[0] == 0
        assert {one.signer for one in read_batch(Path("0.batch").read_bytes()).approvals} == {ANN, CAROL}

        # Release 0.6.0 lets Dave sign too early. In any order of the three, the two that TRON accepts are sent.
        early = stage.signed(file.batch, KEYS[3], KEYS[0], KEYS[2])
        sender = PayoutSender(
            stage.payouts,
            stage.faucet.outbox,
            homes[ANN].payrolls,
            partial(trio.to_thread.run_sync, people.elected.copy),
            EventLog("error"),
            BatchChecker(stage.payouts, stage.tron, wall_clock),
        )
        assert {result.sent.state.name for result in await sender.send(early)} == {"SOLID"}


@pytest.mark.component
async def test_order_drops_the_signature_of_a_stranger(tmp_path, capfd):
    async with paying(tmp_path / "tron") as stage:
        async with signers_of(stage, stage.payouts, await close_period(stage), capfd) as signers:
            await signers.run(0, "move", "taxes", "10", "--to", format_address(PEOPLE[3]))
            order = json.loads(Path("move.order").read_text())
            for transaction in order["transactions"]:
                transaction["signature"] = [
                    sign_digest(KEYS[3], txid(bytes.fromhex(transaction["raw_data_hex"]))).hex()
                ]
            Path("move.order").write_text(json.dumps(order))
            assert (await signers.run(0, "sign", "move.order", "--yes"))["signatures"] == 1
            assert "has 1 of the 2 signatures" in await signers.refusal(2, "send", "move.order")
            await signers.run(1, "sign", "move.order", "--yes")
            assert (await signers.run(2, "send", "move.order", "--yes"))["sent"] == len(order["transactions"])


def test_permission_that_does_not_exist_or_allow_the_operation_accepts_nobody():
    wanted = multisig_permissions(PEOPLE[0], ACCOUNTS[:3])
    account = SimpleNamespace(owner_permission=wanted.owner_permission, actives=wanted.actives)
    assert permission_for(account, PEOPLE[0], SIGNING, ContractCall) == wanted.actives[0]
    for number, kind in ((SIGNING, TrxTransfer), (1, ContractCall), (3, ContractCall)):
        assert not SigningRule(permission_for(account, PEOPLE[0], number, kind)).accepts(ANN)


@pytest.mark.parametrize("seed", range(5))
def test_selected_signatures_are_exactly_those_that_tron_and_the_vote_accept(seed):
    rng = random.Random(seed)
    for _ in range(200):
        keys = tuple((account, rng.randint(1, 3)) for account in rng.sample(PEOPLE[:6], 3))
        elected = rng.choice([None, rng.sample(PEOPLE[:6], 3)])
        rule = SigningRule(TronPermission("", rng.randint(1, 5), keys), elected)
        signers = rng.choices(PEOPLE[:6], k=rng.randint(0, 7))

        def is_valid(chosen, keys=keys, elected=elected, rule=rule):
            """Apply java-tron's rule: no repeated key, no foreign key, and enough weight."""
            weights = dict(keys)
            is_clean = len({*chosen}) == len(chosen) and {*chosen} <= weights.keys() & {*(elected or weights)}
            return is_clean and sum(map(weights.get, chosen)) >= rule.permission.threshold

        selected = rule.select([Approval(signer, ()) for signer in signers])
        if selected is None:
            assert not any(is_valid(chosen) for count in (1, 2, 3) for chosen in combinations(signers, count))
        else:
            assert is_valid([approval.signer for approval in selected])
