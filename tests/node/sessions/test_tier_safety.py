"""`store.chunks_to` deletes a local chunk, removes an object or reports a loss only after it has proof."""

import errno
import os
import shutil
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import Any

import pytest
import trio
from blake3 import blake3

from consensus.ids import Digest, Millis, SessionId
from node.home.data_directory import Home
from node.objectstore.backends import DirectoryObjectStore
from node.sessions.storage import offload
from node.sessions.storage.offload import ChunkOffloader
from node.sessions.storage.offload_destination import destination_warnings
from node.sessions.storage.tier_marker import TierRegistration
from node.sessions.storage.tiers import chunks_of, offload_settings
from node.sessions.summaries import Summary
from node.store.chunks import fanout
from node.store.chunks.tiers import ChunksUnavailableError, TieredChunks
from node.testbed.doubles.memory_store import MemoryStore
from tests.node.backup.fake_s3 import PAGE, PROXY_404, FakeS3, Reply, Request, error, etag, fake_s3
from tests.node.backup.servers import KEYS
from tests.node.command_line import Typed
from tests.node.sessions.stored_sessions import offload_all

pytestmark = pytest.mark.component
SEED = bytes(32)


class Owner:
    """A data directory with sessions of one small chunk each, and the daemon's offload task."""

    def __init__(self, path: Path, destination: str | Path, store: MemoryStore | None = None) -> None:
        self.home, self.store = Home(path), store or MemoryStore()
        path.mkdir(exist_ok=True)
        (path / "keys").write_text("\n".join(KEYS))
        settings = {"store_chunks_to": str(destination), "store_chunks_keys_file": str(path / "keys")}
        self.home.write_settings({**settings, "store_chunks_here_gb": 0})
        self.restart()

    def restart(self) -> None:
        self.chunks = chunks_of(self.home)
        self.moving = ChunkOffloader(offload_settings(self.home), SEED, self.store, self.chunks)

    def record(self, number: int, *, is_closed: bool = True, size: int = 100) -> Digest:
        digest = Digest(blake3(content(number, size)).digest())
        self.chunks.put(digest, memoryview(content(number, size)))
        self.summarise(number, (digest,), is_closed=is_closed)
        return digest

    def summarise(self, number: int, files: tuple[Digest, ...], *, is_closed: bool = True) -> None:
        session, at = SessionId(number.to_bytes(32, "big")), Millis(number)
        summary = Summary(session, at, is_closed or None, files, at, root=Digest(bytes(32)))
        trio.run(self.store.commit, [summary.row()])

    def once(self) -> int:
        return trio.run(self.moving.run_once)

    def move_as_7bd35fb(self, digest: Digest, folder: Path) -> None:
        key = blake3(SEED, derive_key_context="lucid/chunks elsewhere/v1").digest()
        name, data = blake3(digest, key=key).hexdigest(), self.chunks.read(digest)
        DirectoryObjectStore(folder).put(f"chunks/{name[:2]}/{name}", data)
        note = self.home.moved / digest.hex()[:2] / digest.hex()
        note.parent.mkdir(parents=True, exist_ok=True)
        note.write_text(f"{len(data)} chunks/{name[:2]}/{name}\n")
        self.chunks.path(digest).unlink()

    def copy(self, path: Path) -> "Owner":
        shutil.copytree(self.home.path, path)
        return Owner(path, self.home.config().store_chunks_to, self.store)


def content(number: int, size: int = 100) -> bytes:
    return blake3(b"%d" % number).digest(size)


def objects(folder: Path) -> set[bytes]:
    return {file.read_bytes() for file in folder.glob("chunks/*/*")}


def for_chunks(method: str, reply: Callable[[Request], Reply]) -> Callable[[Request], Reply | None]:
    return lambda request: reply(request) if (request.method, request.key[:7]) == (method, "chunks/") else None


@pytest.fixture
def s3(monkeypatch: pytest.MonkeyPatch) -> Iterator[FakeS3]:
    monkeypatch.setattr("node.objectstore.s3.time.sleep", lambda _seconds: None)
    with fake_s3() as fake:
        yield fake


@pytest.fixture
def disk(tmp_path: Path) -> Path:
    (tmp_path / "disk").mkdir()
    return tmp_path / "disk"


def unmount(disk: Path) -> None:
    disk.rename(disk.with_name("unplugged"))
    disk.mkdir()


def mount(disk: Path) -> None:
    shutil.rmtree(disk)
    disk.with_name("unplugged").rename(disk)


@pytest.mark.parametrize(
    "intercept",
    [
        lambda _request: PAGE,
        lambda _request: Reply(200),
        lambda _request: PROXY_404,
        for_chunks("PUT", lambda request: Reply(200, b"", etag(request.body))),
        for_chunks("PUT", lambda _request: error(200, "InternalError")),
        for_chunks("PUT", lambda _request: error(507, "XMinioStorageFull")),
        for_chunks("GET", lambda _request: Reply(200, content(1)[:-1] + b"?")),
        for_chunks("GET", lambda _request: error(403, "AccessDenied")),
    ],
)
def test_chunk_stays_local_until_read_back_from_the_bucket(intercept: Any, s3: FakeS3, tmp_path: Path) -> None:
    owner = Owner(tmp_path / "a", s3.url)
    digest, s3.intercept = owner.record(1), intercept
    with pytest.raises(ChunksUnavailableError):
        owner.once()
    assert (owner.chunks.path(digest).read_bytes(), owner.chunks.offload_note(digest)) == (content(1), None)
    s3.intercept = lambda _request: None
    owner.restart()
    assert (owner.once(), owner.chunks.is_local(digest), owner.chunks.read(digest)) == (1, False, content(1))


def test_an_unverified_upload_is_removed_with_its_chunk(s3: FakeS3, tmp_path: Path) -> None:
    owner = Owner(tmp_path / "a", s3.url)
    digest, s3.intercept = owner.record(1), for_chunks("GET", lambda _request: Reply(200, b"garbled"))
    with pytest.raises(ChunksUnavailableError, match="does not return it intact"):
        owner.once()
    assert content(1) in s3.objects.values()
    owner.chunks.delete(digest)
    owner.once()
    assert content(1) not in s3.objects.values()


@pytest.mark.parametrize("reply", [PROXY_404, PAGE, Reply(200, b"Back soon"), error(404, "NoSuchKey")])
def test_server_with_one_response_for_everything_is_not_reported_as_loss(
    reply: Reply, s3: FakeS3, tmp_path: Path
) -> None:
    owner = Owner(tmp_path / "a", s3.url)
    digest = owner.record(1)
    owner.once()
    s3.intercept = lambda _request: reply
    with pytest.raises(ChunksUnavailableError):
        owner.chunks.read(digest)
    assert ([*owner.chunks.scrub()], owner.chunks.unreached) == ([], 1)


def test_garbled_read_is_retried_and_only_a_consistent_one_is_damage(s3: FakeS3, tmp_path: Path) -> None:
    owner = Owner(tmp_path / "a", s3.url)
    digest = owner.record(1)
    owner.once()
    s3.script = [Reply(200, b"garbled"), error(404, "NoSuchKey")]
    assert chunks_of(owner.home).read(digest) == content(1)
    s3.script = [Reply(200, b"%d" % number) for number in range(3)]
    with pytest.raises(ChunksUnavailableError, match="different bytes"):
        chunks_of(owner.home).read(digest)
    name = owner.chunks.object_name(digest) or ""
    s3.objects[name] = b"rot"
    assert [damage.reason[:18] for damage in owner.chunks.scrub()] == ["its content hashes"]
    del s3.objects[name]
    assert [damage.reason for damage in owner.chunks.scrub()] == ["its object is gone"]
    with pytest.raises(FileNotFoundError):
        owner.chunks.open_chunk_file(digest)


@pytest.mark.parametrize("method", ["DELETE", "GET"])
def test_offload_and_read_work_without_delete_or_list_permission(method: str, s3: FakeS3, tmp_path: Path) -> None:
    owner = Owner(tmp_path / "a", s3.url)
    first = owner.record(1)
    owner.once()
    s3.intercept = lambda request: (
        error(403, "AccessDenied") if request.method == method and (method == "DELETE" or not request.key) else None
    )
    owner.chunks.delete(first)
    second = owner.record(2)
    if method == "DELETE":
        assert (owner.once(), owner.chunks.deferred_removals()) == (1, 1)
    else:
        with pytest.raises(ChunksUnavailableError, match="cannot be listed"):
            owner.once()
    assert (owner.chunks.is_local(second), owner.chunks.read(second)) == (False, content(2))
    assert [*owner.chunks.awaiting_removal()] == [first]


@pytest.mark.parametrize("is_legacy", [False, True])
def test_empty_mount_point_is_not_written_or_reported_as_loss(is_legacy: bool, disk: Path, tmp_path: Path) -> None:
    owner = Owner(tmp_path / "a", disk)
    kept, deleted = owner.record(1), owner.record(2)
    for digest in (kept, deleted) if is_legacy else ():
        owner.move_as_7bd35fb(digest, disk)
    if not is_legacy:
        owner.once()
    unmount(disk)
    new = owner.record(3)
    owner.chunks.delete(deleted)
    with pytest.raises(ChunksUnavailableError, match="mount its disk"):
        owner.once()
    assert ([*disk.iterdir()], owner.chunks.is_local(new)) == ([], True)
    assert ([*owner.chunks.scrub()], owner.chunks.unreached) == ([], 1)
    mount(disk)
    assert owner.chunks.read(kept) == content(1)
    assert (owner.once(), objects(disk)) == (1, {content(1), content(3)})


def test_unmount_during_offload_loses_no_chunk(disk: Path, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    owner, put = Owner(tmp_path / "a", disk), DirectoryObjectStore.put
    owner.record(1)
    second = owner.record(2)

    def unmounting(destination: DirectoryObjectStore, name: str, data: bytes) -> None:
        if data == content(2):
            unmount(disk)
        put(destination, name, data)

    monkeypatch.setattr(DirectoryObjectStore, "put", unmounting)
    with pytest.raises(ChunksUnavailableError, match="mount its disk"):
        owner.once()
    assert (owner.chunks.is_local(second), owner.chunks.offload_note(second)) == (True, None)


def test_object_directories_and_note_are_synced_before_local_delete(
    disk: Path, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    owner, synced, fsync = Owner(tmp_path / "a", disk), set[int](), os.fsync
    digest = owner.record(1)

    def recording(descriptor: int) -> None:
        if owner.chunks.is_local(digest):
            synced.add(os.fstat(descriptor).st_ino)
        fsync(descriptor)

    monkeypatch.setattr(os, "fsync", recording)
    assert owner.once() == 1
    (stored,), (note,) = disk.glob("chunks/*/*"), owner.home.moved.glob("??/*")
    assert {path.stat().st_ino for path in (stored, *stored.parents[:3], note, *note.parents[:3])} <= synced


@pytest.mark.parametrize("code", [errno.ENOSPC, errno.EIO])
def test_failed_sync_keeps_local_chunk_and_reads_still_work(
    code: int, disk: Path, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    owner, fsync = Owner(tmp_path / "a", disk), os.fsync
    first = owner.record(1)
    owner.once()
    second = owner.record(2)

    def failing(descriptor: int) -> None:
        if os.readlink(f"/proc/self/fd/{descriptor}").startswith(str(disk)):
            raise OSError(code, os.strerror(code))
        fsync(descriptor)

    monkeypatch.setattr(os, "fsync", failing)
    with pytest.raises(ChunksUnavailableError, match="cannot be written"):
        owner.once()
    assert (owner.chunks.is_local(second), owner.chunks.read(first)) == (True, content(1))


def test_new_destination_must_be_a_copy_of_the_old_one(disk: Path, tmp_path: Path) -> None:
    owner, other = Owner(tmp_path / "a", disk), tmp_path / "other"
    owner.record(1)
    owner.once()
    other.mkdir()
    owner = Owner(owner.home.path, other, owner.store)
    owner.record(2)
    with pytest.raises(ChunksUnavailableError, match="neither this node's marker nor its recordings"):
        owner.once()
    shutil.copytree(disk / "chunks", other / "chunks")
    assert (owner.once(), objects(other)) == (1, {content(1), content(2)})
    assert "same file system" in destination_warnings(owner.chunks)[0]


def test_data_directory_is_rejected_as_destination(tmp_path: Path) -> None:
    owner = Owner(tmp_path / "a", tmp_path / "a")
    digest = owner.record(1)
    with pytest.raises(ChunksUnavailableError, match="name a directory on another disk"):
        owner.once()
    assert [*owner.chunks.digests()] == [digest]


def test_two_nodes_with_same_keys_and_chunks_keep_separate_objects(disk: Path, tmp_path: Path) -> None:
    first = Owner(tmp_path / "a", disk)
    digest = first.record(1)
    second = first.copy(tmp_path / "b")
    assert (first.once(), second.once()) == (1, 1)
    first.chunks.delete(digest)
    first.once()
    assert (len([*disk.glob("chunks/*/*")]), second.chunks.read(digest)) == (1, content(1))


@pytest.mark.parametrize("is_legacy", [False, True])
def test_cloned_node_removes_no_shared_object_until_it_is_claimed(
    is_legacy: bool, disk: Path, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(fanout, "SETTLED_NS", 0)
    original = Owner(tmp_path / "a", disk)
    digests = [original.record(number) for number in (1, 2)]
    for digest in digests if is_legacy else ():
        original.move_as_7bd35fb(digest, disk)
    original.once()
    copy = original.copy(tmp_path / "b")
    own = copy.record(3)
    copy.once()
    for owner, digest in ((original, digests[0]), (copy, digests[1]), (copy, own)):
        owner.chunks.delete(digest)
        owner.restart()
        owner.once()
    assert objects(disk) == {content(1), content(2)}
    assert TierRegistration(offload_settings(copy.home), SEED, chunks_of(copy.home)).claim(accept_empty=False) == 1
    copy.once()
    assert objects(disk) == {content(1)}


def test_an_unreadable_marker_or_an_incomplete_listing_removes_nothing(s3: FakeS3, tmp_path: Path) -> None:
    owner = Owner(tmp_path / "a", s3.url)
    digest = owner.record(1)
    owner.once()
    owner.chunks.delete(digest)
    s3.intercept = lambda request: None if request.key else FakeS3().listing({})
    with pytest.raises(ChunksUnavailableError, match="incomplete"):
        owner.once()
    s3.intercept = lambda _request: None
    s3.objects[f"chunk-homes/{'a' * 32}"] = b"garbled"
    owner.once()
    assert content(1) in s3.objects.values()
    s3.objects["chunk-homes/.DS_Store"] = s3.objects.pop(f"chunk-homes/{'a' * 32}")
    owner.restart()
    owner.once()
    assert content(1) not in s3.objects.values()


def test_damaged_note_affects_no_other_object_or_chunk(disk: Path, tmp_path: Path) -> None:
    owner = Owner(tmp_path / "a", disk)
    kept, swapped, garbled, rotten = (owner.record(number) for number in range(4))
    owner.chunks.path(rotten).write_bytes(b"rot")
    assert owner.once() == 3
    notes = {note.name: note for note in owner.home.moved.glob("??/*")}
    notes[swapped.hex()].write_bytes(notes[kept.hex()].read_bytes())
    notes[garbled.hex()].write_bytes(b"\xff\0")
    assert {damage.digest for damage in owner.chunks.scrub()} == {swapped, garbled, rotten}
    for digest in (swapped, garbled):
        owner.chunks.delete(digest)
    owner.record(4)
    assert (owner.once(), owner.chunks.deferred_removals(), len(objects(disk))) == (1, 2, 4)


def test_deleted_restored_and_reoffloaded_chunk_keeps_its_object(disk: Path, tmp_path: Path) -> None:
    chunks, digest = (
        TieredChunks(tmp_path / "c", tmp_path / "m", lambda: DirectoryObjectStore(disk)),
        blake3(b"x").digest(),
    )
    for is_deleted in (True, False):
        chunks.put(Digest(digest), memoryview(b"x"))
        chunks.move(Digest(digest), "name")
        if is_deleted:
            chunks.delete(Digest(digest))
    assert (chunks.tidy(), (disk / "name").read_bytes(), [*chunks.awaiting_removal()]) == (0, b"x", [])


def test_a_lost_destination_is_replaced_only_on_request(recorded: str, typed: Typed, home: Path, disk: Path) -> None:
    assert typed("store", "claim-chunks")[0] == 2
    Home(home).write_settings({"store_chunks_to": str(disk), "store_chunks_here_gb": 0})
    count = trio.run(offload_all, Home(home))
    unmount(disk)
    code, _, said = typed("store", "claim-chunks")
    assert (code, "--empty" in said, typed("verify", recorded)[0]) == (3, True, 3)
    assert typed("store", "claim-chunks", "--empty")[:2] == (0, {"place": str(disk), "replaced": 0})
    assert [fault["reason"] for fault in typed("scrub")[1]["faults"]] == ["its object is gone"] * count
    assert typed("delete", recorded, "--yes")[0] == 0
    assert typed("store", "status")[1]["chunks_to_remove"] == count


def test_rounds_skip_old_sessions_and_still_find_every_chunk(
    disk: Path, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(offload, "PAGE_SESSIONS", 4)
    monkeypatch.setattr(offload, "RESCAN_BYTES_PER_SESSION", 10)
    monkeypatch.setattr(fanout, "SETTLED_NS", 0)
    owner = Owner(tmp_path / "a", disk)
    # never offloaded, so usage stays over the limit
    owner.chunks.put(Digest(blake3(b"dossier").digest()), memoryview(b"dossier"))
    still_open = owner.record(5, is_closed=False)
    for number in range(10, 50):
        owner.record(number)
    assert (owner.once(), owner.once()) == (40, 0)
    asked, listed, is_local, digests_in = list[Digest](), list[Path](), TieredChunks.is_local, fanout.digests_in
    monkeypatch.setattr(TieredChunks, "is_local", lambda self, one: asked.append(one) or is_local(self, one))
    monkeypatch.setattr(fanout, "digests_in", lambda folder, *more: listed.append(folder) or digests_in(folder, *more))
    assert (owner.once(), asked, listed) == (0, [], [])
    owner.restart()
    new = owner.record(50)
    owner.summarise(5, (still_open,))
    assert (owner.once(), set(asked)) == (2, {new, still_open})
    owner.record(1, size=1_000)  # restored from storage nodes, before the saved position
    assert owner.once() == 1
