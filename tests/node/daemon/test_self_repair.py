"""The repair loop on real files: what it finds, what it keeps, and when it stops."""

import io
import mmap
import os
from random import Random

import pytest
import trio

from consensus.history.ancestry import key_of
from consensus.machine.signatory import IN_DOUBT, SILENCE
from consensus.time_units import DAY_MS
from node.alerts import load_alerts
from node.daemon import self_repair
from node.daemon.self_repair import NEEDED_FILES_MAX, REBUILDS_MAX, SelfRepair
from node.exits import UnavailableError
from node.files.failures import load_failures
from node.home.data_directory import Home
from node.runtime.log import EventLog
from node.sessions.open_home import open_store
from node.sessions.storage.store_location import engine
from node.store import Delete, Put, inspection, redofile, salvage
from node.store.damage_reports import DatabaseDamagedError, report_damage
from node.store.inspection import Inspection
from node.store.integrity import DATA
from node.store.repair_history import REPAIRS, describe_failing_disk
from node.store.rows import row_key
from node.store.salvage import LAST, WITH_CHAIN, WITH_RECORDS, needed_files
from node.upkeep.supervisor import TaskSupervisor
from pipeline.clock import wall_ms
from tests.node.store.corruption import flip_bit, zero_pages
from tests.system.homes import typed_here
from tests.system.waiting import awaited

pytestmark = pytest.mark.component

REPLICAS = {(number,): Random(number).randbytes(200) for number in range(100)}
VOTE = b"the last vote"
BLOCK = b"b" * 32


@pytest.fixture
def home(tmp_path, monkeypatch):
    home = Home(tmp_path / "home")
    typed_here(home.path, "init", "--insecure-plaintext-keys")
    monkeypatch.setattr(self_repair, "POLL_S", 0.01)
    monkeypatch.setattr(self_repair, "joined_network", lambda _home: None)
    home.network.touch()

    async def fill():
        async with open_store(home) as store:
            await store.commit([Put("replicas", key, value) for key, value in REPLICAS.items()])
            await store.commit([Put("chain", (key_of(1),), BLOCK), Put("heights", (BLOCK,), key_of(1))])
            await store.commit([Put("journal", (b"key",), VOTE)])

    trio.run(fill)
    return home


async def run(home, first=None, pause=lambda _is_over: trio.lowlevel.checkpoint()):
    """Run the loop around work that reads the store, and return its rows. `first` is called at the first start."""
    log = EventLog(out=io.StringIO())
    calls = [first] if first else []
    rows = {}

    async def work():
        async with open_store(home, stays=True) as store:
            if calls:
                await calls.pop()(store)
            for table in ("replicas", "journal", "chain"):
                rows[table] = {key: value async for key, value in store.scan(table)}
            await store.commit([Put("dht", (), b"")])

    await SelfRepair(home, log, TaskSupervisor(log, home.path), pause, lambda: False).run(work)
    return rows


def alerts(home):
    return [stored.alert.alert for stored in load_alerts(home)]


INTACT = {"replicas": REPLICAS, "journal": {(b"key",): VOTE}, "chain": {(key_of(1),): BLOCK}}


async def test_intact_store_is_left_alone(home):
    (home.path / REPAIRS.pattern).write_bytes(b"\xff")
    assert await run(home) == INTACT
    assert alerts(home) == []


async def test_changed_vote_is_found_before_a_large_store_opens(home, monkeypatch):
    monkeypatch.setattr(self_repair, "SMALL_STORE_BYTES", 0)
    flip_bit(home.store / DATA, VOTE, Random(1))
    assert await run(home) == INTACT
    assert alerts(home) == ["DataRepaired"]


@pytest.mark.parametrize("writer", ["this release", "0.5.0"])
@pytest.mark.parametrize("part", ["value", "key"])
async def test_changed_hand_over_is_restored(home, writer, part):
    hand_overs = {(key_of(number),): Random(-number - 1).randbytes(600) for number in range(150)}
    async with open_store(home) if writer == "this release" else engine(home) as store:
        await store.commit([Put("handovers", key, value) for key, value in hand_overs.items()])
    if writer == "0.5.0":
        await run(home)
    last = (key_of(149),)
    if part == "value":
        flip_bit(home.store / DATA, hand_overs[last], Random(1))
    else:
        data = (home.store / DATA).read_bytes()
        (home.store / DATA).write_bytes(data.replace(row_key("handovers", last), row_key("handovers", (key_of(151),))))
    assert await run(home) == INTACT
    assert alerts(home) == ["DataRepaired"]
    async with open_store(home) as store:
        assert {key: value async for key, value in store.scan("handovers")} == hand_overs


async def test_failed_read_is_repaired_although_its_caller_handles_the_error(home):
    async def read_damaged(store):
        zero_pages(home.store / DATA, REPLICAS[50,])
        with pytest.raises(DatabaseDamagedError):
            store.peek("replicas", (50,))
        await trio.sleep_forever()

    assert await run(home, read_damaged) == INTACT
    assert alerts(home) == ["DataRepaired"]


@pytest.mark.parametrize("file", ["store/data.mdb", "redo"])
async def test_regular_inspection_restores_either_copy_from_the_other(home, monkeypatch, file):
    async def damage(_store):
        flip_bit(home.path / file, REPLICAS[50,], Random(2))
        monkeypatch.setattr(self_repair, "INSPECTION_INTERVAL_S", 0)
        await trio.sleep_forever()

    assert await run(home, damage) == INTACT
    assert not redofile.is_damaged(home.redo)
    assert alerts(home) == ["DataRepaired"]


@pytest.mark.parametrize("loss", ["flipped", "truncated", "store removed"])
async def test_vote_that_is_lost_from_both_copies_suspends_the_voter(home, loss):
    if loss == "truncated":
        os.truncate(home.redo, home.redo.read_bytes().rindex(b"LUCR"))
    else:
        flip_bit(home.redo, VOTE, Random(3))
    zero_pages(home.store / DATA, REPLICAS[50,])
    if loss == "store removed":
        (home.store / DATA).unlink()
    rows = await run(home)
    assert (rows["replicas"], [*rows["journal"]]) == (REPLICAS, [SILENCE])
    assert (home.store / f"{WITH_RECORDS}1").exists() == (loss != "store removed")


@pytest.mark.parametrize("loss", ["removed", "emptied", "only its header", "magic", "ID"])
async def test_votes_that_the_redo_log_cannot_confirm_are_in_doubt_in_both_copies(home, loss):
    data = bytearray(home.redo.read_bytes())
    home.redo.unlink()
    if loss in {"magic", "ID"}:
        data[0 if loss == "magic" else redofile.HEADER_BYTES - 1] ^= 1
        home.redo.write_bytes(data)
    elif loss != "removed":
        home.redo.write_bytes(b"" if loss == "emptied" else data[: redofile.HEADER_BYTES])
    assert await run(home) == INTACT | {"journal": {(b"key",): VOTE, SILENCE: IN_DOUBT}}
    (home.store / DATA).unlink()
    assert (await run(home))["journal"] == {(b"key",): VOTE, SILENCE: IN_DOUBT}


async def test_entry_torn_by_a_crash_is_no_damage(home):
    home.redo.write_bytes(home.redo.read_bytes() + b"LUCR\0\0")
    assert await run(home) == INTACT
    assert alerts(home) == []


async def test_node_with_payments_stops_if_both_copies_are_damaged(home):
    async with open_store(home) as store:
        await store.commit([Put("tron", (1,), b"sent")])
    flip_bit(home.redo, VOTE, Random(4))
    zero_pages(home.store / DATA, REPLICAS[50,])
    for _ in range(2):
        with pytest.raises(UnavailableError, match="lucid-node recover"):
            await run(home)
    assert alerts(home) == ["RepairStopped"]
    assert not [*home.store.glob("*.damaged-*")]


def chain_damage(home, content=b"damaged"):
    async def damage(_store):
        home.chain.mkdir(exist_ok=True)
        (home.chain / DATA).write_bytes(content)
        raise report_damage(home.chain, "a test")

    return damage


def inspect_with(monkeypatch, findings):
    """Replace the inspection's process by a function."""

    async def inspect(self, *, is_complete):
        self._inspection = findings()

    monkeypatch.setattr(SelfRepair, "_inspect", inspect)


@pytest.mark.parametrize("blocks", ["whole", "none", "pruned", "gap", "checkpoint", "damaged", "being fetched"])
async def test_lack_of_space_deletes_the_chain_database_only_if_the_store_can_rebuild_it(home, monkeypatch, blocks):
    heights = {"none": [], "pruned": [2, 3], "gap": [1, 3]}.get(blocks, [1, 2, 3])
    async with open_store(home) as store:
        await store.commit([Delete("chain", (key_of(1),))])
        for key in map(key_of, heights):
            body = [] if blocks == "checkpoint" else [Put("blocks", (key,), b"block")]
            await store.commit([Put("chain", (key,), key), Put("heights", (key,), key), *body])
    if blocks == "being fetched":
        (home.store / f"{WITH_CHAIN}1").touch()
    if blocks != "damaged":
        monkeypatch.setattr(inspection, "_damaged_blocks", lambda *_: ())
    *_, findings = inspection._inspect(home.store, home.redo, bytes(32), is_complete=True)
    inspect_with(monkeypatch, lambda: findings)
    for module in (self_repair, salvage):
        monkeypatch.setattr(module, "has_space", lambda *_: False)
    await run(home, chain_damage(home))
    assert [file.read_bytes() for file in home.chain.iterdir()] == ([] if blocks == "whole" else [b"damaged"])
    assert ("free some space" in load_alerts(home)[0].alert.says) == (blocks != "whole")


async def test_node_waits_instead_of_overwriting_a_file_that_may_be_the_only_copy(home, monkeypatch):
    inspect_with(monkeypatch, Inspection)
    monkeypatch.setattr(self_repair, "REBUILDS_MAX", 100)
    contents = [bytes([number]) for number in range(NEEDED_FILES_MAX + 1)]

    async def pause(is_over):
        assert not is_over()
        assert f"move {WITH_CHAIN}1" in load_failures(home.path)["repair"]
        needed_files(home.chain)[0].unlink()
        assert is_over()

    for content in contents:
        await run(home, chain_damage(home, content), pause)
    assert sorted(file.read_bytes() for file in home.chain.iterdir()) == contents[1:]
    assert alerts(home).count("RepairStopped") == 1


@pytest.mark.parametrize(
    ("has_chain", "findings", "remaining"),
    [
        (True, Inspection(is_replayable=False), LAST),
        (False, Inspection(is_replayable=True), f"{WITH_CHAIN}1"),
        (True, Inspection(blocks=(BLOCK.hex(),), is_replayable=False), f"{WITH_CHAIN}1"),
        (True, Inspection(), f"{WITH_CHAIN}1"),
    ],
)
async def test_old_chain_is_given_up_only_once_the_new_one_is_whole(home, monkeypatch, has_chain, findings, remaining):
    inspections = []
    inspect_with(monkeypatch, lambda: inspections.append(findings) or findings)
    for name in ("INSPECTION_INTERVAL_S", "_IDLE_FACTOR", "_SUSPECT_FACTOR"):
        monkeypatch.setattr(self_repair, name, 0)
    for prefix in (WITH_CHAIN, WITH_RECORDS):
        (home.store / f"{prefix}1").touch()
    log = EventLog(out=io.StringIO())
    repair = SelfRepair(home, log, TaskSupervisor(log, home.path), None, lambda: False)
    repair.has_chain = lambda: has_chain
    await repair.run(lambda: awaited("third inspection", lambda: inspections[2:]))
    assert {file.name for file in home.store.glob("*.damaged-*")} == {remaining, f"{WITH_RECORDS}1"}


async def test_simultaneous_errors_are_all_raised_and_logged(home, monkeypatch):
    async def watch(_self):
        raise OSError("first error")

    async def work():
        raise ValueError("second error")

    inspect_with(monkeypatch, Inspection)
    monkeypatch.setattr(SelfRepair, "_watch", watch)
    log = EventLog(out=(output := io.StringIO()))
    with pytest.raises(ExceptionGroup) as raised:
        await SelfRepair(home, log, TaskSupervisor(log, home.path), None, lambda: False).run(work)
    assert {type(error) for error in raised.value.exceptions} == {OSError, ValueError}
    assert all(str(error) in output.getvalue() for error in raised.value.exceptions)


async def test_attempts_are_bounded_and_the_disk_is_blamed(home, monkeypatch):
    damage = chain_damage(home)

    async def pause(is_over):
        assert not is_over()
        assert "replace the disk" in load_failures(home.path)["repair"]
        monkeypatch.setattr(self_repair, "wall_ms", lambda: wall_ms() + DAY_MS)
        assert is_over()

    for _ in range(REBUILDS_MAX):
        assert describe_failing_disk(home.path, wall_ms()) is None
        await run(home, damage)
        salvage.release_chain_files(home.chain)
    assert "probably failing" in describe_failing_disk(home.path, wall_ms())
    await run(home, damage, pause)
    assert alerts(home) == [*["DataRepaired"] * REBUILDS_MAX, "RepairStopped", "DataRepaired"]
    assert len([*home.chain.iterdir()]) == 1
    assert load_failures(home.path) == {}
    assert describe_failing_disk(home.path, wall_ms() + 7 * DAY_MS) is None


@pytest.mark.long
@pytest.mark.parametrize("seed", range(40))
async def test_no_record_is_lost_to_a_zeroed_page_or_a_damaged_page_header(home, seed):
    dice = Random(seed)
    data = bytearray((home.store / DATA).read_bytes())
    page = seed // 2 % (len(data) // mmap.PAGESIZE) * mmap.PAGESIZE
    if seed % 2:
        data[page : page + mmap.PAGESIZE] = bytes(mmap.PAGESIZE)
    else:
        data[page + dice.randrange(48)] ^= 1 << dice.randrange(8)
    (home.store / DATA).write_bytes(data)
    assert await run(home) | {"chain": INTACT["chain"]} == INTACT
