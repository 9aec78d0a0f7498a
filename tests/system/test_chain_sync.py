"""New, returning and repaired nodes fetch a checkpoint from real daemons, and refuse one of another history."""

import shutil
import tempfile
from pathlib import Path

import pytest

from node.chain.execution import index
from node.joining.link import JoinLink
from node.joining.sync.trusted_block import write_trusted_block
from node.net.multiaddrs import encode_multiaddr
from node.network_spec.network_file import Timing
from node.store.chainrows import read_rows
from tests.system.crash import answer, lucid
from tests.system.homes import typed
from tests.system.old_network import OldNetwork
from tests.system.waiting import awaited

pytestmark = pytest.mark.system

TIMING = Timing(4, 4, 6, 600, 100, 650, 30)
SLOTS = 4 * 41
NEAR = "replay_max = 40"


@pytest.fixture
def network():
    with tempfile.TemporaryDirectory(prefix="sync") as name:
        yield OldNetwork(Path(name))


def problem_of(status):
    return status["chain"]["finality"].get("own_problem", {})


async def stuck(network, number, words):
    status = (await network.until(number, lambda status: words in problem_of(status).get("message", "")))[-1]
    assert problem_of(status)["cause"] == "stuck"
    return status["chain"]


async def invite(network, number, server, final):
    address = encode_multiaddr(network.terms.bootstrap_nodes[server].addresses[0])
    link = JoinLink(network.terms.network[:20], network.terms.genesis.carrier, (address,), final)
    await typed(network.path(number), "network", "join", link.text())


def history_of(folder, height):
    with read_rows(folder / "chain") as rows:
        names = [rows.get(index.number_key(number)) for number in range(1, height)]
        return [name and (rows.get(index.payload_key(name)), rows.get(index.receipts_key(name))) for name in names]


async def test_new_returning_and_repaired_nodes_fetch_a_checkpoint_and_the_blocks_that_they_need(network):
    await network.create(SLOTS, TIMING)
    founder = await network.write_chain(0)
    height = founder.final.height
    whole = history_of(network.path(0), height)
    async with network.daemon(0):
        await network.reaches(0, founder)
        new = await network.add(1, NEAR)
        await invite(network, 1, 0, founder.final)
        async with network.daemon(1):
            await network.reaches(1, founder)
            assert history_of(new.path, 100) == [None] * 99
            await typed(new.path, "governance", "list")
            assert history_of(new.path, height) == whole

        returning = await network.add(2, NEAR)
        write_trusted_block(returning, network.terms.network, (await network.write_chain(2, slots=50)).final)
        for installed in (1, 2):
            async with network.daemon(2):
                await awaited(
                    "checkpoint", lambda count=installed: network.log(2).count("checkpoint.installed") == count
                )
                await network.reaches(2, founder)
                await awaited("older blocks", lambda: history_of(returning.path, height) == whole)
            shutil.rmtree(returning.chain)
    assert not any("part.failed" in network.log(number) for number in range(3))


async def test_conflicting_histories_stop_a_node_until_an_invitation_decides(network):
    await network.create(SLOTS, TIMING, servers=2)
    honest = await network.write_chain(0)
    forged = await network.write_chain(1, history=1)
    new = await network.add(2, NEAR)
    await network.add(3, "replay_max = 0")
    async with network.daemon(1):
        await network.reaches(1, forged)
        await invite(network, 3, 1, honest.final)
        async with network.daemon(3):  # a replay is compared with the invitation too
            await stuck(network, 3, "which its invitation names")
        assert "checkpoint.fetching" not in network.log(3)
        async with network.daemon(0):
            await network.reaches(0, honest)
            async with network.daemon(2):
                assert (await stuck(network, 2, "conflicting final blocks"))["height"] == 0
                assert "conflicting final blocks" in str(answer(lucid(new.path, "doctor")))
                await invite(network, 2, 0, honest.final)
                await network.reaches(2, honest)
        shutil.rmtree(new.chain)
        async with network.daemon(2):
            await stuck(network, 2, "its own last final block")
    assert network.log(2).count("checkpoint.installed") == 1
