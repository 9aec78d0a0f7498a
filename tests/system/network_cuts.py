"""Power cuts in a running network: of a voter, and during the commands that need a daemon."""

import shutil
import signal
from functools import partial
from itertools import combinations

import lmdb
import trio

from consensus.blocks.block import read_block
from consensus.blocks.finality import votes_conflict
from consensus.history.stored_blocks import intact_block
from consensus.machine.signing_journal import SigningJournal
from consensus.records import unpack
from node.network_spec.membership import load
from node.network_spec.network_file import Carrier, Timing
from node.store.inspection import name_in, table_rows
from node.testbed import payout_demo
from node.testbed.devnet import create_nodes, devnet, run_daemon
from node.text.console import Console
from node.tron.addresses import format_address
from tests.system.command_cuts import machine_in
from tests.system.cut_commands import AFTER_DAEMONS, PAYOUTS, RESTORED_VOTER, WITH_DAEMONS
from tests.system.homes import Homes, advises_resuming, typed
from tests.system.power_cuts import LoopDisk, run, short_directory, without_syncs
from tests.system.waiting import awaited

TIMING = Timing(slot_s=1, hour_slots=4, era_hours=100, month_hours=100, rank_ms=100, vote_ms=650, window_days=30)


def _rows(store, table):
    if not (store / "data.mdb").exists():
        return []
    with lmdb.open(str(store), readonly=True, create=False) as environment, environment.begin() as transaction:
        return [*table_rows(transaction, table)]


def _last_vote(home):
    """Return the epoch of the newest vote that a node has stored."""
    journals = (unpack(SigningJournal, row) for _, row in _rows(home.store, "journal"))
    return max((journal.target_hour for journal in journals if journal.vote), default=0)


async def _finality(homes, number):
    epoch = (await homes.until(number, bool))[-1]["hour"]
    await homes.until(number, lambda status: status["chain"]["final_hour"] >= max(epoch, 1))


async def _cut_voter(directory, cuts, has_syncs):
    homes, disk, stored = Homes(short_directory()), LoopDisk.create(directory), []
    ((model, _),) = create_nodes(homes.folder / "model", 1, Carrier.LOOPBACK, TIMING)
    like = load(model.network)[1]  # in a devnet that is like another, every founder votes
    (peer, _), (voter, key) = create_nodes(homes.folder, 2, Carrier.LOOPBACK, TIMING, founders=2, like=like)
    with disk.mounted() as root:
        run("cp", "-aT", voter.path, root)
        run("sync", "--file-system", root)
        disk = disk.cut()[0]
    async with homes.daemon(0):
        for boot in range(cuts + 1):
            with disk.mounted(voter.path):
                if boot and _last_vote(voter) < stored[-1]:
                    return {"lost_votes": 1}
                async with homes.daemon(1, () if has_syncs else without_syncs()) as running:
                    await _finality(homes, 1)  # which needs both voters
                    run("sync", "--file-system", voter.path)
                    before = _last_vote(voter)
                    await awaited("further vote", lambda before=before: _last_vote(voter) > before)
                    stored.append(_last_vote(voter))
                    running.signal(signal.SIGKILL)
                    await running.wait()
                    disk = disk.cut()[0]
    network = load(peer.network)[1].network
    blocks = (intact_block(row, name_in(name), network) for name, row in _rows(peer.store, "blocks"))
    bodies = [read_block(block).body for block in blocks]
    votes = {signed.vote for body in bodies for signed in body.votes if signed.vote.voter == key.public}
    assert min(vote.target_hour for vote in votes) < stored[0] < max(vote.target_hour for vote in votes)
    evidence = sum(len(body.double_votes) + len(body.double_proposals) for body in bodies)
    return {"lost_votes": 0, "contradictions": evidence + sum(votes_conflict(*two) for two in combinations(votes, 2))}


def cut_voter(directory, cuts, syncs="with syncs"):
    """Cut one of two voters just after each of some votes, boot it again, and wait until finality resumes."""
    return trio.run(_cut_voter, directory, int(cuts), syncs == "with syncs")


async def run_beside_daemons(machine, script, known):
    await trio.to_thread.run_sync(partial(machine.run_script, script, known, has_daemons=True))


async def _use_network(machine, known):
    nodes = create_nodes(machine.data, 3, Carrier.LOOPBACK, TIMING)
    known["ids"], homes = [key.public.hex() for _, key in nodes], Homes(machine.data)
    nodes[0][0].write_settings({"web_listen": "127.0.0.1:8080"})
    async with run_daemon(nodes[0][0]), run_daemon(nodes[1][0]), run_daemon(nodes[2][0]):
        await homes.met(range(3))
        await _finality(homes, 0)
        await run_beside_daemons(machine, WITH_DAEMONS, known)


def cut_network_commands(directory):
    """Return the faults and the number of cuts."""
    with machine_in(directory) as machine:
        trio.run(_use_network, machine, known := {"data": machine.data})
        machine.boot_each_cut()
        machine.run_script(AFTER_DAEMONS, known)
    return machine.faults, machine.cuts


async def _pay(machine):
    class Payday(payout_demo.Payday):
        async def _run_command(self, at, *words):
            return await trio.to_thread.run_sync(partial(machine.run, machine.data / str(at), words, has_daemons=True))

    async with (
        payout_demo.sandbox(machine.data.with_name("tron"), payout_demo.BLOCK_MS, payout_demo.LAG) as box,
        payout_demo.open_faucet(box.url, box.faucet) as faucet,
    ):
        day = Payday(machine.data, box, faucet, Console(as_json=True))
        usdt, treasury = await day.set_up()
        async with devnet(machine.data, payout_demo.NODES, Carrier.LOOPBACK, payout_demo.TIMING) as net:
            known = {"period": await day.period(net, usdt, treasury), "accounts": [*map(format_address, day.accounts)]}
            await run_beside_daemons(machine, PAYOUTS, known)


async def _resume_voting(machine):
    homes, keys, known = Homes(machine.data), str(machine.user / "keys"), {}
    (home, _), (peer, _) = create_nodes(machine.data, 2, Carrier.LOOPBACK, TIMING)
    await typed(home.path, "keys", "export", "--out", keys, "--export-passphrase-file", str(machine.user / "phrase"))
    async with homes.daemon(1):
        async with homes.daemon(0):
            await _finality(homes, 1)
        settings = home.settings.read_text()
        shutil.rmtree(home.path)
        await typed(home.path, "keys", "import", keys)
        home.settings.write_text(settings)
        await typed(home.path, "network", "join", str(peer.network))
        async with homes.daemon(0):
            await homes.until(0, advises_resuming)
            await run_beside_daemons(machine, RESTORED_VOTER, known)
    assert known["last"]["resumed"]


def cut_scenario(directory, scenario):
    """Return the faults and the number of cuts."""
    with machine_in(directory) as machine:
        trio.run(scenario, machine)
        machine.boot_each_cut()
    return machine.faults, machine.cuts


def cut_payouts(directory):
    return cut_scenario(directory, _pay)


def cut_restored_voter(directory):
    return cut_scenario(directory, _resume_voting)
