"""Backups to real S3 servers: the object store contract, unusual prefixes, Object Lock and access through tor."""

import os
import tempfile
from contextlib import closing
from pathlib import Path

import pytest

from node.backup.options import BackupOptions
from node.backup.restores.restore import restore
from node.backup.runs.create import back_up
from node.backup.source import BackupSource
from node.backup.storage.vaults import OpenedSeries
from node.backup_destinations.repository import SnapshotSeries
from node.exits import UnavailableError, UsageError
from node.home.data_directory import Home
from node.objectstore.backends import DirectoryObjectStore, ObjectStore
from node.objectstore.errors import DeleteRefusedError, ObjectNotFoundError
from node.objectstore.s3 import Bucket, BucketKeys, open_bucket
from node.tor.onion import onion_of
from node.wallet.vault import open_vault, seal_vault
from tests.node.backup.servers import KEYS, WRITER_KEYS, bucket, configure, rclone, seaweedfs, socks_to

pytestmark = pytest.mark.component


def check_contract(store: ObjectStore) -> None:
    """Check the contract that every object store must meet."""
    assert store.names("a/") == {}
    contents = {f"a/b/{number:04x}": os.urandom(number) for number in (0, 1, 100_000)}
    for name, data in contents.items():
        store.put(name, data)
    store.put("ab/other", b"1")
    assert store.names("a/") == {name: len(data) for name, data in contents.items()}
    assert store.names("ab/other") == {"ab/other": 1}
    assert {name: store.get(name) for name in contents} == contents
    store.put("ab/other", b"22")
    assert (store.get("ab/other"), store.names("ab/")) == (b"22", {"ab/other": 2})
    for name in (*contents, "ab/other", "ab/other"):
        store.remove(name)
    assert store.names("a/") == store.names("ab/") == {}
    with pytest.raises(ObjectNotFoundError):
        store.get("ab/other")


def check_backup_and_restore(home: Path, store: ObjectStore, new: Path) -> None:
    """Back up a data directory with its recordings, then restore it."""
    secrets = open_vault((home / "vault").read_bytes(), None)
    series = SnapshotSeries.of(secrets)
    made = back_up(BackupSource.of(Home(home)), secrets, store, BackupOptions(chunks=True), lambda *_: None)
    came = restore(
        Home(new), OpenedSeries(series, secrets, seal_vault(secrets, None)), store, made.name, lambda *_: None
    )
    assert (came.sessions, came.absent, came.faults) == (1, 0, ())
    assert came.chunks == made.copy.chunks > 2


def test_directory_meets_the_contract(tmp_path: Path) -> None:
    check_contract(DirectoryObjectStore(tmp_path))
    with pytest.raises(UnavailableError, match="there is no directory"):
        DirectoryObjectStore(tmp_path / "none").names("")


def test_rclone_meets_the_contract_and_is_reached_through_tor_by_name(
    recorded: str, home: Path, tmp_path: Path
) -> None:
    onion = f"{onion_of(bytes(32))}.onion"
    with rclone(tmp_path / "rclone") as port, tempfile.TemporaryDirectory(prefix="sk") as short:
        with closing(bucket(port)) as store:
            check_contract(store)
        with socks_to(port, Path(short)) as (socks, asked):
            with closing(Bucket(f"http://{onion}/bucket/of/mine", KEYS, socks)) as store:
                check_backup_and_restore(home, store, tmp_path / "new")
            assert set(asked) == {onion}
        with (
            closing(bucket(port, BucketKeys(KEYS.access, "another one"))) as store,
            pytest.raises(UsageError, match="refuses these keys"),
        ):
            store.names("")
        none = Bucket(f"http://127.0.0.1:{port}/none", KEYS, None)
        with closing(none), pytest.raises(UsageError, match="no such bucket"):
            none.names("")


def test_backup_and_restore_survive_the_loss_of_a_cluster_server(recorded: str, home: Path, tmp_path: Path) -> None:
    with seaweedfs(tmp_path / "weed") as (port, servers), closing(bucket(port)) as store:
        check_contract(store)
        check_backup_and_restore(home, store, tmp_path / "new")
        servers[0].kill()
        check_backup_and_restore(home, store, tmp_path / "newer")


def check_odd_prefixes(port: int) -> None:
    """Check listing and reading under prefixes with empty segments or characters that need encoding."""
    for prefix in ("/one", "two//levels/", "./three", "a b+c/ü&<>=~"):
        with closing(Bucket(f"http://127.0.0.1:{port}/bucket/{prefix}", KEYS, None)) as store:
            store.put("a/name", prefix.encode())
        with closing(Bucket(f"http://127.0.0.1:{port}/bucket/{prefix}", KEYS, None)) as store:
            assert (store.names("").keys(), store.get("a/name")) == ({"a/name"}, prefix.encode())


def test_rclone_lists_odd_prefixes_and_more_than_one_page(tmp_path: Path) -> None:
    with rclone(tmp_path) as port, closing(bucket(port)) as store:
        (tmp_path / "bucket/many").mkdir()
        for number in range(2_100):
            (tmp_path / f"bucket/many/{number}").touch()
        assert store.names("many/") == {f"many/{number}": 0 for number in range(2_100)}
        check_odd_prefixes(port)
        assert store.warnings() == []


def test_seaweedfs_with_odd_prefixes_object_lock_and_no_delete_permission(tmp_path: Path) -> None:
    rule = b"<Rule><DefaultRetention><Mode>COMPLIANCE</Mode><Days>1</Days></DefaultRetention></Rule>"
    lock = b"<ObjectLockConfiguration><ObjectLockEnabled>Enabled</ObjectLockEnabled>%s</ObjectLockConfiguration>" % rule
    with seaweedfs(tmp_path / "weed", volumes=2) as (port, _):
        check_odd_prefixes(port)
        with closing(bucket(port, WRITER_KEYS)) as store:
            store.put("kept", b"data")
            with pytest.raises(DeleteRefusedError):
                store.remove("kept")
            assert (store.get("kept"), store.warnings()) == (b"data", [])
        configure(port, "locked", x_amz_bucket_object_lock_enabled="true")
        configure(port, "locked?object-lock", lock)
        with closing(Bucket(f"http://127.0.0.1:{port}/locked", KEYS, None)) as store:
            assert "versioning enabled" in store.warnings()[0]
            store.put("kept", b"data")
            assert store.get("kept") == b"data"


@pytest.mark.parametrize(
    ("url", "sentence"),
    [
        ("http://example.com/bucket", "is not encrypted"),
        ("https://example.com/", "names no bucket"),
        ("https://KEY:SECRET@example.com/bucket", "names no bucket"),
        ("http://127.0.0.1:80/bucket?x=1", "names no bucket"),
        ("http://127.0.0.1:port/bucket", "invalid host or port"),
        ("http://[::1/bucket", "invalid host or port"),
        ("https://exa mple.com/bucket", "names no bucket"),
        ("https://example.com/bucket/../other", "contains '..'"),
    ],
)
def test_insecure_or_invalid_url_is_rejected_without_a_request(url: str, sentence: str, tmp_path: Path) -> None:
    (tmp_path / "keys").write_text("ACCESSKEY\nSECRETKEY\n")

    def none() -> Path:
        raise AssertionError("nobody is asked")

    with pytest.raises(UsageError, match=sentence):
        open_bucket(url, str(tmp_path / "keys"), none)
    with pytest.raises(UsageError, match="requires credentials"):
        open_bucket("http://127.0.0.1/bucket", "", none)
