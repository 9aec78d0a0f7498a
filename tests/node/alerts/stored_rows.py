"""Commits rows to the store of a data directory."""

import trio

from node.home.data_directory import Home
from node.sessions.open_home import open_store
from node.store import Put


def commit(home: Home, rows: list[Put]) -> None:
    async def main() -> None:
        async with open_store(home) as store:
            await store.commit(rows)

    trio.run(main)
