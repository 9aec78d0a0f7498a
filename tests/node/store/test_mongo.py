"""Records in real MongoDB replica sets: loss of members, writers and local copies, and moves in both directions."""

import os
import signal
from collections.abc import Callable
from contextlib import closing
from functools import partialmethod
from pathlib import Path
from typing import Any

import lmdb
import pytest
import trio
from pymongo.client_session import ClientSession

from node.exits import UnavailableError, UsageError
from node.home.data_directory import Home
from node.sessions.open_home import open_store
from node.sessions.storage import store_location
from node.store import Put
from node.store.lmdb import LmdbStore
from node.store.migrate import BEGIN, STORE_ID
from node.store.mongodb.mongorows import MongoRows, OtherWriterError, _check
from node.store.mongodb.mongourl import InvalidClusterUrlError, validate_url
from node.store.rows import decode
from pipeline import durable
from tests import mongod
from tests.node.store.mongo_homes import ROWS, stored_rows
from tests.system.waiting import awaited

pytestmark = pytest.mark.usefixtures("shared_cluster")


def is_marked_as_copy(home: Home) -> bool:
    """Return whether the local store is marked as a copy of a MongoDB database."""
    with lmdb.open(str(home.store), readonly=True) as env, env.begin() as txn:
        return txn.get(STORE_ID) is not None


@pytest.mark.parametrize(
    ("url", "why"),
    [
        ("mongodb+srv://cluster.example/lucid", "members in DNS"),
        ("mongodb://me:secret@127.0.0.1/lucid", "password"),
        ("mongodb://127.0.0.1,db.example:27018/lucid", "db.example:27018 is not on this machine"),
        ("mongodb://192.0.2.7/lucid", "through tor"),
        ("http://127.0.0.1/lucid", "is not a valid cluster URL"),
        ("mongodb:///lucid", "is not a valid cluster URL"),
        ("mongodb://[::1/lucid", "is not a valid cluster URL"),
        ("mongodb://127.0.0.1/my records", "is not a valid cluster URL"),
        ("mongodb://127.0.0.256/lucid", "is not on this machine"),
        ("mongodb://me@127.0.0.1/lucid?replicaSet=rs&authMechanism=GSSAPI", "outside tor"),
    ],
)
def test_cluster_url_must_be_local_and_contain_no_password(url: str, why: str) -> None:
    with pytest.raises(InvalidClusterUrlError, match=why):
        validate_url(url)


@pytest.mark.component
@pytest.mark.extended
def test_a_stand_alone_server_is_refused(tmp_path: Path) -> None:
    with mongod.servers() as made:
        made.mongod(mongod.PORT)
        with made.client(mongod.PORT) as asked:
            mongod.until("answer", lambda: asked.admin.command("ping"))
        with pytest.raises(InvalidClusterUrlError, match=r"is a standalone server.*make it a replica set"):
            MongoRows.at(f"mongodb://{made.address}:{mongod.PORT}")


@pytest.mark.parametrize("kind", ["hosts", "passives", "arbiters"])
def test_members_with_host_names_are_refused(kind: str) -> None:
    with pytest.raises(InvalidClusterUrlError, match=r"named db\.example:27017.*rs\.reconfig"):
        _check(
            {"setName": "rs", "hosts": ["127.0.0.1:27017"], kind: ["127.0.0.1:27018", "db.example:27017"]}, "MongoDB"
        )


@pytest.mark.component
@pytest.mark.extended
async def test_outdated_lost_or_foreign_copy_is_repaired_or_refused(
    url: str, filled_home: Home, tmp_path: Path
) -> None:
    await store_location.move_to(filled_home, url, "", lambda _: None)
    old = (filled_home.store / "data.mdb").read_bytes()
    async with open_store(filled_home) as store:
        await store.commit([Put("sessions", (99,), b"late")])
    (filled_home.store / "data.mdb").write_bytes(old)
    assert (await stored_rows(filled_home))[99,] == b"late", "one transaction behind"
    async with open_store(filled_home) as store:
        for number in range(100, 103):
            await store.commit([Put("sessions", (number,), b"later")])
    (filled_home.store / "data.mdb").write_bytes(old)
    filled_home.redo.unlink()
    assert len(await stored_rows(filled_home)) == len(ROWS) + 4, "many behind, and nothing beside it that would help"

    other = Home(tmp_path / "other")
    other.create()
    async with open_store(other) as store:
        await store.commit([Put("sessions", (0,), b"own")])
    other.write_settings({"store_at": url})
    with pytest.raises(OtherWriterError, match="lucid-node store adopt"):
        await stored_rows(other)
    async with open_store(filled_home) as store:
        aside = await store_location.adopt(other, url, "")
        with pytest.raises(OtherWriterError, match=r"another machine|store adopt"):
            await store.commit([Put("sessions", (0,), b"too late")])
    assert await stored_rows(other) == {**ROWS, (99,): b"late", **{(number,): b"later" for number in range(100, 103)}}
    assert aside == other.store / "before-1"
    async with LmdbStore.open(aside) as store:
        assert store.peek("sessions", (0,)) == b"own"
    async with open_store(other) as store:
        await store.commit([Put("sessions", (0,), b"theirs")])
    await store_location.adopt(filled_home, url, "")
    assert (await stored_rows(filled_home))[0,] == b"theirs", "the older file beside the store brings nothing back"


STEPS: list[tuple[object, str]] = [
    (MongoRows, "replace"),
    (MongoRows, "insert"),
    (MongoRows, "mark_released"),
    (LmdbStore, "write_raw"),
    (durable, "replace"),
    (Path, "unlink"),
]


def killed_at(step: int, move: Callable[[], object]) -> bool:
    """Run `move` in a child that kills itself before change number `step`. Return whether it was killed."""
    if (child := os.fork()) == 0:
        left = step
        for owner, name in STEPS:
            real = getattr(owner, name)

            def kill_or_call(*args: Any, _real: Callable[..., Any] = real, **named: Any) -> Any:
                nonlocal left
                left -= 1
                if left < 0:
                    os.kill(os.getpid(), signal.SIGKILL)
                return _real(*args, **named)

            setattr(owner, name, kill_or_call)
        move()
        os._exit(0)
    _, status = os.waitpid(child, 0)
    assert status == 0 or os.WTERMSIG(status) == signal.SIGKILL
    return status != 0


@pytest.mark.filterwarnings(
    "ignore:.*multi-threaded:DeprecationWarning"
)  # raised by Python 3.12; the remaining threads are idle
@pytest.mark.component
@pytest.mark.extended
def test_move_killed_at_any_step_loses_nothing_and_resumes(url: str, filled_home: Home) -> None:
    def there() -> None:
        trio.run(store_location.move_to, filled_home, url, "", lambda _: None)

    def back() -> None:
        trio.run(store_location.move_back, filled_home)

    for move, is_over in (
        (there, lambda: filled_home.config().store_at == url),
        (back, lambda: not filled_home.config().store_at),
    ):
        told, kills = 0, 0
        while killed_at(kills, move):
            kills += 1
            if filled_home.config().store_at or not is_marked_as_copy(filled_home):
                assert trio.run(stored_rows, filled_home) == ROWS
            else:
                with pytest.raises(UnavailableError, match="`lucid-node store move` to finish the interrupted move"):
                    trio.run(stored_rows, filled_home)
                told += 1
        assert kills >= 4
        assert told >= 1
        assert is_over()
        assert not filled_home.moving.exists()
        assert trio.run(stored_rows, filled_home) == ROWS
    with pytest.raises(UsageError, match="already has the records of a node"):
        there()
    trio.run(store_location.drop, filled_home, url, "")
    there()
    assert trio.run(stored_rows, filled_home) == ROWS


@pytest.mark.filterwarnings("ignore:.*multi-threaded:DeprecationWarning")
@pytest.mark.component
@pytest.mark.extended
def test_writer_killed_in_a_transaction_is_atomic_and_leaves_no_lock(url: str, filled_home: Home) -> None:
    async def write(value: bytes) -> None:
        async with open_store(filled_home) as store:
            await store.commit([Put("sessions", (0,), value), Put("sessions", (1,), value)])

    def kill_or_call(session: ClientSession, value: bytes, is_kept: bool) -> None:
        is_ours = value in filled_home.redo.read_bytes()  # earlier transactions belong to opening the store
        if is_kept or not is_ours:
            real(session)
        if is_ours:
            os.kill(os.getpid(), signal.SIGKILL)

    trio.run(store_location.move_to, filled_home, url, "", lambda _: None)
    real = ClientSession.commit_transaction
    for value, is_kept in ((b"undone", False), (b"done", True)):
        if (child := os.fork()) == 0:
            ClientSession.commit_transaction = partialmethod(kill_or_call, value, is_kept)  # type: ignore[assignment]
            trio.run(write, value)
            os._exit(0)
        assert os.WTERMSIG(os.waitpid(child, 0)[1]) == signal.SIGKILL
        with closing(MongoRows.at(url)) as rows:
            values = {value for key, value in rows.page(BEGIN)[0].items() if value in {b"undone", b"done"}}
        assert values == ({value} if is_kept else set())
        filled_home.redo.unlink()  # the redo log has the write in either case
        after = trio.run(stored_rows, filled_home)
        assert (after[0,], after[1,]) == ((value, value) if is_kept else (ROWS[0,], ROWS[1,]))
        trio.run(write, b"next")


@pytest.mark.component
@pytest.mark.extended
async def test_commits_continue_after_primary_failure_and_none_is_lost(tmp_path: Path) -> None:
    with mongod.servers() as made:
        url = await trio.to_thread.run_sync(made.replica_set, "three", range(mongod.PORT, mongod.PORT + 3))
        home, kept_now = Home(tmp_path / "home"), set[int]()
        home.create()
        await store_location.move_to(home, url.format("lucid"), "", lambda _: None)
        async with open_store(home) as store, trio.open_nursery() as nursery:

            async def write(first: int) -> None:
                for number in range(first, first + 400, 4):
                    await store.commit([Put("t", (number,), b""), Put("twins", (number,), b"")])
                    kept_now.add(number)

            for first in range(4):
                nursery.start_soon(write, first)
            await awaited("commit", lambda: len(kept_now) > 20)
            with made.client(mongod.PORT) as asked:
                primary = str(asked.admin.command("hello")["primary"])
            made.kill(int(primary.rpartition(":")[2]))
        assert len(kept_now) == 400
        with closing(MongoRows.at(url.format("lucid"))) as rows:
            keys = [decode(key) for key in rows.page(BEGIN)[0]]
        assert {key[1] for key in keys if key[0] == "t"} == {key[1] for key in keys if key[0] == "twins"} == kept_now


@pytest.mark.component
@pytest.mark.extended
async def test_a_sharded_cluster_spreads_the_records(filled_home: Home) -> None:
    with mongod.servers() as made:
        url = (await trio.to_thread.run_sync(made.sharded)).format("lucid")
        orders = await store_location.shard(url, "", apply=True)
        assert orders[-1] == 'sh.shardCollection("lucid.rows", {_id: "hashed"})'
        with made.client(mongod.PORT) as asked:
            assert asked["config"]["collections"].find_one({"_id": "lucid.rows"})["key"] == {"_id": "hashed"}
        await store_location.move_to(filled_home, url, "", lambda _: None)
        async with open_store(filled_home) as store:
            await store.commit([Put("sessions", (99,), b"late")])
        assert await stored_rows(filled_home) == {**ROWS, (99,): b"late"}
        await store_location.move_back(filled_home)
        assert await stored_rows(filled_home) == {**ROWS, (99,): b"late"}
