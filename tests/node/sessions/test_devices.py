"""Paired devices: holds, deletions, rotations and removals, on full nodes and in virtual time (device_world.py)."""

from dataclasses import replace
from functools import partial

import pytest
import trio

from consensus.ids import Millis, NodeId
from node.admin_log.files import LogFiles
from node.exits import CheckFailedError
from node.files.failures import load_failures
from node.home.data_directory import Home
from node.home.settings import Config
from node.sessions.deletions.age import NOTICE_MS, notice_row
from node.sessions.deletions.deletion import SessionDeleter
from node.sessions.deletions.queries import DUE
from node.sessions.deletions.retention import Retention
from node.sessions.devices.hearing import HEARING_S, VALID_MS
from node.sessions.index.catalog_rows import CATALOG, DEVICES_SPLIT, LATE_HOLD
from node.sessions.keys.key_restore_test import derives_keys_of
from node.sessions.open_home import OpenHome
from node.sessions.records import has_recording, load_one
from node.store import Put
from node.store.chunks.files import ChunkFiles
from node.testbed.doubles.memory_store import MemoryStore
from node.wallet.vault import Secrets
from pipeline.proofs.bundle import verify
from pipeline.proofs.deletion import Cause
from tests.node.sessions.device_world import accept_offer, keys_of, session_of, three_devices
from tests.node.sessions.networks import Network, call, record, until, wait_until_replicated
from tests.node.sessions.stored_sessions import store_session
from tests.pipeline.sessions import seed
from tests.system.waiting import awaited

pytestmark = pytest.mark.component


@pytest.fixture(autouse=True)
def _trust_the_dates_of_the_samples(monkeypatch):
    """They are older than Lucid, so retention would take them for the work of a wrong clock."""
    monkeypatch.setattr("node.sessions.deletions.age.FIRST_RELEASE_MS", 0)


class PairedNodes:
    """A desk and a laptop as full nodes, whose disks outlast a restart."""

    def __init__(self, folder):
        self.network = Network(folder)
        self.keys = {name: keys_of(name, (seed("master"),)) for name in ("desk", "laptop")}
        self.stores = {name: MemoryStore() for name in self.keys}

    async def accept(self, name, origin):
        self.keys[name] = replace(self.keys[name], masters=self.keys[origin].masters)
        home = Home(self.network.folder / name)
        home.path.mkdir(exist_ok=True)
        opened = OpenHome(home, Config(), self.keys[name], self.stores[name], ChunkFiles(home.chunks))
        await accept_offer(opened, name, NodeId(self.keys[origin].identity.public), origin)

    def run(self, name):
        return self.network.node(self.keys[name], store=self.stores[name], disk=name)

    def stranger(self, secrets=None):
        return self.network.node(secrets or Secrets.generate())


async def shown(daemon, session, **fields):
    """Wait until a session's annotations have these values, and return them."""

    async def matching():
        rows = (await call(daemon, "annotations", sessions=[session.hex()]))["sessions"]
        return next((row for row in rows if fields.items() <= row.items()), None)

    return await awaited(f"annotations with {fields}", matching, 240)


def failure(daemon, activity):
    return load_failures(daemon.opened.home.path).get(activity, "")


def logged(home, action):
    return [entry["details"] for entry in LogFiles(home.admin_log).newest_first() if entry["action"] == action]


def rescued_files(daemon):
    """Return the files whose rescue is complete. A file has its name a moment earlier, while its folder is synced."""
    return {key[2] for key, _ in daemon.opened.store.peek_rows(CATALOG, ("rescued",), None, 100)}


async def test_device_keeps_its_replica_for_a_late_hold_until_the_release(tmp_path, monkeypatch):
    monkeypatch.setattr("node.sessions.deletions.worker.POLL_S", 0.5)
    nodes = PairedNodes(tmp_path)
    await nodes.accept("laptop", "desk")
    made = session_of("laptop", nodes.keys["laptop"], "evidence")
    session, files = made.opening.session, [chunk.file for chunk in made.chunks]
    async with nodes.stranger(nodes.network.server) as server, nodes.stranger():
        async with nodes.run("desk") as desk, nodes.run("laptop") as laptop:
            await until(lambda: len(laptop.presence.adverts()) == 4)
            await record(laptop, made)
            await wait_until_replicated(laptop, 1)
            roots = [root for file in files for root in laptop.replication.placement(file).roots]
            await until(lambda: sum(map(server.replicas.has, roots)) == len(files))
            where = {"node": laptop.me.hex(), "name": "laptop", "length_ms": 1000}
            await shown(desk, session, stored_on=where)
            assert (await call(desk, "hold", session=session.hex(), reason="first"))["hold_state"] == "requested"
            await shown(desk, session, hold_state="confirmed")
            with pytest.raises(CheckFailedError, match="legal hold"):
                await call(laptop, "delete", session=session.hex())
            await call(desk, "release", session=session.hex(), reason="settled")
            await shown(laptop, session, legal_hold=False)
            (release,) = logged(laptop.opened.home, "release")
            assert (release["hold"], release["reason"], release["device"]) == ("first", "settled", desk.me.hex())

        # The laptop deletes the session while no node of the owner runs, and the desk then holds it.
        await SessionDeleter(laptop.opened.library, laptop.annotations, laptop.host.clock.now).delete(
            session, Cause.OWNER
        )
        async with nodes.run("desk") as desk:
            assert (await call(desk, "hold", session=session.hex(), reason="case 17"))["hold_state"] == "requested"
            async with nodes.run("laptop") as laptop:
                await shown(laptop, session, hold_state="late")
                await until(lambda: "came after its device had deleted" in failure(laptop, LATE_HOLD))
                await until(lambda: "this device keeps its copy" in failure(desk, LATE_HOLD))
                await until(lambda: {*files} <= rescued_files(desk) and has_recording(desk.opened.store.peek, session))
                kept = await load_one(desk.opened.store, session)
                assert verify(kept.evidence(lambda chunk: memoryview(desk.opened.chunks.read(chunk.file)))).valid
                assert derives_keys_of(desk.opened.secrets, kept)
                inventory = server.peer.replicate.inventory
                await until(lambda: all(inventory.is_erased(file, laptop.me) for file in files))
                await until(lambda: not any(map(server.replicas.has, roots)))
                assert not any(map(server.opened.chunks.has, files))

                rescued = rescued_files(desk)
                assert {*files} < rescued, "the metadata archive is among them"
                await call(desk, "release", session=session.hex())
                await until(lambda: not any(map(desk.opened.chunks.has, rescued)))
                await until(lambda: not failure(desk, LATE_HOLD) and not failure(laptop, LATE_HOLD))
                assert not has_recording(desk.opened.store.peek, session)
                assert desk.parts.failures == laptop.parts.failures == {}


async def test_daemon_applies_retention_once_it_has_heard_the_other_device(tmp_path, monkeypatch):
    monkeypatch.setattr(Config, "retention_s", 1)
    nodes = PairedNodes(tmp_path)
    await nodes.accept("laptop", "desk")
    held, free = (session_of("laptop", nodes.keys["laptop"], name) for name in ("held", "free"))
    store = nodes.stores["laptop"]
    for made in held, free:
        await store_session(store, made)
        await store.commit([Put(DUE, (made.opening.session,), notice_row(1, 1000))])
    async with nodes.stranger(nodes.network.server):
        async with nodes.run("desk") as desk:
            await desk.annotations.edit(lambda index: index.hold(held.opening.session, Millis(1), "case 17"))
        async with nodes.run("laptop") as laptop:
            library, hearing = laptop.opened.library, laptop.storage.devices.hearing
            deleter = SessionDeleter(library, laptop.annotations, laptop.host.clock.now, hearing)
            deleted, coming = await Retention(deleter, lambda: 1, laptop.host.clock.now).apply()
            assert (deleted, len(coming)) == ([], 2)
            async with nodes.run("desk"):
                await until(lambda: not has_recording(store.peek, free.opening.session))
            assert has_recording(store.peek, held.opening.session)


async def test_daemons_report_a_rotation_and_catch_up_after_reconnecting(tmp_path):
    nodes = PairedNodes(tmp_path)
    await nodes.accept("laptop", "desk")
    session = session_of("desk", nodes.keys["desk"], "one").opening.session
    async with nodes.stranger(nodes.network.server):
        async with nodes.run("desk") as desk, nodes.run("laptop"):
            await until(desk.storage.devices.roster.known)
        nodes.keys["desk"] = replace(nodes.keys["desk"], masters=(seed("master"), seed("rotated")))
        async with nodes.run("desk") as desk:
            async with nodes.run("laptop") as laptop:
                await desk.annotations.edit(lambda index: index.label(session, "under the new key"))
                await laptop.annotations.edit(lambda index: index.hold(session, Millis(1), "under the old key"))
                await until(lambda: "rotated here" in failure(desk, DEVICES_SPLIT))
                await until(lambda: "rotated there" in failure(laptop, DEVICES_SPLIT))
            await nodes.accept("laptop", "desk")
            async with nodes.run("laptop") as laptop:
                for daemon in desk, laptop:
                    await shown(daemon, session, label="under the new key", legal_hold=True)
                await until(lambda: not failure(desk, DEVICES_SPLIT) and not failure(laptop, DEVICES_SPLIT))


# In virtual time


@pytest.fixture
async def paired(tmp_path):
    """The world, its desk, laptop and Pi, and a session of the desk that all know of. Needs `autojump_clock`."""
    async with three_devices(tmp_path) as (world, devices):
        session = await devices[0].record()
        await world.meet()
        yield world, *devices, session


async def hold(device, session, reason="case 17"):
    return (await device.call("hold", session=session.hex(), reason=reason))["hold_state"]


async def is_held(device, session):
    return (await device.shown(session))["legal_hold"]


async def test_second_hold_is_requested_although_the_first_is_confirmed(paired, autojump_clock):
    world, desk, laptop, _, session = paired
    await hold(laptop, session, "first")
    await world.meet()
    await desk.call("release", session=session.hex())
    await desk.call("delete", session=session.hex())
    assert await hold(laptop, session, "second") == "requested"
    await world.meet()
    assert (await laptop.shown(session))["hold_state"] == "late"
    assert all("look for a copy" in device.failure(LATE_HOLD) for device in world.devices)


async def test_hold_between_a_deletion_and_its_cleanup_is_reported_as_late(paired, autojump_clock):
    world, desk, laptop, _, session = paired
    await desk.deleter.commit(session, Cause.OWNER)
    await hold(laptop, session)
    await world.meet()
    await desk.deleter.finish()
    await world.meet()
    assert (await laptop.shown(session))["hold_state"] == "late"


async def test_manual_deletion_hears_of_a_hold_or_names_the_silent_devices(paired, autojump_clock):
    world, desk, laptop, _, session = paired
    other = await desk.record()
    await hold(laptop, session)
    with pytest.raises(CheckFailedError, match="case 17"):
        await world.during_meeting([desk, laptop], partial(desk.call, "delete", session=session.hex()))
    assert (await desk.call("deletion_plan", sessions=[other.hex()]))["unheard"] == ["pi"]
    await trio.sleep(61)
    assert sorted((await desk.call("delete", session=other.hex()))["unheard"]) == ["laptop", "pi"]


async def test_device_is_not_heard_while_its_hold_waits_for_an_earlier_update(paired, autojump_clock):
    world, desk, laptop, pi, session = paired
    await desk.call("remove_device", device="pi")
    await pi.call("note", session=session.hex(), text="the desk gets this only from the laptop's catalog")
    await world.meet(laptop, pi, with_pages=False)
    await hold(laptop, session)
    plan = partial(desk.call, "deletion_plan", sessions=[session.hex()])
    assert (await world.during_meeting([desk, laptop], plan, with_pages=False))["unheard"] == ["laptop"]
    await world.meet(desk, laptop)
    assert await is_held(desk, session)


async def due_retention(world, deleter):
    """Return a retention policy whose notice has run out for all sessions."""
    retention = Retention(deleter, lambda: 1, world.now)
    await retention.apply()
    world.skipped_ms += NOTICE_MS
    return retention


async def test_retention_waits_for_a_silent_device_until_the_limit(paired, autojump_clock):
    world, desk, laptop, _, session = paired
    retention = await due_retention(world, desk.deleter)
    assert await retention.apply() == ([], [session])
    await world.meet(desk, laptop)
    began = trio.current_time()
    await desk.exchange.hearing.wait_for_end()
    assert HEARING_S <= trio.current_time() - began <= HEARING_S + 30
    assert await retention.apply() == ([session], [])


async def test_device_asks_again_after_a_long_sleep(paired, autojump_clock):
    world, desk, *_ = paired
    assert not await desk.deleter.may_delete_automatically()
    await world.meet()
    assert await desk.deleter.may_delete_automatically()
    world.skipped_ms += VALID_MS
    assert not await desk.deleter.may_delete_automatically()


async def test_paired_node_without_a_daemon_deletes_nothing_automatically(paired, autojump_clock):
    world, desk, _, _, session = paired
    retention = await due_retention(world, replace(desk.deleter, hearing=None))
    assert await retention.apply() == ([], [session])
    desk.home.network.unlink()  # no hold can ever reach it
    assert await retention.apply() == ([session], [])


@pytest.mark.parametrize("is_on_hold", [False, True])
async def test_restored_device_applies_a_deletion_only_after_the_hearing(paired, is_on_hold, autojump_clock):
    world, desk, laptop, pi, session = paired
    backup = desk.backup()
    await desk.call("delete", session=session.hex())
    await world.meet(desk, laptop)
    await desk.restore(backup)
    if is_on_hold:
        await hold(pi, session)
    await world.meet(desk, laptop)
    assert await desk.deleter.apply_remote_deletions() == []
    await world.meet()
    assert await desk.deleter.apply_remote_deletions() == ([] if is_on_hold else [session])


async def test_devices_that_rotated_separately_converge_after_one_offer_each(paired, autojump_clock):
    world, desk, laptop, pi, session = paired
    for device in desk, laptop:
        await device.rotate()
    for device in world.devices:
        await device.call("note", session=session.hex(), text=device.name)
    await world.meet()
    assert [desk.sees(laptop), laptop.sees(desk), desk.sees(pi), pi.sees(desk)] == [
        *("diverged", "diverged", "behind", "ahead")
    ]
    assert "both rotated their keys" in desk.failure(DEVICES_SPLIT)
    assert [note["text"] for note in (await desk.shown(session))["notes"]] == ["desk"]
    for device in laptop, pi:
        await device.accept(desk)
    await world.meet()
    for device in world.devices:
        assert sorted(note["text"] for note in (await device.shown(session))["notes"]) == ["desk", "laptop", "pi"]
        assert not device.failure(DEVICES_SPLIT)


async def test_hold_under_a_key_that_only_one_device_still_has_reaches_the_others(paired, autojump_clock):
    world, desk, laptop, pi, session = paired
    backup = desk.backup()
    await desk.rotate()
    await pi.accept(desk)
    await hold(desk, session)
    await laptop.learn_from(desk)  # it stores the log, but cannot read the hold
    await desk.restore(backup)
    await laptop.rotate()
    for device in desk, pi:
        await device.accept(laptop)
    await world.meet()
    assert [await is_held(device, session) for device in world.devices] == [True] * 3


async def test_removed_device_releases_no_hold_on_any_other(paired, autojump_clock):
    world, desk, laptop, pi, session = paired
    await hold(desk, session)
    await world.meet()
    await desk.call("remove_device", device="laptop")
    await laptop.call("release", session=session.hex())
    await world.meet(desk, laptop)
    await world.meet()  # the Pi gets the removal and the release at once
    assert [await is_held(device, session) for device in (desk, pi)] == [True, True]
    assert (pi.sees(laptop), laptop.sees(desk)) == ("removed", "rejecting")
    assert "keys rotate" in desk.failure(DEVICES_SPLIT)
    assert logged(desk.home, "release") == []


@pytest.mark.parametrize("is_rotated", [False, True])
async def test_key_of_a_removed_device_releases_no_hold_under_a_new_identity(paired, is_rotated, autojump_clock):
    world, desk, laptop, pi, session = paired
    await hold(desk, session)
    await world.meet()
    await desk.call("remove_device", device="laptop")
    await world.meet()
    if is_rotated:
        await desk.rotate()
        await pi.accept(desk)
    thief = await world.add("thief", laptop)
    await thief.restore((thief.secrets, *laptop.backup()[1:]))
    await thief.accept(laptop)
    await world.meet()
    assert (await thief.call("release", session=session.hex()))["changed"]
    await world.meet()
    for device in desk, pi:
        assert await is_held(device, session)
        assert [row["name"] for row in (await device.call("devices"))["devices"]].count("thief") == 0
        assert bool(device.failure(DEVICES_SPLIT)) != is_rotated


async def test_removal_outlasts_accepting_a_key_that_the_removed_device_has(paired, autojump_clock):
    world, desk, laptop, pi, session = paired
    await hold(desk, session)
    await world.meet()
    await pi.rotate()
    await laptop.accept(pi)
    await desk.call("remove_device", device="laptop")
    await desk.accept(pi)
    await world.meet()
    await laptop.call("release", session=session.hex())
    await world.meet()
    for device in desk, pi:
        assert (device.sees(laptop), await is_held(device, session)) == ("removed", True)
        assert device.roster.needs_rotation()


async def test_restored_device_learns_its_removals_from_its_own_log(paired, autojump_clock):
    world, desk, laptop, _, session = paired
    await hold(desk, session)
    await world.meet()
    backup = desk.backup()
    await desk.call("remove_device", device="laptop")
    await laptop.call("release", session=session.hex())
    await world.meet(desk, laptop)
    await desk.restore(backup)
    await world.meet(desk, laptop)
    assert (desk.sees(laptop), await is_held(desk, session)) == ("removed", True)


async def test_device_that_missed_a_removal_and_its_rotation_does_not_invite_the_removed_one(paired, autojump_clock):
    world, desk, laptop, pi, session = paired
    await hold(desk, session)
    await world.meet()
    await desk.call("remove_device", device="laptop")
    await desk.rotate()
    await pi.accept(desk)
    assert "if it is lost, run `lucid-node pair remove" in pi.failure(DEVICES_SPLIT)
    await laptop.call("release", session=session.hex())
    await world.meet(desk, pi)
    await world.meet()
    assert (pi.sees(laptop), pi.failure(DEVICES_SPLIT), await is_held(pi, session)) == ("removed", "", True)


async def test_device_restored_from_before_a_rotation_is_sent_to_the_newer_key(paired, autojump_clock):
    world, desk, laptop, pi, _ = paired
    backup = desk.backup()
    await desk.call("remove_device", device="laptop")
    await desk.rotate()
    await pi.accept(desk)
    await world.meet()
    await desk.restore(backup)
    await world.meet()
    assert (desk.sees(laptop), desk.sees(pi), pi.sees(laptop)) == ("removed", "ahead", "removed")
    await desk.accept(pi)
    await world.meet()
    assert (desk.sees(laptop), desk.secrets.masters) == ("removed", pi.secrets.masters)


async def test_device_that_a_thief_has_removed_is_told_to_remove_the_thief(paired, autojump_clock):
    world, desk, laptop, *_ = paired
    await laptop.call("remove_device", device="desk")
    await world.meet()
    assert f"if it is lost, run `lucid-node pair remove {laptop.me.hex()[:12]}`" in desk.failure(DEVICES_SPLIT)


async def test_removed_device_returns_with_a_newer_key(paired, autojump_clock):
    world, desk, laptop, pi, session = paired
    await desk.call("remove_device", device="laptop")
    await world.meet()
    await desk.rotate()
    for device in laptop, pi:
        await device.accept(desk)
    await hold(laptop, session)
    await world.meet()
    assert (await pi.shown(session))["hold_state"] == "confirmed"
    assert not any(device.failure(DEVICES_SPLIT) for device in world.devices)


async def test_remote_release_is_logged_once_even_if_a_deletion_comes_with_it(paired, autojump_clock):
    world, desk, laptop, pi, session = paired
    await hold(laptop, session)
    await world.meet()
    await desk.call("release", session=session.hex(), reason="settled", actor="ann")
    await world.meet(desk, laptop)
    await desk.call("delete", session=session.hex())
    await world.meet(desk, pi)
    await world.meet()
    release = {"session": session.hex(), "hold": "case 17", "device": desk.me.hex()}
    assert logged(laptop.home, "release") == [{**release, "reason": "settled", "released_by": "ann"}]
    assert [details["hold"] for details in logged(pi.home, "release")] == ["case 17"]


async def test_losing_concurrent_label_is_a_note_and_a_replaced_one_is_not(paired, autojump_clock):
    world, desk, laptop, pi, session = paired
    await desk.call("label", session=session.hex(), text="replaced")
    await world.meet()
    for device in desk, laptop:
        await device.call("label", session=session.hex(), text=device.name)
    await world.meet()
    entry = await pi.shown(session)
    (loser,) = {"desk", "laptop"} - {entry["label"]}
    notes = [f"Another label, from an edit on two devices at once: {loser}"]
    assert [note["text"] for note in entry["notes"]] == notes
    assert (await pi.call("remove_note", session=session.hex(), text=notes[0]))["notes"] == []


async def test_device_without_beacons_still_shares_its_edits(paired, autojump_clock):
    """Releases up to 0.6.0 have none."""
    world, desk, _, _, session = paired
    old = await world.add("old", desk, has_beacon=False)
    await world.meet()
    await hold(old, session)
    await world.meet()
    assert (await old.shown(session))["hold_state"] == "confirmed"
    assert (desk.sees(old), desk.failure(DEVICES_SPLIT)) == ("connected", "")
    assert await world.during_meeting(world.devices, desk.deleter.unheard_devices) == ["old"]
    await desk.rotate()
    assert "old and this device no longer share" in desk.failure(DEVICES_SPLIT)
