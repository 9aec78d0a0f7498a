"""A bucket is named among what remains of a deleted session for as long as it has noncurrent versions of it."""

from pathlib import Path

import pytest
import trio

from node.sessions.open_home import open_store
from node.sessions.storage.offload import ChunkOffloader
from node.sessions.storage.tiers import chunks_of, offload_settings
from tests.node.backup.fake_s3 import FakeS3, error
from tests.node.backup.machines import Machine

pytestmark = pytest.mark.component


def copies_after_deleting(machine: Machine, session: str) -> list[tuple[str, bool]]:
    remains = machine.run("delete", session, "--yes").result["remains"]
    return [(one["kind"], one["versioned"]) for one in remains if one["what"] == "encrypted copy"]


def offload(machine: Machine, url: str, keys: Path) -> None:
    async def move() -> None:
        async with open_store(home) as store:
            seed = machine.secrets.identity_seed
            assert await ChunkOffloader(offload_settings(home), seed, store, chunks_of(home)).run_once()

    home = machine.home
    home.write_settings({"store_chunks_to": url, "store_chunks_keys_file": str(keys), "store_chunks_here_gb": 0})
    trio.run(move)


@pytest.mark.parametrize("later", ["Enabled", "Suspended"])
def test_a_bucket_is_named_until_the_versions_of_that_session_expire(
    cloud: Machine, server: FakeS3, later: str
) -> None:
    server.versioning, server.page_size = "Enabled", 2
    first, second = cloud.record(), cloud.record()
    cloud.backup()
    server.versioning = later
    assert copies_after_deleting(cloud, first) == [("backup", True)]
    of_first = set(server.noncurrent)
    assert "1 deleted session may stay" in str(cloud.backup().result["warnings"])
    assert copies_after_deleting(cloud, second) == [("backup", True)]
    server.noncurrent -= {name for name in of_first if "/chunks/" in name}
    assert copies_after_deleting(cloud, first) == [("backup", True)], "its labels and notes are in the pieces"
    server.noncurrent -= of_first
    assert (copies_after_deleting(cloud, first), copies_after_deleting(cloud, second)) == ([], [("backup", True)])
    server.noncurrent.clear()
    assert "may stay" not in str(cloud.backup().result["warnings"])


@pytest.mark.parametrize(
    ("versioning", "refusal", "remains"),
    [("", None, False), ("", 501, False), ("Suspended", None, False), ("Suspended", 403, True)],
)
def test_delete_markers_decide_if_versions_cannot_be_listed(
    cloud: Machine, server: FakeS3, versioning: str, refusal: int | None, remains: bool
) -> None:
    server.versioning = versioning
    server.intercept = lambda request: (
        error(refusal, "Refused") if refusal and "version" in request.target.partition("?")[2] else None
    )
    session = cloud.record()
    assert bool(cloud.backup().result["warnings"]) == bool(versioning)
    for _ in range(2):
        assert copies_after_deleting(cloud, session) == [("backup", True)] * remains


@pytest.mark.parametrize("versioning", ["", "Enabled"])
def test_offloaded_chunks_are_named_until_their_versions_expire(
    cloud: Machine, server: FakeS3, tmp_path: Path, versioning: str
) -> None:
    server.versioning = versioning
    session = cloud.record()
    offload(cloud, server.url, tmp_path / "bucket.keys")
    server.versioning = versioning and "Suspended"
    for _ in range(2):
        assert copies_after_deleting(cloud, session) == [("offloaded", True)] * bool(versioning)
    assert bool(cloud.run("store", "status").result["chunks_in_old_versions"]) == bool(versioning)
    server.noncurrent.clear()
    assert copies_after_deleting(cloud, session) == []
    assert not list(cloud.home.moved.glob("??/*"))
