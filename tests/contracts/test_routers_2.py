"""What only the routers of version 2 do: change their keys and caps, and know each other's payments."""

import json
from hashlib import sha256
from itertools import product

import pytest

from consensus.ids import Address
from node.tron import routers
from node.tron.routers import CANCEL_CHANGE, CHANGE_DELAY_S, PAUSE, UNPAUSE, Caps, RouterSettings, call, reclaim
from tests.contracts.compiler import TRON
from tests.contracts.tvm import (
    CAPS,
    COMPLIANCE,
    DISBURSER,
    ISSUER,
    KYC_2,
    KYC_ROUTER,
    OTHER,
    PAUSER,
    PLAIN_2,
    SETTINGS,
    USDT,
    V0,
    Tron,
    party,
    payment,
    revert_message,
)

pytestmark = pytest.mark.component

NEW_COMPLIANCE, NEW_PAUSER = party("new compliance key"), party("new pauser")
WANTED = RouterSettings(NEW_COMPLIANCE.address, NEW_PAUSER.address, Caps(5 * CAPS.payment, 5 * CAPS.day))
PROPOSE, APPLY = (call(function, *WANTED.words) for function in (routers.PROPOSE_CHANGE, routers.APPLY_CHANGE))
SECOND, THIRD = ((Address(bytes([n]) * 20), Address(bytes([n + 1]) * 20)) for n in (0x20, 0x30))
NOBODY = Address(bytes(20))


@pytest.fixture
def tron() -> Tron:
    return Tron()


def execute(tron: Tron, data: bytes) -> None:
    assert tron.send(DISBURSER, PLAIN_2, data).result == "SUCCESS"


def test_routers_keep_their_bytecode() -> None:
    for name, digest in (
        ("2", "0617f59be3fa28a4eba48d22e3a05b76"),
        ("KYC2", "1fe51c6fc3ce28fb820fdbff2ca2ba16"),
        ("V0", "8dac06ef6a89abaca73c3a0d6574ce24"),
        ("KYC", "e5280d2169b4fd3a093f01432bb9c3e7"),
    ):
        code = json.loads((TRON.built / f"PayoutRouter{name}.json").read_text())["creation"]
        assert sha256(code.encode()).hexdigest()[:32] == digest


def test_treasury_replaces_both_keys_after_the_delay_although_they_resist(tron: Tron) -> None:
    assert tron.ask(PLAIN_2, "changeDelay()") == CHANGE_DELAY_S
    for router in (PLAIN_2, KYC_2):
        assert tron.send(PAUSER, router, PAUSE).result == "SUCCESS"
    execute(tron, PROPOSE)
    tron.now_s += CHANGE_DELAY_S - 1
    assert "must wait 48 hours" in revert_message(tron.send(DISBURSER, PLAIN_2, APPLY))
    tron.now_s += 1
    for who, data in product((PAUSER, COMPLIANCE, ISSUER, NEW_PAUSER), (PROPOSE, APPLY, CANCEL_CHANGE)):
        assert "only the router's disburser" in revert_message(tron.send(who, PLAIN_2, data))
    assert tron.ask(KYC_2, "pauser()") == int.from_bytes(PAUSER.address)
    execute(tron, APPLY)
    for router in (PLAIN_2, KYC_2):
        assert "only the router's pauser" in revert_message(tron.send(PAUSER, router, PAUSE))
        assert tron.send(NEW_PAUSER, router, UNPAUSE).result == "SUCCESS"
        assert tron.ask(router, "compliance()") == int.from_bytes(NEW_COMPLIANCE.address)
    large = payment(1, amount=WANTED.caps.payment)
    assert "has not attested" in revert_message(tron.pay(KYC_2, large))
    attested = routers.disburse_kyc(large, tron.attest(large, NEW_COMPLIANCE, KYC_2))
    assert tron.send(DISBURSER, KYC_2, attested).result == "SUCCESS"
    assert "not pending" in revert_message(tron.send(DISBURSER, PLAIN_2, APPLY))


def test_only_the_pending_change_is_applied_and_a_new_one_waits_again(tron: Tron) -> None:
    assert "not pending" in revert_message(tron.send(DISBURSER, PLAIN_2, CANCEL_CHANGE))
    execute(tron, PROPOSE)
    assert "apply or cancel it first" in revert_message(tron.send(DISBURSER, PLAIN_2, PROPOSE))
    tron.now_s += CHANGE_DELAY_S
    other = call(routers.APPLY_CHANGE, *WANTED._replace(pauser=OTHER.address).words)
    assert "not pending" in revert_message(tron.send(DISBURSER, PLAIN_2, other))
    execute(tron, CANCEL_CHANGE)
    assert "not pending" in revert_message(tron.send(DISBURSER, PLAIN_2, APPLY))
    execute(tron, PROPOSE)
    assert "must wait" in revert_message(tron.send(DISBURSER, PLAIN_2, APPLY))


def test_settings_that_would_stop_payouts_are_refused(tron: Tron) -> None:
    for at, nothing in enumerate((NOBODY, NOBODY, 0, 0, 0)):
        words = [*WANTED.words[:at], nothing, *WANTED.words[at + 1 :]]
        assert "caps above zero" in revert_message(tron.send(DISBURSER, PLAIN_2, call(routers.PROPOSE_CHANGE, *words)))


def test_cap_below_what_was_paid_today_leaves_nothing(tron: Tron) -> None:
    low = SETTINGS._replace(caps=Caps(10, 10))
    execute(tron, call(routers.PROPOSE_CHANGE, *low.words))
    tron.now_s += CHANGE_DELAY_S
    assert tron.pay(PLAIN_2, payment(1)).result == "SUCCESS"
    execute(tron, call(routers.APPLY_CHANGE, *low.words))
    assert "the 0 USDT left" in revert_message(tron.pay(PLAIN_2, payment(2, amount=1)))


def test_token_routers_and_zero_address_are_refused_as_recipients(tron: Tron) -> None:
    for router, to in product((PLAIN_2, KYC_2), (USDT, PLAIN_2, KYC_2, NOBODY)):
        assert "must name a wallet" in revert_message(tron.pay(router, payment(1)._replace(to=to)))
    assert tron.ask(PLAIN_2, "paid(bytes32)", payment(1).id) == 0


def test_no_router_repeats_a_payment_of_its_twin_or_of_any_predecessor(tron: Tron) -> None:
    tron.create_pair(*SECOND, earlier=[V0, KYC_ROUTER])
    tron.create_pair(*THIRD, earlier=[SECOND[0]])
    for number, first in enumerate((V0, KYC_ROUTER, *SECOND, *THIRD)):
        assert tron.pay(first, payment(number)).result == "SUCCESS"
        for router in THIRD:
            assert tron.ask(router, "paid(bytes32)", payment(number).id) == 1
            assert "already made" in revert_message(tron.pay(router, payment(number, OTHER)))


@pytest.mark.parametrize("first", THIRD, ids=["plain", "KYC"])
def test_first_payment_retires_all_predecessors_which_still_return_funds(tron: Tron, first: Address) -> None:
    tron.create_pair(*SECOND, earlier=[PLAIN_2])
    tron.create_pair(*THIRD, earlier=[SECOND[0]])
    assert tron.pay(PLAIN_2, payment(0)).result == "SUCCESS"
    assert tron.pay(first, payment(1)).result == "SUCCESS"
    for router in (PLAIN_2, KYC_2, *SECOND):
        assert "newer routers have replaced" in revert_message(tron.pay(router, payment(1)))
        assert tron.send(DISBURSER, router, reclaim(1)).result == "SUCCESS"


def test_others_cannot_retire_pair_or_mark_payments(tron: Tron) -> None:
    for who, data in product((ISSUER, PAUSER, OTHER), (call("retire()"), call("pair()"), call("record(bytes32)", b""))):
        assert "only the" in revert_message(tron.send(who, PLAIN_2, data))
    tron.create(ISSUER, SECOND[0], routers.plain_router_2(USDT, DISBURSER.address, SETTINGS))
    assert "only the" in revert_message(tron.create(OTHER, SECOND[1], routers.kyc_router_2(SECOND[0])))


def test_predecessor_that_would_block_every_payment_is_refused(tron: Tron) -> None:
    for disburser, earlier in ((DISBURSER, OTHER.address), (DISBURSER, USDT), (DISBURSER, KYC_2), (OTHER, PLAIN_2)):
        code = routers.plain_router_2(USDT, disburser.address, SETTINGS, [earlier])
        assert tron.create(ISSUER, SECOND[0], code).result == "REVERT"
