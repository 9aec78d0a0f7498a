"""Recordings partly offloaded to a bucket: all commands still work, and local data stays usable during an outage."""

import shutil
from contextlib import closing
from pathlib import Path

import pytest
import trio
from blake3 import blake3

from consensus.ids import Digest
from node.cli import main
from node.home.data_directory import Home
from node.objectstore.backends import DirectoryObjectStore
from node.sessions.storage.tiers import chunks_of
from node.store.chunks.tiers import ChunksUnavailableError, TieredChunks
from tests.node.backup.machines import restore_with_keys
from tests.node.backup.servers import KEYS, bucket, seaweedfs
from tests.node.command_line import Typed
from tests.node.sessions.stored_sessions import offload_all

pytestmark = pytest.mark.component


def test_recording_offloaded_to_a_bucket_works_with_all_commands(
    recorded: str, typed: Typed, home: Path, tmp_path: Path
) -> None:
    made, keys = Home(home), tmp_path / "s3"
    files = set(chunks_of(made).digests())
    keys.write_text("\n".join(KEYS))
    with seaweedfs(tmp_path / "weed", volumes=2) as (port, _):
        url = f"http://127.0.0.1:{port}/bucket"
        made.write_settings({"store_chunks_to": url, "store_chunks_keys_file": str(keys), "store_chunks_here_gb": 0})
        assert trio.run(offload_all, made) >= 3
        chunks = chunks_of(made)
        gone = set(chunks.offloaded_digests())
        assert not any(chunks.path(one).exists() for one in gone)
        assert set(chunks.digests()) == files
        assert typed("verify", recorded)[1]["complete"]
        assert typed("scrub")[0] == 0
        assert typed("play", recorded, "--out", tmp_path / "out")[0] == 0
        assert (tmp_path / "out").read_bytes() == (tmp_path / "input").read_bytes()
        assert typed("hold", recorded)[0] == 0
        assert typed("delete", recorded, "--yes")[0] == 1
        assert typed("hold", recorded, "--release")[0] == 0
        with closing(bucket(port)) as destination:
            assert len(destination.names("chunks/")) == len(gone)
            assert not any(one.hex() in name for one in files for name in destination.names("chunks/"))
            assert typed("delete", recorded, "--yes")[0] == 0
            assert trio.run(offload_all, made) == 0
            assert destination.names("chunks/") == {}


def test_unreachable_destination_is_not_reported_as_damage(
    recorded: str, typed: Typed, home: Path, tmp_path: Path
) -> None:
    made, destination = Home(home), tmp_path / "disk"
    made.write_settings({"store_chunks_to": str(destination), "store_chunks_here_gb": 0})
    with pytest.raises(ChunksUnavailableError, match="there is no directory"):
        trio.run(offload_all, made)
    destination.mkdir()
    assert trio.run(offload_all, made) >= 3
    (damaged,) = list(destination.glob("chunks/*/*"))[:1]
    destination.rename(tmp_path / "unplugged")
    assert typed("sessions")[1]["sessions"][0]["state"] == "sealed"
    for command in (["play", recorded, "--out", str(tmp_path / "out")], ["verify", recorded]):
        code, _, said = typed(*command)
        assert code == 3
        assert "cannot be reached now" in said
    assert typed("scrub")[0] == 3
    (tmp_path / "unplugged").rename(destination)
    assert typed("verify", recorded)[1]["complete"]
    (tmp_path / "copies").mkdir()
    assert typed("backup", "--to", tmp_path / "copies", "--chunks")[1]["sent"] > 300_000, "what is elsewhere as well"
    damaged.write_bytes(b"other")
    assert typed("scrub", "--no-repair")[0] == 1
    assert typed("verify", recorded)[0] == 1


def test_lost_objects_are_restored_from_backup_and_offloaded_again(
    recorded: str, typed: Typed, home: Path, passphrase: Path, tmp_path: Path
) -> None:
    destination, copies, new = tmp_path / "disk", tmp_path / "copies", Home(tmp_path / "new")
    destination.mkdir()
    copies.mkdir()
    Home(home).write_settings({"store_chunks_to": str(destination), "store_chunks_here_gb": 0})
    count = trio.run(offload_all, Home(home))
    typed("keys", "export", "--out", tmp_path / "keys", "--export-passphrase-file", passphrase)
    assert typed("backup", "--to", copies, "--chunks")[0] == 0
    shutil.rmtree(destination / "chunks")
    assert restore_with_keys(tmp_path, copies, passphrase, "--all-here") == 0
    assert trio.run(offload_all, new) == count >= 3
    assert main(["--home", str(new.path), "verify", recorded]) == 0


def test_chunk_deleted_during_upload_is_removed_from_the_destination(tmp_path: Path) -> None:
    digest = Digest(blake3(b"sealed").digest())

    class Slow(DirectoryObjectStore):
        def put(self, name: str, data: bytes) -> None:
            chunks.delete(digest)
            super().put(name, data)

    chunks = TieredChunks(tmp_path / "chunks", tmp_path / "moved", lambda: Slow(tmp_path))
    chunks.put(digest, memoryview(b"sealed"))
    chunks.move(digest, "there")
    assert (chunks.tidy(), chunks.has(digest), (tmp_path / "there").exists()) == (1, False, False)
