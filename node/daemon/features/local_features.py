"""The wiring of search and of the calls that need only the data directory, with and without a network."""

from collections.abc import Callable
from functools import partial

import trio

from consensus.ids import Millis, SessionId
from node.backup.passphrase import replace_passphrase
from node.control.server import ControlServer
from node.jobs.api import JobApi
from node.search.api import SearchApi
from node.search.index_switch import register_index_switch
from node.sessions.devices.api import DeviceApi
from node.sessions.index.annotation_api import AnnotationApi
from node.sessions.index.annotations import Annotations
from node.sessions.keys.key_api import PassphraseApi, PlaybackKeyApi
from node.sessions.open_home import OpenHome
from node.sessions.recording.recorder_api import RecorderApi
from node.upkeep.supervisor import SupervisedTasks


def register_local_calls(
    control: ControlServer,
    opened: OpenHome,
    annotations: Annotations,
    now: Callable[[], Millis],
    on_record: Callable[[SessionId], None],
) -> None:
    """Register the calls that need no network. `on_record` is called after each new record."""
    RecorderApi(opened.store, on_record).register(control)
    AnnotationApi(opened.store, annotations, now).register(control)
    DeviceApi(opened.library, annotations).register(control)
    JobApi(opened.home, opened.secrets).register(control)
    PassphraseApi(opened, partial(replace_passphrase, opened.home)).register(control)
    PlaybackKeyApi(opened.store, opened.secrets).register(control)


class SearchFeature:
    """The search of the owner's sessions."""

    def __init__(
        self, opened: OpenHome, annotations: Annotations, control: ControlServer, start_indexing: Callable[[], None]
    ) -> None:
        register_index_switch(control, opened.home, start_indexing)
        self._api = SearchApi(opened, annotations, partial(trio.from_thread.run_sync, start_indexing))
        self._api.register(control)

    def start(self, tasks: SupervisedTasks) -> None:
        """Start the task that frees the memory of an idle search."""
        tasks.keep("search", self._api.release_when_idle)
