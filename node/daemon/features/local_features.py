"""The wiring of the calls that need only the data directory, which the daemon serves with and without a network."""

from collections.abc import Callable

from consensus.ids import Millis, SessionId
from node.control.server import ControlServer
from node.jobs.api import JobApi
from node.sessions.export.playback_api import PlaybackKeyApi
from node.sessions.index.annotation_api import AnnotationApi
from node.sessions.index.annotations import Annotations
from node.sessions.open_home import OpenHome
from node.sessions.recording.recorder_api import RecorderApi


def register_local_calls(
    control: ControlServer,
    opened: OpenHome,
    annotations: Annotations,
    now: Callable[[], Millis],
    on_record: Callable[[SessionId], None],
) -> None:
    """Register the calls for recording, annotation and playback. `on_record` is called after each new record."""
    RecorderApi(opened.store, on_record).register(control)
    AnnotationApi(opened.store, annotations, now).register(control)
    JobApi(opened.home, opened.secrets).register(control)
    PlaybackKeyApi(opened.store, opened.secrets).register(control)
