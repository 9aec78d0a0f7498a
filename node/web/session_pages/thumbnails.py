"""The picture that stands for a closed session in lists. It is made on first use, and stored encrypted.

Source: docs/internals/formats.md, "Thumbnails".
"""

from contextlib import suppress
from typing import Final

import trio
from fastapi import APIRouter, Request
from fastapi.responses import Response

from consensus.ids import SessionId
from node.exits import CommandError, ErrorId, NotFoundError
from node.home.data_directory import Home
from node.home.layout import remove_tree
from node.sessions.deletions.queries import DELETIONS, deletion_of
from node.sessions.read_home import closed_session, open_for_reading, resolve_session
from node.sessions.records import sessions_in
from node.sessions.storage.tiers import chunks_of
from node.web.accounts import Scope
from node.web.auth import needs
from node.web.playback.recordings import Recordings, session_secret
from node.web.request_log import logs
from node.web.workstation_limit import SESSIONS_IN_PATH
from pipeline import durable
from pipeline.sealing.seal import ChunkAuthenticationError, RecordKey
from pipeline.video.fmp4 import MalformedVideoError
from pipeline.video.thumbnails import thumbnails

router: Final = APIRouter()
WIDTH: Final = 288
_LABEL: Final = b"lucid/thumbnail/v1"
_FILE: Final = "picture"
_BLANK: Final = b'<svg xmlns="http://www.w3.org/2000/svg" viewBox="0 0 16 9"/>'


class Thumbnails:
    """The thumbnails of one data directory. Its methods block, and raise CommandError."""

    def __init__(self, home: Home, recordings: Recordings) -> None:
        self._home = home
        self._recordings = recordings
        self._has_swept = False

    def resolve(self, name: str) -> SessionId:
        """Return the session with an ID prefix, unless it was deleted."""
        with open_for_reading(self._home.records) as reader:
            if not self._has_swept:  # release 0.3.0 leaves the thumbnail of a session that it deletes
                self._has_swept = True
                deleted = {session.hex() for session in sessions_in(reader, DELETIONS)}
                for folder in self._home.thumbnails.glob("*"):
                    if folder.name in deleted:
                        remove_tree(folder)
            session = resolve_session(reader, name)
            if deletion_of(reader, session) is not None:
                raise NotFoundError("this session was deleted, and its thumbnail with it", ErrorId.SESSION_DELETED)
            return session

    def stored(self, session: SessionId) -> bytes | None:
        """Return the JPEG, or None if it has not been made yet or its file is damaged."""
        with suppress(OSError, ChunkAuthenticationError):
            sealed = (self._home.thumbnails / session.hex() / _FILE).read_bytes()
            if len(sealed) >= RecordKey.OVERHEAD:
                return self._key(session).open(sealed, session)
        return None

    def make(self, session: SessionId) -> bytes | None:
        """Return the JPEG and store it, or return None if the session has no picture on this disk."""
        if (picture := self.stored(session) or self._decode(session)) is None:
            return None
        folder = self._home.thumbnails / session.hex()
        with suppress(OSError):  # on a full disk, it is made again next time
            for path in (folder.parent, folder):
                path.mkdir(mode=0o700, exist_ok=True)
            durable.replace(folder / _FILE, self._key(session).seal(picture, session))
        with open_for_reading(self._home.records) as reader:
            if deletion_of(reader, session) is not None:  # meanwhile
                remove_tree(folder)
                return None
        return picture

    def _decode(self, session: SessionId) -> bytes | None:
        """Take a picture from the first chunk only, so that the cost does not grow with the recording."""
        with open_for_reading(self._home.records) as reader:
            records = closed_session(reader, session)
        first = next((chunk for chunk in records.chunks if chunk.stream is records.opening.streams[0]), None)
        if first is None or not chunks_of(self._home).is_local(first.file):
            return None
        try:
            movie = self._recordings.load(records, "1").movie()
            return thumbnails(movie, [movie.duration_ms * 3 // 5], movie.duration_ms // 10, WIDTH)
        except (CommandError, MalformedVideoError):  # the session's page says why
            return None

    def _key(self, session: SessionId) -> RecordKey:
        return RecordKey.derive(_LABEL, session_secret(self._home, session), _LABEL)


@router.get(
    "/sessions/{shown}/thumbnail.jpg",
    dependencies=[SESSIONS_IN_PATH, needs(Scope.WATCH), logs("view thumbnails", once_per=lambda _request: "all")],
)
async def show_thumbnail(request: Request, shown: str) -> Response:
    """Serve a session's thumbnail, or an empty picture if it has none."""
    known: Thumbnails = request.app.state.thumbnails
    session = await trio.to_thread.run_sync(known.resolve, shown)
    picture = await trio.to_thread.run_sync(known.stored, session)
    picture = picture or await trio.to_thread.run_sync(known.make, session, limiter=request.app.state.decoding)
    return Response(picture or _BLANK, media_type="image/jpeg" if picture else "image/svg+xml")
