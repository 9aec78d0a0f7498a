"""The test token has the behaviour of USDT on TRON that matters to anyone who counts or pays with it."""

from typing import Any

import pytest

from consensus.ids import Address, keccak256
from node.testbed.sandbox.tvm import CodeRun
from node.tron.routers import call, worthless_usdt
from tests.contracts.tvm import ISSUER, OTHER, SUPPLY, USDT, V0, VOLUNTEER, Party, Tron, payment

TRANSFER = "Transfer(address,address,uint256)"
HELD = 5_000_000


@pytest.fixture
def tron() -> Tron:
    made = Tron()
    _send(made, ISSUER, "transfer(address,uint256)", VOLUNTEER.address, HELD)
    return made


def _send(tron: Tron, who: Party, function: str, *arguments: Any) -> CodeRun:
    return tron.send(who, USDT, call(function, *arguments))


def _amounts(ran: CodeRun, event: str, token: Address = USDT) -> list[int]:
    """Return the amounts in a token's events of one kind."""
    topic = int.from_bytes(keccak256(event.encode()))
    return [int.from_bytes(data) for address, topics, data in ran.logs if (address, topics[0]) == (token, topic)]


def test_anyone_can_log_a_transfer_of_zero_from_any_account(tron: Tron) -> None:
    function = "transferFrom(address,address,uint256)"
    assert _amounts(_send(tron, OTHER, function, VOLUNTEER.address, OTHER.address, 0), TRANSFER) == [0]
    refused = _send(tron, OTHER, function, VOLUNTEER.address, OTHER.address, 1)
    assert (refused.result, refused.output) == ("REVERT", b"")


def test_frozen_funds_are_destroyed_without_a_transfer_event(tron: Tron) -> None:
    destroy = ("destroyBlackFunds(address)", VOLUNTEER.address)
    assert _send(tron, ISSUER, *destroy).result == "REVERT"
    _send(tron, ISSUER, "addBlackList(address)", VOLUNTEER.address)
    assert _send(tron, OTHER, *destroy).result == "REVERT"
    destroyed = _send(tron, ISSUER, *destroy)
    assert _amounts(destroyed, "DestroyedBlackFunds(address,uint256)") == [HELD]
    assert _amounts(destroyed, TRANSFER) == []
    assert (tron.has(VOLUNTEER.address), tron.ask(USDT, "totalSupply()")) == (0, SUPPLY - HELD)


def test_issue_and_redeem_have_transfer_events(tron: Tron) -> None:
    before = tron.has(ISSUER.address)
    assert _amounts(_send(tron, ISSUER, "issue(uint256)", 7), TRANSFER) == [7]
    assert _amounts(_send(tron, ISSUER, "redeem(uint256)", 2), TRANSFER) == [2]
    assert (tron.has(ISSUER.address), tron.ask(USDT, "totalSupply()")) == (before + 5, SUPPLY + 5)


def test_fee_is_a_second_transfer(tron: Tron) -> None:
    _send(tron, ISSUER, "setParams(uint256,uint256)", 10, 1)
    sent = _send(tron, VOLUNTEER, "transfer(address,uint256)", OTHER.address, HELD)
    assert (sent.output, _amounts(sent, TRANSFER)) == (bytes(32), [HELD - 5_000, 5_000])


def test_router_still_pays_after_an_upgrade_but_the_successor_logs_it(tron: Tron) -> None:
    successor = Address(keccak256(b"successor")[12:])
    tron.create(ISSUER, successor, worthless_usdt(SUPPLY))
    tron.send(ISSUER, successor, call("setLegacy(address)", USDT))
    tron.send(ISSUER, successor, call("transfer(address,uint256)", V0, SUPPLY))
    _send(tron, ISSUER, "deprecate(address)", successor)
    assert tron.ask(USDT, "deprecated()") == 1
    paid = tron.pay(V0, payment(1, OTHER, HELD))
    assert (_amounts(paid, TRANSFER), _amounts(paid, TRANSFER, successor)) == ([], [HELD])
    assert tron.has(OTHER.address) == HELD
