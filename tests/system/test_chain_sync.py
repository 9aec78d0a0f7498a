"""New, returning and repaired nodes fetch a checkpoint from real daemons, and refuse one of another history."""

import json
import random
import shutil
import signal
import tempfile
from pathlib import Path

import pytest
import trio

from node.chain.execution import index
from node.home.data_directory import Home
from node.joining.link import JoinLink, read_link
from node.joining.sync.trusted_block import write_trusted_block
from node.net.multiaddrs import encode_multiaddr
from node.network_spec.network_file import Timing
from node.store.chainrows import read_rows
from tests.released.archives import check_out_program
from tests.reservations import free_port
from tests.system.crash import answer, lucid
from tests.system.homes import Homes, typed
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


async def test_new_node_fetches_a_checkpoint_and_the_blocks_that_it_needs(network):
    await network.create(4 * 17, TIMING)
    founder = await network.write_chain(0, replayable_from=20)  # so that no replay can overtake a slow checkpoint
    height = founder.final.height
    whole = history_of(network.path(0), height)
    new = network.path(1)
    async with network.daemon(0):
        await network.init(1)
        await network.reaches(0, founder)
        await invite(network, 1, 0, founder.final)
        async with network.daemon(1):
            await network.reaches(1, founder)
            assert history_of(new, 20) == [None] * 19
            assert (await typed(new, "sessions", "--chain"))["begins_block"] > 20
            assert "begins_block" not in await typed(new, "governance", "list")
    assert history_of(new, height) == whole
    assert not any("part.failed" in network.log(number) for number in range(2))


@pytest.mark.long
async def test_returning_and_repaired_nodes_fetch_a_checkpoint_and_the_blocks_that_they_had(network):
    await network.create(SLOTS, TIMING)
    founder = await network.write_chain(0)
    height = founder.final.height
    whole = history_of(network.path(0), height)
    async with network.daemon(0):
        await network.reaches(0, founder)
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
    assert not any("part.failed" in network.log(number) for number in (0, 2))


@pytest.mark.long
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


@pytest.mark.long
@pytest.mark.parametrize(
    "commit", ["38064ca7", "b153a452", "5c5cfbeb", "684557a2"], ids=["0.4.0", "0.5.0", "0.6.0", "0.7.0"]
)
async def test_network_with_an_earlier_release_is_joined_in_both_directions_and_finalises(network, commit):
    released = check_out_program(commit, network.folder / "release")
    homes = Homes(network.folder, programs=dict.fromkeys((0, 1, 3), released), patience_s=600)
    file, recording = str(network.folder / "file"), random.Random(1).randbytes(300_000)

    async def run(number, *words):
        if number not in homes.programs:
            return await typed(homes.path(number), *words)
        done = await trio.run_process([*released, "--home", homes.path(number), "--json", *words], capture_stdout=True)
        return json.loads(done.stdout.splitlines()[-1])

    async def finalise(number):
        epoch = (await homes.until(number, bool))[-1]["hour"]
        await homes.until(number, lambda status: status["chain"]["final_hour"] > epoch)

    async def export_final_recording(number):
        source, bundle = network.folder / "input", f"{network.folder}/{number}.tar"
        source.write_bytes(recording)
        await run(number, "record", "--input", str(source))

        async def is_final():
            await finalise(number)
            return (await run(number, "verify", "last"))["anchored"] == "final"

        await awaited("final anchor", is_final, 600)
        await run(number, "export", "last", "--anchored", "--out", bundle)
        return bundle

    async def restore_from(holder, number):
        replicas = Home(homes.path(holder)).replicas
        await awaited("replica", lambda: any(f.stat().st_size > len(recording) for f in replicas.rglob("*.replica")))
        shutil.rmtree(Home(homes.path(number)).chunks)
        await run(number, "restore", "--all")
        restored = network.folder / f"restored{number}"
        await run(number, "extract", "last", "--out", str(restored))
        assert restored.read_bytes() == recording

    async def deliver_to(archive, number):
        (drop := network.folder / f"drop{archive}").mkdir()
        own_key, its_key = [(await run(each, "archive", "status"))["key"] for each in (number, archive)]
        await run(number, "archive", "add", its_key, "--to", str(drop))
        await run(archive, "archive", "accept", "workstation", own_key, "--from", str(drop))
        session = (await run(number, "record", "--input", str(network.folder / "input")))["session"]
        await run(number, "archive", "send")
        await run(archive, "archive", "collect")
        await run(number, "archive", "send")
        rows = {row["session"]: row for row in (await run(number, "sessions"))["sessions"]}
        assert rows[session]["archives"] == {"archive": "delivered"}
        await run(archive, "extract", session, "--out", f"{drop}.out")
        assert drop.with_suffix(".out").read_bytes() == recording

    for number in range(4):
        await run(number, "init", "--insecure-plaintext-keys", "--quota-gb", "1")
        chain = "" if number in homes.programs else "[chain]\nreplay_max = 10\n"
        listen = f'listen = "127.0.0.1:{free_port()}"'
        homes.set(number, f'[network]\ntransport = "loopback"\n{listen}\n[web]\nlisten = ""\n{chain}')
    founders = [(homes.path(number) / "node-id").read_text().strip() for number in range(3)]
    timing = [f"--set={setting}" for setting in ("slot_s=3", "hour_slots=3", "rank_ms=200", "vote_ms=1900")]
    create = ("network", "create", "club", "--mode", "devnet", "--transport", "loopback", "--out", file)
    await run(0, *create, *timing, "--founder", *founders)
    await run(1, "network", "join", file)
    async with homes.daemon(0), homes.daemon(1) as second:
        await homes.until(0, lambda status: status["chain"]["final_hour"] >= 6)
        await run(2, "network", "join", (await run(0, "network", "invite"))["invitation"])
        async with homes.daemon(2):
            await finalise(2)
            if commit == "38064ca7":  # which serves no checkpoints
                assert "checkpoint.fetching" not in network.log(2)
            await awaited("trusted block", Home(homes.path(2)).trusted_block.exists)
            invitation = (await run(2, "network", "invite"))["invitation"]
            assert read_link(invitation).final is not None
            await run(3, "network", "join", invitation)
            await homes.until(2, lambda status: status["chain"]["finality"]["is_voter"])
            second.signal(signal.SIGTERM)  # finality now takes the votes of both releases
            await second.wait()
            async with homes.daemon(3):
                for number in (3, 2, 0):
                    await finalise(number)
            of_release, of_checkout = [await export_final_recording(number) for number in (0, 2)]
            finality = (await homes.until(2, bool))[-1]["chain"]["finality"]
            assert (finality["rules"], finality["quorum"]) == (3, 2)
            await restore_from(0, 2)
            await restore_from(2, 0)
            if commit == "684557a2":  # the first release with archives
                await deliver_to(0, 2)
                await deliver_to(2, 0)
    for auditor, bundle in ((1, of_checkout), (4, of_release)):  # neither has the blocks with the anchor
        verdict = await run(auditor, "verify", bundle, "--network", file)
        assert (verdict["valid"], verdict["anchored"]) == (True, "final")
    assert not any("part.failed" in network.log(number) for number in range(4))
