"""The worker process and `doctor` against the sandbox as a stock lite node and as a provider with an API key."""

import json
from dataclasses import replace
from pathlib import Path

import pytest
import trio

from consensus.ids import Address, Digest
from node.ethereum.secp256k1 import address_of, sign_digest
from node.exits import UnavailableError, UsageError
from node.health.check_tron import tron_nodes
from node.home.data_directory import Home
from node.network_spec.membership import joined_network
from node.network_spec.network_file import Carrier, Mode
from node.runtime.nursery import run_concurrently
from node.testbed.devnet import create_nodes, run_daemon
from node.testbed.payout_demo import TIMING
from node.testbed.sandbox.blocks import MAINNET_HEIGHT
from node.testbed.sandbox.process import RunningFront, sandbox
from node.transport.setup import tron_of
from node.tron import routers
from node.tron.nodes.client import open_node
from node.tron.responses import OutcomeState
from node.tron.transactions import ContractCall, Deploy, Operation, SignedTransaction, deployed_at, draft, txid
from node.tron.worker_client import create_client
from node.web.settings.editing import prepare_edit
from tests.node.tor.socks_port import socks_port
from tests.node.tron.relay import relay
from tests.system.homes import poll_until, typed

pytestmark = pytest.mark.component
KEY = "0f8e3c1a-7b52-4d96-a0c4-5e1d2b9f6a73"


def entry_of(lite: RunningFront) -> str:
    return f"{lite.url},solidity={lite.solidity_url.rpartition(':')[2]},jsonrpc={lite.jsonrpc_url}"


async def test_transfer_is_sent_and_found_through_a_lite_node_and_a_provider(tmp_path: Path) -> None:
    (tmp_path / "key").write_text(KEY + "\n")
    async with sandbox(tmp_path / "tron", lag=0, height=MAINNET_HEIGHT) as box, trio.open_nursery() as nursery:
        lite, provider = await box.front("lite"), await box.front("provider", api_key=KEY, rate=20, ban_ms=1_000)
        entries = [entry_of(lite), f"{provider.url},key-file=key"]
        tron = create_client(entries, None, may_be_plain=True, genesis=box.genesis, directory=tmp_path)
        await nursery.start(tron.run)
        start, *_ = await run_concurrently(tron.newest, tron.prices, tron.prices)  # each waits for the genesis check
        me, expires_ms = address_of(box.faucet), start.time + 600_000
        assert tron.worker is not None
        assert b"key" not in await trio.Path(f"/proc/{tron.worker.pid}/cmdline").read_bytes()

        async def execute(operation: Operation) -> bytes:
            raw = draft(operation, start.ref, start.time, expires_ms, 10**9)
            await tron.send(SignedTransaction(raw, (sign_digest(box.faucet, txid(raw)),)))
            outcome = await tron.outcome(txid(raw), expires_ms)
            assert outcome.state is OutcomeState.SOLID
            assert outcome.fee > 0
            return raw

        usdt = deployed_at(await execute(Deploy(me, routers.worthless_usdt(10**15), "USDT")), me)
        raw = await execute(ContractCall(me, usdt, routers.call("transfer(address,uint256)", Address(b"\7" * 20), 5)))
        until = (await tron.newest()).time + 1
        assert (await tron.logs(usdt, [], start.time, until))[-1].txid == txid(raw)
        assert len(await tron.solid_views(usdt, routers.call("balanceOf(address)", me), me)) == 2
        assert [one.requirement for one in await tron.check(box.genesis, usdt)] == ["history"]

        for front in (lite, provider):
            await front.change(logs_from=2 * MAINNET_HEIGHT, transaction_history=False)
        with pytest.raises(UnavailableError, match="no log index"):
            await tron.logs(usdt, [], start.time, until)
        await box.skip(300)
        sent, lost = await tron.outcomes([(txid(raw), expires_ms), (Digest(bytes(32)), expires_ms)])
        assert (sent.state, lost.state) == (OutcomeState.SOLID, OutcomeState.EXPIRED)
        nursery.cancel_scope.cancel()


async def test_only_loopback_is_reached_without_tor(tmp_path: Path) -> None:
    dialled = []

    async def serve(stream: trio.SocketStream) -> None:
        await stream.receive_some(3)
        await stream.send_all(b"\x05\x02")
        dialled.append(await stream.receive_some(1000))
        await stream.send_all(b"\x01\x00\x05\x00\x00\x01" + bytes(6))
        async with await trio.open_tcp_stream("127.0.0.1", int(box.url.rpartition(":")[2])) as target:
            await relay(stream, target)

    async with sandbox(tmp_path / "tron") as box, socks_port(serve) as socks:
        entry = f"{box.url},solidity=http://{'a' * 56}.onion"
        with pytest.raises(UsageError, match="this node has no tor"):
            create_client([entry], None, may_be_plain=True)
        async with open_node(entry, socks) as node:
            assert (await node.chain.block(0)).ref.id == box.genesis
            assert not dialled
            await node.chain.solid()
            assert b"aaa.onion" in dialled[0]


def test_network_with_real_money_accepts_a_node_on_this_machine(tmp_path: Path) -> None:
    ((home, _),) = create_nodes(tmp_path, 1, Carrier.TOR, TIMING)
    terms = joined_network(home)
    assert terms is not None
    terms = replace(terms, genesis=replace(terms.genesis, mode=Mode.MAINNET))
    configure(home, "http://127.0.0.1:8090,solidity=8091,jsonrpc=8545")
    assert tron_of(home, home.config(), terms) is not None
    configure(home, "http://192.168.1.5:8090")
    with pytest.raises(UsageError, match="onion service"):
        tron_of(home, home.config(), terms)


def configure(home: Home, *entries: str) -> None:
    with home.settings.open("w") as file:
        file.write(f"[tron]\nnodes = {json.dumps(entries)}\n")


async def findings(home: Home, *, is_offline: bool = False) -> dict[str, str]:
    nodes = await trio.to_thread.run_sync(lambda: list(tron_nodes(home, is_offline=is_offline)))
    return {finding.code: finding.message for finding in nodes}


async def test_doctor_without_a_daemon_checks_only_nodes_on_this_machine(tmp_path: Path) -> None:
    home = Home(tmp_path)
    async with sandbox(tmp_path / "tron", height=MAINNET_HEIGHT) as box:
        lite = await box.front("lite", constant_calls=False)
        configure(home, entry_of(lite))
        assert (await findings(home, is_offline=True)).keys() == {"tron.alone"}
        assert (await lite.counts())["requests"] == 0
        reported = await findings(home)
        assert reported.keys() == {"tron.alone", "tron.calls", "tron.history"}
        assert "vm.supportConstant" in reported["tron.calls"]
        configure(home, lite.url, box.url)
        assert "solidity=8091" in (await findings(home))["tron.reach"]
    configure(home, "https://a.example,key-file=missing", "https://b.example")
    assert (await findings(home)).keys() == {"tron.key", "tron.unchecked"}
    configure(home, "http://192.168.1.5:8090")
    assert "onion service" in (await findings(home))["tron.invalid"]


async def test_doctor_asks_the_running_daemon(tmp_path: Path) -> None:
    ((home, _),) = create_nodes(tmp_path, 1, Carrier.LOOPBACK, TIMING, lead_s=600)
    async with sandbox(tmp_path / "tron", height=MAINNET_HEIGHT) as box:
        provider = await box.front("provider", api_key="another", rate=0)
        nodes = f'nodes = "{box.url} {provider.url},key={KEY}"'
        home.settings.write_text(home.settings.read_text().replace('# nodes = ""', nodes))
        async with run_daemon(home):
            await poll_until(home.path, bool)
            report = await typed(home.path, "doctor")
    (finding,) = (finding for finding in report["findings"] if finding["check"] == "TRON nodes")
    assert finding["code"] == "tron.reach"
    assert "valid API key" in finding["mend"]
    assert KEY not in json.dumps(report)


def test_browser_cannot_choose_a_file_to_send_as_the_key(tmp_path: Path) -> None:
    with pytest.raises(UsageError, match="cannot name a key-file"):
        prepare_edit(Home(tmp_path), {"tron_nodes": "https://a.example,key-file=passphrase"}, "")
