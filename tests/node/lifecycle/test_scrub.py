"""`scrub` finds damage in each part that is declared as checked, and repairs it only with an intact copy."""

import pytest
import trio

from node.search.index_files import IndexedSession, SearchEntry, SearchIndexFiles, encode_part
from node.sessions import parts
from node.sessions.open_home import open_store
from node.store import Put
from tests.node.backup.machines import files_in, flip_a_bit
from tests.pipeline.authorities import CA, TIME_STAMPING, certify, serving

pytestmark = pytest.mark.component


def only_chunk(machine):
    (name,) = (name for name in files_in(machine.home.chunks) if len(name) > 60)
    return machine.home.chunks / name


def scrubbed(machine, *words):
    code, result, _ = machine.run("scrub", *words)
    return code, [item["part"] for item in result["faults"]], [item["part"] for item in result["repaired"]]


@pytest.mark.parametrize("harm", [flip_a_bit, lambda file: file.unlink()], ids=["changed", "missing"])
def test_held_chunk_is_repaired_from_a_backup_under_a_former_key(machine, harm):
    session = machine.record()
    machine.backup()
    assert machine.run("hold", session).code == machine.run("keys", "rotate").code == 0
    harm(only_chunk(machine))
    assert scrubbed(machine, "--no-repair") == (1, [parts.CHUNKS.name], [])
    assert scrubbed(machine) == (0, [], [parts.CHUNKS.name])
    assert (scrubbed(machine), machine.plays(session)) == ((0, [], []), True)


def test_damaged_chunk_stays_while_no_intact_copy_is_reachable(machine, disk):
    machine.record()
    machine.backup()
    flip_a_bit(chunk := only_chunk(machine))
    damaged = chunk.read_bytes()
    flip_a_bit(next(disk.glob("*/chunks/*/*")))
    assert scrubbed(machine) == (1, [parts.CHUNKS.name], [])
    disk.rename(disk.with_name("unplugged"))
    code, _, stderr = machine.run("scrub")
    assert (code, str(disk) in stderr, chunk.read_bytes()) == (1, True, damaged)


def test_timestamp_is_requested_again_only_if_no_backup_can_have_it(machine, disk, tmp_path):
    root = certify("Test Root", None, CA)
    (tmp_path / "root.pem").write_bytes(root.pem)
    with serving(certify("Test TSA", root, TIME_STAMPING)) as authority:
        machine.home.write_settings(
            {"timestamps": "on", "timestamp_authorities": authority.url, "timestamp_roots": str(tmp_path / "root.pem")}
        )
        session = machine.record()
        assert machine.run("timestamps").code == 0
        (token,) = (machine.home.timestamps / session).glob("manifest*")
        token.write_bytes(b"")
        assert scrubbed(machine) == (0, [], [parts.TIMESTAMPS.name])
        backed_up = token.read_bytes()
        machine.backup()
        token.write_bytes(backed_up[:100])
        unplugged = disk.rename(disk.with_name("unplugged"))
        assert scrubbed(machine) == (1, [parts.TIMESTAMPS.name], [])
        unplugged.rename(disk)
        assert (scrubbed(machine), token.read_bytes()) == ((0, [], [parts.TIMESTAMPS.name]), backed_up)


def test_damaged_search_index_is_removed(machine):
    session = bytes.fromhex(machine.record())
    files = SearchIndexFiles(machine.home.search, machine.secrets.masters)
    files.directory.ensure(session)
    bits, content = encode_part([SearchEntry(0, "screen", "invoice")])
    files.write_part(session, 0, content)
    files.write_summary(session, IndexedSession(filters=(bits,)))
    assert scrubbed(machine) == (0, [], [])
    flip_a_bit(files.directory.of(session) / "0")
    assert (scrubbed(machine), files.directory.sessions()) == ((0, [], [parts.SEARCH_INDEX.name]), set())


@pytest.mark.parametrize(
    ("table", "part"),
    [
        ("manifests", parts.RECORDS),
        ("sessions", parts.RECORDS),
        ("chunks", parts.RECORDS),
        ("index", parts.ANNOTATIONS),
    ],
)
def test_changed_row_is_reported(machine, table, part):
    machine.run("label", machine.record(), "invoice")

    async def change():
        async with open_store(machine.home) as store:
            ((key, value),) = store.peek_rows(table, (), None, 1)
            await store.commit([Put(table, key, value[:-1] + bytes([value[-1] ^ 1]))])

    trio.run(change)
    assert scrubbed(machine) == (1, [part.name], [])


def test_changed_administrative_log_is_reported(machine):
    machine.run("hold", machine.record())
    flip_a_bit(next(machine.home.admin_log.rglob("*.jsonl")))
    assert scrubbed(machine) == (1, [parts.ADMIN_LOG.name], [])
