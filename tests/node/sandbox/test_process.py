"""The sandbox as a process: HTTP requests, kill and restart, and fault injection."""

import json
import signal
import subprocess
import sys
import urllib.request
from pathlib import Path
from typing import Any

import pytest
import trio

from node.exits import UnavailableError
from node.testbed.sandbox.blocks import FAUCET_ADDRESS
from node.testbed.sandbox.process import RunningSandbox, sandbox
from node.tron import routers
from node.tron.addresses import format_address, parse
from node.tron.transactions import (
    SignedTransaction,
    TrxTransfer,
    txid,
)
from node.tron.worker_client import tron
from tests.node.sandbox.faucet import _send
from tests.node.sandbox.stage import PEOPLE, TRX

pytestmark = pytest.mark.component


async def _outcome(box: RunningSandbox, one: SignedTransaction, where: str = "wallet") -> Any:
    return await box.ask(f"{where}/gettransactioninfobyid", value=txid(one.raw).hex())


async def test_killed_sandbox_resumes_its_state(tmp_path: Path) -> None:
    async with sandbox(tmp_path, lag=1) as box:
        genesis = box.genesis
        one = await _send(box, TrxTransfer(FAUCET_ADDRESS, PEOPLE[0], TRX))
        head = await box.ask("wallet/getnowblock")
        box.process.signal(signal.SIGKILL)
        await box.process.wait()
    async with sandbox(tmp_path, lag=1) as box:
        assert box.genesis == genesis
        assert await box.ask("wallet/getnowblock") == head
        assert await _outcome(box, one, "walletsolidity") == {}
        await box.mine()
        assert (await _outcome(box, one, "walletsolidity"))["blockNumber"] == 1


@pytest.mark.real_start
def test_sandbox_command_starts_a_server(tmp_path: Path) -> None:
    command = [sys.executable, "-P", "-m", "node", "sandbox", "--json", "--port", "0", "--dir", str(tmp_path)]
    with subprocess.Popen(command, stdout=subprocess.PIPE) as process:
        assert process.stdout is not None
        told = json.loads(process.stdout.readline())
        with urllib.request.urlopen(f"{told['url']}/wallet/getblockbynum?num=0") as answer:
            assert json.load(answer)["blockID"] == told["genesis"]
        process.send_signal(signal.SIGINT)
    assert process.returncode == 0


def test_command_serves_a_high_chain_as_a_lite_node_and_a_provider() -> None:
    options = ["--json", "--port", "0", "--mainnet-height", "--lite", "--provider", "--rate", "5"]
    with subprocess.Popen([sys.executable, "-P", "-m", "node", "sandbox", *options], stdout=subprocess.PIPE) as process:
        try:
            assert process.stdout is not None
            told = json.loads(process.stdout.readline())
            with urllib.request.urlopen(f"{told['lite']['solidity_url']}/walletsolidity/getblock") as answer:
                assert json.load(answer)["block_header"]["raw_data"]["number"] >= 88_000_000 - 19
            key = {"TRON-PRO-API-KEY": told["provider"]["api_key"]}
            request = urllib.request.Request(f"{told['provider']['url']}/wallet/getblockbynum?num=0", headers=key)
            with urllib.request.urlopen(request) as answer:
                assert json.load(answer)["blockID"] == told["genesis"]
        finally:
            process.send_signal(signal.SIGINT)
    assert process.returncode == 0


async def test_injected_faults_apply_only_as_requested(tmp_path: Path) -> None:
    transfer = TrxTransfer(FAUCET_ADDRESS, PEOPLE[0], TRX)
    async with sandbox(tmp_path, lag=2) as box:
        await box.fault("wallet/broadcast", lost=True)
        lost = await _send(box, transfer)
        await box.mine()
        assert await _outcome(box, lost) == {}
        await box.fault("wallet/getaccount", times=2, change={"balance": 1})
        asked = {"address": FAUCET_ADDRESS.hex()}
        balances = [(await box.ask("wallet/getaccount", **asked))["balance"] for _ in range(3)]
        assert balances == [1, 1, 10**16]
        await box.fault("wallet/getnowblock", change={"block_header": {"raw_data": {"number": 99}}})
        lie, truth = [await box.ask("wallet/getnowblock") for _ in range(2)]
        assert lie["block_header"]["raw_data"].pop("number") == 99
        assert truth["block_header"]["raw_data"].pop("number") == 1
        assert lie == truth
        for status in (429, 503):
            await box.fault(status=status)
            with pytest.raises(UnavailableError, match=str(status)):
                await box.ask("wallet/getnowblock")
        await box.fault("wallet/getnowblock", empty=True)
        with pytest.raises(json.JSONDecodeError):
            await box.ask("wallet/getnowblock")
        one = await _send(box, transfer)
        await box.fork(1)
        assert await _outcome(box, one) == {}
        await box.hold(on=True)
        await _send(box, transfer)
        await box.warp(61_000)
        await box.hold(on=False)
        await box.mine()
        assert "balance" not in await box.ask("wallet/getaccount", address=PEOPLE[0].hex())
        with pytest.raises(UnavailableError, match="unexpected keyword"):
            await box.fault(sooner=True)


async def test_faucet_commands_create_a_token_and_fund_an_account(tmp_path: Path) -> None:
    async with sandbox(tmp_path / "tron", block_ms=100, lag=1) as box:

        async def run(*words: str) -> tuple[int, dict]:
            command = [sys.executable, "-P", "-m", "node", "--json", "sandbox", *words]
            port = box.url.rpartition(":")[2]
            done = await trio.run_process([*command, "--port", port], capture_stdout=True, check=False)
            return done.returncode, json.loads(done.stdout)

        token, to = (await run("token"))[1]["token"], format_address(PEOPLE[0])
        assert (await run("fund", to, "--usdt", "5"))[0] == 2
        assert (await run("fund", to, "--trx", "7", "--usdt", "5", "--token", token))[0] == 0
        async with tron([box.url], None, may_be_plain=True) as client:
            held = await client.view(parse(token), routers.call("balanceOf(address)", PEOPLE[0]), PEOPLE[0])
            assert ((await client.account(PEOPLE[0])).sun, int.from_bytes(held.output)) == (7 * TRX, 5 * TRX)
