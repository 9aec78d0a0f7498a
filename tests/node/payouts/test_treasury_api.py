"""The treasury's signers follow the governance vote: two of them sign the change as a file, and TRON accepts it."""

import json
from collections.abc import AsyncIterator
from dataclasses import replace
from functools import partial
from io import StringIO
from pathlib import Path
from tempfile import NamedTemporaryFile
from typing import NamedTuple

import pytest
import trio
from hypothesis import given
from hypothesis import strategies as st

from consensus.ids import Address, Digest
from node.cli import main
from node.control.server import ControlServer
from node.ethereum.secp256k1 import address_of, sign_digest
from node.exits import UsageError
from node.home.data_directory import Home
from node.network_spec.payout_config import Payouts
from node.payouts.multisig.signing import approve
from node.payouts.multisig.transaction_files import read_transaction, review_transaction, save_transaction
from node.payouts.multisig.treasury import multisig_permissions
from node.payouts.multisig.treasury_api import TreasuryApi
from node.runtime.log import EventLog
from node.runtime.nursery import run_concurrently
from node.testbed.doubles.memory_store import MemoryStore
from node.testbed.sandbox.blocks import FAUCET, FAUCET_ADDRESS
from node.testbed.sandbox.process import sandbox
from node.tron.addresses import format_address
from node.tron.outbox import TronOutbox
from node.tron.transactions import Operation, SignedTransaction, TrxTransfer, draft, txid
from node.tron.worker_client import Tron, tron
from node.wallet.signers import SignerChoice
from tests.node.network_spec.networks import PAYOUTS as NAMED
from tests.node.payouts.commands import typed
from tests.node.payouts.payout_homes import home_with_payouts
from tests.node.payouts.treasury_signers import owner
from tests.system.waiting import awaited

FIRST = b"\5" * 32
TREASURY = address_of(FIRST)
TRX = 1_000_000
OTHER = Address(bytes(20))
PAYOUTS = Payouts(Digest(bytes(32)), OTHER, TREASURY, OTHER, OTHER, OTHER, (), 0)


class TreasuryRig(NamedTuple):
    """A data directory with a served treasury API, and the TRON sandbox behind it."""

    home: Home
    tron: Tron
    outbox: TronOutbox
    voted: list[Address]

    async def done(self, operation: Operation, secret: bytes) -> None:
        newest = await self.tron.newest()
        raw = draft(operation, newest.ref, newest.time, newest.time + 600_000)
        await self.outbox.put({(raw,): SignedTransaction(raw, (sign_digest(secret, txid(raw)),))})
        (row,) = await self.outbox.wait_all([(raw,)])
        assert row.state.name == "SOLID", row.reason


@pytest.fixture
async def rig(tmp_path: Path) -> AsyncIterator[TreasuryRig]:
    home, _ = owner(tmp_path / "daemon")
    voted: list[Address] = []

    async def signers() -> list[Address]:
        return voted

    async with (
        sandbox(tmp_path / "tron", block_ms=50, lag=1) as box,
        tron([box.url], None, may_be_plain=True) as asked,
    ):
        log = EventLog(level="error", out=StringIO())
        made = TreasuryRig(home, asked, TronOutbox(MemoryStore(), asked, log, look_s=0.05), voted)
        control = ControlServer(home.path, log)
        TreasuryApi(PAYOUTS, asked, made.outbox, signers).register(control)
        async with trio.open_nursery() as nursery:
            nursery.start_soon(made.outbox.run)
            await nursery.start(control.serve)
            await made.done(TrxTransfer(FAUCET_ADDRESS, TREASURY, 130 * TRX), box.faucet)
            yield made
            nursery.cancel_scope.cancel()


@pytest.mark.component
async def test_voted_out_signer_is_replaced_with_two_signatures(
    rig: TreasuryRig, tmp_path: Path, capfd: pytest.CaptureFixture[str]
) -> None:
    async def run(home: Home, *words: str) -> tuple[int, dict]:
        code = await trio.to_thread.run_sync(main, ["wallet", *words, "--home", str(home.path), "--json"])
        return code, json.loads(capfd.readouterr().out)

    people = [owner(tmp_path / str(number)) for number in range(4)]
    accounts = [secrets.address for _, secrets in people]
    await rig.done(multisig_permissions(TREASURY, accounts[:3]), FIRST)
    rig.voted[:] = accounts[:3]
    code, said = await run(rig.home, "signers")
    assert (code, said["raw"]) == (0, None)

    rig.voted[:] = accounts[1:]
    file = tmp_path / "change.json"
    code, said = await run(rig.home, "signers", "--out", str(file))
    assert code == 3  # setting the first signers cost 100 TRX
    assert f"send the rest to {format_address(TREASURY)}" in said["error"]
    await rig.done(TrxTransfer(FAUCET_ADDRESS, TREASURY, 100 * TRX), FAUCET)
    code, said = await run(rig.home, "signers", "--out", str(file))
    assert (code, said["voted"]) == (1, [one.hex() for one in accounts[1:]])

    assert (await run(people[1][0], "sign", str(file)))[0] == 2  # no terminal to confirm on
    code, said = await run(people[1][0], "sign", str(file), "--yes")
    assert (code, said["signer"], said["signatures"]) == (0, accounts[1].hex(), 1)
    assert (await run(people[1][0], "sign", str(file), "--yes"))[0] == 1
    code, said = await run(rig.home, "send", str(file))
    assert (
        code,
        f"more signatures, from {format_address(accounts[0])} or {format_address(accounts[2])}" in said["error"],
    ) == (
        3,
        True,
    )
    assert (await run(people[0][0], "sign", str(file), "--yes"))[0] == 0
    code, said = await run(rig.home, "send", str(file))
    assert (code, said["fee"] > 100 * TRX) == (0, True)
    assert (await run(rig.home, "signers"))[0] == 0
    assert (await rig.tron.account(TREASURY)).owner_permission.keys == tuple((one, 1) for one in accounts[1:])
    assert (await run(rig.home, "send", str(file)))[1] == said  # resending is idempotent


@pytest.mark.component
async def next_block(client: Tron) -> None:
    current = await client.newest()

    async def has_moved_on() -> bool:
        return await client.newest() != current

    await awaited("next block", has_moved_on)


async def test_two_nodes_change_the_signers_once_and_move_trx_once(rig: TreasuryRig, tmp_path: Path) -> None:
    people = [owner(tmp_path / str(number)) for number in range(4)]
    accounts = [secrets.address for _, secrets in people]
    await rig.done(TrxTransfer(FAUCET_ADDRESS, TREASURY, 400 * TRX), FAUCET)
    await rig.done(multisig_permissions(TREASURY, accounts[:3]), FIRST)
    rig.voted[:] = accounts[1:]
    nodes = [home_with_payouts(tmp_path / name, replace(NAMED, treasury=TREASURY)) for name in "abc"]

    async def signed(file: Path, *signers: int) -> None:
        """Have signers who have all read the file before any of them signs add their signatures."""
        unsigned = read_transaction(str(file))
        for at in signers:
            home = people[at][0]
            review = review_transaction(home, unsigned.signed)
            save_transaction(unsigned, review, approve(home, review, SignerChoice(), lambda _done: None))

    async def voted() -> list[Address]:
        return rig.voted

    async with trio.open_nursery() as nursery:
        for home in nodes:
            outbox = TronOutbox(MemoryStore(), rig.tron, EventLog("error"), look_s=0.05)
            control = ControlServer(home.path, EventLog("error"))
            TreasuryApi(PAYOUTS, rig.tron, outbox, voted).register(control)
            nursery.start_soon(outbox.run)
            await nursery.start(control.serve)
        first, second, trx = (tmp_path / name for name in ("first", "second", "trx"))
        for home, file in zip(nodes, (first, second), strict=False):
            assert (await typed(home, "wallet", "signers", "--out", str(file)))[0] == 1
            await signed(file, 0, 1)  # the first of them is voted out
            await next_block(rig.tron)  # two drafts on the same block would be one transaction
        assert first.read_bytes() != second.read_bytes()
        before = (await rig.tron.account(TREASURY)).sun
        both = await run_concurrently(*[partial(typed, home, "wallet", "send", str(first)) for home in nodes[:2]])
        assert [code for code, _ in both] == [0, 0]
        code, shown = await typed(nodes[2], "wallet", "send", str(first))
        assert (code, "Another node has sent it" in shown) == (0, True)
        code, shown = await typed(nodes[2], "wallet", "send", str(second))
        assert (code, "has made the same change" in shown) == (0, True)
        assert 100 * TRX < before - (await rig.tron.account(TREASURY)).sun < 200 * TRX

        move = ("treasury", "move-trx", "--to", format_address(accounts[0]), "--out", str(trx))
        code, shown = await typed(nodes[0], *move, "1000")
        assert (code, "can send at most" in shown) == (1, True)
        before = (await rig.tron.account(TREASURY)).sun
        assert (await typed(nodes[0], *move, "all"))[0] == 0
        await signed(trx, 2, 3)
        both = await run_concurrently(*[partial(typed, home, "wallet", "send", str(trx)) for home in nodes[:2]])
        assert [code for code, _ in both] == [0, 0]
        assert [(await rig.tron.account(one)).sun for one in (TREASURY, accounts[0])] == [0, before - 2_100_000]
        nursery.cancel_scope.cancel()


JSON = st.recursive(st.none() | st.text() | st.binary().map(bytes.hex), st.lists)
FIELDS = st.dictionaries(st.sampled_from(["raw_data_hex", "signature"]), JSON).map(
    lambda said: json.dumps(said).encode()
)


@given(st.binary(min_size=1, max_size=300) | FIELDS)
def test_file_without_a_transaction_is_rejected(data: bytes) -> None:
    with NamedTemporaryFile() as file:
        file.write(data)
        file.flush()
        with pytest.raises(UsageError, match="do not sign it"):
            read_transaction(file.name)
