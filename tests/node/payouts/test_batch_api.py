"""A batch passes through all payout calls, with every result checked against its declaration."""

import os
import time
from base64 import b64decode
from collections.abc import Collection
from pathlib import Path
from typing import Any

import pytest
import trio

from consensus.ids import Address, Millis
from consensus.records import pack
from node.control.client import memory_file
from node.control.server import ControlServer
from node.ethereum.secp256k1 import address_of
from node.payouts.batches.batch import read_batch
from node.payouts.batches.batch_api import BatchApi, PayoutPauseApi
from node.payouts.batches.inbox import BatchInbox
from node.payouts.batches.signature_exchange import SignatureExchange
from node.payouts.batches.signing_api import SigningApi
from node.payouts.multisig.treasury_api import TreasuryApi
from node.runtime.log import EventLog
from tests.node.control.declared import checked_call
from tests.node.net.swarms import SocketRig
from tests.node.payouts.payer import AUTHOR, NETWORK, PEOPLE, SIGNERS, FixedPayroll, paying, sending

pytestmark = pytest.mark.component


async def test_a_batch_is_prepared_signed_and_sent_with_the_declared_results(tmp_path: Path) -> None:
    async with paying(tmp_path / "tron") as stage, trio.open_nursery() as nursery:
        payouts = stage.payouts
        signer = address_of(SIGNERS[0])
        keys = {signer: SIGNERS[0]}
        control = ControlServer(tmp_path)

        async def signers() -> Collection[Address]:
            return payouts.signers

        async def call(name: str, file: bytes | None = None, **args: Any) -> dict[str, Any]:
            if file is None:
                return await checked_call(control, name, args)
            with memory_file(file) as fd:
                return await checked_call(control, name, args, os.dup(fd))

        async with sending(stage.tron, stage.store, payouts, tmp_path / "payrolls") as sender:
            nursery.start_soon(sender.run)
            builder = stage.preparing(FixedPayroll(people=PEOPLE[:2]))
            inbox = BatchInbox(tmp_path / "inbox", NETWORK, payouts, signers, lambda: Millis(time.time_ns() // 10**6))
            peer = await SocketRig(nursery).node(1, start=False)
            exchange = SignatureExchange(
                peer.id, keys, NETWORK, peer.swarm, inbox, list, signers, [], EventLog("error")
            )
            exchange.register(control)
            BatchApi(NETWORK, builder, sender, signers).register(control)
            SigningApi(payouts, builder, exchange, signers, keys, NETWORK, bytes(32)).register(control)
            PayoutPauseApi(payouts, stage.tron, stage.faucet.outbox, {address_of(AUTHOR): AUTHOR}).register(control)
            TreasuryApi(payouts, stage.tron, stage.faucet.outbox, signers).register(control)

            assert (await call("payout_duties"))["account"] == signer.hex()
            assert signer.hex() in (await call("treasury_signers"))["present"]
            unsigned = b64decode((await call("prepare_batch", month=0, trx_price=300_000, elsewhere=[]))["batch"])
            assert (await call("sign_batch", unsigned))["signers"] == [signer.hex()]
            signed = pack(stage.signed(read_batch(unsigned).batch, *SIGNERS[:2]))
            assert len((await call("pass_batch", signed))["signers"]) == 2
            sent = (await call("send_batch", signed))["transactions"]
            assert {one["account"] for one in sent} - {None} == {account.hex() for account in PEOPLE[:2]}
            assert (await call("review_batch", signed))["sent"] == {"solid": len(sent)}
            assert (await call("pause_payouts"))["changed"] == [payouts.router.hex(), payouts.kyc_router.hex()]
            nursery.cancel_scope.cancel()
