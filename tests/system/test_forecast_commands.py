"""The commands that `what-if` prints create the club that it recommends, and real daemons cost what it says.

The real club has shorter slots than mainnet, and its epoch stands for the forecast's hour. Every daemon executes every
call, so the slots grow with the club: two cores that fall behind miss slots, and then count too few calls.
"""

import random
import shlex
import subprocess
import tempfile
from collections import Counter
from contextlib import AsyncExitStack, chdir
from functools import partial
from pathlib import Path
from string import Template

import lmdb
import pytest
import trio

from consensus.blocks.block import read_block
from consensus.blocks.compression import expand
from netsim.blocks import chunks_of
from netsim.forecast.choices import YEAR_HOURS, compare, creation_steps
from netsim.forecast.club_runs import simulate_choices
from netsim.forecast.estimates import daemon_limits
from netsim.forecast.groups import MONTH_DAYS, read
from node.chain.execution.evm import Evm
from node.chain.execution.genesis import ADDRESSES
from node.health.doctor import status_findings
from node.home.data_directory import Home
from node.network_spec.consensus_rules import chain_law_of
from node.network_spec.membership import load
from node.overlay.expected_traffic import EPOCH_WEIGHT, idle_bytes
from node.store.chainrows import open_rows
from node.testbed.cli_runner import command
from tests.bench.club import pruned_bytes
from tests.reservations import free_port
from tests.system.homes import Homes, poll_until, typed, typed_here

pytestmark = [pytest.mark.long, pytest.mark.wall_clock, pytest.mark.timeout(2400)]

EPOCH_SLOTS, EPOCHS, SESSIONS, SESSION_MB = 30, 3, 2, 60


def describe(folder, nodes, timing=""):
    recorded_gb = SESSIONS * SESSION_MB / 1_000 / EPOCHS * 24 * MONTH_DAYS / nodes
    (folder / "club.toml").write_text(
        f"{timing}voters = [3]\ncopies = [{4 if nodes < 8 else 5}]\nkept_days = 1\ndisk_gb = 5\navailability = 100\n"
        f"departure = 0\n[groups.members]\nnodes = {nodes}\nrecorded_gb = {recorded_gb}\n"
    )
    return read(folder / "club.toml")


def forecast_for_an_hour(club):
    forecast = compare(club, [simulate_choices(club, "voters", 1)], [simulate_choices(club, "copies", 1)])
    (costs,) = forecast["copies"][0]["groups"]
    assert forecast["suffices"]
    return {
        "calls": forecast["calls_a_session"] * SESSIONS / EPOCHS,
        "gas": forecast["gas_a_session"] * SESSIONS / EPOCHS,
        "traffic": 1e9 * costs["traffic_gb_a_month"] / MONTH_DAYS / 24,
        "idle traffic": 2 * idle_bytes(daemon_limits(club.network), club.network.nodes) / MONTH_DAYS / 24,
        "replicas": 1e9 * costs["disk_gb"] / 24,
        "chain": 1e9 * forecast["chain_gb_a_year"] / YEAR_HOURS,
    }


async def follow_steps(homes, club, daemons):
    numbers, founder, values = range(club.network.nodes), homes.path(0), {}
    create, invite, join, *admissions, retention = creation_steps(club, [0, 1, 2], club.copies[0])

    def words(step):
        return shlex.split(Template(step["command"]).substitute(values), comments=True)[1:]

    for number in numbers:
        typed_here(homes.path(number), "init", "--insecure-plaintext-keys")
        homes.set(number, f'[network]\ntransport = "loopback"\nlisten = "127.0.0.1:{free_port()}"\n')
    with chdir(homes.folder):
        typed_here(founder, *words(create), "--transport", "loopback")
    for number in numbers:
        if number:
            await typed(homes.path(number), *words(join))
        await daemons.enter_async_context(homes.daemon(number))
        values[f"ID{number + 1}"] = (await homes.until(number, bool))[-1]["node"]
        values["LINK"] = values.get("LINK") or (await typed(founder, *words(invite)))["invitation"]
    await homes.until(0, lambda status: status["holders"] == len(numbers))
    for step in admissions:
        await typed(founder, *words(step))
        await next_epoch(homes)
    for number in numbers:
        await typed(homes.path(number), *words(retention))
        config = Home(homes.path(number)).config()
        assert (config.retention_s, config.replicas_gb, config.quota_gb) == (86_400, 5, 0)
    return [values[f"ID{number + 1}"] for number in numbers]


def is_settled(status, nodes):
    """Return whether all nodes are registered, the voters have taken over, and blocks mint."""
    return (status["chain"]["registered"], status["chain"]["voters"]) == (nodes, 3) and status["hour"] >= 6


async def next_epoch(homes):
    epoch = (await homes.until(0, bool))[-1]["hour"]
    await homes.until(0, lambda status: status["hour"] > epoch)


async def record_an_hour(home, epoch_s):
    """Record as many chunks as a desktop gives, spread over an epoch."""
    chunks = chunks_of(SESSION_MB)
    size, dice = SESSION_MB * 10**6 // chunks, random.Random(home.name)
    words = ("record", "--input", "-", "--chunk-bytes", f"{size}:{size + 1}")
    async with trio.open_nursery() as nursery:
        recorder = await nursery.start(partial(trio.run_process, command(home, words), stdin=subprocess.PIPE))
        for _ in range(chunks):
            await trio.sleep(epoch_s / chunks)
            await recorder.stdin.send_all(dice.randbytes(size))
        await recorder.stdin.aclose()


def scan_store(home):
    """Return the bytes of each table, the slot and bytes of each block, and the bytes of the store's used pages."""
    tables, blocks = Counter(), []
    with lmdb.open(str(home / "store"), readonly=True) as store, store.begin() as rows:
        for key, value in rows.cursor():
            table = key.partition(b"\0")[0][1:]
            tables[table] += len(key) + len(value)
            if table == b"blocks":
                blocks.append((read_block(expand(value)).header.slot, len(key) + len(value)))
        used = store.stat()
    pages = used["branch_pages"] + used["leaf_pages"] + used["overflow_pages"]
    return tables, blocks, pages * used["psize"]


def stored_block_bytes(home):
    """Return the share of the store's pages that the chain takes, with one block for each slot.

    Where a leader is late, others propose too. Their blocks are stored only until finality, so they are no growth.
    """
    tables, blocks, page_bytes = scan_store(home)
    by_slot = dict(blocks)
    return page_bytes * (sum(by_slot.values()) + tables[b"heights"] + tables[b"chain"]) / tables.total()


async def read_meters(homes, nodes):
    """Return the means over the members, and the slot, height and stored blocks of the last."""
    meters = Counter()
    for number in range(nodes):
        status = (await homes.until(number, bool))[-1]
        traffic = status["traffic"]["sent"] + status["traffic"]["received"]
        meters.update(traffic=traffic / nodes, replicas=status["replica_bytes"] / nodes)
    meters["blocks"] = stored_block_bytes(homes.path(number))
    meters["height"], meters["slot"] = status["chain"]["height"], status["chain"]["slot"]
    return meters


def count_proposals(home, slots):
    """Count the blocks of these slots, including the losing ones, which are stored until finality."""
    _, blocks, _ = scan_store(home)
    return sum(slot in slots for slot, _ in blocks)


async def measure_idle_traffic(homes, nodes, epoch_s):
    """Return the least and the most that a member's traffic can be in an idle epoch with one block in each slot.

    The number of blocks depends on the machine's load. Where a leader is late, others propose too, and every proposal
    is gossiped. Most of the traffic grows with the proposals, but keep-alives do not, so the result lies between the
    traffic as measured and the traffic scaled by the proposals. The two are equal if every leader was on time.
    """
    first = await read_meters(homes, nodes)
    await trio.sleep(epoch_s)
    last = await read_meters(homes, nodes)
    slots = range(first["slot"] + 1, last["slot"] + 1)
    proposals = count_proposals(homes.path(nodes - 1), slots)
    traffic = last["traffic"] - first["traffic"]
    print(f"{nodes} idle nodes: {traffic:.0f} bytes for {proposals} blocks in {len(slots)} slots")
    epochs = len(slots) / EPOCH_SLOTS
    scaled = traffic * (EPOCH_SLOTS + EPOCH_WEIGHT) / (proposals + EPOCH_WEIGHT * epochs)
    return sorted((traffic / epochs, scaled))


def count_session_calls(home, blocks):
    contracts, counts = {ADDRESSES["LucidAnchors"], ADDRESSES["LucidChunkStore"]}, Counter()
    with open_rows(home.chain) as rows:
        evm = Evm(rows, chain_law_of(load(home.network)[1]))
        height = evm.header(evm.head).block_number
        for number in range(height - blocks, height + 1):
            for receipt in evm.receipts(evm.canonical_hash(number)):
                if any(log.address in contracts for log in receipt.logs):
                    counts.update(calls=1, gas=receipt.gas_used)
    return counts


@pytest.mark.parametrize("nodes", [6, 12])
async def test_printed_commands_create_the_club_that_was_forecast(nodes):
    with tempfile.TemporaryDirectory(prefix="fc") as name:
        homes = Homes(Path(name), patience_s=1200)
        slot_s = 2 + nodes // 6
        epoch_s = EPOCH_SLOTS * slot_s
        expected = forecast_for_an_hour(describe(homes.folder, nodes))
        async with AsyncExitStack() as daemons:
            # Slots this short make the printed network a devnet, which may use loopback.
            club = describe(homes.folder, nodes, f"slot_s = {slot_s}\nera_hours = 3\n")
            members = await follow_steps(homes, club, daemons)
            await homes.until(nodes - 1, partial(is_settled, nodes=nodes))
            least_idle, most_idle = await measure_idle_traffic(homes, nodes, epoch_s)
            before = await read_meters(homes, nodes)
            async with trio.open_nursery() as recorders:
                for number in range(SESSIONS):
                    recorders.start_soon(record_an_hour, homes.path(number), epoch_s)
                    await trio.sleep(epoch_s)
                await trio.sleep(epoch_s * (EPOCHS - SESSIONS))
            grown = await read_meters(homes, nodes) - before
            listed = (await poll_until(homes.path(0), bool, "members"))[-1]["members"]
            statuses = [(await homes.until(number, bool))[-1] for number in range(nodes)]
        home = Home(homes.path(nodes - 1))
        grown += count_session_calls(home, grown["height"])
        grown["chain"] = pruned_bytes(home, grown["height"]) + grown["blocks"]
        print(f"{nodes} nodes, in {EPOCHS} epochs: {dict(grown)}")
        expected_idle = expected.pop("idle traffic")
        measured = {figure: round(grown[figure] / EPOCHS) for figure in expected}
        print(f"{nodes} nodes, an hour: measured {measured}, forecast {expected}")
        roles = {row["node"]: (row["role"], bool(row.get("no_vote"))) for row in listed}
        assert [*map(roles.get, members)] == [("voter", False)] * 3 + [("member", True)] * (nodes - 3)
        assert [finding for status in statuses for finding in status_findings(status)] == []
        # LMDB grows by whole pages: 15 equal blocks took between 4 and 37 kB. The forecast takes upper values for
        # blocks and reports, so it is about a fifth too high, which is the safe side for a disk.
        assert 0.9 <= expected.pop("chain") / measured.pop("chain") <= 1.6
        slots_led = f"{grown['height']} of {EPOCHS * EPOCH_SLOTS} slots led"
        # The estimate counts a copy for every mesh peer, but a router skips a message's author and its sender. Of
        # five copies among six nodes, that leaves 4.2 if the author's always arrives first, and 3.5 at the least.
        assert 0.75 * least_idle <= expected_idle <= 1.5 * most_idle, slots_led
        assert expected == pytest.approx(measured, rel=0.25), slots_led
