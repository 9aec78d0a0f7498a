"""Running daemons repair flipped bits and zeroed pages without a command."""

import json
import os
import shutil
import signal
from random import Random

import pytest
import trio
from eth.vm.forks.cancun.constants import BEACON_ROOTS_CONTRACT_CODE

from consensus.history.ancestry import key_of
from consensus.history.stored_blocks import intact_block
from consensus.machine.signatory import SILENCE
from node.alerts import load_alerts
from node.alerts.rules import GONE_MS
from node.files.failures import load_failures
from node.health.check_home import records
from node.health.monitor import check_once
from node.home.data_directory import Home
from node.network_spec.membership import joined_network
from node.sessions.storage.replica_disk import DISK_FAILURE
from node.store.integrity import DATA
from node.store.reading import read_only
from node.store.repair_history import PastRepair, save_repairs
from node.store.rows import encode, row_key
from node.store.salvage import LAST
from pipeline.clock import wall_ms
from tests.node.store.corruption import flip_bit, zero_pages
from tests.system.homes import Homes, typed
from tests.system.waiting import awaited, within

pytestmark = [pytest.mark.system, pytest.mark.wall_clock]

VOTER, MEMBER = range(2)


@pytest.fixture
def homes(tmp_path):
    homes = Homes(tmp_path, rules=3)
    homes.make(range(2), "slot_s=2", "rank_ms=150", "vote_ms=1200", "hour_slots=3", "era_hours=100", "month_hours=100")
    yield homes
    for log in tmp_path.glob("*/log"):
        assert "payload.refused" not in log.read_text()


async def follows(homes, number):
    """Wait until a node sees the current epoch become final."""
    epoch = max(1, (await homes.until(number, bool))[-1]["hour"])
    await homes.until(number, lambda status: status["chain"]["final_hour"] >= epoch)


def repairs(home):
    return [stored.alert.says for stored in load_alerts(home) if stored.alert.alert == "DataRepaired"]


def first_block(home):
    with read_only(home.store) as reader:
        name = reader.get("chain", (key_of(1),))
        return name and reader.get("blocks", (name,)), name


def has_first_block(home):
    row, name = first_block(home)
    return row and intact_block(row, name, joined_network(home).network)


def voting_record(home):
    with read_only(home.store) as reader:
        return dict(reader.scan("journal"))


async def test_member_repairs_its_chain_database_and_store(homes):
    home = Home(homes.path(MEMBER))
    async with homes.daemon(VOTER):
        async with homes.daemon(MEMBER):
            await homes.until(MEMBER, lambda _status: has_first_block(home))
        flip_bit(home.chain / DATA, BEACON_ROOTS_CONTRACT_CODE, Random(1))
        zero_pages(home.store / DATA, row_key("blocks", (first_block(home)[1],)))
        async with homes.daemon(MEMBER):
            await follows(homes, MEMBER)
            await awaited("first block", lambda: has_first_block(home))
    assert sorted(text.split()[0] for text in repairs(home)) == [str(home.chain), str(home.store)]
    assert "disk.failing" not in [finding.code for finding in records(home)]


@pytest.mark.long
async def test_member_recovers_from_a_missing_disk_and_damaged_databases_with_one_alert_each(homes, tmp_path):
    home, owner = Home(homes.path(MEMBER)), homes.path(VOTER)
    disk, unplugged, source, inbox = (tmp_path / name for name in ("disk", "unplugged", "source", "alerts.jsonl"))
    disk.mkdir()
    source.write_bytes(Random(3).randbytes(100_000))
    homes.set(MEMBER, f'replicas_at = "{disk}"\n[alerts]\nfile = "{inbox}"\n')

    async def delivered(later_ms=0):
        """Run the health check ahead of its timer, and return all alerts that the daemon has then delivered."""
        await trio.to_thread.run_sync(check_once, home, wall_ms() + later_ms)
        await awaited("delivery", lambda: not load_alerts(home, "json"))
        return [(alert["alert"], alert["state"]) for alert in map(json.loads, inbox.read_text().splitlines())]

    def contents(folder, pattern):
        """Return the recorded data. The smaller files are metadata, which newer editions replace."""
        return {file.name: data for file in folder.glob(pattern) if len(data := file.read_bytes()) > 100_000}

    async with homes.daemon(VOTER):
        async with homes.daemon(MEMBER):
            await homes.until(VOTER, lambda status: status["holders"] == 2)
            sessions = [(await typed(owner, "record", "--input", str(source)))["session"] for _ in range(2)]
            await homes.until(VOTER, lambda status: status["sessions_replicated"] == len(sessions))
            await homes.until(MEMBER, lambda _status: has_first_block(home))
            disk.rename(unplugged)
            disk.mkdir()  # the empty mount point
            await awaited("pause", lambda: DISK_FAILURE in load_failures(home.path))
            expected = [("ReplicaDiskFails", "firing")]
            assert await delivered() == expected
        replicas, chunks = contents(unplugged, "??/*.replica"), contents(owner / "chunks", "??/*")
        assert len(replicas) == len(chunks) == len(sessions)
        flip_bit(home.chain / DATA, BEACON_ROOTS_CONTRACT_CODE, Random(1))
        zero_pages(home.store / DATA, bytes.fromhex(min(replicas).removesuffix(".replica")))
        async with homes.daemon(MEMBER):
            await follows(homes, MEMBER)
            expected += [("DataRepaired", "firing")] * 2
            assert await delivered() == expected
            assert not [*disk.iterdir()], "something was written to the mount point"

            shutil.rmtree(owner / "chunks")  # the unplugged disk now has the only copies
            unplugged.replace(disk)
            await awaited("end of the pause", lambda: DISK_FAILURE not in load_failures(home.path))
            await homes.met([VOTER, MEMBER])
            await typed(owner, "restore", "--all")
            assert contents(owner / "chunks", "??/*") == chunks
            assert replicas.items() <= contents(disk, "??/*.replica").items()
            await awaited("release of the old files", lambda: len([*home.path.glob(f"*/{LAST}")]) == 2)
            assert await delivered(GONE_MS + 1) == [*expected, ("ReplicaDiskFails", "resolved")]
    assert sorted(text.split()[0] for text in repairs(home)) == [str(home.chain), str(home.store)]


@pytest.mark.long
async def test_damage_under_a_running_member_is_repaired_and_blamed_on_the_disk(homes):
    home = Home(homes.path(MEMBER))
    async with homes.daemon(VOTER):
        async with homes.daemon(MEMBER) as daemon:
            await follows(homes, MEMBER)
            zero_pages(home.chain / DATA, BEACON_ROOTS_CONTRACT_CODE)
            await awaited("repair of the chain", lambda: repairs(home))
            await follows(homes, MEMBER)
            os.truncate(home.chain / DATA, 0)  # reading a mapped page now raises SIGBUS, as a bad sector does
            await awaited("repair after the worker's crash", lambda: repairs(home)[1:])
            await follows(homes, MEMBER)
            os.truncate(home.store / DATA, 0)
            with within(lambda: "the daemon has survived SIGBUS"):
                assert await daemon.wait() < 0
        async with homes.daemon(MEMBER):
            await follows(homes, MEMBER)
    assert ["LMDB crashed" in text for text in repairs(home)][1:] == [True, True]
    assert "disk.failing" in [finding.code for finding in records(home)]


@pytest.mark.long
async def test_voter_votes_on_after_a_repair_unless_its_record_is_in_doubt(homes):
    home = Home(homes.path(VOTER))
    dice = Random(2)
    async with homes.daemon(MEMBER):
        async with homes.daemon(VOTER):
            await homes.until(VOTER, lambda _status: has_first_block(home))
            await homes.until(MEMBER, lambda _status: has_first_block(Home(homes.path(MEMBER))))
        flip_bit(home.store / DATA, max(voting_record(home).values(), key=len), dice)
        flip_bit(home.store / DATA, first_block(home)[0][20:200], dice)
        async with homes.daemon(VOTER):
            await follows(homes, VOTER)
            await awaited("first block", lambda: has_first_block(home))
            await awaited("release of the old store", (home.store / LAST).exists)
        (repair,) = repairs(home)
        assert "differs from the redo log" in repair
        assert SILENCE not in voting_record(home)

        flip_bit(home.redo, max(voting_record(home).values(), key=len), dice)
        zero_pages(home.store / DATA, encode(("journal",)))
        async with homes.daemon(VOTER):
            await homes.until(VOTER, lambda status: status["chain"]["finality"].get("unconfirmed"))
        assert SILENCE in voting_record(home)


async def test_node_that_has_used_its_attempts_sends_its_alert_and_stops_on_a_signal(homes):
    home = Home(homes.path(VOTER))
    async with homes.daemon(VOTER):
        await homes.until(VOTER, bool)
    save_repairs(home.path, [PastRepair(wall_ms(), "store")] * 3)
    os.truncate(home.store / DATA, 100)
    async with homes.daemon(VOTER) as daemon:
        (stored,) = await awaited("alert", lambda: load_alerts(home, "told"))
        assert stored.alert.alert == "RepairStopped"
        daemon.signal(signal.SIGTERM)
        with within(lambda: "the daemon has not stopped"):
            assert await daemon.wait() == 0
