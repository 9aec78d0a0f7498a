"""Release 0.7.0 and this version's sandbox: the faults that only java-tron had shown, and its stored chains."""

import json
import subprocess
import sys

import pytest
import trio

from node.testbed.sandbox.blocks import Sandbox
from node.testbed.sandbox.process import sandbox
from pipeline.clock import wall_ms
from tests.released.archives import check_out_program

pytestmark = [pytest.mark.component, pytest.mark.long]

PRELUDE = """
import json, re, sys, trio
from node.control.server import ControlServer, Request
from node.ethereum.secp256k1 import address_of
from node.exits import CommandError
from node.network_spec.payout_config import Payouts
from node.payouts.multisig.setup import PayoutSetup, PayoutsWanted
from node.payouts.tron_account_api import TronAccountApi
from node.runtime.log import EventLog
from node.testbed.doubles.memory_store import MemoryStore
from node.testbed.faucet import Faucet
from node.testbed.sandbox.blocks import FAUCET, Sandbox
from node.tron import routers
from node.tron.addresses import format_address
from node.tron.outbox import TronOutbox
from node.tron.transactions import *
from node.tron.worker_client import tron
ME, *OTHERS = (address_of(bytes([number]) * 32) for number in range(1, 5))

async def ignore(_): pass

async def main():
    async with tron([sys.argv[1]], None, may_be_plain=True) as client, trio.open_nursery() as nursery:
        outbox = TronOutbox(MemoryStore(), client, EventLog("error"), 0.02)
        nursery.start_soon(outbox.run)
        faucet = Faucet(client, outbox, FAUCET)
        try:
            print(await flow(client, outbox, faucet, await faucet.usdt()))
        except CommandError as error:
            print(error)
        nursery.cancel_scope.cancel()
"""
SETUP = """
async def flow(client, outbox, faucet, usdt):
    await faucet.fund(ME, 2_000_000_000, None, 0)
    wanted = PayoutsWanted(usdt, tuple(OTHERS), ME, routers.Caps(1, 1), 0)
    await PayoutSetup(client, outbox, bytes(32), b"\\1" * 32, ignore).run(await client.genesis(), wanted)
    return "done"
"""
WITHDRAWAL = """
async def flow(client, outbox, faucet, usdt):
    await faucet.fund(ME, 1, usdt, 10**7)
    await faucet.execute(FreezeTrx(faucet.address, 1_000_900_000, Staked.ENERGY))
    await faucet.execute(Delegate(faucet.address, Staked.ENERGY, 1_000_900_000, ME))
    payouts = Payouts(bytes(32), usdt, faucet.address, *OTHERS, tuple(OTHERS), 0)
    purse = TronAccountApi(client, outbox, payouts, {ME: b"\\1" * 32})
    order = {"do": "withdraw", "amount": 1, "to": format_address(b"\\x77" * 20), "name": "a", "most": 10**9}
    try:
        await purse._order(Request(order, None, ignore))
    except CommandError as error:
        await faucet.fund(ME, round(float(re.search(r"([\\d.]+) TRX", str(error))[1]) * 10**6) - 1, None, 0)
    await purse._order(Request(order, None, ignore))
    return "done"
"""


@pytest.fixture(scope="module")
def released(tmp_path_factory):
    """The command that runs Python with the packages of release 0.7.0."""
    return [*check_out_program("684557a2", tmp_path_factory.mktemp("release") / "source")[:-2], "-c"]


async def run_flow(python, flow, url):
    done = await trio.run_process([*python, f"{PRELUDE}{flow}\ntrio.run(main)", url], capture_stdout=True)
    return done.stdout.decode()


@pytest.mark.parametrize(
    ("flow", "timing", "fault"),
    [(SETUP, (100, 19), "TRON rejected the step “signers”"), (WITHDRAWAL, (0, 0), "OUT_OF_ENERGY")],
    ids=["resent step", "fractional stake"],
)
async def test_sandbox_alone_shows_a_fault_of_0_7_0_that_this_version_lacks(released, flow, timing, fault, tmp_path):
    for name, python, expected in (("old", released, fault), ("new", [sys.executable, "-c"], "done")):
        async with sandbox(tmp_path / name, *timing) as box:
            assert expected in await run_flow(python, flow, box.url)


async def test_chain_of_0_7_0_keeps_its_blocks_and_fees(released, tmp_path):
    serving = """
import json, sys, trio, pathlib
from node.testbed.sandbox.server import serve_sandbox
async def main():
    async with serve_sandbox(pathlib.Path(sys.argv[1]), 0, 0, 0) as urls:
        print(urls.url, flush=True)
        await trio.to_thread.run_sync(sys.stdin.read)
trio.run(main)
"""
    with subprocess.Popen([*released, serving, tmp_path], stdin=subprocess.PIPE, stdout=subprocess.PIPE) as server:
        url = server.stdout.readline().decode().strip()
        assert "done" in await run_flow(released, SETUP, url)
        assert "done" in await run_flow(released, WITHDRAWAL.replace("ME", "OTHERS[0]").replace("\\1", "\\2"), url)
    listing = """
import json, pathlib, sys
from node.testbed.sandbox.blocks import Sandbox
box = Sandbox(pathlib.Path(sys.argv[1]), int, 0)
print(json.dumps([[block.id.hex(), [one.get("fee") for one in block.receipts]] for block in box.blocks]))
"""
    before = json.loads((await trio.run_process([*released, listing, tmp_path / "blocks"], capture_stdout=True)).stdout)
    for _ in range(2):
        box = Sandbox(tmp_path / "blocks", wall_ms, 0)
        assert [[block.id.hex(), [one.get("fee") for one in block.receipts]] for block in box.blocks] == before
        box.close()
    assert len(before) > 10
