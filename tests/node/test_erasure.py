"""Deletion leaves nothing that a person wrote, even for someone with the keys, and spares all other sessions."""

import json
import random
import re
import shutil
from dataclasses import replace
from functools import partial

import pytest
import trio

from consensus.ids import Millis, SessionId
from node.backup_destinations.receipts import BackupReceipt
from node.backup_destinations.registry import save_receipt
from node.home.data_directory import Home
from node.home.settings import Config
from node.sessions.deletions.deletion import SessionDeleter
from node.sessions.deletions.snapshot_rows import erase_rows
from node.sessions.index import body_parts
from node.sessions.index.annotations import Annotations, read_index
from node.sessions.index.catalog_format import IndexPage
from node.sessions.index.catalog_rows import CATALOG, ERASE_LOG
from node.sessions.open_home import open_for_writing
from node.sessions.parts import SNAPSHOT_TABLES
from node.sessions.read_home import open_for_reading
from node.store import Delete
from node.store.index import KIND, HoldRelease, Index
from node.store.redo import LoggedStore
from node.store.rows import decode, row_key
from node.testbed.doubles.memory_store import MemoryStore
from node.wallet.passphrases import unlock
from node.wallet.vault import Secrets
from pipeline.proofs.deletion import Cause
from pipeline.stores import NoSpaceError
from tests.node.carving import carve
from tests.node.command_line import row_of
from tests.node.sessions.networks import call, held, network_with_storage_nodes, record, until, wait_until_replicated
from tests.node.sessions.stored_sessions import SECRETS, annotations_on
from tests.pipeline.sessions import small

pytestmark = pytest.mark.component
NOW = Millis(5)
GONE, KEPT = SessionId(b"g" * 32), SessionId(b"k" * 32)


def on_disk(home):
    files = [file for file in home.rglob("*") if file.is_file() and file.name != "ballast"]
    return carve(unlock(Home(home), None).masters, [file.read_bytes() for file in files])


async def values(store, table, *prefix):
    return [value async for _, value in store.scan(table, prefix)]


async def in_store(store, masters):
    pieces = {piece for table in ("index", "owed", CATALOG) for piece in await values(store, table)}
    return b"".join(
        Index(masters)._open(body).update for body, _ in body_parts.join(pieces) if body[:1] == KIND and len(body) > 16
    )


@pytest.fixture
def sessions(home, typed, tmp_path):
    (tmp_path / "input").write_bytes(b"a recording")
    return [typed("record", "--input", tmp_path / "input")[1]["session"] for _ in range(3)]


@pytest.fixture
def annotated(sessions, typed):
    gone, kept, _ = sessions
    for words in (
        ("label", gone, "secret first label"),
        ("label", gone, "secret second label"),
        ("note", gone, "secret note"),
        ("hold", gone, "--reason", "secret case"),
        ("hold", gone, "--release", "--reason", "secret outcome"),
        ("hold", kept, "--reason", "public case"),
    ):
        assert typed(*words)[0] == 0
    return gone, kept


def test_no_file_keeps_annotations_of_deleted_session(annotated, typed, home):
    gone, kept = annotated
    for session in annotated:
        for file in (f"journals/{session}/guests/name", f"search/{session}/0", f"jobs/{session}/record"):
            (home / file).parent.mkdir(parents=True)
            (home / file).write_text(json.dumps({"session": session}))
    assert b"secret first label" in on_disk(home)
    code, result, _ = typed("delete", gone, "--yes")
    assert (code, {one["kind"] for one in result["remains"]}) == (0, {"kept", "exports"})
    assert not re.search("replica|chain|storage node|anchor", str(result))
    assert (b"secret" in on_disk(home), b"public case" in on_disk(home)) == (False, True)
    assert [len([*home.glob(f"*/{session}")]) for session in annotated] == [0, 3]
    for words in (("label", gone, "late"), ("note", gone, "late"), ("hold", gone), ("label", kept, gone, "late")):
        code, _, output = typed(*words)
        assert (code, "was deleted" in output) == (2, True)
    shutil.rmtree(home / "store")
    assert typed("recover")[0] == 0
    assert (row_of(typed, kept)["holds"][0]["reason"], row_of(typed, kept)["label"]) == ("public case", "")


def test_deletion_by_an_earlier_release_is_completed(annotated, typed, home):
    session, secrets = SessionId(bytes.fromhex(annotated[0])), unlock(Home(home), None)

    async def delete_as_released():
        async with open_for_writing(Home(home), Config(), secrets) as opened:
            annotations = Annotations(opened.store, opened.chunks, secrets)
            await SessionDeleter(opened.library, annotations, lambda: NOW).commit(session, Cause.OWNER)
            signed = opened.store.peek("deletions", (session,))
            await annotations.edit(lambda index: index._set("deletions", session.hex(), signed))
            await opened.store.commit([Delete("deleting", (session,)), Delete(CATALOG, ("erasure", "bodies"))])

    trio.run(delete_as_released)
    assert row_of(typed, session.hex())["notes"]
    assert typed("recover")[0] == 0
    assert b"secret" not in on_disk(home)


def test_leftovers_are_reported_and_erased_later(annotated, typed, home, monkeypatch, tmp_path):
    async def full(_self):
        raise NoSpaceError("the disk is full")

    present = frozenset([bytes.fromhex(annotated[0])])
    save_receipt(Home(home).backups, BackupReceipt(str(tmp_path / "disk"), NOW, append_only=True, present=present))
    with monkeypatch.context() as patch:
        patch.setattr(LoggedStore, "drop_history", full)
        remains = {one["kind"]: one["where"] for one in typed("delete", annotated[0], "--yes")[1]["remains"]}
    assert (remains["append_only"], remains["pending"]) == (str(tmp_path / "disk"), str(home / "store"))
    assert b"secret" in on_disk(home)
    assert "pending" not in [one["kind"] for one in typed("delete", annotated[0])[1]["remains"]]
    assert b"secret" not in on_disk(home)


def test_unreachable_backup_is_named_until_it_is_erased(sessions, typed, tmp_path):
    disk = tmp_path / "disk"
    disk.mkdir()
    code, _, output = typed("backup", "--to", disk)
    assert code == 0, output
    disk.rename(tmp_path / "unplugged")
    code, result, _ = typed("delete", sessions[0], "--yes")
    assert (code, [one["where"] for one in result["remains"] if one["kind"] == "backup"]) == (0, [str(disk)])
    (tmp_path / "unplugged").rename(disk)
    assert {one["kind"] for one in typed("delete", sessions[0])[1]["remains"]} == {"kept", "exports"}


def test_several_sessions_and_filters(sessions, typed, monkeypatch):
    first, second, third = sessions
    assert len(typed("label", first, second[:8], "Café")[1]["sessions"]) == 2
    assert typed("label", third, "--json", "--", "-other")[1]["label"] == "-other"
    assert [one["session"] for one in typed("hold", "--label", "cafe")[1]["sessions"]] == [first, second]
    assert typed("hold", third, "f" * 64)[0] == typed("hold", "--label", "absent")[0] == 3
    for words in (("hold",), ("label", first), ("hold", first, "--held"), ("delete", "--label", "\u0301", "--yes")):
        assert typed(*words)[0] == 2
    with pytest.raises(SystemExit, match="2"):
        typed("delete", "--label", " ", "--yes")
    assert typed("hold", "--release", second, third)[0] == 0
    rewrites, rewrite = [], LoggedStore.drop_history
    monkeypatch.setattr(LoggedStore, "drop_history", lambda store: rewrites.append(store) or rewrite(store))
    code, result, _ = typed("delete", "--all", "--yes")
    assert (code, [one["session"] for one in result["deleted"]], result["skipped"]) == (1, [second, third], [first])
    assert len(rewrites) == 1
    assert [one["session"] for one in typed("label", "--all", "left")[1]["sessions"]] == [first]


def test_snapshot_rows_are_erased_once(annotated, typed, home):
    gone, kept = map(bytes.fromhex, annotated)
    masters = unlock(Home(home), None).masters
    typed("hold", gone.hex(), "--reason", "secret appeal")
    with open_for_reading(Home(home).records) as reader:
        rows = dict(reader.snapshot_rows(sorted(SNAPSHOT_TABLES)))
    spooled = [rows.pop(key) for key in [*rows] if decode(key)[:2] == (CATALOG, "spool")]
    rows[row_key(CATALOG, ("page", b"p"))] = IndexPage((), (*spooled, b"\x01pointer")).to_bytes()
    assert erase_rows(masters, {GONE: b"signed"}, rows.items()) == rows
    erased = erase_rows(masters, {gone: b"signed"}, rows.items())
    assert b"secret" not in carve(masters, erased.values())
    assert b"\x01pointer" in erased.values()
    index = read_index(masters, [value for key, value in erased.items() if decode(key)[0] == "index"])
    assert (index.entry(gone).deletion, index.entry(kept).holds[0].text) == (b"signed", "public case")
    assert [row_key("holds", (session,)) in erased for session in (gone, kept)] == [False, True]
    assert erase_rows(masters, {gone: b"signed"}, erased.items()) == erased


@pytest.mark.parametrize("seed", range(15))
async def test_devices_converge_and_lose_only_what_was_deleted(seed, monkeypatch):
    rng = random.Random(seed)
    if seed % 5 == 0:
        monkeypatch.setattr(body_parts, "WHOLE_BYTES", 600)
        monkeypatch.setattr(body_parts, "PART_BYTES", 400)
    stores = [MemoryStore() for _ in range(3)]
    devices = [annotations_on(store) for store in stores]
    edits = [
        lambda index: index.label(GONE, f"secret {rng.random()}"),
        lambda index: index.label(GONE, ""),
        lambda index: index.note(GONE, NOW, "secret"),
        lambda index: index.label(KEPT, f"public {rng.random()}"),
    ]
    for step in range(30):
        at = rng.randrange(3)
        await devices[at].edit(rng.choice(edits), partial(Index.hold, session=KEPT, at=Millis(step), reason="case"))
        if step == 12:
            await devices[at].edit(lambda index: index.delete(GONE, b"signed"))
        heard = [
            body for body in await values(rng.choice(stores), CATALOG, "spool") if seed % 5 == 0 or rng.random() < 0.8
        ]
        await devices[at].merge(heard, with_parts=True)
        if rng.random() < 0.5:
            await devices[at].erase()
            devices[at] = annotations_on(stores[at])
    for _ in range(6):
        before = [store.commits() for store in stores]
        for device in devices:
            for store in stores:
                await device.merge(await values(store, CATALOG, "spool"), with_parts=True)
            await device.erase()
    assert [store.commits() for store in stores] == before, "erasures do not set each other off"
    for store in stores:
        assert b"secret" not in await in_store(store, SECRETS.masters)
        for pieces in (await values(store, "index"), await values(store, CATALOG, "spool")):
            entries = read_index(SECRETS.masters, pieces).entries()
            assert (len(entries[KEPT].holds), entries) == (30, await devices[0].entries())


async def test_concurrent_hold_is_kept_until_released():
    store, other = MemoryStore(), Index(SECRETS.masters)
    device = annotations_on(store)
    await device.edit(
        lambda index: index.add_bookmark(GONE, 1, NOW, "me", "secret mark"), lambda index: index.delete(GONE, b"signed")
    )
    await device.merge([other.hold(GONE, NOW, "secret case")])
    await device.erase()
    assert (await device.entry(GONE)).holds[0].text == "secret case"
    await device.merge([other.release(GONE, HoldRelease(NOW, "me", "secret outcome"))])
    await device.erase()
    assert b"secret" not in await in_store(store, SECRETS.masters)


async def test_former_key_still_reads_the_other_sessions():
    store, rotated = MemoryStore(), replace(SECRETS, masters=(*SECRETS.masters, b"r" * 32))
    await annotations_on(store).edit(lambda index: index.label(GONE, "secret"), lambda index: index.hold(KEPT, NOW, ""))
    device = annotations_on(store, rotated)
    await device.edit(
        lambda index: index.label(KEPT, "after the rotation"), lambda index: index.delete(GONE, b"signed")
    )
    await device.erase()
    assert b"secret" not in await in_store(store, rotated.masters)
    entry = read_index(SECRETS.masters, await values(store, CATALOG, "spool")).entry(KEPT)
    assert (entry.legal_hold, entry.label) == (True, "")


async def test_pages_and_log_are_replaced_on_the_network(tmp_path, monkeypatch):
    monkeypatch.setattr("node.sessions.index.sync.RETRY_S", 1)  # the log is rewritten only once the pages are safe
    secrets, made = Secrets.generate(), [small("gone"), small("kept")]
    gone, kept = (one.opening.session for one in made)
    async with network_with_storage_nodes(tmp_path) as (network, holders):
        async with network.node(secrets) as owner:
            store, catalog = owner.opened.store, owner.storage.catalog
            for one in made:
                await record(owner, one)
            await call(owner, "label", session=gone.hex(), text="secret")
            await call(owner, "hold", session=kept.hex(), reason="public")
            await wait_until_replicated(owner, 2)
            assert b"secret" in carve(secrets.masters, await values(store, "logs"))
            old = set(catalog._pages)
            await call(owner, "delete", session=gone.hex())
            await until(
                lambda: (
                    old.isdisjoint(catalog._pages)
                    and catalog.is_safe()
                    and store.peek(CATALOG, ERASE_LOG) is None
                    and [one.held_pages for one in held(holders)] == [1, 1, 1]
                )
            )
            for table in ("index", CATALOG, "logs"):
                text = carve(secrets.masters, await values(store, table))
                assert (b"secret" in text, b"public" in text) == (False, True)
            assert not owner.parts.failures
        async with network.node(secrets) as again:
            result = await call(again, "restore", all=True)
            assert (result["known"], result["missing"], result["pages_missing"]) == (1, 0, 0)
            assert (await again.annotations.entry(kept)).legal_hold
