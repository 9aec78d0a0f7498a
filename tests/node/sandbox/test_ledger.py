"""Transaction fees and effects, with the parameters of TRON mainnet."""

import json
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest

from consensus.ids import Address
from node.testbed.sandbox.blocks import FAUCET, FAUCET_ADDRESS, Sandbox
from node.tron.transactions import (
    CancelUnfreezes,
    ContractCall,
    Delegate,
    Deploy,
    FreezeTrx,
    Staked,
    TronPermission,
    TrxTransfer,
    Undelegate,
    UnfreezeTrx,
    UpdatePermissions,
    WithdrawUnfrozen,
    deployed_at,
    operations_of,
)
from tests.bench.tron import figures
from tests.node.sandbox.stage import KEYS, PEOPLE, STORES, TRX, Stage, creation

DAY_MS = 86_400_000


@pytest.fixture
def stage(tmp_path: Path) -> Iterator[Stage]:
    one = Stage(tmp_path / "blocks")
    yield one
    one.box.close()


def test_transfer_costs_bandwidth_plus_a_fee_for_new_accounts(stage: Stage) -> None:
    first = stage.done(TrxTransfer(FAUCET_ADDRESS, PEOPLE[0], TRX), FAUCET)
    assert (first["fee"], first["receipt"]) == (1_100_000, {"net_fee": 100_000})
    one = stage.signed(TrxTransfer(FAUCET_ADDRESS, PEOPLE[0], TRX), FAUCET)
    size = len(one.wire) + 64
    receipts = [stage.done(TrxTransfer(FAUCET_ADDRESS, PEOPLE[0], TRX), FAUCET) for _ in range(600 // size + 1)]
    assert [one["receipt"] for one in receipts] == [{"net_usage": size}] * (600 // size) + [{"net_fee": size * 1000}]
    assert receipts[-1]["fee"] == size * 1000
    assert stage.account(PEOPLE[0])["balance"] == (600 // size + 2) * TRX
    stage.ms += DAY_MS
    assert stage.done(TrxTransfer(FAUCET_ADDRESS, PEOPLE[0], TRX), FAUCET)["receipt"] == {"net_usage": size}


def test_invalid_transaction_is_rejected_with_its_reason(stage: Stage) -> None:
    stage.fund(PEOPLE[0], trx=5)
    someone = TrxTransfer(PEOPLE[0], PEOPLE[1], TRX)
    cases = [
        (stage.signed(TrxTransfer(PEOPLE[0], FAUCET_ADDRESS, 6 * TRX), KEYS[0]), "CONTRACT_VALIDATE_ERROR"),
        (stage.signed(TrxTransfer(PEOPLE[0], PEOPLE[0], TRX), KEYS[0]), "CONTRACT_VALIDATE_ERROR"),
        (stage.signed(TrxTransfer(PEOPLE[2], PEOPLE[0], TRX), KEYS[2]), "CONTRACT_VALIDATE_ERROR"),
        (stage.signed(someone, KEYS[1]), "SIGERROR"),
        (stage.signed(someone), "SIGERROR"),
        (stage.signed(someone, KEYS[0], KEYS[0]), "SIGERROR"),
        (stage.signed(someone, KEYS[0], permission=3), "SIGERROR"),
        (stage.signed(someone, KEYS[0], lives_ms=-10_000), "TRANSACTION_EXPIRATION_ERROR"),
        (stage.signed(someone, KEYS[0], lives_ms=DAY_MS + 10_000), "TRANSACTION_EXPIRATION_ERROR"),
    ]
    before = stage.box.world.root
    for one, code in cases:
        assert stage.broadcast(one).startswith(f"{code}: "), code
    stage.box.mine()
    assert stage.box.world.root == before


def _fee(told: dict[str, Any]) -> int:
    """Return the fee excluding bandwidth."""
    return int(told["fee"]) - int(told["receipt"].get("net_fee", 0))


def test_multisig_needs_two_of_three_and_costs_one_trx(stage: Stage) -> None:
    stage.fund(PEOPLE[0])
    keys = tuple((one, 1) for one in PEOPLE[1:4])
    pays = TronPermission("payout", 2, keys, operations_of(TrxTransfer))
    told = stage.done(UpdatePermissions(PEOPLE[0], TronPermission("owner", 2, keys), (pays,)), KEYS[0])
    assert told["fee"] == 100 * TRX
    transfer = TrxTransfer(PEOPLE[0], FAUCET_ADDRESS, TRX)
    assert "not contained of permission" in stage.broadcast(stage.signed(transfer, KEYS[0], permission=2))
    assert "sig error" in stage.broadcast(stage.signed(transfer, KEYS[1], permission=2))
    assert _fee(stage.done(transfer, KEYS[1], KEYS[3], permission=2)) == TRX
    staking = FreezeTrx(PEOPLE[0], TRX, Staked.ENERGY)
    assert "Permission denied" in stage.broadcast(stage.signed(staking, KEYS[1], KEYS[2], permission=2))
    assert _fee(stage.done(staking, KEYS[1], KEYS[2])) == TRX


def test_stake_gives_energy_and_unstakes_after_fourteen_days(stage: Stage) -> None:
    stage.fund(*PEOPLE[:2])
    stage.done(FreezeTrx(PEOPLE[0], 500 * TRX, Staked.ENERGY), KEYS[0])
    worth = 500 * 180_000_000_000 // (19_000_000_000 + 500)
    asked = [{"address": one.hex()} for one in PEOPLE]
    assert stage.wallet.getaccountresource(asked[0])["EnergyLimit"] == worth
    stage.done(Delegate(PEOPLE[0], Staked.ENERGY, 200 * TRX, PEOPLE[1]), KEYS[0])
    assert stage.wallet.getaccountresource(asked[1])["EnergyLimit"] == worth * 2 // 5
    assert "Invalid unfreeze_balance" in stage.broadcast(
        stage.signed(UnfreezeTrx(PEOPLE[0], 301 * TRX, Staked.ENERGY), KEYS[0])
    )
    stage.done(Undelegate(PEOPLE[0], Staked.ENERGY, 200 * TRX, PEOPLE[1]), KEYS[0])
    stage.done(UnfreezeTrx(PEOPLE[0], 300 * TRX, Staked.ENERGY), KEYS[0])
    assert "no unFreeze balance" in stage.broadcast(stage.signed(WithdrawUnfrozen(PEOPLE[0]), KEYS[0]))
    stage.ms += 14 * DAY_MS
    stage.box.mine()
    assert stage.done(WithdrawUnfrozen(PEOPLE[0]), KEYS[0])["withdraw_expire_amount"] == 300 * TRX
    stage.done(UnfreezeTrx(PEOPLE[0], 200 * TRX, Staked.ENERGY), KEYS[0])
    assert "EnergyLimit" not in stage.wallet.getaccountresource(asked[0])
    stage.done(CancelUnfreezes(PEOPLE[0]), KEYS[0])
    assert stage.wallet.getaccountresource(asked[0])["EnergyLimit"] == 200 * 180_000_000_000 // (19_000_000_200)


def _deployed(stage: Stage, owner: int, code: bytes) -> Address:
    deploy = stage.signed(Deploy(PEOPLE[owner], creation(code)), KEYS[owner], fee_limit=100 * TRX)
    assert stage.broadcast(deploy) == ""
    stage.box.mine()
    told, address = stage.outcome(deploy), deployed_at(deploy.raw, PEOPLE[owner])
    assert told["receipt"]["result"] == "SUCCESS"
    assert told["contract_address"] == f"41{address.hex()}"
    return address


def _words(*numbers: int) -> bytes:
    return b"".join(one.to_bytes(32, "big") for one in numbers)


def test_execution_costs_tron_energy_and_a_multiple_for_busy_contracts(stage: Stage) -> None:
    stage.fund(PEOPLE[0])
    address = _deployed(stage, 0, STORES)
    call = ContractCall(PEOPLE[0], address, _words(7, 1))
    told = stage.done(call, KEYS[0], fee_limit=100 * TRX)
    assert told["receipt"]["energy_usage_total"] == 20_774  # writes an empty slot
    assert told["log"] == [{"address": address.hex(), "topics": [_words(7).hex()]}]
    assert told["receipt"]["energy_fee"] == 2_077_400
    assert stage.done(call, KEYS[0], fee_limit=100 * TRX)["receipt"]["energy_usage_total"] == 5_774
    asked = {"owner_address": PEOPLE[0].hex(), "contract_address": address.hex(), "data": _words(7, 2).hex()}
    assert stage.wallet.triggerconstantcontract(asked)["energy_used"] == 5_774
    stage.box.set_factor(address, 34_000)
    busy = stage.wallet.triggerconstantcontract(asked)
    assert busy["energy_used"] == 5_774 + busy["energy_penalty"]
    assert busy["energy_penalty"] == 5_000 * 34 // 10 + 750 * 34 // 10 + 8 * (3 * 34 // 10)


def test_payout_costs_match_tron_mainnet(tmp_path: Path) -> None:
    same = [one for one in figures(tmp_path / "payouts") if one.is_same]
    assert len(same) == 7
    assert [one.sandbox for one in same] == [one.mainnet for one in same]


def test_fee_limit_includes_staked_energy_and_failures_are_charged(stage: Stage) -> None:
    stage.fund(PEOPLE[0])
    address = _deployed(stage, 0, STORES)
    stage.done(FreezeTrx(PEOPLE[0], 500 * TRX, Staked.ENERGY), KEYS[0])
    told = stage.done(ContractCall(PEOPLE[0], address, _words(7, 1)), KEYS[0], fee_limit=TRX)
    assert told["receipt"] | {"net_usage": 0, "net_fee": 0} == {
        "energy_usage": 4_736,  # all of the staked energy
        "energy_fee": 526_400,
        "energy_usage_total": 10_000,
        "result": "OUT_OF_ENERGY",
        "net_usage": 0,
        "net_fee": 0,
    }
    assert told["result"] == "FAILED"


def test_stakes_and_loans_need_one_trx_and_used_energy_cannot_be_lent(stage: Stage) -> None:
    stage.fund(*PEOPLE[:2])
    address = _deployed(stage, 0, STORES)
    stage.done(FreezeTrx(PEOPLE[0], 900 * TRX, Staked.ENERGY), KEYS[0])
    for small in (FreezeTrx(PEOPLE[0], TRX - 1, Staked.ENERGY), Delegate(PEOPLE[0], Staked.ENERGY, TRX - 1, PEOPLE[1])):
        assert "must be greater than or equal to 1 TRX" in stage.broadcast(stage.signed(small, KEYS[0]))
    stage.done(ContractCall(PEOPLE[0], address, _words(7, 0)), KEYS[0], fee_limit=10 * TRX)  # 5,774 of 8,526 energy
    free = stage.wallet.getcandelegatedmaxsize({"owner_address": PEOPLE[0].hex(), "type": 1})["max_size"]
    assert free // TRX == 290
    too_much = stage.signed(Delegate(PEOPLE[0], Staked.ENERGY, free + TRX, PEOPLE[1]), KEYS[0])
    assert "available FreezeEnergyV2 balance" in stage.broadcast(too_much)
    stage.done(Delegate(PEOPLE[0], Staked.ENERGY, free, PEOPLE[1]), KEYS[0])
    # Released versions accepted such a loan, so a stored block that has one must keep it.
    stage.box.close()
    with stage.path.open("a") as file:
        print(json.dumps(["block", stage.ms + 3_000, [too_much.wire.hex()]]), file=file)
    stage.box = Sandbox(stage.path, lambda: stage.ms, 2)
    assert len(stage.box.head.transactions) == 1


def test_contract_info_has_the_energy_factor(stage: Stage) -> None:
    stage.fund(PEOPLE[0])
    asked = {"value": (address := _deployed(stage, 0, STORES)).hex()}
    assert stage.wallet.getcontractinfo(asked)["runtimecode"] == STORES.hex()
    assert "energy_factor" not in stage.wallet.getcontractinfo(asked)["contract_state"]
    stage.box.set_factor(address, 34_000)
    assert stage.wallet.getcontractinfo(asked)["contract_state"]["energy_factor"] == 34_000
    assert stage.wallet.getcontractinfo({"value": PEOPLE[0].hex()}) == {}


def test_call_beyond_the_cpu_limit_changes_nothing_and_burns_its_fee_limit(stage: Stage) -> None:
    stage.fund(PEOPLE[0])
    address = _deployed(stage, 0, STORES)
    call = ContractCall(PEOPLE[0], address, _words(7, 1))
    stage.box.set_parameter("getMaxCpuTimeOfOneTx", 1)
    stage.box.set_speed(8)  # enough for the SSTORE, but not for the event
    late = stage.done(call, KEYS[0], fee_limit=30 * TRX)
    assert (late["result"], late["receipt"]["result"]) == ("FAILED", "OUT_OF_TIME")
    assert late["receipt"]["energy_fee"] == 30 * TRX
    stage.box.set_speed(100)
    assert stage.done(call, KEYS[0], fee_limit=30 * TRX)["receipt"]["energy_usage_total"] > 20_000, "the slot was empty"

    stage.box.close()
    stage.box = Sandbox(stage.path, lambda: stage.ms, 2)
    assert late in [receipt for block in stage.box.blocks for receipt in block.receipts]
