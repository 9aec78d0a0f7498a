"""Every state of a process among several people that is not final is shown to someone, and alerts whoever can act."""

import os
import shlex
from dataclasses import replace
from itertools import product

import pytest

from consensus.ids import Millis
from consensus.records import pack
from consensus.rewards.revenue import USDT
from consensus.time_units import DAY_MS, HOUR_MS
from node.alerts.passed_files import REVISION, UPGRADE, note_passed
from node.alerts.rules import evaluate_rules
from node.chain.voting.governance import ProposalState
from node.cli import parser
from node.ethereum.secp256k1 import address_of
from node.health.key_stakes import key_stakes
from node.health.waiting.calls import WaitingCode
from node.health.waiting.listing import finding_of, waiting_list
from node.health.waiting.network import endorsement_items, pool_items, proposal_items, revision_items
from node.network_spec.membership import joined_network
from node.network_spec.network_file import Adoption, with_adoptions
from node.network_spec.timeline import era_start
from node.payouts.batches.batch import BatchFile, with_attestations
from node.payouts.batches.send_problems import note_problem
from node.payouts.multisig.treasury_view import store_view
from node.payouts.payrolls.due_file import store_due
from node.tron.addresses import format_address
from node.wallet.vault import Secrets, seal_vault
from node.web.pages.overview import Diagnoses, overview
from pipeline.clock import wall_ms
from tests.node.payouts.batches import BATCH, KEYS, NETWORK, PAYOUTS, SIGNERS, approved, kyc_attestation
from tests.node.payouts.commands import typed
from tests.node.payouts.payout_homes import home_with_payouts
from tests.node.web.rendering import render

ACCOUNTS = dict(
    zip(("ann", "bob", "carol", "officer", "dave"), map(address_of, (*SIGNERS, KEYS[6], KEYS[0])), strict=True)
)
ADDRESSES = {member: format_address(account) for member, account in ACCOUNTS.items()}
PARSER = parser()
SIGNING = ["ann", "bob", "carol"]
NO_MONEY = {"usdt": 0, "sun": 0, "due": 0, "carried": 0, "minimum": 120 * USDT, "reference_fee": 6 * USDT}


def view_of(member, elected=SIGNING, own=(), **on_tron):
    tron = {
        "checked": wall_ms(),
        "signers": [ADDRESSES[signer] for signer in SIGNING],
        "pauser": ADDRESSES["ann"],
        "is_paused": False,
        "change_due": None,
        "usdt": 0,
        "sun": 0,
        "own": [{"account": ADDRESSES[member], "to": None} | NO_MONEY | dict(own)],
    }
    return {
        "treasury": format_address(PAYOUTS.treasury),
        "accounts": [ADDRESSES[member]],
        "elected": [ADDRESSES[signer] for signer in elected],
        "compliance": ADDRESSES["officer"],
        "tron": tron | on_tron,
        "problem": None,
    }


def due(home, *, on_hold=False):
    store_due(home.payrolls, [{"period": 3, "payments": 1, "usdt": 40, "on_hold": on_hold, "checked": wall_ms()}])


def batch(home, *signers, is_attested=True, lasts_ms=HOUR_MS):
    due(home)
    payment = BATCH.payments[1]
    made = replace(BATCH, payments=(payment,), made=wall_ms(), expires=wall_ms() + lasts_ms)
    if is_attested:
        made = with_attestations(made, {payment.account: kyc_attestation(made, payment)})
    home.inbox.mkdir()
    approvals = tuple(approved(made, SIGNERS[SIGNING.index(signer)]) for signer in signers)
    (home.inbox / "3.batch").write_bytes(pack(BatchFile(NETWORK, made, approvals)))


def passed(home, *signers, name="ab" * 32, changes_signers=False):
    note = {
        "file": "move.order",
        "group": "treasury",
        "signers": [ADDRESSES[signer] for signer in signers],
        "missing": [ADDRESSES[signer] for signer in SIGNING if signer not in signers],
        "noted": wall_ms() + 1_000,
        "expires": wall_ms() + HOUR_MS,
        "changes_signers": changes_signers,
    }
    note_passed(home, name, note)


def stopped(home):
    batch(home, "ann", "bob")
    note_problem(home.payrolls, 3, "the treasury has too little TRX")


EVERYONE = [*ACCOUNTS]
STATES = {
    # How each state is reached, what differs in the view, its code, and the members who get a command for it.
    "period closed": (due, {}, "payouts.due", [*SIGNING, "officer"]),
    "period on hold": (lambda home: due(home, on_hold=True), {}, "payouts.held", []),
    "batch unattested": (lambda home: batch(home, is_attested=False), {}, "payouts.unattested", ["officer"]),
    "batch unsigned": (batch, {}, "payouts.unsigned", SIGNING),
    "batch signed once": (lambda home: batch(home, "bob"), {}, "payouts.unsigned", ["ann", "carol"]),
    "batch signed twice": (lambda home: batch(home, "ann", "bob"), {}, "payouts.unsent", EVERYONE),
    "batch expired": (lambda home: batch(home, "ann", lasts_ms=-1), {}, "payouts.due", [*SIGNING, "officer"]),
    "batch refused by TRON": (stopped, {}, "payouts.stopped", []),
    "batch signed by a dismissed signer": (
        lambda home: batch(home, "ann", "bob"),
        {"elected": ["ann", "carol", "dave"]},
        "payouts.unsigned",
        ["carol"],
    ),
    "signers elected": (id, {"elected": ["ann", "carol", "dave"]}, "signers.change", SIGNING),
    "signer replaced without a vote": (
        id,
        {
            "signers": [ADDRESSES[signer] for signer in ("ann", "carol", "dave")],
            "removed": [{"key": ADDRESSES["bob"], "date": "2027-01-05", "source": "votes"}],
        },
        "signers.replaced",
        EVERYONE,
    ),
    "successor waits": (id, {"elected": ["ann", "carol", "dave"]}, "signers.pending", []),
    "successor lacks TRON nodes": (id, {"elected": ["ann", "carol", "dave"]}, "signers.no_tron", []),
    "routers paused": (id, {"is_paused": True}, "routers.paused", ["ann"]),
    "change of routers delayed": (id, {"change_due": 1 << 45}, "routers.pending", []),
    "change of routers due": (id, {"change_due": 1}, "routers.apply", SIGNING),
    "file unsigned": (passed, {}, "signatures.missing", SIGNING),
    "file signed once": (lambda home: passed(home, "ann"), {}, "signatures.missing", ["bob", "carol"]),
    "file signed twice": (lambda home: passed(home, "ann", "bob"), {}, "signatures.missing", EVERYONE),
    "upgrade proposed": (lambda home: passed(home, name=UPGRADE), {}, "signatures.missing", []),
    "network file written": (lambda home: passed(home, name=REVISION), {}, "revision.install", EVERYONE),
    "leaving with a role": (lambda home: home.leaving.touch(), {}, "leaving.key_in_use", [*SIGNING, "officer"]),
}
ON_CHAIN = {"proposal.vote", "proposal.pending", "proposal.execute", "admission.endorse", "pool.pending"}


def home_of(folder, member, **changes):
    home = home_with_payouts(folder / member, PAYOUTS)
    store_view(home, view_of(member, **changes))
    if member != "dave":
        home.write_settings({"tron_nodes": "https://tron.example"})
    return home


def listed(home):
    return waiting_list(home, has_daemon=False)["waiting"]


def parses(command):
    values = {"PRICE": "0.3", "ADDRESS": ADDRESSES["dave"], "for|against|abstain": "for"}
    return PARSER.parse_args([values.get(word, word) for word in shlex.split(command)[1:]])


def alerts_of(item):
    assert item["command"] is None or parses(item["command"])
    findings = {finding.code: finding.message for finding in [finding_of(item)]}
    held, first = evaluate_rules({}, findings, Millis(0), Millis(1))
    return first or evaluate_rules(held, findings, Millis(DAY_MS - 1), Millis(DAY_MS))[1]


def test_the_tests_visit_every_code():
    assert {code for _, _, code, _ in STATES.values()} | ON_CHAIN == {*WaitingCode}


@pytest.mark.parametrize("state", STATES)
def test_each_state_of_the_treasury_is_shown_to_someone(tmp_path, state):
    reach, changes, code, acting = STATES[state]
    shown = {}
    for member in ACCOUNTS:
        home = home_of(tmp_path, member, **changes)
        reach(home)
        shown.update((member, item) for item in listed(home) if item["code"] == code)
    assert shown
    assert [member for member, item in shown.items() if item["command"]] == acting
    for member in acting:
        assert bool(alerts_of(shown[member])) is (code != WaitingCode.KEY_IN_USE), "`leave` has just told its owner"


def test_nothing_waits_in_a_settled_treasury_and_a_hardware_signer_is_always_told(tmp_path):
    assert [listed(home_of(tmp_path, member)) for member in ACCOUNTS] == [[]] * len(ACCOUNTS)
    home = home_of(tmp_path / "partner", "dave")
    batch(home)
    assert listed(home) == []
    home.write_settings({"payouts_partners": "ab" * 32})
    assert [item["code"] for item in listed(home)] == ["payouts.unsigned", "payouts.due"]


def test_reminder_of_an_upgrade_ends_with_the_next_network_file(tmp_path):
    home = home_of(tmp_path, "dave")
    passed(home, name=UPGRADE)
    os.utime(home.network, (0, wall_ms() / 1000 + 60))
    assert listed(home) == []


def test_nobody_is_asked_for_a_step_that_is_impossible_or_done(tmp_path):
    successor, signer = (home_of(tmp_path, member, elected=["ann", "carol", "dave"]) for member in ("dave", "ann"))
    due(successor)
    assert [item["code"] for item in listed(successor)] == ["signers.pending", "signers.no_tron"]
    passed(signer, changes_signers=True)
    assert [item["code"] for item in listed(signer)] == ["signatures.missing"]


def test_list_says_when_tron_has_stopped_answering(tmp_path):
    home = home_of(tmp_path, "ann")
    store_view(home, view_of("ann") | {"problem": "TRON did not answer in time"})
    (unknown,) = waiting_list(home, has_daemon=False)["waiting_unknown"]
    assert unknown.endswith("TRON did not answer in time")


def test_earlier_periods_on_hold_share_an_entry(tmp_path):
    home = home_of(tmp_path, "ann")
    periods = [
        {"period": n, "payments": 1, "usdt": 5 * 10**6, "on_hold": n < 3, "checked": wall_ms()} for n in range(4)
    ]
    store_due(home.payrolls, periods)
    assert [item["subject"] for item in listed(home)] == ["3", "2", "earlier"]
    assert listed(home)[2]["message"] == "10 USDT more are on hold from 2 earlier periods"


@pytest.mark.parametrize("state", ProposalState)
def test_each_open_state_of_a_proposal_is_shown_to_its_voters_and_its_proposer(state):
    is_final = state in {ProposalState.DEFEATED, ProposalState.EXECUTED, ProposalState.EXPIRED}
    for may_vote, has_voted, proposer in product((True, False), (True, False), ("ann", "bob")):
        row = {
            "proposal": "c0" * 32,
            "proposer": ACCOUNTS[proposer].hex(),
            "change": {"signers": [f"0x{account.hex()}" for account in PAYOUTS.signers]},
            "state": state.name.lower(),
            "until": None if is_final else 99,
            "carries": False,
            "may_vote": may_vote,
            "voted": has_voted,
        }
        items = [*proposal_items([row], ACCOUNTS["ann"], {ACCOUNTS["bob"]: "Bob"})]
        assert len(items) == (not is_final and (may_vote or proposer == "ann"))
        for item in items:
            assert f"{ADDRESSES['ann']}, Bob, {ADDRESSES['carol']}" in item["message"]
            is_to_act = state is ProposalState.READY or (state is ProposalState.ACTIVE and may_vote and not has_voted)
            assert (bool(item["command"]), item["deadline"] == 99, bool(alerts_of(item))) == (is_to_act,) * 3


@pytest.mark.parametrize(
    ("field", "verb"),
    [
        ("admit", "admit"),
        ("admit_no_vote", "admit --no-vote"),
        ("dismiss", "dismiss"),
        ("storage_endorsers", "exclude"),
    ],
)
def test_request_about_a_member_is_shown_to_the_voters_that_have_not_endorsed_it(field, verb):
    first, second, subject = "a1" * 32, "b2" * 32, "c3" * 32
    row = {"node": subject, "name": "Carol", "admit": [], "dismiss": [], "lapses": 99, field: [first]}

    def shown_to(node, *, is_voter=True):
        return [*endorsement_items({"node": node, "finality": {"is_voter": is_voter}, "members": [row]})]

    (item,) = shown_to(second)
    assert (item["command"], item["deadline"]) == (f"lucid-node network {verb} {subject[:12]}", 99)
    assert alerts_of(item)
    assert shown_to(first) == shown_to(subject) == shown_to(second, is_voter=False) == []


def test_pool_and_newer_network_file_are_shown(tmp_path):
    pool = {"pool": "ab" * 32, "threshold": 2, "expelled": False, "registered_next": False}
    pools = {"joined": pool, "works_for": None, "next_era": 99}
    assert [item["code"] for item in pool_items(pools)] == ["pool.pending"]
    assert [*pool_items(pools | {"joined": pool | {"registered_next": True}})] == []
    held = joined_network(home_of(tmp_path, "ann"))
    newest = with_adoptions(replace(held, sequence=2), (Adoption(2, 7),))
    (item,) = revision_items(held, newest, Millis(0))
    assert (item["command"], item["deadline"]) == ("lucid-node network update", era_start(newest, 7))
    assert alerts_of(item)


async def test_status_and_the_home_page_show_the_step_and_its_deadline(tmp_path):
    home = home_of(tmp_path, "ann")
    batch(home, "bob")
    note_problem(home.payrolls, 3, "<b>refused</b>")
    shown = (await typed(home, "status"))[1]
    assert "to do      period 3 is waiting for a signature, and has 1 of 2\n" in shown
    assert "run `lucid-node payout sign --send` by 20" in shown
    page = render("overview.html", **overview(home, Diagnoses(home), is_reloaded=True) | {"titles": {}})
    section = page.partition('<section id="waiting">')[2].partition("</section>")[0]
    for part in (
        "Waiting for you",
        "<code>lucid-node payout sign --send</code>",
        "<time",
        'href="/payouts"',
        "&lt;b&gt;",
    ):
        assert part in section


async def test_each_step_that_gives_up_a_key_names_its_money_and_roles(tmp_path, monkeypatch):
    home = home_of(tmp_path, "ann", own={"usdt": 61_820_000, "sun": 3_000_000, "due": 12_500_000})
    home.vault.write_bytes(seal_vault(Secrets.generate(), None))
    done = {"leaving": True, "done": True} | dict.fromkeys(
        ("replicas", "last_copies", "scarce_copies", "chunks_owed"), 0
    )
    monkeypatch.setattr("node.commands.operation.leave.set_leaving", lambda *_, **__: done)
    monkeypatch.setattr("node.updates.systemd_units.uninstall_service", lambda _home: (True, home.path))
    commands = [
        ["leave"],
        ["keys", "rotate", "--account"],
        ["service", "uninstall"],
        ["network", "move", "--standalone", "--yes"],
    ]
    for words in commands:
        code, shown = await typed(home, *words)
        assert code == 0, shown
        for part in (
            "holds 61.82 USDT: run `lucid-node withdraw all --to ADDRESS`",
            "holds 3 TRX",
            "12.5 USDT are due",
            "is a signer of the treasury",
            "lucid-node treasury propose --pauser",
            "TRON could not be asked",
        ):
            assert part in shown, words
        assert "can be switched off" not in shown


def test_stakes_follow_the_role_and_say_what_is_unknown(tmp_path):
    def at_risk(home):
        return [stake["command"] for stake in key_stakes(home) if stake["is_at_risk"] and stake["subject"] != "unknown"]

    assert at_risk(home_of(tmp_path, "dave", own={"due": 5, "to": ADDRESSES["bob"]})) == []
    assert at_risk(home_of(tmp_path, "officer")) == ["lucid-node treasury propose --compliance ACCOUNT"]
    assert at_risk(home_of(tmp_path, "bob", elected=["ann", "carol", "dave"])) == [
        "lucid-node wallet signers --out FILE"
    ]
    assert [stake["subject"] for stake in key_stakes(home_with_payouts(tmp_path / "new", PAYOUTS))] == ["unknown"]


@pytest.mark.parametrize(("usdt", "share"), [(70, 9), (10, 60), (9, None)])
def test_amount_below_the_minimum_is_not_promised_and_names_the_fee_share_that_releases_it(tmp_path, usdt, share):
    home = home_of(tmp_path, "dave", own={"due": usdt * USDT, "carried": usdt * USDT, "to": ADDRESSES["bob"]})
    (stake,) = [stake for stake in key_stakes(home) if stake["subject"].startswith("carried")]
    assert f"{usdt} USDT of that are not paid until they have grown to 120" in stake["message"]
    assert stake["command"] == (share and f"lucid-node payout set-fee-share {share}")
    assert stake["is_at_risk"] is (share is not None)
