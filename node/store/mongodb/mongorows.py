"""The rows of one store in a MongoDB replica set, or in a sharded cluster behind mongos. Blocking, with one writer.

    rows     {_id: row's key, value}
    head     {_id: "head", store, commits, before, keys, sum, session, rows, rows_at, released}

Each transaction changes the rows and the head together, and counts once a majority has journaled it. It succeeds only
if the head has the store ID and commit number that the writer expects. Of two machines, only the one that received the
records last can therefore write, and a writer that was killed can determine the outcome of its last transaction. It
first ends its former session, which the head names, because an abandoned transaction would keep its rows locked for a
minute.

Source: MongoDB manual, "Transactions", "killSessions", "hello"; MongoDB specifications, "Convenient API for
Transactions".
"""

import os
import re
from collections.abc import Iterator, Mapping, Sequence
from contextlib import ExitStack, contextmanager, nullcontext
from dataclasses import dataclass
from typing import Any, Final, Self
from urllib.parse import unquote, urlsplit

import pymongo
from blake3 import blake3
from pymongo import DeleteOne, MongoClient, ReplaceOne, errors
from pymongo.client_session import ClientSession
from pymongo.read_concern import ReadConcern
from pymongo.read_preferences import ReadPreference
from pymongo.write_concern import WriteConcern

from consensus.errors import LucidError
from node.store.migrate import END, PAGE_BYTES, PAGE_ROWS, ClusterUnavailableError
from node.store.mongodb.mongourl import InvalidClusterUrlError, database_of, first_hello, is_local_host, validate_url
from node.store.rows import decode

Rows = Mapping[bytes, bytes | None]
"""Changes by encoded key (node/store/rows): a value sets the row, and None removes it."""
TIMEOUT_S: Final = 60.0
"""The timeout of one call by a daemon, long enough for a cluster to elect a new primary."""
STORE_ID_BYTES: Final = 16
KEYS_MAX: Final = 16_384
"""The number of keys that the head can list. At up to 511 bytes each, they fill half of a document's size limit."""
VALUE_BYTES_MAX: Final = (16 << 20) - 1024
"""MongoDB's limit for a document, less the key and the field names."""
BULK_TIMEOUT_S: Final = 120.0
"""The timeout of a call that reads or writes a page of rows, or counts them all, on a busy Raspberry Pi."""
_BULK_ROWS: Final = 256
_BULK_BYTES: Final = 1 << 20
"""A transaction that exceeds either limit gets the bulk timeout."""
_DURABLE: Final = WriteConcern(w="majority", j=True)
_HEAD: Final = {"_id": "head"}
_AUTH: Final = {13, 18}
"""Codes of Unauthorized and AuthenticationFailed."""


class OtherWriterError(LucidError, OSError):
    """The rows belong to another store, or another machine has taken them over."""


@dataclass(frozen=True, slots=True)
class MongoHead:
    """The head document: the last transaction changed `keys` and moved the commit number from `before` to `commits`."""

    store: bytes
    commits: int
    before: int
    keys: tuple[bytes, ...] | None
    """The changed keys, or None if there were too many to list."""
    rows: int | None = None
    """The expected number of rows; None after a transaction of a release that did not count them."""
    is_released: bool | None = None
    """Whether `store move --back` moved exactly these rows; None if only releases without this field used them."""


def check_size(table: str, value: bytes) -> None:
    """Raise OSError for a value that does not fit into a document."""
    if len(value) > VALUE_BYTES_MAX:
        raise OSError(
            0,
            f"a record in {table} has {len(value):,} bytes, and MongoDB stores at most {VALUE_BYTES_MAX:,}: "
            "keep this node's records in its local store",
        )


def sharding_commands(url: str) -> list[str]:
    """Return the mongosh commands, to be run once, that shard the rows at a URL."""
    name = database_of(url)
    return [
        f'sh.enableSharding("{name}")',
        f'db.getSiblingDB("{name}").rows.createIndex({{_id: "hashed"}})',
        f'sh.shardCollection("{name}.rows", {{_id: "hashed"}})',
    ]


def _check(hello: Mapping[str, Any], title: str) -> None:
    """Reject a server that is standalone, or whose `hello` names remote members, to which the client would connect."""
    if "setName" not in hello and hello.get("msg") != "isdbgrid":
        raise InvalidClusterUrlError(
            f"{title} is a standalone server, which has neither transactions nor a second copy: make it a replica set "
            f'with at least one member: mongod --replSet NAME, then in mongosh rs.initiate({{_id: "NAME", members: '
            f'[{{_id: 0, host: "127.0.0.1:27017"}}]}})'
        )
    members = [member for kind in ("hosts", "passives", "arbiters") for member in hello.get(kind, ())]
    if others := [member for member in members if not is_local_host(member)]:
        raise InvalidClusterUrlError(
            f"{title} has members named {', '.join(others)}, and a node does not resolve host names: rename them to "
            "127.0.0.1 and their ports with rs.reconfig in mongosh, "
            "or start a mongos on this machine for a remote cluster"
        )


class MongoRows:
    """The rows and the head of one store in MongoDB, opened by `MongoRows.at`."""

    def __init__(self, client: "MongoClient[dict[str, Any]]", title: str, database: str) -> None:
        self._client = client
        self.title = title
        kept = client.get_database(
            database,
            read_concern=ReadConcern("majority"),
            read_preference=ReadPreference.PRIMARY,
            write_concern=_DURABLE,
        )
        self._rows = kept["rows"]
        self._heads = kept["head"]
        self._session: ClientSession | None = None

    @classmethod
    def at(cls, url: str, password: str | None = None, patience_s: float = TIMEOUT_S) -> Self:
        """Connect to a replica set or a mongos. The caller closes the result.

        Raises InvalidClusterUrlError, and OSError if the cluster is unreachable.
        """
        wait_ms = int(patience_s * 1000)
        validate_url(url)
        try:
            client: MongoClient[dict[str, Any]] = MongoClient(
                url,
                appname="lucid-node",
                timeoutMS=wait_ms,
                serverSelectionTimeoutMS=wait_ms,
                password=password if "@" in urlsplit(url).netloc else None,
                connect=False,  # not before the members' names are checked
            )
        except (errors.InvalidURI, errors.ConfigurationError, ValueError) as error:
            raise InvalidClusterUrlError(f"{url} is not a valid cluster URL: {error}") from error
        database = database_of(url)
        hosts = unquote(urlsplit(url).netloc.rpartition("@")[2])
        rows = cls(client, f"MongoDB at {hosts}/{database}", database)
        with ExitStack() as stack:
            stack.callback(client.close)
            with rows.translating_errors():
                _check(first_hello(url, patience_s), rows.title)
            stack.pop_all()
        return rows

    def close(self) -> None:
        """Close the connections."""
        self.release()
        self._client.close()

    @contextmanager
    def translating_errors(self, *, is_bulk: bool = False) -> Iterator[None]:
        """Translate PyMongo's exceptions into OSError with a readable message."""
        try:
            with pymongo.timeout(BULK_TIMEOUT_S) if is_bulk else nullcontext():
                yield
        except errors.PyMongoError as error:
            if isinstance(error, errors.OperationFailure) and not error.timeout:
                hint = ": check the user name in store.at, and store.password_file" if error.code in _AUTH else ""
                raise OSError(0, f"{self.title} rejects the request ({_reason(error)}){hint}") from error
            why = re.split(", Timeout:| \\(configured timeouts", str(error))[0][:300]
            if isinstance(error, (errors.ConfigurationError, errors.InvalidOperation)):
                raise OSError(0, f"{self.title} cannot be used ({why})") from error
            raise ClusterUnavailableError(
                f"{self.title} does not respond ({why}): start it, or check its members' logs"
            ) from error

    def head(self) -> MongoHead | None:
        """Return the head document, with the store's ID and last commit, or None if there has never been a store."""
        with self.translating_errors():
            head = self._heads.find_one(_HEAD)
        return None if head is None else _read(head)

    def take(self, store: bytes) -> MongoHead | None:
        """Become a store's only writer, ending the previous one's session. Return None if the head names another."""
        with self.translating_errors():
            return self._acquire({**_HEAD, "store": store}, {})

    def adopt(self, former: bytes) -> bytes:
        """Give a store a new ID, which locks out its previous writer. Raises OtherWriterError if the ID has changed."""
        store = os.urandom(STORE_ID_BYTES)
        with self.translating_errors():
            if self._acquire({**_HEAD, "store": former}, {"store": store}) is None:
                raise self._changed()
        return store

    def _changed(self) -> OtherWriterError:
        return OtherWriterError(0, f"{self.title} was changed by another machine meanwhile: run the command again")

    def _acquire(self, which: Mapping[str, object], new: Mapping[str, object]) -> MongoHead | None:
        head = self._heads.find_one(which)
        if head is None:
            return None
        if (left := head.get("session")) is not None:
            self._client.admin.command("killSessions", [left])
        self.release()
        self._session = self._client.start_session()
        mine = {"$set": {**new, "session": self._session.session_id, "released": None}}
        taken = self._heads.find_one_and_update(which, mine, return_document=True)
        return None if taken is None else _read(taken)

    def release(self) -> None:
        """End the writer's session."""
        if self._session is not None:
            self._session.end_session()
            self._session = None

    def commit(self, store: bytes, last: int, sequence: int, rows: Rows, total: int) -> None:
        """Apply changes atomically and idempotently, as the commits after `last` up to `sequence`.

        `total` is the number of rows afterwards. Raises OtherWriterError if another machine has written, and OSError if
        the outcome is unknown.
        """
        session = self._session
        assert session is not None, "take() must be called first"
        checksum = blake3(last.to_bytes(8, "big"))
        for key, value in rows.items():
            checksum.update(b"%d %d " % (len(key), -1 if value is None else len(value)) + key + (value or b""))
        head = {
            "commits": sequence,
            "before": last,
            "keys": list(rows) if len(rows) <= KEYS_MAX else None,
            "sum": checksum.digest(),
            "rows": total,
            "rows_at": sequence,
        }

        def write(own: ClientSession) -> bool:
            result = self._heads.update_one({**_HEAD, "store": store, "commits": last}, {"$set": head}, session=own)
            if result.matched_count:
                if rows:
                    self._rows.bulk_write(_changes(rows), ordered=False, session=own)
                return True
            return self._heads.find_one({**_HEAD, "store": store, "sum": head["sum"]}, session=own) is not None

        is_bulk = len(rows) > _BULK_ROWS or sum(len(value or b"") for value in rows.values()) > _BULK_BYTES
        with self.translating_errors(is_bulk=is_bulk):
            # A transaction ignores the collection's settings, and would take those of the URL.
            kept = session.with_transaction(write, write_concern=_DURABLE, read_preference=ReadPreference.PRIMARY)
        if not kept:
            raise OtherWriterError(0, f"{self.title} was written by another machine: {ADOPT}")

    def values(self, keys: Sequence[bytes]) -> dict[bytes, bytes | None]:
        """Return the values of rows, with None for those that do not exist."""
        values: dict[bytes, bytes | None] = dict.fromkeys(keys)
        with self.translating_errors(is_bulk=True):
            for document in self._rows.find({"_id": {"$in": list(keys)}}):
                values[bytes(document["_id"])] = bytes(document["value"])
        return values

    def page(self, after: bytes) -> tuple[dict[bytes, bytes], bytes]:
        """Return the rows after a key in MongoDB's order (shorter keys first), and the key to resume after or END."""
        rows = dict[bytes, bytes]()
        room = PAGE_BYTES
        query = self._rows.find({"_id": {"$gt": after}}, sort=[("_id", 1)], limit=PAGE_ROWS)
        with self.translating_errors(is_bulk=True), query as cursor:
            for document in cursor:
                key = document["_id"]
                if not isinstance(key, bytes) or not isinstance(document.get("value"), bytes) or b"\0\0" not in key:
                    raise OSError(
                        0, f"{self.title} has a document in `rows` that is not a record of Lucid: {key!r:.80}"
                    )
                rows[key] = document["value"]
                room -= len(document["value"])
                if len(rows) >= PAGE_ROWS or room <= 0:
                    return rows, key
        return rows, END

    def count(self) -> int:
        """Return the exact number of documents among the rows."""
        with self.translating_errors(is_bulk=True):
            return self._rows.count_documents({}, hint="_id_")

    def missing(self) -> int:
        """Return how many of the head's stated rows are missing; 0 if it states none or a writer commits meanwhile."""
        head = self.head()
        if head is None or head.rows is None:
            return 0
        counted = self.count()
        return max(0, head.rows - counted) if self.head() == head else 0

    # Migration

    def fill(self, rows: Rows) -> None:
        """Write rows outside a commit, before the head document (the store's metadata) counts them."""
        with self.translating_errors(is_bulk=True):
            self._rows.bulk_write(_changes(rows), ordered=False)

    def insert(self, rows: Mapping[bytes, bytes]) -> None:
        """Add rows that do not exist yet; several times faster than `fill`."""
        for key, value in rows.items():
            if len(value) > VALUE_BYTES_MAX:
                check_size(str(decode(key)[0]), value)
        with self.translating_errors(is_bulk=True):
            self._rows.insert_many([{"_id": key, "value": value} for key, value in rows.items()], ordered=False)

    def begin(self, store: bytes, commits: int, total: int | None = None) -> None:
        """Write the head document, which declares the rows a store with this ID, commit number and row count."""
        with self.translating_errors():
            self._heads.replace_one(_HEAD, _new_head(store, commits, total), upsert=True)

    def replace(self, seen: MongoHead | None, store: bytes, commits: int = 0, total: int | None = None) -> None:
        """Replace the head, provided that it still equals `seen`. Raises OtherWriterError otherwise."""
        self._swap(seen, _new_head(store, commits, total))

    def _swap(self, seen: MongoHead | None, head: Mapping[str, object]) -> None:
        with self.translating_errors():
            if seen is None:
                is_ours = not self._heads.update_one(_HEAD, {"$setOnInsert": head}, upsert=True).matched_count
            else:
                same = {**_HEAD, "store": seen.store, "commits": seen.commits}
                is_ours = bool(self._heads.replace_one(same, head).matched_count)
        if not is_ours:
            raise self._changed()

    def mark_released(self, store: bytes, commits: int) -> None:
        """Record that a node has moved these rows back and no longer needs them, unless they have changed since."""
        with self.translating_errors():
            same = {**_HEAD, "store": store, "commits": commits}
            self._heads.update_one(same, {"$set": {"released": _version(store, commits)}})

    def shard(self) -> None:
        """Shard the rows by hashed key. A session's keys share a prefix, so hashing spreads them over all shards."""
        name = self._rows.database.name
        with self.translating_errors():
            self._client.admin.command("enableSharding", name)
            self._rows.create_index([("_id", "hashed")])
            self._client.admin.command("shardCollection", self._rows.full_name, key={"_id": "hashed"})

    def clear(self) -> None:
        """Remove all rows, but keep the collection and its configuration."""
        with self.translating_errors():
            self._rows.delete_many({})

    def prepare_drop(self, seen: MongoHead | None) -> None:
        """Prepare `drop`: no one can write or adopt the rows afterwards, and an interrupted drop can be repeated."""
        nobody = os.urandom(STORE_ID_BYTES)
        self._swap(seen, {**_new_head(nobody, 0, None), "released": _version(nobody, 0)})

    def drop(self) -> None:
        """Remove the rows and the head."""
        with self.translating_errors(is_bulk=True):
            self._rows.drop()
            self._heads.drop()


ADOPT: Final = "`lucid-node store adopt` takes the records over for this node"


def _changes(rows: Rows) -> "list[ReplaceOne[dict[str, Any]] | DeleteOne]":
    return [
        DeleteOne({"_id": key}) if value is None else ReplaceOne({"_id": key}, {"value": value}, upsert=True)
        for key, value in rows.items()
    ]


def _reason(error: errors.OperationFailure) -> str:
    """Return the server's message. A bulk write has one for each document that failed, and none of its own."""
    details = error.details or {}
    reports = [details, *details.get("writeErrors", ()), *details.get("writeConcernErrors", ())]
    return next((str(report["errmsg"]) for report in reports if report.get("errmsg")), str(error))[:300]


def _version(store: bytes, commits: int) -> bytes:
    return store + commits.to_bytes(8, "big")


def _new_head(store: bytes, commits: int, total: int | None) -> dict[str, object]:
    counted = {"rows": total, "rows_at": commits}
    return {"store": store, "commits": commits, "before": commits, "keys": [], "sum": b"", "released": None, **counted}


def _read(document: Mapping[str, Any]) -> MongoHead:
    """Parse a head. Earlier releases do not update `rows` and `released`, so both count only for their own commit."""
    keys = None if document["keys"] is None else tuple(map(bytes, document["keys"]))
    store = bytes(document["store"])
    commits = int(document["commits"])
    rows = document.get("rows") if document.get("rows_at") == commits else None
    is_released = document["released"] == _version(store, commits) if "released" in document else None
    return MongoHead(store, commits, int(document["before"]), keys, rows, is_released)
