"""The switch of the search index. Indexing itself is a job of upkeep."""

from collections.abc import Callable

import trio

from node.control.declaration import NoFields
from node.control.server import ControlServer, Request
from node.exits import explain_os_errors
from node.home.data_directory import Home
from node.search import calls


def switch_index(home: Home, *, enabled: bool) -> None:
    """Store the setting `search.index`, and remove the index if it is off. Raises CommandError."""
    home.write_settings({"search_index": enabled})
    with explain_os_errors(f"{home.search.path} cannot be removed"):
        if not enabled:
            home.search.remove_all()


def register_index_switch(control: ControlServer, home: Home, start_indexing: Callable[[], None]) -> None:
    """Register the handler of `search_indexing`."""

    async def switch(request: Request[calls.SearchIndexingArguments]) -> NoFields:
        if "enabled" in request.args:
            enabled = request.args["enabled"]
            await trio.to_thread.run_sync(lambda: switch_index(home, enabled=enabled))
        start_indexing()
        return {}

    control.register(calls.SEARCH_INDEXING, switch)
