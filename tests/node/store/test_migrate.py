"""Multi-page moves to MongoDB and back, and the data that `store` commands refuse to delete, on a real server."""

import os
import shutil
from collections.abc import Iterator
from contextlib import closing
from pathlib import Path
from typing import Any

import pytest
import trio
from pymongo import MongoClient
from pymongo.database import Database

from node.exits import UnavailableError, UsageError
from node.home.data_directory import Home
from node.sessions.open_home import open_store
from node.sessions.storage import store_location
from node.store import Key, Put
from node.store.lmdb import LmdbStore
from node.store.migrate import COMPARED, PAGE_ROWS, STORE_ID, ignore_progress
from node.store.mongodb.mongo import ClusterMismatchError
from node.store.mongodb.mongorows import VALUE_BYTES_MAX, MongoRows
from node.store.rows import row_key
from tests import mongod
from tests.node.command_line import Typed
from tests.node.store.mongo_homes import ROWS, stored_rows
from tests.node.store.sample_rows import many_rows

pytestmark = [pytest.mark.component, pytest.mark.extended, pytest.mark.usefixtures("shared_cluster")]

Db = Database[dict[str, Any]]
LOST = row_key("sessions", (7,))


@pytest.fixture
def database(url: str) -> Iterator[Db]:
    """Direct administrator access to the database."""
    with MongoClient[dict[str, Any]](url) as client:
        yield client.get_default_database()


@pytest.fixture
def other(tmp_path: Path) -> Home:
    made = Home(tmp_path / "other")
    made.create()
    return made


async def move(home: Home, url: str) -> int:
    return await store_location.move_to(home, url, "", ignore_progress)


async def write(home: Home, *numbers: int) -> None:
    async with open_store(home) as store:
        for number in numbers:
            await store.commit([Put("sessions", (number,), b"late")])


def as_7bd35fb(database: Db) -> None:
    """Reduce the head document to the fields that release 7bd35fb wrote."""
    database["head"].update_one({}, {"$unset": dict.fromkeys(("rows", "rows_at", "released"), "")})


def without_options(url: str) -> str:
    return url.partition("?")[0]


async def test_rows_beyond_a_page_survive_move_adopt_and_move_back(url: str, filled_home: Home, other: Home) -> None:
    model = many_rows(2 * PAGE_ROWS + 100)

    async def read(target: Home) -> dict[tuple[str, Key], bytes]:
        async with open_store(target) as store:
            tables = {table for table, _ in model}
            return {(table, key): value for table in tables async for key, value in store.scan(table)}

    def bounded(examined: int) -> None:
        assert examined < 2 * len(model), "the move does not end"

    async with open_store(filled_home) as store:
        await store.commit([Put(table, key, value) for (table, key), value in model.items()])
    assert len(model) < await store_location.move_to(filled_home, url, "", bounded) < len(model) + 100
    assert await move(filled_home, url) == 0
    assert await store_location.adopt(other, url, "") is None
    assert await read(other) == model
    await store_location.move_back(other)
    assert (await read(other), await stored_rows(other)) == (model, ROWS)


async def test_incomplete_copy_left_by_7bd35fb_is_completed_on_open(url: str, filled_home: Home, database: Db) -> None:
    await move(filled_home, url)
    as_7bd35fb(database)
    async with LmdbStore.open(filled_home.store) as copy:
        await copy.write_raw({COMPARED: None, LOST: None})
    assert "different numbers of records" in await store_location.problem(filled_home)
    assert await stored_rows(filled_home) == ROWS
    assert await store_location.problem(filled_home) == ""
    await store_location.move_back(filled_home)
    shutil.rmtree(filled_home.store)
    assert await stored_rows(filled_home) == ROWS, "the redo log has the row as well"


async def test_live_records_are_not_dropped_via_any_url_variant_or_node(
    url: str, filled_home: Home, other: Home
) -> None:
    await move(filled_home, url)
    for spelling in (without_options(url), f"{url}&appname=x", url.replace("/t", "/%74")):
        for force in (False, True):
            with pytest.raises(UsageError, match="bring them back first"):
                await store_location.drop(filled_home, spelling, "", force=force)
    with pytest.raises(UsageError, match="may still use them"):
        await store_location.drop(other, url, "")
    filled_home.write_settings({"store_at": ""})
    with pytest.raises(UsageError, match="bring them back first"):
        await store_location.drop(filled_home, url, "", force=True)
    filled_home.write_settings({"store_at": url})
    assert await stored_rows(filled_home) == ROWS
    shutil.rmtree(filled_home.store)
    with pytest.raises(UsageError, match="bring them back first"):
        await store_location.drop(filled_home, without_options(url), "", force=True)
    await store_location.adopt(filled_home, url, "")
    assert await stored_rows(filled_home) == ROWS


async def test_records_moved_back_and_then_adopted_are_live_again(
    url: str, filled_home: Home, other: Home, database: Db
) -> None:
    await move(filled_home, url)
    await store_location.move_back(filled_home)
    await store_location.adopt(other, url, "")
    with pytest.raises(UsageError, match="may still use them"):
        await store_location.drop(filled_home, url, "")
    await store_location.drop(filled_home, url, "", force=True)
    assert database.list_collection_names() == []


async def test_database_left_by_7bd35fb_is_dropped_only_if_all_rows_are_local(
    url: str, filled_home: Home, database: Db
) -> None:
    await move(filled_home, url)
    await store_location.move_back(filled_home)
    as_7bd35fb(database)
    async with LmdbStore.open(filled_home.store) as store:
        await store.write_raw({LOST: None})
    with pytest.raises(UsageError, match="no node has moved back"):
        await store_location.drop(filled_home, url, "")
    async with open_store(filled_home) as logged:
        await logged.commit([Put("sessions", (7,), ROWS[7,])])
    await store_location.drop(filled_home, url, "")
    assert database.list_collection_names() == []


async def test_foreign_collection_is_neither_overwritten_nor_dropped(url: str, filled_home: Home, database: Db) -> None:
    database["rows"].insert_one({"customer": "Ann"})
    with pytest.raises(UsageError, match="not empty"):
        await move(filled_home, url)
    with pytest.raises(UsageError, match="--force"):
        await store_location.drop(filled_home, url, "")
    assert database["rows"].count_documents({}) == 1


async def test_an_unfinished_move_cannot_be_adopted_but_can_be_abandoned(
    url: str, filled_home: Home, other: Home, database: Db
) -> None:
    def interrupt(_examined: int) -> None:
        if database["rows"].count_documents({}):
            raise InterruptedError

    with pytest.raises(InterruptedError):
        await store_location.move_to(filled_home, url, "", interrupt)
    with pytest.raises(UnavailableError, match="incomplete"):
        await store_location.adopt(other, url, "")
    await store_location.drop(filled_home, url, "")
    assert (
        store_location.pending_move(filled_home),
        database.list_collection_names(),
        await stored_rows(filled_home),
    ) == (
        None,
        [],
        ROWS,
    )


async def test_rows_that_mongodb_lost_are_reported_and_restored_from_the_copy(
    url: str, filled_home: Home, other: Home, database: Db
) -> None:
    await move(filled_home, url)
    await write(filled_home, 1000)
    database["rows"].delete_one({"_id": LOST})
    assert "has lost 1 of its records" in await store_location.problem(filled_home)
    with pytest.raises(ClusterMismatchError, match="nothing was changed"):
        await store_location.adopt(other, url, "")
    assert await move(filled_home, url) == 1
    assert await store_location.problem(filled_home) == ""
    database["rows"].delete_one({"_id": LOST})
    await store_location.move_back(filled_home)
    assert await stored_rows(filled_home) == {**ROWS, (1000,): b"late"}


async def test_outdated_copy_does_not_sync_from_a_database_that_lost_rows(
    url: str, filled_home: Home, database: Db
) -> None:
    await move(filled_home, url)
    old = (filled_home.store / "data.mdb").read_bytes()
    await write(filled_home, 1000, 1001)
    (filled_home.store / "data.mdb").write_bytes(old)
    database["rows"].delete_one({"_id": LOST})
    with pytest.raises(ClusterMismatchError, match="--from-copy"):
        await stored_rows(filled_home)
    await store_location.move_back(filled_home, from_copy=True)
    assert await stored_rows(filled_home) == {**ROWS, (1000,): b"late", (1001,): b"late"}


async def test_a_database_restored_from_an_older_dump_does_not_roll_the_copy_back(
    url: str, filled_home: Home, database: Db
) -> None:
    await move(filled_home, url)
    dump = {name: list(database[name].find()) for name in ("head", "rows")}
    await write(filled_home, 1000)
    for name, documents in dump.items():
        database[name].drop()
        database[name].insert_many(documents)
    with pytest.raises(ClusterMismatchError, match="older than this machine's copy"):
        await store_location.move_back(filled_home)
    assert "older than" in await store_location.problem(filled_home)
    await move(filled_home, url)
    assert database["rows"].count_documents({"value": b"late"}) == 1
    assert await stored_rows(filled_home) == {**ROWS, (1000,): b"late"}


async def test_a_database_that_was_dropped_is_filled_again(
    url: str, filled_home: Home, other: Home, database: Db
) -> None:
    await move(filled_home, url)
    database.client.drop_database(database)
    assert "has no records" in await store_location.problem(filled_home)
    assert await move(filled_home, url) > len(ROWS)
    await store_location.adopt(other, url, "")
    assert await stored_rows(other) == ROWS
    assert "another node or machine" in await store_location.problem(filled_home)


async def test_adopting_keeps_the_copy_of_another_database(url: str, filled_home: Home, other: Home) -> None:
    await move(filled_home, url)
    await write(other, 1000)
    async with LmdbStore.open(other.store) as copy:
        await copy.write_raw({STORE_ID: b"a database that is gone"})
    aside = await store_location.adopt(other, url, "")
    assert aside is not None
    async with LmdbStore.open(aside) as store:
        assert store.peek("sessions", (1000,)) == b"late"


async def test_a_value_too_large_for_a_document_is_refused_by_name(url: str, filled_home: Home, other: Home) -> None:
    large = Put("large", (), bytes(VALUE_BYTES_MAX + 1))
    async with open_store(other) as store:
        await store.commit([large])
    with pytest.raises(OSError, match=r"a record in large has 16,776,193 bytes"):
        await move(other, url)
    await store_location.drop(other, url, "")
    await move(filled_home, url)
    async with open_store(filled_home) as store:
        with pytest.raises(OSError, match="a record in large"):
            await store.commit([large])
        await store.commit([Put("large", (b"k" * 490,), bytes(VALUE_BYTES_MAX))])


async def test_transaction_waits_for_majority_regardless_of_url_options(
    url: str, filled_home: Home, database: Db
) -> None:
    await move(filled_home, f"{url}&w=0")
    await write(filled_home, 1000)
    assert database["rows"].count_documents({"value": b"late"}) == 1


def test_write_error_includes_the_servers_message(url: str) -> None:
    with closing(MongoRows.at(url)) as rows:
        rows.insert({LOST: b""})
        with pytest.raises(OSError, match="duplicate key"):
            rows.insert({LOST: b""})


def test_a_login_with_a_named_mechanism_and_a_relative_password_file(
    url: str, filled_home: Home, database: Db, typed: Typed, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    if mongod.NAMED in os.environ:
        pytest.skip("creates a user, which a named cluster may not allow")
    database.command("createUser", "me", pwd="secret", roles=["readWrite"])
    monkeypatch.chdir(tmp_path)
    Path("password").write_text("secret\n")
    login = f"{url.replace('://', '://me@')}&authMechanism=SCRAM-SHA-256"
    assert typed("--home", filled_home.path, "store", "move", "--to", login, "--password-file", "password")[0] == 0
    monkeypatch.chdir("/")
    assert typed("--home", filled_home.path, "store", "status")[0] == 0
    assert trio.run(stored_rows, filled_home) == ROWS
    (tmp_path / "password").write_text("wrong\n")
    code, result, _ = typed("--home", filled_home.path, "store", "status")
    assert (code, "store.password_file" in result["trouble"]) == (1, True)
