"""Descriptions for signers match the bytes: every account and amount is shown, and unknown content is flagged."""

import json
from decimal import Decimal
from pathlib import Path

import pytest
from eth_abi import encode

from consensus.ids import Address, Digest, keccak256
from node.cli import main
from node.tron.addresses import format_address
from node.tron.transactions import (
    BlockRef,
    ContractCall,
    FreezeTrx,
    TronPermission,
    UpdatePermissions,
    draft,
    operations_of,
    read,
)
from node.wallet.describe_transaction import describe_transaction

RAWS = [
    bytes.fromhex(row["raw"])
    for row in json.loads((Path(__file__).parents[2] / "vectors" / "tron.json").read_text())["transactions"]
]
TREASURY, ROUTER, TOKEN, PERSON = (Address(bytes([number]) * 20) for number in range(1, 5))
NAMES = {TREASURY: "the treasury", ROUTER: "the payout router", TOKEN: "USDT"}
PERMISSION = 2


def call(contract: Address, function: str, *said: object, more: bytes = b"") -> bytes:
    types = function.partition("(")[2][:-1].split(",")
    data = keccak256(function.encode())[:4] + encode(types, said) + more
    block = BlockRef(70_000_000, Digest(b"\3" * 32))
    return draft(
        ContractCall(TREASURY, contract, data), block, 1_800_000_000_000, 1_800_000_060_000, 30_000_000, PERMISSION
    )


def accounts(value: object) -> set[Address]:
    """Return every account in an operation."""
    if isinstance(value, tuple):
        return set().union(*map(accounts, value))
    return {Address(value)} if isinstance(value, bytes) and len(value) == 20 else set()


@pytest.mark.parametrize("raw", RAWS, ids=range(len(RAWS)))
def test_every_account_and_amount_is_described(raw: bytes) -> None:
    operation = read(raw).operation
    does = describe_transaction(raw, {}).does
    assert [one for one in accounts(operation) if format_address(one) not in does] == []
    sun = getattr(operation, "sun", None)
    assert sun is None or f"{Decimal(sun).scaleb(-6).normalize():f} TRX" in does


def test_payout_description_names_payer_recipient_amount_and_contract() -> None:
    payment = (b"\xab" * 32, "0x" + PERSON.hex(), 12_345_678, 1)
    treasury, router, person = map(format_address, (TREASURY, ROUTER, PERSON))
    described = describe_transaction(call(ROUTER, "disburse(bytes32,address,uint256,uint16)", *payment), NAMES)
    assert described.does == (
        f"the treasury ({treasury}) instructs the payout router ({router}) to pay 12.345678 USDT to "
        f"{person} (payment abababababab)"
    )
    assert described.terms == (
        "is valid until 2027-01-15 08:01:00 UTC",
        "requires the signatures of the account's permission 2",
        "costs at most 30 TRX for energy",
    )
    assert len(described.dangers) == 2
    described = describe_transaction(call(TOKEN, "transfer(address,uint256)", "0x" + ROUTER.hex(), 5 * 10**9), NAMES)
    assert described.does == f"the treasury ({treasury}) pays 5000 USDT to the payout router ({router})"


def test_account_permissions_are_described() -> None:
    one, every = TronPermission("a", 2, ((PERSON, 1), (ROUTER, 2))), b"\xff" * 32
    uses = (
        TronPermission("b", 1, ((PERSON, 1),), operations_of(ContractCall, FreezeTrx)),
        TronPermission("c", 1, ((PERSON, 1),), every),
    )
    raw = draft(UpdatePermissions(TREASURY, one, uses), BlockRef(1, Digest(b"\3" * 32)), 1, 2)
    first, second, third = describe_transaction(raw, NAMES).does.split("; ")
    person = format_address(PERSON)
    assert first.endswith(
        f"full control requires 2 of {person}, the payout router ({format_address(ROUTER)}) (weight 2)"
    )
    assert second == f"calling contracts, staking requires 1 of {person}"
    assert third.endswith(f"changing permissions, 246 unknown transaction types requires 1 of {person}")


def test_lookalike_contract_is_flagged() -> None:
    described = describe_transaction(call(PERSON, "transfer(address,uint256)", "0x" + ROUTER.hex(), 5 * 10**9), NAMES)
    assert "5,000,000,000 units of the token" in described.does
    assert any(f"the contract {format_address(PERSON)} is unknown" in danger for danger in described.dangers)


@pytest.mark.parametrize(
    ("function", "said", "more"),
    [
        ("transfer(address,uint256)", ("0x" + PERSON.hex(), 1), b"\0" * 32),
        ("transferFrom(address,address,uint256)", ("0x" + TREASURY.hex(), "0x" + PERSON.hex(), 1), b""),
    ],
)
def test_unknown_function_or_extra_data_is_flagged(function: str, said: tuple, more: bytes) -> None:
    described = describe_transaction(call(TOKEN, function, *said, more=more), NAMES)
    assert "calls an unknown function" in described.does
    assert "do not sign it" in described.dangers[0]


def test_read_command_accepts_every_format_and_rejects_invalid_input(
    tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    raw, file = RAWS[0], tmp_path / "transaction"

    def run(data: bytes) -> tuple[int, dict]:
        file.write_bytes(data)
        code = main(["wallet", "read", str(file), "--home", str(tmp_path / "none"), "--json"])
        return code, json.loads(capsys.readouterr().out)

    text = raw.hex()
    forms = [raw, text.encode(), f"0x{text.upper()}\r\n".encode("utf-16"), json.dumps({"raw_data_hex": text}).encode()]
    told = [run(form) for form in forms]
    assert told == [(0, told[0][1])] * len(forms)
    assert told[0][1]["does"] == describe_transaction(raw, {}).does
    for data in (raw[:-1], text[:-1].encode(), b"{}", b"{", b"hello", b"\xff" * 40):
        code, said = run(data)
        assert code == 2, data
        assert "do not sign it" in said["error"], data
