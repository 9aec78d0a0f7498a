"""A Ledger's protocol: what a real one was recorded to say, and its app with an owner who presses yes, no, or pulls the
cable.
"""

import json
from contextlib import suppress
from pathlib import Path

import pytest
from hypothesis import given
from hypothesis import strategies as st

from consensus.ids import Address, Digest
from node.config import Home
from node.exits import CheckFailedError, CommandError, UnavailableError
from node.tron.addresses import format_address
from node.tron.transactions import BlockRef, ContractCall, TrxTransfer, draft, signer_of
from node.wallet import ledger_device as module
from node.wallet.ledger_device import LedgerDevice, usb
from node.wallet.signers import DeviceSigner, sign_all, signer
from tests.node.wallet.ledger_app import TronApp, emulated, plugged
from tests.node.wallet.test_signers import check

VECTORS = Path(__file__).parents[2] / "vectors"
RECORDED = json.loads((VECTORS / "tron.json").read_text())["ledger"]
MAKERS = json.loads((VECTORS / "ledger.json").read_text())
PATH = bytes.fromhex("058000002c800000c3800000000000000000000000")
PUBLIC = bytes.fromhex(
    "040357bda0e415396eab766d392d5b996eb4a0bec6ccbb166d581341ebb50ebb54"
    "c30b365823884d8169e4c784373f0d3b871f3d16bca0b33a292d98f6cf07855a"
)
"""With the requests below recorded by npm @ledgerhq/hw-app-trx 6.36.6."""
OWNER, OTHER, BLOCK = Address(b"\1" * 20), Address(b"\2" * 20), BlockRef(70_000_000, Digest(b"\3" * 32))


def call(words: int, selector: bytes = b"\x12\x34\x56\x78") -> bytes:
    """A call with so many arguments, by one of several signers of an account."""
    operation = ContractCall(OWNER, OTHER, selector + bytes(range(32)) * words)
    return draft(operation, BLOCK, 1_800_000_000_000, 1_800_000_060_000, 300_000_000, 2)


TRANSFER = draft(TrxTransfer(OWNER, OTHER, 5), BLOCK, 1_800_000_000_000, 1_800_000_060_000)


def recorded() -> dict[bytes, bytes]:
    """What a real device answered to which request."""
    raw, signature = (bytes.fromhex(RECORDED[name]) for name in ("raw", "signature"))
    return {
        bytes.fromhex("e002000015") + PATH: b"\x41" + PUBLIC + b"\x22" + RECORDED["signer"].encode() + b"\x90\x00",
        bytes.fromhex("e0041000c9") + PATH + raw: signature + b"\x90\x00",
    }


def test_a_real_device_is_spoken_to_as_its_makers_do() -> None:
    device = LedgerDevice(recorded().__getitem__)
    one = DeviceSigner(device.public, device.sign)
    assert format_address(one.address) == RECORDED["signer"]
    assert one.sign(bytes.fromhex(RECORDED["raw"])).hex() == RECORDED["signature"]


def test_the_app_of_these_tests_answers_in_the_form_of_the_real_one() -> None:
    app = TronApp()
    for request, answer in recorded().items():
        ours = app.answer(request)
        assert (len(ours), ours[-2:]) == (len(answer), answer[-2:])
    public, address = app.answer(app.heard[0])[1:66], app.answer(app.heard[0])[67:101]
    assert format_address(DeviceSigner(public, bytes).address).encode() == address


@pytest.mark.parametrize("row", MAKERS["transactions"], ids=lambda row: f"{len(row['raw']) // 2} bytes")
def test_a_transaction_is_parted_as_the_makers_client_parts_it(row: dict) -> None:
    app = TronApp()
    LedgerDevice(app.answer).sign(bytes.fromhex(row["raw"]))
    assert [request.hex() for request in app.heard[1:]] == row["requests"]


def test_each_account_has_the_makers_path() -> None:
    app = TronApp()
    LedgerDevice(app.answer, account=3)
    assert app.heard[0].hex() == MAKERS["address_of_account_3"]


@given(st.lists(st.binary(max_size=200).map(lambda data: data + b"\x90\0") | st.binary(max_size=3), max_size=4))
def test_whatever_a_device_answers_nothing_but_its_own_signature_is_taken(answers: list[bytes]) -> None:
    left = iter(answers)
    with suppress(CommandError):
        device = LedgerDevice(lambda _: next(left, b""))
        signature = DeviceSigner(device.public, device.sign).sign(TRANSFER)
        pytest.fail(f"{signature.hex()} was taken")


def home_at(place: str, folder: Path) -> Home:
    home = Home(folder / "home")
    home.create()
    home.settings.write_text(f'[wallet]\nledger = "{place}"\n')
    return home


def test_each_account_signs_what_its_owner_reads(tmp_path: Path) -> None:
    app = TronApp()
    with emulated(app) as place:
        home = home_at(place, tmp_path)
        with signer(home, "ledger") as first:
            check(first, TRANSFER)
        with signer(home, "ledger:1") as second:
            assert second.address != first.address
            check(second, call(4))


def test_a_call_that_no_ledger_reads_is_left_to_others_or_signed_by_its_number(tmp_path: Path) -> None:
    app = TronApp()
    with emulated(app) as place:
        home = home_at(place, tmp_path)
        with pytest.raises(UnavailableError, match="let other signers sign it"), signer(home, "ledger") as one:
            one.sign(call(5))
        assert [request[1] for request in app.heard] == [2]
        with signer(home, " Ledger-Blind ") as one:
            with pytest.raises(UnavailableError, match='enable "Sign by hash"'):
                one.sign(call(5))
            app.by_hash = True
            check(one, call(5))


def test_many_are_signed_in_their_order_or_none_is_pressed_for() -> None:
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
def test_what_keeps_a_ledger_from_signing_is_said_with_its_mend(
    state: dict, kind: type[CommandError], said: str
) -> None:
    for framing in ("usb", "emulator"):
        app = TronApp()
        with plugged(app) as file, emulated(app) as place:
            with module.ledger(place) as over_tcp:
                device = LedgerDevice(usb(file)) if framing == "usb" else over_tcp
                check(DeviceSigner(device.public, device.sign), call(4))
                for name, value in state.items():
                    setattr(app, name, value)
                with pytest.raises(kind, match=said):
                    device.sign(call(4))


def test_a_device_with_another_app_or_without_sense_is_told_apart() -> None:
    for answer, said in {
        b"\x6e\x00": "open the Tron app",
        b"": "failed with 0000",
        b"\x41\x90\x00": "too short",
    }.items():
        with pytest.raises(UnavailableError, match=said):
            LedgerDevice(lambda _, answer=answer: answer)


def test_a_ledger_is_found_by_what_its_interface_is_for(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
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


def test_an_emulator_that_is_not_there_is_named() -> None:
    with (
        pytest.raises(UnavailableError, match=r"responds at 127\.0\.0\.1:1 "),
        module.ledger("127.0.0.1:1"),
    ):
        pass
