"""The manual's py-libp2p program joins a devnet at the address that `status` prints, and decodes its blocks."""

import re
import tempfile
from pathlib import Path

import pytest
import trio

from consensus.blocks.block import read_block
from consensus.blocks.compression import expand
from node.control.client import ask
from node.network_spec.network_file import Carrier, Timing
from node.sessions.read_home import open_for_reading
from node.testbed.devnet import devnet
from pipeline.programs import python_command
from tests.system.homes import connected, typed
from tests.system.manual import ROOT, commands, matches
from tests.system.waiting import awaited, within

pytestmark = pytest.mark.system

PYTHON = ROOT / ".venv/libp2p/bin/python"
PAGE = (ROOT / "docs/reference/python.md").read_text().partition("## Write another peer\n")[2]
(PROGRAM,) = re.findall(r"```python\n(.*?)```", PAGE, re.S)
SHOWN_STATUS, SHOWN_BLOCKS = (PAGE[slice(*command.output)] for command in commands(PAGE))
TIMING = Timing(slot_s=2, hour_slots=4, era_hours=1_000, month_hours=4_000, rank_ms=100, vote_ms=1_200, window_days=30)
"""In its first era only the founder proposes, so no block is lost to a fork."""


async def output_of(command):
    with within(lambda: f"{command} has not finished"):
        done = await trio.run_process(command, capture_stdout=True, capture_stderr=True, check=False)
    assert (done.returncode, done.stderr.decode()) == (0, "")
    return done.stdout.decode()


async def test_example_finds_a_peer_and_decodes_the_blocks_that_the_node_stored():
    assert not re.search(r"^(from|import) (consensus|node|pipeline|netsim)\b", PROGRAM, re.M)
    with tempfile.TemporaryDirectory(prefix="dp-") as folder:  # socket paths are limited to 107 bytes
        async with devnet(Path(folder), 2, Carrier.LOOPBACK, TIMING) as net:
            first, second = (node.home for node in net.nodes)
            await connected(net)
            await awaited("contact in the routing table", lambda: ask(first.path, "status")["contacts"], pause_s=0.5)
            status, other = await typed(first.path, "status"), await typed(second.path, "status")
            (address,) = status["libp2p_addresses"]
            text = await output_of(python_command("node", "--home", first.path, "status", "--verbose"))
            printed = await output_of([PYTHON, "-I", "-c", PROGRAM, address, status["network_id"]])

        assert matches(SHOWN_STATUS, text)
        assert f"libp2p     {address}\n" in text
        assert address == f"{status['addresses'][0]}/p2p/{status['peer_id']}"
        assert (await typed(first.path, "keys", "show"))["peer_id"] == status["peer_id"]
        assert matches(SHOWN_BLOCKS, printed), printed
        assert printed.startswith(f"found {other['libp2p_addresses'][0]}\n")
        with open_for_reading(first.records) as reader:
            for slot, block_id, votes in re.findall(r"slot (\d+): block (\w+), votes: (\d+)", printed):
                block = read_block(expand(reader.get("blocks", (bytes.fromhex(block_id),))))
                assert (block.header.slot, len(block.body.votes)) == (int(slot), int(votes))
