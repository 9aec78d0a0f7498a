"""The wiring of search and background indexing, which the daemon offers with and without a network."""

from functools import partial

import trio

from node.control.server import ControlServer
from node.log import EventLog
from node.runtime.supervisor import SupervisedTasks
from node.search.api import SearchApi
from node.search.scheduler import IndexingScheduler
from node.sessions.index.annotations import Annotations
from node.sessions.open_home import OpenHome


class SearchFeature:
    """The search of the owner's sessions."""

    def __init__(self, opened: OpenHome, annotations: Annotations, control: ControlServer, log: EventLog) -> None:
        self._scheduler = IndexingScheduler(opened, log)
        self._scheduler.register(control)
        self._api = SearchApi(opened, annotations, partial(trio.from_thread.run_sync, self._scheduler.wake))
        self._api.register(control)

    def start(self, tasks: SupervisedTasks) -> None:
        """Start indexing in the background."""
        tasks.keep("search index", self._scheduler.run)
        tasks.keep("search", self._api.release_when_idle)
