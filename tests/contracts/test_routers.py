"""Payout routers on the TRON VM: every rule holds for any order of calls, and the Python encoders match the
contracts.
"""

import json
from collections.abc import Mapping
from copy import copy
from functools import cache
from typing import Any

import pytest
from hypothesis import given
from hypothesis import strategies as st

from consensus.ids import Address, Digest, keccak256
from node.ethereum.secp256k1 import sign_digest
from node.tron import routers
from node.tron.addresses import format_address
from node.tron.routers import (
    PAUSE,
    UNPAUSE,
    Attestation,
    Caps,
    Disbursement,
    PayoutReason,
    call,
    parse_paid_event,
    reclaim,
    refusal,
)
from tests.contracts.compiler import TRON
from tests.contracts.tvm import (
    CAPS,
    COMPLIANCE,
    DAY_S,
    DISBURSER,
    GENESIS,
    ISSUER,
    KYC,
    KYC_2,
    KYC_ROUTER,
    OTHER,
    PAUSER,
    PLAIN_2,
    SUPPLY,
    USDT,
    V0,
    VOLUNTEER,
    Party,
    Tron,
    party,
    payment,
    revert_message,
)

pytestmark = pytest.mark.component

EACH = pytest.mark.parametrize("router", [V0, KYC_ROUTER, PLAIN_2, KYC_2], ids=["V0", "KYC", "2", "KYC2"])
USDT_1 = 10**6


@cache
def deployed(caps: Caps) -> Tron:
    """Return a state to copy. Copies stay apart, because each has its own root in a database that only grows."""
    return Tron(caps)


@pytest.fixture
def tron() -> Tron:
    return copy(deployed(CAPS))


# ------------------------------------------------------------------ payments


@EACH
def test_payment_succeeds_and_emits_event_although_usdt_returns_false(tron: Tron, router: Address) -> None:
    said = tron.send(ISSUER, USDT, call("transfer(address,uint256)", OTHER.address, 1))
    assert (said.result, said.output) == ("SUCCESS", bytes(32))  # USDT returns false on success
    made = payment(1, amount=123_456_789)._replace(reason=PayoutReason.CORRECTION)
    done = tron.pay(router, made)
    assert done.result == "SUCCESS"
    assert tron.has(VOLUNTEER.address) == 123_456_789
    assert tron.has(router) == SUPPLY // 10 - 123_456_789
    events = [parse_paid_event([topic.to_bytes(32, "big") for topic in topics], data) for _, topics, data in done.logs]
    assert events == [None, made]  # USDT's own event, then the router's


@EACH
def test_payment_id_is_never_paid_twice(tron: Tron, router: Address) -> None:
    assert tron.pay(router, payment(1)).result == "SUCCESS"
    assert tron.ask(router, "paid(bytes32)", payment(1).id) == 1
    tron.now_s += 1_000 * DAY_S
    again = revert_message(tron.pay(router, payment(1, OTHER, 1)))
    assert again == "payment 000000000000 was already made and is not repeated"


@EACH
def test_payment_daily_and_recipient_caps_apply_until_midnight(tron: Tron, router: Address) -> None:
    assert revert_message(tron.pay(router, payment(1, amount=CAPS.payment + 1))).startswith(
        "1000.000001 USDT is more than the router's cap of 1000 USDT per payment: split the payment"
    )
    for number, amount in ((2, CAPS.payment), (3, CAPS.recipient - CAPS.payment)):
        assert tron.pay(router, payment(number, amount=amount)).result == "SUCCESS"
    tron.now_s += DAY_S - 1
    assert revert_message(tron.pay(router, payment(4, amount=1))) == (
        f"0.000001 USDT is more than the 0 USDT left of the daily cap for {format_address(VOLUNTEER.address)}: "
        "continue after midnight UTC"
    )
    left = tron.send(OTHER, router, call("leftToday(address)", OTHER.address)).output
    assert [int.from_bytes(left[at : at + 32], "big") for at in (0, 32)] == [500 * USDT_1, 1_500 * USDT_1]
    assert tron.pay(router, payment(5, OTHER, 500 * USDT_1)).result == "SUCCESS"
    assert "more than the 0 USDT left of the router's daily cap" in revert_message(
        tron.pay(router, payment(6, OTHER, 1))
    )
    tron.now_s += 1
    assert tron.pay(router, payment(6, amount=CAPS.payment)).result == "SUCCESS"


@EACH
def test_only_pauser_pauses_and_only_disburser_pays_and_reclaims(tron: Tron, router: Address) -> None:
    for who in (OTHER, DISBURSER, COMPLIANCE):
        assert "only the router's pauser" in revert_message(tron.send(who, router, PAUSE))
        assert "only the router's pauser" in revert_message(tron.send(who, router, UNPAUSE))
    for who in (OTHER, PAUSER, COMPLIANCE):
        assert "only the router's disburser" in revert_message(tron.pay(router, payment(1), who))
        assert "only the router's disburser" in revert_message(tron.send(who, router, reclaim(1)))
    assert tron.send(PAUSER, router, PAUSE).result == "SUCCESS"
    assert "is paused" in revert_message(tron.pay(router, payment(1)))
    assert tron.send(DISBURSER, router, reclaim(7)).result == "SUCCESS"
    assert tron.has(DISBURSER.address) == 7
    assert tron.send(PAUSER, router, UNPAUSE).result == "SUCCESS"
    assert tron.pay(router, payment(1)).result == "SUCCESS"


# ------------------------------------------------------------------ USDT failure modes


@EACH
def test_rejected_or_reduced_usdt_transfer_leaves_id_unpaid(tron: Tron, router: Address) -> None:
    def owner(function: str, *said: Any) -> None:
        assert tron.send(ISSUER, USDT, call(function, *said)).result == "SUCCESS"

    for off, on, said in (
        ("pause()", "unpause()", ()),
        ("addBlackList(address)", "removeBlackList(address)", (router,)),
    ):
        owner(off, *said)
        assert "USDT rejected the transfer" in revert_message(tron.pay(router, payment(1)))
        owner(on, *said)
    owner("setParams(uint256,uint256)", 10, 1)
    assert f"{format_address(VOLUNTEER.address)} would receive only 9.99 USDT of 10 USDT" in revert_message(
        tron.pay(router, payment(1))
    )
    assert (
        tron.send(DISBURSER, router, reclaim(SUPPLY // 10 - 1)).result == "SUCCESS"
    )  # a transfer fee does not block reclaiming
    owner("setParams(uint256,uint256)", 0, 0)
    assert "the router's balance is too low" in revert_message(tron.pay(router, payment(1)))
    assert tron.ask(router, "paid(bytes32)", payment(1).id) == tron.has(VOLUNTEER.address) == 0
    assert tron.pay(router, payment(1, amount=1)).result == "SUCCESS"


@EACH
def test_payment_to_frozen_recipient_reverts_and_id_stays_usable(tron: Tron, router: Address) -> None:
    tron.send(ISSUER, USDT, call("addBlackList(address)", VOLUNTEER.address))
    assert tron.send(ISSUER, USDT, call("transfer(address,uint256)", VOLUNTEER.address, 1)).result == "SUCCESS"
    assert tron.send(VOLUNTEER, USDT, call("transfer(address,uint256)", OTHER.address, 1)).result == "REVERT"
    assert f"USDT has frozen {format_address(VOLUNTEER.address)}" in revert_message(tron.pay(router, payment(1)))
    assert tron.pay(router, payment(1, OTHER)).result == "SUCCESS"


def test_zero_amount_and_payment_to_router_revert(tron: Tron) -> None:
    assert revert_message(tron.pay(V0, payment(1, amount=0))) == "the amount of a payment must not be zero"
    assert "would receive only 0 USDT" in revert_message(tron.pay(V0, payment(1)._replace(to=V0)))


# ------------------------------------------------------------------ attestations


@pytest.mark.parametrize("router", [KYC_ROUTER, KYC_2], ids=["KYC", "KYC2"])
def test_attestation_is_bound_to_payment_and_router_and_expires(tron: Tron, router: Address) -> None:
    right = payment(1)
    word = tron.attest(right, router=router)

    def tried(made: Disbursement, with_word: Attestation) -> str:
        return revert_message(tron.send(DISBURSER, router, routers.disburse_kyc(made, with_word)))

    for made, said in (
        (right._replace(id=payment(2).id), word),
        (right._replace(to=OTHER.address), word),
        (right._replace(amount=right.amount + 1), word),
        (right, word._replace(kyc=Digest(bytes(32)))),
        (right, word._replace(expires_s=word.expires_s + 1)),
        (right, word._replace(signature=bytes(65))),
        (right, tron.attest(right, by=OTHER, router=router)),
        (right, tron.attest(right, router=V0)),
    ):
        assert "has not attested a payment of this amount to this recipient" in tried(made, said)
    elsewhere = routers.attestation(Digest(bytes(32)), router, right, KYC, word.expires_s)
    assert "has not attested" in tried(right, word._replace(signature=sign_digest(COMPLIANCE.secret, elsewhere)))
    tron.now_s = word.expires_s + 1
    assert "expired" in tried(right, word)
    tron.now_s = word.expires_s
    assert tron.send(DISBURSER, router, routers.disburse_kyc(right, word)).result == "SUCCESS"


# ------------------------------------------------------------------ creation


def test_router_creation_requires_token_and_all_roles(tron: Tron) -> None:
    who, nobody = OTHER.address, Address(bytes(20))
    for said in ((who, who, who), (USDT, nobody, who), (USDT, who, nobody)):
        done = tron.create(ISSUER, Address(keccak256(b"another")[12:]), routers.router(*said, CAPS))
        assert "needs the token's contract, a disburser, a pauser" in revert_message(done)
    code = routers.router(USDT, who, who, CAPS, nobody)
    assert "a compliance key" in revert_message(tron.create(ISSUER, Address(keccak256(b"another")[12:]), code))


def test_error_and_event_signatures_match_contract_abis() -> None:
    def spelled(one: Mapping[str, Any]) -> str:
        return f"{one['name']}({','.join(part['type'] for part in one['inputs'])})"

    abis = [json.loads(file.read_text())["abi"] for file in TRON.built.glob("PayoutRouter*.json")]
    errors = {spelled(one) for abi in abis for one in abi if one["type"] == "error"}
    assert errors == routers._REFUSALS.keys()
    assert all(routers._PAID in {spelled(one) for one in abi if one["type"] == "event"} for abi in abis)


@given(st.binary(max_size=120))
def test_any_revert_output_yields_a_message(output: bytes) -> None:
    assert refusal(output)
    for error in routers._REFUSALS:
        assert refusal(keccak256(error.encode())[:4] + output)


# ------------------------------------------------------------------ invariants

PARTIES = [DISBURSER, PAUSER, OTHER]
VOLUNTEERS = [party(f"volunteer {number}") for number in range(3)]
AMOUNTS = st.sampled_from([0, 1, 400, 700, 1_000, 1_001])
STEPS = st.one_of(
    *(st.tuples(st.just("pay"), st.integers(0, 9), st.sampled_from(VOLUNTEERS), AMOUNTS) for _ in range(6)),
    st.tuples(st.sampled_from(["pause", "unpause"]), st.sampled_from(PARTIES)),
    st.tuples(st.just("reclaim"), st.sampled_from(PARTIES), AMOUNTS),
    st.tuples(st.just("wait"), st.integers(1, DAY_S)),
    st.tuples(st.just("steal"), st.sampled_from([PAUSER, OTHER]), st.integers(0, 5)),
)


class RouterModel:
    """A reference model of a router's state."""

    def __init__(self) -> None:
        self.got: dict[Address, int] = {}
        self.ids = set[int]()
        self.days: dict[tuple[int, Address | None], int] = {}
        self.paused = False

    def pays(self, day: int, number: int, to: Party, amount: int, caps: Caps) -> bool:
        """Return whether the router must accept a payment, and record it if so."""
        all_day, recipient_total = self.days.get((day, None), 0) + amount, self.days.get((day, to.address), 0) + amount
        fits = 0 < amount <= caps.payment and all_day <= caps.day and recipient_total <= caps.recipient
        if self.paused or number in self.ids or not fits:
            return False
        self.ids.add(number)
        self.days |= {(day, None): all_day, (day, to.address): recipient_total}
        self.got[to.address] = self.got.get(to.address, 0) + amount
        return True


@EACH
@given(steps=st.lists(STEPS, min_size=25, max_size=25), recipient=st.sampled_from([1_200, 2_000]))
def test_no_call_sequence_pays_twice_exceeds_cap_or_leaks_funds(
    router: Address, steps: list[Any], recipient: int
) -> None:
    caps = Caps(1_000, 2_000, recipient)
    tron, books, back = copy(deployed(caps)), RouterModel(), 0
    for step in steps:
        match step:
            case "pay", number, to, amount:
                wanted = books.pays(tron.now_s // DAY_S, number, to, amount, caps)
                done = tron.pay(router, payment(number, to, amount))
            case "steal", who, number:
                wanted, done = False, tron.pay(router, payment(number, who, 1), who)
            case ("pause" | "unpause") as name, who:
                wanted, done = who is PAUSER, tron.send(who, router, call(f"{name}()"))
                books.paused = name == "pause" if wanted else books.paused
            case "reclaim", who, amount:
                wanted, done = who is DISBURSER, tron.send(who, router, reclaim(amount))
                back += amount * wanted
            case _, seconds:
                tron.now_s += seconds
                continue
        assert (done.result == "SUCCESS") == wanted, step
    for who in VOLUNTEERS:
        assert tron.has(who.address) == books.got.get(who.address, 0)
    assert tron.has(DISBURSER.address) == back
    assert tron.has(router) == SUPPLY // 10 - back - sum(books.got.values())


def test_attestation_digest_matches_contract_on_test_chain(tron: Tron) -> None:
    said = tron.send(
        OTHER, KYC_ROUTER, call("attestation(bytes32,address,uint256,bytes32,uint64)", *payment(1)[:3], KYC, 5)
    )
    assert said.output == routers.attestation(GENESIS, KYC_ROUTER, payment(1), KYC, 5)
