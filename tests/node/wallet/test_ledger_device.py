"""The Ledger protocol: exchanges recorded from a real device, and a fake app whose user approves, rejects or
unplugs.
"""

import json
from contextlib import suppress
from pathlib import Path

import pytest
from hypothesis import given
from hypothesis import strategies as st

from consensus.ids import Address, Digest
from node.ethereum.secp256k1 import signer_of_digest
from node.exits import CheckFailedError, CommandError, UnavailableError, UsageError
from node.home.data_directory import Home
from node.payouts.batches.batch import BatchFile, to_attest
from node.payouts.batches.kyc import attest_payments, check_not_withdrawn
from node.payouts.batches.kyc_list import read_kyc_list
from node.tron.addresses import format_address
from node.tron.transactions import BlockRef, CancelUnfreezes, ContractCall, TrxTransfer, draft, signer_of
from node.wallet import ledger_device as module
from node.wallet.ledger_device import LedgerDevice, usb
from node.wallet.signers import DeviceSigner, device_notice, sign_all, signer
from tests.node.payouts.batches import BATCH, NETWORK, PAYOUTS
from tests.node.wallet.ledger_app import TETHER, TronApp, emulated, plugged
from tests.node.wallet.signer_contract import check

VECTORS = Path(__file__).parents[2] / "vectors"
RECORDED = json.loads((VECTORS / "tron.json").read_text())["ledger"]
VENDOR = json.loads((VECTORS / "ledger.json").read_text())
PATH = bytes.fromhex("058000002c800000c3800000000000000000000000")
PUBLIC = bytes.fromhex(
    "040357bda0e415396eab766d392d5b996eb4a0bec6ccbb166d581341ebb50ebb54"
    "c30b365823884d8169e4c784373f0d3b871f3d16bca0b33a292d98f6cf07855a"
)
"""Recorded, along with the requests below, by npm @ledgerhq/hw-app-trx 6.36.6."""
OWNER, OTHER, BLOCK = Address(b"\1" * 20), Address(b"\2" * 20), BlockRef(70_000_000, Digest(b"\3" * 32))


def call(words: int, selector: bytes = b"\x12\x34\x56\x78") -> bytes:
    """Return a contract call with `words` arguments, from a multisig account."""
    operation = ContractCall(OWNER, OTHER, selector + bytes(range(32)) * words)
    return draft(operation, BLOCK, 1_800_000_000_000, 1_800_000_060_000, 300_000_000, 2)


TRANSFER = draft(TrxTransfer(OWNER, OTHER, 5), BLOCK, 1_800_000_000_000, 1_800_000_060_000)


def recorded() -> dict[bytes, bytes]:
    """Return the responses of a real device, by request."""
    raw, signature = (bytes.fromhex(RECORDED[name]) for name in ("raw", "signature"))
    return {
        bytes.fromhex("e002000015") + PATH: b"\x41" + PUBLIC + b"\x22" + RECORDED["signer"].encode() + b"\x90\x00",
        bytes.fromhex("e0041000c9") + PATH + raw: signature + b"\x90\x00",
    }


def test_requests_match_those_recorded_with_a_real_device() -> None:
    device = LedgerDevice(recorded().__getitem__)
    one = DeviceSigner(device.public, device.sign)
    assert format_address(one.address) == RECORDED["signer"]
    assert one.sign(bytes.fromhex(RECORDED["raw"])).hex() == RECORDED["signature"]


def test_fake_app_responses_have_the_format_of_the_real_app() -> None:
    app = TronApp(memos=True)
    for request, answer in recorded().items():
        ours = app.answer(request)
        assert (len(ours), ours[-2:]) == (len(answer), answer[-2:])
    public, address = app.answer(app.heard[0])[1:66], app.answer(app.heard[0])[67:101]
    assert format_address(DeviceSigner(public, bytes).address).encode() == address


@pytest.mark.parametrize("row", VENDOR["transactions"], ids=lambda row: f"{len(row['raw']) // 2} bytes")
def test_transaction_is_split_as_in_the_vendor_client(row: dict) -> None:
    app = TronApp(memos=True)
    LedgerDevice(app.answer).sign(bytes.fromhex(row["raw"]))
    assert [request.hex() for request in app.heard[1:]] == row["requests"]


def test_derivation_path_matches_the_vendor_client() -> None:
    app = TronApp()
    LedgerDevice(app.answer, account=3)
    assert app.heard[0].hex() == VENDOR["address_of_account_3"]


@given(st.lists(st.binary(max_size=200).map(lambda data: data + b"\x90\0") | st.binary(max_size=3), max_size=4))
def test_arbitrary_device_responses_are_never_accepted_as_a_signature(answers: list[bytes]) -> None:
    left = iter(answers)
    with suppress(CommandError):
        device = LedgerDevice(lambda _: next(left, b""))
        signature = DeviceSigner(device.public, device.sign).sign(TRANSFER)
        pytest.fail(f"{signature.hex()} was taken")


def home_at(address: str, folder: Path) -> Home:
    home = Home(folder / "home")
    home.create()
    home.settings.write_text(f'[wallet]\nledger = "{address}"\n')
    return home


def test_each_ledger_account_signs_with_its_own_key(tmp_path: Path) -> None:
    app = TronApp()
    with emulated(app) as address:
        home = home_at(address, tmp_path)
        with signer(home, "ledger") as first:
            check(first, TRANSFER)
        with signer(home, "ledger:1") as second:
            assert second.address != first.address
            check(second, call(4))


def test_oversized_call_needs_other_signers_or_blind_signing(tmp_path: Path) -> None:
    app = TronApp()
    with emulated(app) as address:
        home = home_at(address, tmp_path)
        with pytest.raises(UnavailableError, match="let other signers sign it"), signer(home, "ledger") as one:
            one.sign(call(5))
        assert [request[1] for request in app.heard] == [2]
        with signer(home, " Ledger-Blind ") as one:
            with pytest.raises(UnavailableError, match='enable "Sign by hash"'):
                one.sign(call(5))
            app.by_hash = True
            check(one, call(5))


def test_batch_is_signed_in_order_or_rejected_before_any_prompt() -> None:
    app = TronApp()
    device = LedgerDevice(app.answer)
    one, told = DeviceSigner(device.public, device.sign), list[int]()
    raws = [TRANSFER, call(4), call(2)]
    signatures = sign_all(one, raws, told.append)
    assert [signer_of(raw, signature) for raw, signature in zip(raws, signatures, strict=True)] == [one.address] * 3
    assert told == [1, 2, 3]
    app.heard.clear()
    with pytest.raises(UnavailableError, match="let other signers sign it"):
        sign_all(one, [*raws, call(9)], told.append)
    assert app.heard == []


@pytest.mark.parametrize(
    ("state", "kind", "said"),
    [
        ({"custom_contracts": False}, UnavailableError, 'enable "Custom contracts" in the settings of its Tron app'),
        ({"presses_no": True}, CheckFailedError, "was rejected on the Ledger: nothing was signed"),
        ({"is_locked": True}, UnavailableError, "enter its PIN on the device"),
        ({"is_pulled": True}, UnavailableError, "plug it in"),
    ],
)
def test_signing_failure_is_reported_with_a_fix(state: dict, kind: type[CommandError], said: str) -> None:
    for framing in ("usb", "emulator"):
        app = TronApp()
        with plugged(app) as file, emulated(app) as address:
            with module.ledger(address) as over_tcp:
                device = LedgerDevice(usb(file)) if framing == "usb" else over_tcp
                check(DeviceSigner(device.public, device.sign), call(4))
                for name, value in state.items():
                    setattr(app, name, value)
                with pytest.raises(kind, match=said):
                    device.sign(call(4))


def test_only_tethers_transfer_is_displayed_and_needs_no_setting() -> None:
    device = LedgerDevice(TronApp(custom_contracts=False).answer)
    test_token = call(2, bytes.fromhex("a9059cbb"))
    tether = test_token.replace(b"\x41" + OTHER, TETHER)
    check(DeviceSigner(device.public, device.sign), tether)
    assert device_notice("ledger", [tether, TRANSFER]) is None
    for raw in (test_token, call(4)):
        assert "neither recipient nor amount" in str(device_notice("Ledger:1", [tether, raw]))
        with pytest.raises(UnavailableError, match="Custom contracts"):
            device.sign(raw)


def test_transactions_that_the_app_refuses_name_the_way_out() -> None:
    device = LedgerDevice(TronApp().answer)
    with pytest.raises(UnavailableError, match=r"cancels unstaking.*ledger-blind"):
        device.sign(draft(CancelUnfreezes(OWNER), BLOCK, 1, 2))
    with pytest.raises(UnavailableError, match="Transactions data"):
        device.sign(draft(TrxTransfer(OWNER, OTHER, 5), BLOCK, 1, 2, memo=b"tax"))


def test_ledger_attests_kyc_as_the_router_expects(tmp_path: Path) -> None:
    worker = next(payment for payment in BATCH.payments if payment.is_worker)
    with emulated(TronApp(custom_contracts=False)) as address, signer(home_at(address, tmp_path), "ledger") as key:
        made = attest_payments(BatchFile(NETWORK, BATCH, ()), PAYOUTS, {worker.account: b"k" * 32}, key, 7)
    (word,) = [payment.attestation for payment in made.batch.payments if payment.account == worker.account]
    assert word is not None
    assert signer_of_digest(to_attest(NETWORK, PAYOUTS, BATCH, worker, word.kyc, 7), word.signature) == key.address
    with pytest.raises(CheckFailedError, match="already attested in this batch, but line 2 has the status 'revoked'"):
        check_not_withdrawn(made, read_kyc_list(f"account,status\n{format_address(worker.account)},revoked", "list"))


@pytest.mark.parametrize(
    ("spec", "said"), [(f"ledger:{1 << 31}", "names no signer"), ("trezor", "multisig permission")]
)
def test_unusable_device_is_refused_before_it_is_opened(tmp_path: Path, spec: str, said: str) -> None:
    with pytest.raises(UsageError, match=said), signer(Home(tmp_path), spec):
        pass


def test_wrong_app_and_malformed_responses_have_distinct_errors() -> None:
    for answer, said in {
        b"\x6e\x00": "open the Tron app",
        b"": "failed with 0000",
        b"\x41\x90\x00": "too short",
    }.items():
        with pytest.raises(UnavailableError, match=said):
            LedgerDevice(lambda _, answer=answer: answer)


def test_ledger_is_found_by_vendor_id_and_usage_page(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(module, "HIDRAW", tmp_path / "class")
    monkeypatch.setattr(module, "DEVICES", tmp_path)
    with pytest.raises(UnavailableError, match="no Ledger is plugged in"), module.ledger("usb"):
        pass
    for number, (maker, begins) in enumerate([("046D", "06a0ff"), ("2C97", "06d0f1"), ("2C97", "06a0ff")]):
        device = tmp_path / "class" / f"hidraw{number}" / "device"
        device.mkdir(parents=True)
        (device / "uevent").write_text(f"DRIVER=hid-generic\nHID_ID=0003:0000{maker}:00005011\n")
        (device / "report_descriptor").write_bytes(bytes.fromhex(begins) + b"\x09\x01")
    (tmp_path / "hidraw2").write_bytes(b"")
    monkeypatch.setattr(module, "CONFIRM_TIMEOUT_S", 0)
    with pytest.raises(UnavailableError, match="stopped responding"), module.ledger("usb"):
        pass
    assert (tmp_path / "hidraw2").read_bytes()[:12] == b"\0\1\1\5\0\0\0\x1a\xe0\2\0\0"


def test_unreachable_emulator_is_named_in_the_error() -> None:
    with (
        pytest.raises(UnavailableError, match=r"responds at 127\.0\.0\.1:1 "),
        module.ledger("127.0.0.1:1"),
    ):
        pass
