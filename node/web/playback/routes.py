"""The player: its page, the video, which is served by byte range and decrypted on demand, and the video's tiles."""

import re
from collections.abc import AsyncIterator, Callable, Iterator
from typing import Annotated, Any, Final

import trio
from fastapi import APIRouter, Query, Request
from fastapi.responses import Response, StreamingResponse

from node.web.accounts import Scope
from node.web.auth import needs, still_has_scope
from node.web.playback.recordings import PlayableRecording, Recordings
from node.web.rendering import page

router: Final = APIRouter(prefix="/play", dependencies=[needs(Scope.WATCH)])
PART_BYTES_MAX: Final = 1 << 20
"""The maximum size of a range response, so that little is wasted when the browser seeks."""
PIECE_BYTES: Final = 256 << 10
"""The bytes produced at once, so that a chunk evicted from the cache by other viewers is decrypted again less often."""


async def _open_recording(request: Request, session: str, part: str = "") -> PlayableRecording:
    recordings: Recordings = request.app.state.recordings
    return await trio.to_thread.run_sync(recordings.open, session, part)


@router.get("/{session}")
async def player(
    request: Request,
    session: str,
    first: Annotated[int, Query(ge=0)] = 0,
    search: str = "",
    t: Annotated[float, Query(ge=0, allow_inf_nan=False)] = 0,
) -> Response:
    """Show the video at second `t`, its gaps, and one page of the audit events that contain `search`."""
    watched = await _open_recording(request, session)
    session = watched.recording.opening.session.hex()
    trail = await trio.to_thread.run_sync(watched.trail, first, search.strip())
    gaps = [(max(0, gap.first - watched.zero) / 1000, gap) for gap in watched.gaps()]
    sealed = max(chunk.last for chunk in watched.recording.chunks) if watched.part else None
    facts: dict[str, Any] = {"session": session, "part": watched.part, "sealed": sealed, "gaps": gaps}
    return page(request, "player.html", trail=trail, search=search.strip(), t=t, **facts)


@router.get("/{session}/video.mp4")
async def video(request: Request, session: str, part: str = "") -> Response:
    """Serve the video, or a single byte range of it (RFC 9110, §14)."""
    watched = await _open_recording(request, session, part)
    async with request.app.state.opening:  # building an index occupies a core
        movie = await trio.to_thread.run_sync(watched.movie)
    size = movie.size
    asked = re.fullmatch(r"bytes=(\d{0,18})-(\d{0,18})", request.headers.get("range", ""))
    headers = {"accept-ranges": "bytes", "cache-control": "no-store"}
    first = 0
    after = size
    status = 200
    if asked is not None and asked.group() != "bytes=-":
        first = int(asked[1]) if asked[1] else max(0, size - int(asked[2]))
        after = min(size, int(asked[2]) + 1 if asked[1] and asked[2] else size, first + PART_BYTES_MAX)
        if first >= after:
            return Response(status_code=416, headers=headers | {"content-range": f"bytes */{size}"})
        status = 206
        headers["content-range"] = f"bytes {first}-{after - 1}/{size}"
    headers["content-length"] = str(after - first)
    parts = stream_while_allowed(movie.read(first, after), lambda: still_has_scope(request, Scope.WATCH))
    return StreamingResponse(parts, status, headers, "video/mp4")


@router.get("/{session}/tiles")
async def tiles(
    request: Request,
    session: str,
    at: Annotated[int, Query(ge=0)] = 0,
    resume: Annotated[int | None, Query(ge=0)] = None,
    part: str = "",
) -> Response:
    """Serve the next tile updates for a player that is `at` ms into the video (see node.web.playback.tile_feed)."""
    watched = await _open_recording(request, session, part)
    async with request.app.state.opening:
        await trio.to_thread.run_sync(watched.movie)
    return Response(await trio.to_thread.run_sync(watched.tiles, at, resume), media_type="application/octet-stream")


async def stream_while_allowed(parts: Iterator[bytes], may: Callable[[], bool]) -> AsyncIterator[bytes]:
    """Yield the pieces of a response body until the viewer loses access. Each is produced in a thread, as it may
    decrypt a chunk.
    """

    def piece() -> bytes:
        made = bytearray()
        while len(made) < PIECE_BYTES and (part := next(parts, None)) is not None:
            made += part
        return bytes(made)

    while may() and (made := await trio.to_thread.run_sync(piece)):
        yield made
