"""No path accepts an address at which money is lost, and nothing irreversible happens without a review."""

import sys
from io import StringIO
from pathlib import Path

import pytest
import trio

from consensus.ids import Address, Digest
from node.commands.confirming import confirm_irreversible
from node.commands.money.payout_setup import describe_setup
from node.ethereum.secp256k1 import sign_digest
from node.exits import CheckFailedError, UnavailableError, UsageError
from node.network_spec.payout_config import Payouts
from node.payouts.batches.batch_api import PayoutSetupApi
from node.payouts.calls import FoundPayoutsArguments
from node.payouts.multisig.treasury import multisig_permissions
from node.payouts.multisig.treasury_api import TreasuryApi
from node.payouts.recipients import known_accounts, read_recipient
from node.payouts.transaction_review import transaction_problem
from node.text.console import Console
from node.tron import routers
from node.tron.addresses import format_address
from node.tron.transactions import BlockRef, ContractCall, Deploy, Operation, TrxTransfer, deployed_at, draft, txid
from tests.node.command_line import Typed
from tests.node.control.declared import checked_call, control_of
from tests.node.payouts.bank import ME, OTHER, PAYEE, SECRET, TRX, USDT, Bank, bank
from tests.node.payouts.commands import Keyboard

pytestmark = pytest.mark.component
TOKEN, TREASURY, ROUTER, KYC_ROUTER = (Address(bytes([number]) * 20) for number in range(1, 5))
PAYOUTS = Payouts(Digest(bytes(32)), TOKEN, TREASURY, ROUTER, KYC_ROUTER, OTHER, (ME, PAYEE, OTHER), 0)
ZERO = Address(bytes(20))
TRANSFER = "transfer(address,uint256)"


def raw_of(operation: Operation) -> bytes:
    return draft(operation, BlockRef(1, Digest(bytes(32))), 1, 4_000_000_000_000)


@pytest.mark.parametrize(
    ("text", "cause"),
    [
        (format_address(TOKEN), "the USDT contract itself"),
        ("TR7NHqjeKQxGTCi8q8ZY4pL8otSzgjLj6t", "the USDT contract itself"),
        (f"41{TREASURY.hex()}", "treasury"),
        (format_address(ROUTER), "payout router"),
        (format_address(KYC_ROUTER), "KYC payout router"),
        ("T9yD14Nj9j7xAB4dbGeiX9h8unkKHxuWwb", "burn address"),
        (format_address(Address(bytes(18) + b"\xde\xad")), "burn address"),
        ("TLsV52sRDL79HXGGm9yzwKibb6BeruhUzy", "burn address"),
        ("0x5aAeb6053F3E94C9b9A09f33669435E7Ef1BeAed", "Ethereum address.*TRC-20"),
        (f" <{'41' * 20}> ", "Ethereum address"),
    ],
)
def test_address_that_would_lose_money_is_refused(text: str, cause: str) -> None:
    with pytest.raises(UsageError, match=cause):
        read_recipient(text, known_accounts(PAYOUTS))
    assert read_recipient(f"41{PAYEE.hex()}", known_accounts(PAYOUTS)) == PAYEE


@pytest.mark.parametrize(
    ("operation", "is_fine"),
    [
        (ContractCall(TREASURY, TOKEN, routers.call(TRANSFER, ROUTER, 1)), True),
        (ContractCall(ME, TOKEN, routers.call(TRANSFER, TREASURY, 1)), True),
        (ContractCall(ME, TOKEN, routers.call(TRANSFER, ROUTER, 1)), False),
        (ContractCall(TREASURY, TOKEN, routers.call(TRANSFER, TOKEN, 1)), False),
        (ContractCall(TREASURY, ROUTER, routers.disburse(routers.Disbursement(Digest(bytes(32)), PAYEE, 1))), True),
        (ContractCall(TREASURY, ROUTER, routers.disburse(routers.Disbursement(Digest(b"1" * 32), TOKEN, 1))), False),
        (TrxTransfer(ME, TREASURY, 1), True),
        (TrxTransfer(TREASURY, ROUTER, 1), False),
        (multisig_permissions(TREASURY, (ME, PAYEE, OTHER)), True),
        (multisig_permissions(TREASURY, (ME, PAYEE, ZERO)), False),
    ],
)
def test_addresses_in_a_finished_transaction_are_checked(operation: Operation, is_fine: bool) -> None:
    assert (transaction_problem(PAYOUTS, raw_of(operation)) is None) is is_fine


def test_wallet_warns_of_a_lost_payment_and_does_not_sign_it(home: Path, typed: Typed) -> None:
    file = home / "lost.hex"
    file.write_text(text := raw_of(TrxTransfer(ME, ZERO, TRX)).hex())
    assert "burn address" in typed("wallet", "read", file)[1]["problem"]
    for words in (("sign", file, "--yes"), ("send", file)):
        code, _, said = typed("wallet", *words)
        assert (code, "burn address" in said, file.read_text()) == (1, True, text)
    code, _, said = typed("governance", "propose", "signers", *(f"0x{one.hex()}" for one in (ME, PAYEE, ZERO)))
    assert (code, "cannot sign" in said) == (2, True)


@pytest.mark.parametrize(
    ("is_person", "answer", "yes", "goes_on"),
    [(True, "\n", False, False), (True, "y\n", False, True), (True, "", True, True), (False, "", False, True)],
)
def test_only_a_person_is_asked(
    monkeypatch: pytest.MonkeyPatch, is_person: bool, answer: str, yes: bool, goes_on: bool
) -> None:
    monkeypatch.setattr(Console, "is_interactive", is_person)
    monkeypatch.setattr(sys, "stdin", Keyboard(answer))
    said = StringIO()
    assert confirm_irreversible(Console(out=said), ["It costs 1."], "Go?", "nothing was sent", yes=yes) is goes_on
    assert said.getvalue().startswith("It costs 1.\n")
    assert ("Go?" in said.getvalue()) is bool(answer)


async def deploy(on: Bank, code: bytes) -> Address:
    return deployed_at(await on.done(Deploy(on.payouts.treasury, code, "test")), on.payouts.treasury)


def creation(runtime: str) -> bytes:
    """Return the code that deploys a contract of at most 32 bytes."""
    return bytes.fromhex(f"7f{runtime:0<64}60005260206000f3")


async def test_recipients_and_keys_are_checked_on_tron(tmp_path: Path) -> None:
    async with bank(tmp_path) as on:
        faucet, usdt = on.payouts.treasury, on.payouts.usdt
        await on.done(TrxTransfer(faucet, ME, 500 * TRX))
        await on.done(ContractCall(faucet, usdt, routers.call(TRANSFER, ME, 50 * USDT)))
        await on.done(ContractCall(faucet, usdt, routers.call("addBlackList(address)", OTHER)))
        inert = await deploy(on, creation("60f100"))  # 0xf1 is data here, not CALL
        proxy = await deploy(on, creation("6000808080805af400"))
        token = await deploy(on, routers.worthless_usdt(1))
        for to, cause in ((OTHER, "frozen"), (inert, "cannot pass money on"), (token, "a token's contract")):
            with pytest.raises(UsageError, match=cause):
                await on.order("withdraw", to=format_address(to), name="a", most=9**9)
        for does in ("withdraw", "send_trx", "lend"):
            for text in (f"0x{PAYEE.hex()}", *map(format_address, (usdt, on.payouts.router, ZERO, inert, ME))):
                with pytest.raises(UsageError):
                    await on.order(does, to=text, amount=TRX, look=True)
        assert (await on.order("withdraw", to=format_address(proxy), look=True))["contract"]
        assert not (await on.order("send_trx", to=format_address(faucet), amount=TRX, look=True))["contract"]

        raw = raw_of(ContractCall(ME, usdt, routers.call(TRANSFER, OTHER, 1)))
        assert (
            "frozen" in (await checked_call(control_of(on.purse), "check_transaction", {"raw": raw.hex()}))["problem"]
        )
        sending = control_of(TreasuryApi(on.payouts, on.tron, on.outbox, list))
        with pytest.raises(CheckFailedError, match="frozen"), trio.fail_after(60):
            signatures = [sign_digest(SECRET, txid(raw)).hex()]
            await checked_call(sending, "send_signed", {"raw": raw.hex(), "signatures": signatures})
        await check_setup_is_reviewed(on, inert)
        assert ((await on.tron.account(ME)).sun, await on.usdt(ME)) == (500 * TRX, 50 * USDT)


async def check_setup_is_reviewed(on: Bank, contract: Address) -> None:
    control = control_of(PayoutSetupApi(on.tron, on.outbox, bytes(32), SECRET))
    signers = [f"0x{ME.hex()}", format_address(PAYEE), format_address(OTHER)]
    asked = FoundPayoutsArguments(
        usdt=format_address(on.payouts.usdt),
        signers=signers,
        compliance=signers[1],
        caps=[100 * USDT, USDT],
        first_month=0,
    )
    review = await checked_call(control, "review_setup", asked)
    said = "\n".join(describe_setup(asked, review))
    for part in ("TEST money", format_address(ME), "every payment above 100 USDT", "TRX; this node has 500."):
        assert part in said
    for change, cause in (
        ({"usdt": signers[1]}, "is not a contract"),
        ({"usdt": format_address(contract)}, "is not a token"),
        ({"compliance": format_address(contract)}, "cannot sign, because it is a contract"),
        ({"signers": [*signers[:2], review["treasury"]]}, "cannot sign, because it is the network's treasury"),
        ({"signers": [*signers[:2], format_address(ME)]}, "three different signers"),
        ({"caps": [0, 1]}, "out of range"),
    ):
        for call in ("review_setup", "found_payouts"):
            with pytest.raises(UsageError, match=cause):
                await checked_call(control, call, {**asked, **change})


async def test_orders_that_tron_would_refuse_are_refused_at_once(tmp_path: Path) -> None:
    async with bank(tmp_path) as on:
        faucet = on.payouts.treasury
        to = format_address(faucet)
        await on.done(TrxTransfer(faucet, ME, 6_000 * TRX))
        await on.done(ContractCall(faucet, on.payouts.usdt, routers.call(TRANSFER, ME, USDT)))
        for does in ("stake", "lend"):
            with pytest.raises(UsageError, match="no less than 1 TRX"):
                await on.order(does, amount=TRX - 1, to=to, look=True)
        await on.paid("stake", amount=5_000 * TRX)
        await on.order("lend", amount=5_000 * TRX, to=to, look=True)
        await on.paid("withdraw", to=format_address(PAYEE))
        with pytest.raises(UnavailableError, match="the energy of the rest has been used") as refused:
            await on.order("lend", amount=5_000 * TRX, to=to, look=True)
        offered = int(str(refused.value).split()[5].partition(".")[0])
        await on.paid("lend", amount=offered * TRX, to=to)
        for number in range(32):
            await on.order("unstake", amount=TRX, name=str(number), most=TRX)
        with pytest.raises(UnavailableError, match="32 unstakings at a time"):
            await on.order("unstake", amount=TRX, look=True)
