"""`scrub` finds damage in each part that is declared as checked, and repairs it only with an intact copy."""

import shutil
from dataclasses import replace

import pytest
import trio

from node.health.check_home import records_and_redo_log
from node.proofs.vault_check import vault_and_keys
from node.search.index_files import IndexedSession, SearchEntry, SearchIndexFiles, encode_part
from node.sessions import parts
from node.sessions.open_home import open_store
from node.store import Put
from node.wallet.vault import seal_vault
from tests.node.backup.machines import files_in, flip_a_bit
from tests.node.backup.reports import printed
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


@pytest.mark.parametrize("harm", ["truncated", "identity", "master", "encrypted"])
def test_damaged_vault_is_reported(machine, tmp_path, harm):
    machine.record()
    (phrase := tmp_path / "phrase").write_text("a passphrase")
    vault = machine.home.vault
    if harm == "truncated":
        vault.write_bytes(vault.read_bytes()[:-1])
    elif harm == "encrypted":
        vault.write_bytes(seal_vault(machine.secrets, phrase.read_bytes()))
        flip_a_bit(vault)
        assert "were not checked" in machine.run("scrub")[2]
    else:
        changes = {"identity_seed": bytes(32)} if harm == "identity" else {"masters": (bytes(32),)}
        vault.write_bytes(seal_vault(replace(machine.secrets, **changes), None))
    assert scrubbed(machine, "--passphrase-file", phrase) == (1, [parts.VAULT.name], [])
    assert "vault.damaged" in [finding.code for finding in vault_and_keys(str(phrase), machine.home)]


def damage_redo_entry(machine, table):
    """Change the newest entry that has a row of a table."""
    data = bytearray(machine.home.redo.read_bytes())
    data[data.rindex(table.encode())] ^= 1
    machine.home.redo.write_bytes(data)


@pytest.mark.parametrize("table", ["sessions", "manifests"], ids=["middle", "end"])
def test_damaged_redo_log_is_written_again(machine, table):
    session = machine.record()
    damage_redo_entry(machine, table)
    assert [finding.code for finding in records_and_redo_log(machine.home)] == ["redo.damaged"]
    assert scrubbed(machine) == (0, [], [parts.REDO_LOG.name])
    shutil.rmtree(machine.home.store)
    assert (machine.run("recover").code, machine.plays(session)) == (0, True)


def test_redo_entry_that_a_crash_tore_is_no_damage(machine):
    machine.record()
    with machine.home.redo.open("ab") as log:
        log.write(b"LUCR\0\0\1\0" + bytes(40))
    assert scrubbed(machine)[1:] == ([], [])
    machine.record()
    assert scrubbed(machine) == (0, [], [])


@pytest.mark.parametrize("table", ["sessions", "chunks", "manifests", "holds"])
def test_recovery_from_a_damaged_redo_log_fails_and_suggests_only_a_restore(machine, table):
    machine.run("hold", machine.record())
    damage_redo_entry(machine, table)
    machine.record()
    shutil.rmtree(machine.home.store)
    assert machine.clone("copy").run("recover").code == 1
    text = printed(machine, "recover")
    assert "backup restore" in text
    text += printed(machine, "scrub") + "".join(finding.message for finding in records_and_redo_log(machine.home))
    assert not [words for words in ("--unknown", "network", "restore --all") if words in text]
    if table in {"sessions", "chunks"}:
        assert machine.run("recover").code == 1
