"""Real local MongoDB clusters: a replica set, or one shard behind a mongos. They end with the process that started
them.

Each cluster has its own loopback address, so its ports are free. `./lucid setup test` installs the programs in
.run/mongodb.
"""

import os
import shutil
import subprocess
import tempfile
from collections.abc import Callable, Iterator, Mapping
from contextlib import ExitStack, contextmanager
from functools import cache
from pathlib import Path
from random import SystemRandom
from typing import Any, Final
from urllib.parse import urlsplit

import pytest
from pymongo import MongoClient
from pymongo.errors import PyMongoError

from tests.system.waiting import wait_blocking

PATIENCE_S: Final = 180
BROUGHT: Final = Path(__file__).parents[1] / ".run/mongodb/env/bin"
NAMED: Final = "LUCID_TEST_MONGO_URI"
PORT: Final = 27017
_LEAN: Final = ("--quiet", "--nounixsocket", "--setParameter", "diagnosticDataCollectionEnabled=false")
_SMALL: Final = ("--wiredTigerCacheSizeGB", "0.25", "--oplogSize", "64")
_shared_servers: Final = ExitStack()


@cache
def program(name: str) -> str:
    """Return the path of mongod or mongos, and skip the test if this CPU cannot run it."""
    path = shutil.which(name, path=os.pathsep.join([str(BROUGHT), os.environ.get("PATH", "")]))
    if path is None:
        pytest.fail(
            f"{name} is not installed: install micromamba and run `./lucid setup test`, or set {NAMED} to a cluster"
        )
    if (done := subprocess.run([path, "--version"], capture_output=True, check=False)).returncode:
        pytest.skip(f"{path} does not run on this machine (status {done.returncode}): MongoDB requires a CPU with AVX")
    return path


def until(what: str, holds: Callable[[], object]) -> None:
    """Wait for a condition, treating MongoDB errors as "not yet"."""
    wait_blocking(what, holds, PATIENCE_S, (PyMongoError,))


def _is_whole(status: Mapping[str, Any]) -> bool:
    """Return whether there is a primary and all other members are secondaries."""
    return sorted(one["stateStr"] for one in status["members"]) == ["PRIMARY"] + ["SECONDARY"] * (
        len(status["members"]) - 1
    )


def free_address() -> str:
    """Return a random loopback address, which another cluster is very unlikely to have."""
    return "127." + ".".join(str(SystemRandom().randrange(1, 255)) for _ in range(3))


class Servers:
    """The processes of one cluster, on different ports of one address."""

    def __init__(self, folder: Path) -> None:
        self.folder, self.address = folder, free_address()
        self.running: dict[int, subprocess.Popen[bytes]] = {}

    def start(self, name: str, port: int, *arguments: str) -> None:
        command = ["setpriv", "--pdeathsig", "KILL", "--", program(name), *_LEAN, *arguments]
        log = self.folder / f"{port}.log"
        command += ["--bind_ip", self.address, "--port", str(port), "--logpath", str(log), "--logappend"]
        self.running[port] = subprocess.Popen(command, stdout=subprocess.DEVNULL, start_new_session=True)

    def mongod(self, port: int, *arguments: str) -> None:
        data = self.folder / str(port)
        data.mkdir(exist_ok=True)
        self.start("mongod", port, *_SMALL, "--dbpath", str(data), *arguments)

    def kill(self, port: int) -> None:
        self.running[port].kill()
        self.running.pop(port).wait()

    def client(self, port: int) -> "MongoClient[dict[str, Any]]":
        """Return a client that connects directly to one process."""
        return MongoClient(self.address, port, directConnection=True, serverSelectionTimeoutMS=1000)

    def replica_set(self, name: str, ports: range, *arguments: str) -> str:
        """Start a replica set, wait for its primary, and return its URL with {} in place of the database."""
        for port in ports:
            self.mongod(port, "--replSet", name, *arguments)
        members = [{"_id": at, "host": f"{self.address}:{port}"} for at, port in enumerate(ports)]
        for port in ports:
            with self.client(port) as asked:
                until(f"response from {name}", lambda asked=asked: asked.admin.command("ping"))
        config = {
            "_id": name,
            "members": members,
            "settings": {"electionTimeoutMillis": 1000, "heartbeatIntervalMillis": 500},
        }
        with self.client(ports[0]) as asked:
            asked.admin.command("replSetInitiate", config)
            until(f"healthy replica set {name}", lambda: _is_whole(asked.admin.command("replSetGetStatus")))
        hosts = ",".join(f"{self.address}:{port}" for port in ports)
        return f"mongodb://{hosts}/{{}}?replicaSet={name}"

    def sharded(self) -> str:
        """Start one shard behind a mongos, and return its URL with {} in place of the database."""
        settings = self.replica_set("settings", range(PORT + 2, PORT + 3), "--configsvr")
        self.replica_set("shard", range(PORT + 1, PORT + 2), "--shardsvr")
        hosts = settings.removeprefix("mongodb://").partition("/")[0]
        self.start("mongos", PORT, "--configdb", f"settings/{hosts}")
        with self.client(PORT) as asked:
            until("mongos", lambda: asked.admin.command("ping"))
            asked.admin.command("addShard", f"shard/{self.address}:{PORT + 1}")
        return f"mongodb://{self.address}:{PORT}/{{}}"

    def close(self) -> None:
        for port in list(self.running):
            self.kill(port)


@contextmanager
def servers() -> Iterator[Servers]:
    with tempfile.TemporaryDirectory() as folder:
        made = Servers(Path(folder))
        try:
            yield made
        finally:
            made.close()


@cache
def shared() -> str:
    """Return the URL of a cluster that the tests of a file share, with {} in place of the database."""
    if NAMED in os.environ:
        parts = urlsplit(os.environ[NAMED])
        return f"mongodb://{parts.netloc}/{{}}?{parts.query}"
    return _shared_servers.enter_context(servers()).replica_set("rs", range(PORT, PORT + 1))


@pytest.fixture(scope="module")
def shared_cluster() -> Iterator[None]:
    """End the shared cluster, if a test has started it, after the last test of a file that uses this fixture."""
    with _shared_servers:
        yield
    shared.cache_clear()
