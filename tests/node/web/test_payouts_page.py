"""A signer makes payouts through the web UI, in a real browser, against a TRON sandbox."""

import time
from collections.abc import AsyncIterator, Collection, Mapping
from contextlib import asynccontextmanager
from pathlib import Path
from types import SimpleNamespace
from typing import Any

import pytest
import trio

from consensus.ids import Address, Millis
from node.control.server import ControlServer, Request
from node.ethereum.secp256k1 import address_of
from node.home.data_directory import Home
from node.home.settings import Config
from node.payouts.batches.batch_api import BatchApi
from node.payouts.batches.inbox import BatchInbox
from node.payouts.batches.signing_api import SigningApi
from node.payouts.tron_account_api import TronAccountApi
from node.testbed.payout_demo import TRX
from node.tron.addresses import format_address
from node.tron.transactions import TrxTransfer
from node.web.accounts import Accounts
from tests.browser import Browser, browser
from tests.node.payouts.payer import NETWORK, PEOPLE, SIGNERS, FixedPayroll, PayingNetwork, paying, sending
from tests.node.payouts.payout_homes import home_with_payouts
from tests.node.web.clients import new_code
from tests.node.web.processes import make_web_process
from tests.reservations import free_port
from tests.system.waiting import within

pytestmark = pytest.mark.component
PAID, ELSEWHERE = (address_of(SIGNERS[0]), *PEOPLE[:2]), PEOPLE[3]
LISTS = FixedPayroll(people=PAID)


@asynccontextmanager
async def node(home: Home, stage: PayingNetwork) -> AsyncIterator[BatchInbox]:
    """Serve the calls of a signer's daemon, with no peers to exchange signatures with."""
    payouts, key, control = stage.payouts, SIGNERS[0], ControlServer(home.path)

    async def signers() -> Collection[Address]:
        return payouts.signers

    async def empty_result(_request: Request) -> Mapping[str, Any]:
        return {"node": "", "last": 0}

    inbox = BatchInbox(home.inbox, NETWORK, payouts, signers, lambda: Millis(time.time_ns() // 1_000_000))
    async with sending(stage.tron, stage.store, payouts, home.payrolls) as post, trio.open_nursery() as nursery:
        preparing = stage.preparing(LISTS)
        BatchApi(NETWORK, preparing, post, signers).register(control)
        passing = SimpleNamespace(submit=lambda file: store_batch(inbox, file))
        SigningApi(payouts, preparing, passing, signers, {address_of(key): key}, NETWORK, bytes(32)).register(control)  # type: ignore[arg-type]
        TronAccountApi(stage.tron, stage.faucet.outbox, payouts, {address_of(key): key}).register(control)
        control.add("explain", empty_result)
        control.add("payroll", empty_result)
        await nursery.start(control.serve)
        nursery.start_soon(post.run)
        yield inbox
        nursery.cancel_scope.cancel()


async def store_batch(inbox: BatchInbox, file: Any) -> Mapping[str, Any]:
    return {"file": str((await inbox.take(file)).path)}


async def wait_for_text(tab: Browser, *words: str) -> None:
    """Reload the payouts page until it contains all of `words`."""
    text = ""
    with within(lambda: f"the page never said {words}, but {text!r}", 120):
        while not all(word in text for word in words):
            await trio.sleep(0.3)
            await tab.run("location.assign('/payouts')")
            text = await tab.run("return document.body.innerText")


async def test_signer_approves_and_pays_with_a_fresh_totp_code_each_time(tmp_path: Path) -> None:
    async with paying(tmp_path / "tron") as stage, trio.open_nursery() as nursery:
        home = home_with_payouts(tmp_path / "home", stage.payouts)
        page = make_web_process(home.path, Config(web_listen=f"127.0.0.1:{free_port()}"))
        accounts = Accounts(home.web)
        secret = accounts.add("ann", "operator", b"correct horse")

        async with node(home, stage) as inbox, browser("chromium") as tab:
            await nursery.start(page.run)
            await inbox.take(stage.signed(await stage.prepare(LISTS), SIGNERS[1]))
            await tab.show(f"{page.address}login")
            used = new_code(home, secret)
            await tab.send("/login", name="ann", passphrase="correct horse", code=used)
            await tab.says("Sign out")
            await tab.show(f"{page.address}payouts")
            await tab.says("has no value")
            await tab.says("to 3 accounts")
            await tab.send("/payouts/sign", code=used)
            await tab.says("This code is wrong or was already used")
            await tab.send("/payouts/sign", code=new_code(home, secret))
            await tab.says("Send the payments")
            assert [await stage.has(one) for one in PAID] == [0] * 3
            await tab.send("/payouts/send", code=new_code(home, secret))
            await wait_for_text(tab, "4 transactions confirmed")
            (each,) = {await stage.has(one) for one in PAID}
            assert each > 0

            await stage.faucet.execute(TrxTransfer(stage.faucet.address, PAID[0], 100 * TRX))
            await tab.show(f"{page.address}payouts")
            await tab.send("/payouts/withdraw", to="TR7NHqjeKQxGTCi8q8ZY4pL8otSzgjLj6u", amount="12.5099")
            await tab.says("This address contains a typo: its checksum is wrong")
            await tab.send("/payouts/withdraw", to=format_address(ELSEWHERE), amount="12.5099")
            await tab.says("Withdraw 12.509900 USDT?")
            await tab.send("/payouts/withdraw/yes", code=new_code(home, secret))
            await wait_for_text(tab, f"12.5099 USDT to {format_address(ELSEWHERE)}", "confirmed")
            assert (await stage.has(ELSEWHERE), await stage.has(PAID[0])) == (12_509_900, each - 12_509_900)
        nursery.cancel_scope.cancel()
