"""A data directory whose records are in a real MongoDB replica set."""

import os
from collections.abc import Iterator
from contextlib import closing
from pathlib import Path
from typing import Any

import pytest
import trio

from node.home.data_directory import Home
from node.sessions.open_home import open_store
from node.store import Put
from node.store.mongodb.mongorows import MongoRows
from tests import mongod

ROWS = {(number,): b"%d" % number for number in range(50)}


@pytest.fixture
def url(request: pytest.FixtureRequest) -> Iterator[str]:
    """An empty database on the shared cluster."""
    made = mongod.shared().format(f"t{os.getpid()}{abs(hash(request.node.name)) % 10**9}")
    yield made
    with closing(MongoRows.at(made)) as rows:
        rows.drop()


@pytest.fixture
def filled_home(tmp_path: Path) -> Home:
    """A data directory with some rows in its local store."""
    made = Home(tmp_path / "home")
    made.create()

    async def fill() -> None:
        async with open_store(made) as store:
            await store.commit([Put("sessions", key, value) for key, value in ROWS.items()])

    trio.run(fill)
    return made


async def stored_rows(home: Home) -> dict[Any, bytes]:
    async with open_store(home) as store:
        return {key: value async for key, value in store.scan("sessions")}
