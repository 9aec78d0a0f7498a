"""The markers of imports in progress. The chunks of such a session have no record yet, but are not lost."""

from collections.abc import Iterator
from contextlib import contextmanager, suppress
from pathlib import Path

from consensus.ids import SessionId
from node.files.file_lock import file_lock
from pipeline import durable


@contextmanager
def importing(folder: Path, session: SessionId | None) -> Iterator[None]:
    """Mark a session as being imported, after any other import. Only a crash leaves the marker. Raises OSError.

    The marker states that the source has the chunks, so an import without chunks names no session.
    """
    durable.make_directory(folder)
    with file_lock(folder):
        if session is None:
            yield
            return
        marker = folder / session.hex()
        durable.touch(marker)
        try:
            yield
        finally:
            marker.unlink()


@contextmanager
def interrupted_imports(folder: Path) -> Iterator[tuple[set[SessionId], bool]]:
    """Yield the marked sessions, and whether their imports have died. If so, the markers go after the block."""
    markers = [*folder.glob("[0-9a-f]" * 64)]
    sessions = {SessionId(bytes.fromhex(marker.name)) for marker in markers}
    if markers:
        with suppress(BlockingIOError), file_lock(folder, busy=BlockingIOError()):
            yield sessions, True
            for marker in markers:
                marker.unlink(missing_ok=True)
            return
    yield sessions, False
