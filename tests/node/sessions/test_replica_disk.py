"""The replica disk: its marker, its faults, the comparison with the records, deletions and moves."""

import errno
import os
import shutil
import subprocess
import sys
from itertools import islice
from pathlib import Path
from unittest.mock import patch

import pytest
import trio

from consensus.merkle import segment_root
from node.exits import UnavailableError, UsageError
from node.health.check_home import check_failures
from node.overlay.replica_protocol.host_messages import RejectReplica, Serve
from node.sessions.replicas.disk_upkeep import COMPARED_PER_S
from node.sessions.storage.replica_disk import GLITCH_WINDOW_S, GLITCHES, MOVE_FAILURE, claim_replica_directory
from node.sessions.storage.replica_move import move_replicas
from node.store.chunks.replicas import MARKER, MOVED_FILE
from tests.node.sessions.volunteer_world import OWNER, VOLUNTEER, VolunteerWorld
from tests.seeds import seed_ranges

pytestmark = pytest.mark.component


@pytest.fixture
def world(tmp_path):
    world = VolunteerWorld(tmp_path / "home")
    world.chunks = [world.record() for _ in range(3)]
    assert world.served() == {*world.chunks}
    return world


@pytest.fixture
def usb(tmp_path):
    (tmp_path / "usb").mkdir()
    return tmp_path / "usb"


def unplug(world):
    world.home.replicas.rename(world.home.path / "unplugged")
    world.home.replicas.mkdir()


def plug_in(world):
    world.home.replicas.rmdir()  # fails if anything was written to the mount point
    (world.home.path / "unplugged").rename(world.home.replicas)


def fail_on(patches, name, *functions):
    """Make the (owner, attribute) functions raise EIO for files with this name."""
    for owner, attribute in functions:

        def failing(path, *args, real=getattr(owner, attribute), **options):  # noqa: B008
            if Path(path).name == name:
                raise OSError(errno.EIO, os.strerror(errno.EIO))
            return real(path, *args, **options)

        patches.setattr(owner, attribute, failing)


@pytest.mark.parametrize("seeds", [range(2), *seed_ranges(2, 6, pytest.mark.long)])
def test_random_faults_of_mounted_disks(tmp_path, seeds):
    module = ("-m", "tests.node.sessions.mount_sequence", tmp_path, *map(str, seeds))
    command = ["unshare", "--map-root-user", "--mount", sys.executable, *module]
    done = subprocess.run(command, capture_output=True, text=True, check=False, cwd=Path(__file__).parents[3])
    if done.stderr.startswith("unshare:"):
        pytest.skip(f"this machine allows no mount namespace: {done.stderr.strip()}")
    assert done.returncode == 0, done.stdout[-20:] + done.stderr


@pytest.mark.parametrize("is_upgrade", [False, True])
def test_missing_disk_pauses_storage_and_is_reported_once(world, is_upgrade):
    if is_upgrade:
        for file in (world.home.replica_location, world.home.replicas / MARKER, *world.home.path.rglob("*.deposit")):
            file.unlink()
    unplug(world)
    world.reboot()
    late = world.record()
    for _ in range(4):
        world.tend(1)
    assert world.held() == {*world.chunks}
    assert [finding.code for finding in check_failures(world.home)] == ["replicas.disk"]
    assert world.log.getvalue().count("replicas.paused") == 1
    plug_in(world)
    world.tend()
    assert (world.served() - {late}, world.problem()) == ({*world.chunks}, "")
    assert all(world.file(chunk, "deposit").exists() for chunk in world.chunks)


@pytest.mark.parametrize("leaves_mount_point", [False, True])
def test_missing_disk_is_noticed_without_a_daemon(world, usb, leaves_mount_point):
    world.home.network.touch()
    world.keep_at(usb)
    world.tend()
    assert not [*check_failures(world.home)]
    usb.rename(usb.with_suffix(".off"))
    if leaves_mount_point:
        usb.mkdir()
    assert [finding.code for finding in check_failures(world.home)] == ["replicas.disk"]


def test_end_of_a_pause_is_logged_after_a_restart(world):
    unplug(world)
    world.reboot()
    plug_in(world)
    world.reboot()
    assert world.log.getvalue().count("replicas.resumed") == 1


def test_mount_point_with_a_stray_replica_is_not_adopted(world):
    file = world.file(world.chunks[0])
    unplug(world)
    file.parent.mkdir()
    file.touch()
    world.tend()
    assert "is missing" in world.problem()


def test_marker_beneath_a_mounted_disk_is_not_taken_for_the_disk(world, tmp_path, monkeypatch):
    (tmp_path / "fstab").write_text(f"LABEL=usb {world.home.replicas} ext4 nofail\n")
    monkeypatch.setattr("node.home.mounts.FSTAB", tmp_path / "fstab")
    unplug(world)
    (world.home.replicas / MARKER).write_bytes(world.disk.marker)
    world.reboot()
    world.delete(world.chunks[0])
    world.tend()
    assert (world.held(), world.unconfirmed()) == ({*world.chunks[1:]}, 1)
    assert "is missing" in world.problem()


def test_empty_bind_mount_is_usable(tmp_path, monkeypatch):
    (tmp_path / "fstab").write_text(f"/srv/replicas {tmp_path}/home/replicas none bind\n")
    (tmp_path / "mounted").write_text(
        f"1 1 8:1 / / rw - ext4 /dev/sda1 rw\n2 1 8:1 /srv/replicas {tmp_path}/home/replicas rw - ext4 /dev/sda1 rw\n"
    )
    monkeypatch.setattr("node.home.mounts.FSTAB", tmp_path / "fstab")
    monkeypatch.setattr("node.home.mounts.MOUNTED", tmp_path / "mounted")
    assert not VolunteerWorld(tmp_path / "home").problem()


def test_damaged_marker_location_and_leaves_are_rewritten(world):
    for file in (world.home.replicas / MARKER, world.home.replica_location, world.file(world.chunks[0], "leaves")):
        intact = file.read_bytes()
        file.write_bytes(intact[:5] + bytes([intact[5] ^ 1]) + intact[6:])
        world.tend(4)
        assert (file.read_bytes(), world.problem()) == (intact, "")
    assert "replica.damaged" not in world.log.getvalue()


def test_read_errors_pause_the_disk_and_release_nothing(world, monkeypatch):
    with monkeypatch.context() as patches:
        fail_on(patches, world.file(world.chunks[0]).name, (os, "open"), (Path, "open"))
        for _ in range(3):
            world.tend(3)
        world.record()
        assert "is failing" in world.problem()
        assert (world.held(), world.log.getvalue().count("replicas.paused")) == ({*world.chunks}, 1)
    world.tend()
    assert not world.problem()


@pytest.mark.parametrize(("kind", "unreadable", "lost"), [("replica", 1, 1), ("deposit", 1, 0), ("replica", 3, 0)])
def test_file_that_stays_unreadable_is_given_up_only_on_a_working_disk(world, monkeypatch, kind, unreadable, lost):
    world.kill(OWNER)
    files = [world.file(chunk, kind) for chunk in world.chunks[:unreadable]]
    with monkeypatch.context() as patches:
        for file in files:
            fail_on(patches, file.name, (os, "open"), (Path, "open"))
        world.served()
        for _ in range(2):
            world.tend()
        assert "is failing" in world.problem()
        assert all(file.exists() for file in files)
        world.clock.jump(GLITCH_WINDOW_S)
        world.perform(world.upkeep.check)
        assert [file.exists() for file in files] == [unreadable > 1] * unreadable
    world.tend()
    assert (world.held(), world.problem()) == ({*world.chunks[lost:]}, "")


def test_repeated_short_errors_count_as_a_failing_disk(world, monkeypatch):
    for _ in range(GLITCHES):
        assert not world.problem()
        with monkeypatch.context() as patches:
            fail_on(patches, world.file(world.chunks[0]).name, (os, "open"))
            world.served()
        world.perform(world.upkeep.check)
    assert "is failing" in world.problem()
    world.clock.jump(GLITCH_WINDOW_S)
    world.tend()
    assert not world.problem()


def test_deletion_stays_pending_across_restarts_and_reaches_an_owner_that_was_offline(world, monkeypatch):
    file = world.file(world.chunks[0])
    with monkeypatch.context() as patches:
        fail_on(patches, file.name, (Path, "unlink"))
        world.delete(world.chunks[0])
        world.reboot()
        world.tend(world.limits.sync_hours)
        assert (world.unconfirmed(), file.exists(), world.held()) == (1, True, {*world.chunks[1:]})
        assert "is failing" in world.problem()
    world.kill(OWNER)
    world.tend()
    assert not [*file.parent.glob(f"{file.stem}.*")]
    world.restart(OWNER)
    assert ("out", world.chunks[0]) in world.owner.rows
    world.run(world.limits.sync_hours + 1)
    assert ("gone", world.chunks[0]) in world.owner.rows


def test_file_that_cannot_be_looked_up_is_not_confirmed_as_deleted(world, monkeypatch):
    monkeypatch.setattr(Path, "exists", os.path.exists)  # as from Python 3.14
    fail_on(monkeypatch, world.file(world.chunks[0]).name, (os, "stat"))
    world.delete(world.chunks[0])
    assert world.unconfirmed() == 1


def test_deletion_reaches_the_copy_that_a_crashed_move_was_writing(world, usb):
    next(move_replicas(world.disk, str(usb)))
    shutil.copy(world.file(world.chunks[0]), usb / MOVED_FILE)
    world.delete(world.chunks[0])
    assert (world.unconfirmed(), (usb / MOVED_FILE).exists()) == (0, False)


def test_owner_waits_for_a_holder_that_it_rejected_while_the_disk_was_missing(world):
    file = world.file(chunk := world.chunks[0])
    unplug(world)
    world.step(world.owner, "on_command", 0, RejectReplica(chunk, VOLUNTEER, is_corrupt=False))
    world.kill(VOLUNTEER)
    world.delete(chunk)
    world.reboot()
    assert world.unconfirmed() == 1
    plug_in(world)
    world.tend(world.limits.sync_hours + 1)
    assert (world.unconfirmed(), file.exists()) == (0, False)


def test_records_without_files_are_released_at_a_limited_rate(world):
    world.file(world.chunks[0]).unlink()
    world.file(world.chunks[1]).write_bytes(b"short")
    before = world.clock.current_time()
    world.perform(world.upkeep.compare)
    assert world.held() == {world.chunks[2]}
    assert world.clock.current_time() - before >= 1 + 3 / COMPARED_PER_S


def test_records_are_rebuilt_only_from_intact_files_and_unknown_files_stay(world):
    intact, rotten, unknown = map(world.file, world.chunks)
    intact.with_suffix(".leaves").unlink()
    rotten.write_bytes(bytes(2000))
    unknown.with_suffix(".deposit").write_bytes(b"damaged")
    world.kill(OWNER)
    world.lose_records()
    world.tend()
    assert world.served() == world.held() == {world.chunks[0]}
    assert (rotten.exists(), unknown.exists()) == (False, True)


def test_rebuilt_record_finds_the_other_holders(tmp_path):
    world = VolunteerWorld(tmp_path, size=4)
    chunk = world.record()
    world.tend(1)
    world.kill(OWNER)
    world.lose_records()
    world.tend(3)
    assert (len(world.inventory.holders(chunk)), world.rejections()) == (3, [])


@pytest.mark.parametrize("has_records", [True, False])
def test_old_copy_of_the_disk_revives_no_deleted_chunk(tmp_path, has_records):
    world = VolunteerWorld(tmp_path / "home", size=4)
    file = world.file(chunk := world.record())
    shutil.copytree(world.home.replicas, tmp_path / "old")
    world.delete(chunk)
    world.kill(OWNER)
    shutil.copytree(tmp_path / "old", world.home.replicas, dirs_exist_ok=True)
    if not has_records:
        world.lose_records()
    world.tend(30)
    assert not world.site.events_of(Serve)
    assert file.exists() != has_records
    world.restart(OWNER)
    world.run(world.limits.sync_hours + 1)
    assert (file.exists(), world.held()) == (False, set())


@pytest.mark.parametrize("steps", [1, 9, 12, 30])
def test_interrupted_move_keeps_serving_and_deleting(world, usb, steps):
    parked = Path("ab" * 32, "cd", "cd" * 32 + ".replica")
    (world.home.replicas / parked).parent.mkdir(parents=True)
    for file in (parked, "notes"):
        (world.home.replicas / file).write_text("content")
    world.keep_at(usb)
    list(islice(move_replicas(world.disk, str(usb)), steps))
    world.reboot()
    assert world.served() == {*world.chunks}
    name = world.file(world.chunks[0]).name
    world.delete(world.chunks[0])
    assert (world.unconfirmed(), [*usb.parent.rglob(name)]) == (0, [])
    world.tend()
    assert (world.files.folder, world.served()) == (usb, {*world.chunks[1:]})
    assert (usb / parked).read_text() == "content"
    assert [file.name for file in world.home.replicas.rglob("*") if file.is_file()] == ["notes"]


@pytest.mark.parametrize(("steps", "is_abandoned"), [(9, False), (9, True), (10, False)])
def test_move_keeps_the_intact_copy_when_the_one_in_use_decays(world, usb, steps, is_abandoned):
    world.kill(OWNER)
    list(islice(move_replicas(world.disk, str(usb)), steps))
    max(map(world.file, world.chunks)).write_bytes(b"")
    world.perform(world.upkeep.compare)
    world.run(3)
    list(move_replicas(world.disk, "" if is_abandoned else str(usb)))
    assert world.served() == {*world.chunks}


def test_resumed_move_hashes_each_replica_once(world, usb):
    with patch("node.sessions.storage.replica_move.segment_root", wraps=segment_root) as hashing:
        for steps in (9, 9, None):
            list(islice(move_replicas(world.disk, str(usb)), steps))
    assert hashing.call_count == len(world.served()) == 3


def test_old_marker_in_the_target_does_not_replace_a_missing_disk(world, usb):
    world.disk.mark(usb)
    unplug(world)
    world.keep_at(usb)
    world.tend()
    assert world.held() == {*world.chunks}
    plug_in(world)
    world.tend()
    assert (world.files.folder, world.served()) == (usb, {*world.chunks})


def test_another_name_for_the_same_directory_moves_nothing(world, tmp_path, usb):
    world.home.replicas.rename(usb)
    world.home.replicas.symlink_to(usb)
    for folder in (usb, tmp_path / "remounted"):
        world.keep_at(usb.rename(folder))
        world.tend()
        assert (world.files.folder, world.served(), world.problem()) == (folder, {*world.chunks}, "")


def test_move_to_an_unsuitable_directory_changes_nothing(world, tmp_path):
    stranger = VolunteerWorld(tmp_path / "stranger").home
    (stranger.replicas / MARKER).unlink()
    claim_replica_directory(stranger, OWNER)
    targets = {tmp_path / "absent": "does not exist", world.home.path: "inside", stranger.replicas: "another node"}
    for target, cause in targets.items():
        world.keep_at(target)
        world.tend()
        assert cause in world.problem(MOVE_FAILURE)
        assert (world.served(), world.files.is_paused) == ({*world.chunks}, False)
    with pytest.raises(UnavailableError, match="another node"):
        claim_replica_directory(world.home, VOLUNTEER)


def test_move_from_a_failing_disk_rescues_the_rest_and_gives_up_nothing_unasked(world, usb, monkeypatch):
    world.kill(OWNER)
    world.keep_at(usb)
    with pytest.raises(UsageError, match="not lost"):
        claim_replica_directory(world.home, VOLUNTEER)
    unreadable = min(world.chunks, key=world.file)
    with monkeypatch.context() as patches:
        fail_on(patches, world.file(unreadable).name, (Path, "open"))
        world.tend()
    assert "claim-replicas" in world.problem(MOVE_FAILURE)
    assert (world.files.folder, world.served()) == (world.home.replicas, {*world.chunks})
    claim_replica_directory(world.home, VOLUNTEER)
    world.tend()
    assert world.held() == world.served() == {*world.chunks} - {unreadable}


def test_operation_that_does_not_return_pauses_the_disk_until_it_does(world, monkeypatch):
    async def watch_briefly():
        with trio.move_on_after(5):
            await world.upkeep.watch()

    with world.files.timed():
        world.perform(watch_briefly)
        assert world.problem() == ""
        monkeypatch.setattr("node.store.chunks.replicas.STALL_S", 0)
        monkeypatch.setattr(world.upkeep, "check", trio.sleep_forever)
        world.perform(watch_briefly)
        assert ("does not respond" in world.problem(), world.files.has_space(1)) == (True, False)
        monkeypatch.undo()
    world.tend()
    assert (world.problem(), world.files.has_space(1)) == ("", True)
