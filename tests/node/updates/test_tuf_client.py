"""A node trusts release metadata only if enough publisher keys signed it and it is not older than what the node has
seen.
"""

import socketserver
import tempfile
import threading
from collections.abc import Iterator
from dataclasses import replace
from functools import partial
from http.server import SimpleHTTPRequestHandler
from pathlib import Path
from typing import Any

import pytest
from tuf.api.metadata import Metadata, MetaFile

from node.exits import CheckFailedError, CommandError, UnavailableError, UsageError
from node.tor.onion import onion_of
from node.updates.tuf_client import ReleaseSource, parse_source
from tests.node.updates.publishers import KEYS, SIGNERS, Publishers, wheel

pytestmark = pytest.mark.component
ONION = onion_of(bytes(32))


@pytest.fixture
def publishers(tmp_path: Path) -> Publishers:
    return Publishers(tmp_path)


@pytest.fixture
def node(tmp_path: Path, publishers: Publishers) -> Any:
    """A factory for a fresh release source, as each update check creates one."""
    return lambda: ReleaseSource(str(publishers.folder.path), tmp_path / "trusted", publishers.root, None)


def versions(source: ReleaseSource) -> list[str]:
    return [one.version for one in source.releases()]


def forge(publishers: Publishers, role: str, *names: str) -> None:
    """Publish the next version of a role's metadata signed only by these keys, as an attacker holding them could."""
    folder = publishers.folder.path / "metadata"
    last = max(folder.glob(f"*.{role}.json"), key=lambda file: int(file.name.split(".")[0]))
    made: Metadata[Any] = Metadata.from_file(str(last))
    made.signed.version += 1
    made.signatures.clear()
    for name in names:
        made.sign(SIGNERS[name], append=True)
    made.to_file(str(folder / f"{made.signed.version}.{role}.json"))
    publishers.sign("online")


def test_releases_and_wheels_are_fetched_as_signed(publishers: Publishers, node: Any, tmp_path: Path) -> None:
    publishers.release("1.0")
    publishers.release("1.1")
    source = node()
    assert versions(source) == ["1.1", "1.0"]
    name, data = wheel("1.1")
    (file,) = source.wheels([name])
    assert file.read_bytes() == data
    with pytest.raises(CheckFailedError, match="does not list the file other"):
        source.wheels(["other.whl"])
    source.forget(frozenset({name}))
    assert [one.name for one in file.parent.iterdir()] == [name]


def test_oldest_release_is_dropped_from_a_full_list(publishers: Publishers, node: Any) -> None:
    publishers.release("1.0")
    (first,) = publishers.folder.releases()
    publishers.folder.list_releases(
        lambda _: tuple(replace(first, version=f"1.{at}", number=at) for at in range(100, 0, -1))
    )
    publishers.release("2.0")
    assert [one.version for one in node().releases()] == ["2.0", *(f"1.{at}" for at in range(100, 1, -1))]


def test_each_attack_on_the_repository_is_rejected_with_its_cause(publishers: Publishers, node: Any) -> None:
    folder = publishers.folder.path / "metadata"
    publishers.release("1.0")
    assert versions(node()) == ["1.0"]
    old = (folder / "timestamp.json").read_bytes()

    tampered = publishers.release("1.1")
    whole = tampered.read_bytes()
    tampered.write_bytes(whole[:-1] + bytes([whole[-1] ^ 1]))
    with pytest.raises(CheckFailedError, match="does not match its signed hash"):
        node().wheels([wheel("1.1")[0]])
    tampered.write_bytes(whole)

    stamp = folder / "timestamp.json"
    new = stamp.read_bytes()
    stamp.write_bytes(old)  # replayed
    with pytest.raises(CheckFailedError, match="older than what this node has seen"):
        node().releases()
    stamp.write_bytes(new)

    for names in (("t1",), ("t1", "online"), ("t1", "thief"), ("r1", "r2")):
        forge(publishers, "targets", *names)
        with pytest.raises(CheckFailedError, match="too few of the publishers' keys"):
            node().releases()
    forge(publishers, "targets", "t1", "t3")
    assert versions(node()) == ["1.1", "1.0"]

    forge(publishers, "root", "r2")
    with pytest.raises(CheckFailedError, match="too few of the publishers' keys"):
        node().releases()
    (folder / "2.root.json").unlink()
    (folder / "2.root.json").write_bytes(b"{}")
    with pytest.raises(CheckFailedError):
        node().releases()
    (folder / "2.root.json").unlink()

    fake = Metadata.from_bytes(stamp.read_bytes())
    fake.signed.version += 1  # type: ignore[attr-defined]
    fake.signed.snapshot_meta = MetaFile(1)  # type: ignore[attr-defined]
    fake.sign(SIGNERS["online"])
    kept = stamp.read_bytes()
    fake.to_file(str(stamp))  # an attacker with the online key: an old snapshot under a new timestamp
    with pytest.raises(CheckFailedError, match="older than what this node has seen"):
        node().releases()
    stamp.write_bytes(kept)
    assert versions(node()) == ["1.1", "1.0"]


def test_expired_repository_is_rejected_until_renewed(publishers: Publishers, node: Any) -> None:
    publishers.days = -31
    publishers.release("1.0")
    with pytest.raises(CheckFailedError, match="has expired"):
        node().releases()
    publishers.days = 0
    publishers.sign("online")
    assert versions(node()) == ["1.0"]


def test_remaining_keys_rotate_a_key_and_node_follows_from_first_root(publishers: Publishers, node: Any) -> None:
    publishers.release("1.0")
    assert publishers.folder.replace_key(KEYS["r3"].keyid[:12], KEYS["thief"]) == ["root"]
    assert publishers.sign("r1") == {"root": 1}
    assert publishers.sign("thief") == {"root": 1}  # the new key does not count for the old root
    assert publishers.sign("r2") == {}
    assert publishers.folder.replace_key(KEYS["t1"].keyid, KEYS["r3"]) == ["targets"]
    assert publishers.sign("r1", "thief") == {"targets": 2}
    assert publishers.sign("t1", "t2") == {"targets": 1}
    assert publishers.sign("r3", "online") == {}
    publishers.release("1.1", signed=("t1", "t2", "online"))
    assert versions(node()) == ["1.0"]
    assert publishers.sign("t3", "online") == {}
    assert versions(node()) == ["1.1", "1.0"]
    assert publishers.folder.root.version == 3
    with pytest.raises(UsageError, match="keys match the ID prefix ''"):
        publishers.folder.replace_key("", KEYS["t1"])


class _Onion(SimpleHTTPRequestHandler):
    """A fake tor SOCKS port with one onion service that serves a directory and truncates the next `breaks`
    responses.
    """

    protocol_version = "HTTP/1.1"
    asked: list[str] = []
    breaks = 0

    def handle(self) -> None:
        self.rfile.read(3)
        self.wfile.write(b"\x05\x02")
        self.rfile.read(1)
        for _ in range(2):  # user and password
            self.rfile.read(self.rfile.read(1)[0])
        assert self.rfile.read(4) == b"\x05\x01\x00\x03"
        self.asked.append(self.rfile.read(self.rfile.read(1)[0]).decode())
        self.rfile.read(2)
        self.wfile.write(b"\x01\x00\x05\x00\x00\x01" + bytes(6))
        super().handle()

    def copyfile(self, source: Any, outputfile: Any) -> None:
        data = source.read()
        if _Onion.breaks:
            _Onion.breaks -= 1
            data, self.close_connection = data[: len(data) * 2 // 3], True
        outputfile.write(data)

    def log_message(self, *_: object) -> None:
        pass


@pytest.fixture
def socks(publishers: Publishers) -> Iterator[Path]:
    with tempfile.TemporaryDirectory(prefix="sk") as folder:
        path = Path(folder, "socks")
        with socketserver.ThreadingUnixStreamServer(
            str(path), partial(_Onion, directory=str(publishers.folder.path))
        ) as server:
            server.daemon_threads = True
            threading.Thread(target=server.serve_forever, args=(0.01,), daemon=True).start()
            yield path
            server.shutdown()


def test_onion_is_reached_through_tor_and_broken_download_resumes(
    publishers: Publishers, socks: Path, tmp_path: Path
) -> None:
    publishers.release("1.0")
    _Onion.asked.clear()
    source = ReleaseSource(f"http://{ONION}.onion", tmp_path / "trusted", publishers.root, socks)
    assert versions(source) == ["1.0"]
    _Onion.breaks = 3
    name, data = wheel("1.0")
    (file,) = source.wheels([name])
    assert file.read_bytes() == data
    assert _Onion.breaks == 0
    assert set(_Onion.asked) == {f"{ONION}.onion"}
    with pytest.raises(UnavailableError, match="is tor running"):
        ReleaseSource(f"http://{ONION}.onion", tmp_path / "other", publishers.root, tmp_path / "nothing").releases()


@pytest.mark.parametrize(
    "text",
    [
        "https://example.com/releases",
        "http://192.0.2.1",
        "example.com",
        "releases",
        f"https://{ONION}.onion",
        f"ftp://{ONION}.onion",
        f"http://{'a' * 56}.onion",
        f"http://x@{ONION}.onion",
        "",
    ],
)
def test_source_that_bypasses_tor_is_rejected(text: str) -> None:
    with pytest.raises(UsageError, match="updates are downloaded only through Tor"):
        parse_source(text)


def test_pasted_source_is_normalised() -> None:
    assert parse_source(f" HTTP://{ONION.upper()}.ONION/lucid/ ") == f"http://{ONION}.onion/lucid"
    assert parse_source(f"{ONION}.onion:8080") == f"http://{ONION}.onion:8080"
    assert parse_source("file:///media/stick/releases/") == "/media/stick/releases"


def test_invalid_root_is_rejected(publishers: Publishers, tmp_path: Path) -> None:
    for data in (
        b"",
        b"{}",
        publishers.root.replace(b"root", b"toor"),
        (publishers.folder.path / "metadata" / "timestamp.json").read_bytes(),
    ):
        with pytest.raises(CommandError):
            ReleaseSource(str(publishers.folder.path), tmp_path / "trusted", data, None)
