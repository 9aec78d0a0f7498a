"""Background indexing: the daemon's task that starts the indexer process, and the switch of the search index."""

import math
from typing import Final

import trio

from node.control.declaration import NoFields
from node.control.server import ControlServer, Request
from node.exits import DONE, CommandError, UnavailableError, explain_os_errors
from node.files.failures import report_failure, reporting_failure
from node.home.data_directory import Home
from node.log import EventLog
from node.search import calls
from node.search.index_files import INDEXING
from node.search.session_list import session_counts
from node.sessions.open_home import OpenHome
from node.wallet.child_keys import offer_keys
from pipeline.child import child
from pipeline.programs import python_command

POLL_S: Final = 15.0
RETRY_S: Final = 3600.0
_STDERR: Final = 2


def switch_index(home: Home, *, enabled: bool) -> None:
    """Store the setting `search.index`, and remove the index if it is off. Raises CommandError."""
    home.write_settings({"search_index": enabled})
    with explain_os_errors(f"{home.search.path} cannot be removed"):
        if not enabled:
            home.search.remove_all()


class IndexingScheduler:
    """The task that runs the indexer whenever a session has been closed. It follows config.toml without a restart."""

    def __init__(self, opened: OpenHome, log: EventLog) -> None:
        self._opened = opened
        self._log = log
        self._woken = trio.Event()
        self._due = -math.inf
        """When the indexer runs again even if nothing has changed."""

    def register(self, control: ControlServer) -> None:
        """Register the handler of `search_indexing`."""
        control.register(calls.SEARCH_INDEXING, self._switch)

    def wake(self) -> None:
        """Run the indexer as soon as possible."""
        self._due = -math.inf
        self._woken.set()

    async def _switch(self, request: Request[calls.SearchIndexingArguments]) -> NoFields:
        if "enabled" in request.args:
            enabled = request.args["enabled"]
            await trio.to_thread.run_sync(lambda: switch_index(self._opened.home, enabled=enabled))
        self.wake()
        return {}

    async def run(self) -> None:
        """Run until cancelled."""
        home = self._opened.home
        indexed: object = None
        while True:
            self._woken = trio.Event()
            languages = self._languages()
            state = session_counts(self._opened.store)[1:], languages
            if languages == "":
                indexed = None
                with reporting_failure(home.path, INDEXING, "the search index is off, but cannot be removed"):
                    if home.search.path.exists():
                        await trio.to_thread.run_sync(home.search.remove_all)
            elif languages and (state != indexed or trio.current_time() >= self._due or not home.search.path.exists()):
                self._due = math.inf
                if not await self._run_indexer():
                    self._due = min(self._due, trio.current_time() + RETRY_S)
                indexed = state
            with trio.move_on_after(POLL_S):
                await self._woken.wait()

    def _languages(self) -> str | None:
        """Return the languages to read: an empty string if the index is off, and None if the settings are invalid."""
        try:
            config = self._opened.home.config()
        except CommandError:
            return None
        return config.search_languages if config.search_index else ""

    async def _run_indexer(self) -> bool:
        """Run the indexer process, unless the index is turned off, and return whether it has indexed everything."""
        home = self._opened.home
        home.search.path.mkdir(mode=0o700, exist_ok=True)
        with offer_keys(self._opened.secrets) as keys:
            command = python_command("node.search.indexer", home.path, keys)
            async with child(command, pass_fds=(keys,), stderr=_STDERR) as running:
                status = None
                while status is None:
                    with trio.move_on_after(POLL_S):
                        status = await running.wait()
                    if self._languages() == "":
                        self.wake()  # to remove the index
                        return False
        if status not in {DONE, UnavailableError.code}:
            report_failure(home.path, INDEXING, f"the search indexer exited with status {status}: see the node's log")
            self._log.error("search.failed", status=status, next="retrying in an hour")
        return status == DONE
