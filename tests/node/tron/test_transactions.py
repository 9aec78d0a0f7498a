import json
from hashlib import sha256
from pathlib import Path

import pytest
from hypothesis import given
from hypothesis import strategies as st

from consensus.encoding import MalformedError
from consensus.ids import Address, Digest
from node.ethereum.secp256k1 import address_of, sign_digest
from node.exits import UsageError
from node.tron.addresses import format_address, parse
from node.tron.transactions import (
    BlockRef,
    CancelUnfreezes,
    ContractCall,
    Delegate,
    Deploy,
    FreezeTrx,
    SignedTransaction,
    Staked,
    TronPermission,
    TrxTransfer,
    Undelegate,
    UnfreezeTrx,
    UpdatePermissions,
    WithdrawUnfrozen,
    deployed_at,
    draft,
    operations_of,
    read,
    signer_of,
    txid,
)

GOLDEN = json.loads((Path(__file__).parents[2] / "vectors" / "tron.json").read_text())
KEYS = [bytes.fromhex(row["secret"]) for row in GOLDEN["addresses"]]
OWNER, B, C, D = [Address(bytes.fromhex(row["address"])) for row in GOLDEN["addresses"]]
BLOCK = BlockRef(0x123DCE, Digest(bytes(8) + bytes.fromhex("20895da42177db00") + bytes(16)))
NOW, LATER = 1_798_758_000_000, 1_798_761_600_000
TWO_OF_THREE = ((B, 1), (C, 1), (D, 1))
OPERATIONS = [
    # The operations given to tronweb, in the order of the golden file.
    (TrxTransfer(OWNER, B, 1_234_567), {}),
    (FreezeTrx(OWNER, 5_000_000, Staked.ENERGY), {}),
    (FreezeTrx(OWNER, 5_000_000, Staked.BANDWIDTH), {}),
    (UnfreezeTrx(OWNER, 2_000_000, Staked.ENERGY), {}),
    (WithdrawUnfrozen(OWNER), {}),
    (CancelUnfreezes(OWNER), {}),
    (Delegate(OWNER, Staked.ENERGY, 3_000_000, C), {}),
    (Undelegate(OWNER, Staked.BANDWIDTH, 3_000_000, C), {}),
    (
        ContractCall(OWNER, D, bytes.fromhex("a9059cbb") + bytes(12) + B + (10_000_001).to_bytes(32, "big"), 7),
        {"fee_limit": 100_000_000},
    ),
    (ContractCall(OWNER, D, bytes.fromhex("8456cb59")), {"fee_limit": 50_000_000, "permission": 2}),
    (
        UpdatePermissions(
            OWNER,
            TronPermission("owner", 2, TWO_OF_THREE),
            (TronPermission("payout", 2, TWO_OF_THREE, operations_of(ContractCall)),),
        ),
        {},
    ),
    (Deploy(OWNER, bytes.fromhex("6001600055"), "Router"), {"fee_limit": 1_000_000_000}),
    (TrxTransfer(OWNER, B, 5), {"memo": b"Lucid"}),
]


@pytest.mark.parametrize(
    ("row", "said"), list(zip(GOLDEN["transactions"], OPERATIONS, strict=True)), ids=range(len(OPERATIONS))
)
def test_encoding_id_and_signature_match_tronweb(row, said) -> None:
    operation, options = said
    assert type(operation).__name__ == row["operation"]
    raw = draft(operation, BLOCK, NOW, LATER, **options)
    assert raw.hex() == row["raw"]
    assert txid(raw).hex() == row["txid"]
    signature = sign_digest(KEYS[0], txid(raw))
    theirs = bytes.fromhex(row["signature"])
    assert signature == theirs[:64] + bytes([theirs[64] - 27])
    assert signer_of(raw, signature) == OWNER
    parsed = read(raw)
    assert parsed.operation == operation
    assert (parsed.now_ms, parsed.expires_ms, parsed.ref) == (NOW, LATER, bytes.fromhex("3dce20895da42177db00"))
    assert {name: getattr(parsed, name) for name in options} == options


def test_contract_address_matches_tronweb() -> None:
    raw = bytes.fromhex(GOLDEN["transactions"][11]["raw"])
    assert deployed_at(raw, OWNER).hex() == GOLDEN["deployed_at"]


def test_ledger_signed_transaction_parses_and_recovers_its_signer() -> None:
    raw, signature = (bytes.fromhex(GOLDEN["ledger"][name]) for name in ("raw", "signature"))
    parsed = read(raw)
    assert parsed.memo == b"CryptoChain-TronSR Ledger Transactions Tests"
    assert isinstance(parsed.operation, TrxTransfer)
    assert parsed.operation.sun == 100_000_000
    assert format_address(signer_of(raw, signature)) == GOLDEN["ledger"]["signer"]


def test_transaction_size_matches_mainnet_bandwidth() -> None:
    # A USDT transfer uses 345 bandwidth on mainnet: its size in bytes, plus 64 for the result.
    data = bytes.fromhex("a9059cbb") + bytes(12) + B + (10_000_001).to_bytes(32, "big")
    raw = draft(ContractCall(OWNER, D, data), BLOCK, NOW, LATER, fee_limit=100_000_000)
    assert len(SignedTransaction(raw, (bytes(65),)).wire) + 64 == 345


@pytest.mark.parametrize("row", GOLDEN["addresses"], ids=range(4))
def test_address_is_shared_by_both_chains_and_parses_in_all_formats(row) -> None:
    address = Address(bytes.fromhex(row["address"]))
    assert address_of(bytes.fromhex(row["secret"])) == address
    assert format_address(address) == row["written"]
    for text in (row["written"], "41" + row["address"], "0x" + row["address"], row["address"].upper()):
        assert parse(text) == parse(f" \ufeff{text}\u00a0\r\n") == address


@given(st.binary(min_size=20, max_size=20))
def test_addresses_round_trip(data) -> None:
    assert parse(format_address(Address(data))) == data


@given(st.integers(1, 33), st.sampled_from("123456789ABCDEFGHJKLMNPQRSTUVWXYZabcdefghijkmnopqrstuvwxyz"))
def test_one_mistyped_character_is_detected(at, letter) -> None:
    right = format_address(OWNER)
    wrong = right[:at] + letter + right[at + 1 :]
    if wrong != right:
        with pytest.raises(UsageError, match="typo"):
            parse(wrong)


@pytest.mark.parametrize(
    ("text", "says"),
    [
        ("", "does not start with T"),
        ("TVzq3fNcJyN8kXSA3zSputCVyQFTh5h6H", "copy the whole address"),
        ("TVzq3fNcJyN8kXSA3zSputCVyQFTh5h60T", "'0' is not allowed"),
        ("1A1zP1eP5QGefi2DMPTfTL5SLmv7DivfNa", "does not start with T"),
        ("0x5aAeb6053F3E94C9b9A09f33669435E7Ef1BeAEd"[:-1] + "D", "typo"),
        ("T" * 100_000, "copy the whole address"),
    ],
)
def test_invalid_address_is_rejected_with_the_reason(text, says) -> None:
    with pytest.raises(UsageError, match=says) as refusal:
        parse(text)
    assert len(str(refusal.value)) < 250


RAWS = [bytes.fromhex(row["raw"]) for row in GOLDEN["transactions"]]


@given(st.sampled_from(RAWS), st.integers(0, 400), st.binary(max_size=4), st.integers(0, 4))
def test_modified_bytes_are_rejected_or_reencode_identically(raw, at, put, taken) -> None:
    """Anything that parses must encode to the same bytes, so nothing can be signed that was not shown."""
    changed = raw[:at] + put + raw[at + taken :]
    try:
        parsed = read(changed)
    except MalformedError:
        return
    block = BlockRef(int.from_bytes(parsed.ref[:2], "big"), Digest(bytes(8) + parsed.ref[2:] + bytes(16)))
    again = draft(parsed.operation, block, *parsed[2:])
    assert again == changed
    assert parsed == read(raw) or changed != raw


@pytest.mark.parametrize(
    "raw",
    [
        b"",
        RAWS[0] + b"\x70\x01",  # a duplicate timestamp
        RAWS[0] + bytes.fromhex("620101"),  # a script
        RAWS[0][:-8] + RAWS[0][-7:],
        RAWS[0] + RAWS[1],  # two operations
        RAWS[0].replace(b"\x15\x41", b"\x15\x42"),  # an address of another network
        bytes(500_001),
    ],
    ids=range(7),
)
def test_bytes_with_hidden_or_malformed_content_are_rejected(raw) -> None:
    with pytest.raises(MalformedError):
        read(raw)


def test_only_canonical_signatures_are_accepted() -> None:
    raw = RAWS[0]
    signature = sign_digest(KEYS[1], txid(raw))
    assert signer_of(raw, signature) == B
    order = 0xFFFFFFFFFFFFFFFFFFFFFFFFFFFFFFFEBAAEDCE6AF48A03BBFD25E8CD0364141
    high = (order - int.from_bytes(signature[32:64], "big")).to_bytes(32, "big")
    mirrored = signature[:32] + high + bytes([1 - signature[64]])
    for other in (mirrored, signature[:64], signature + b"\0", signature[:64] + b"\x1b", bytes(65)):
        with pytest.raises(MalformedError):
            signer_of(raw, other)
    assert sha256(raw).digest() == txid(raw)


@pytest.mark.parametrize("sun", [-1, 1 << 63])
def test_out_of_range_amount_is_rejected(sun) -> None:
    with pytest.raises(ValueError, match="out of range"):
        draft(TrxTransfer(OWNER, B, sun), BLOCK, NOW, LATER)
