"""The player: the video, which is served by byte range and decrypted on demand, and the parts around it."""

import re
from collections.abc import AsyncIterator, Callable, Iterator, Mapping
from html import escape
from typing import Annotated, Final, Literal

import trio
from fastapi import APIRouter, Depends, Query, Request
from fastapi.responses import JSONResponse, Response

from node.home.peer_names import PeerNames
from node.sessions.calls import BOOKMARKS, SessionArguments
from node.web.accounts import Scope
from node.web.auth import needs, still_has_scope
from node.web.daemon_client import DaemonClient, DaemonClientDep
from node.web.pages.i18n import Localizer
from node.web.playback.recordings import THUMBNAIL_STEPS, PlayableRecording, Recordings
from node.web.playback.sentences import Sentences
from node.web.playback.timeline import HEIGHT, WIDTH
from node.web.playback.trail import Topic, TrailFilter
from node.web.rendering import localizer_of, page
from node.web.request_log import logs, viewed_session
from node.web.streaming import StreamedBody
from node.web.workstation_limit import SESSIONS_IN_PATH
from pipeline.proofs.extent import joined_gaps, waited_ms
from pipeline.video.playback import SeekableMovie

router: Final = APIRouter(prefix="/play", dependencies=[SESSIONS_IN_PATH, needs(Scope.WATCH)])
PART_BYTES_MAX: Final = 1 << 20
"""The maximum size of a range response, so that little is wasted when the browser seeks."""
PIECE_BYTES: Final = 256 << 10
"""The bytes produced at once, so that a chunk evicted from the cache by other viewers is decrypted again less often."""
GAPS_SHOWN: Final = 10
SCREEN_COLOUR: Final = "#4d8fd6"
"""The colour of the screen's activity in light and dark mode: an image cannot use the page's colours."""
LOGS_VIEWING: Final = logs("watch", once_per=viewed_session)

Second = Annotated[float, Query(ge=0, le=1e9)]
First = Annotated[int | None, Query(ge=0)]


async def _open_recording(request: Request, session: str, part: str = "") -> PlayableRecording:
    """Open the recording of the session with an ID prefix. Raises CommandError."""
    recordings: Recordings = request.app.state.recordings
    return await trio.to_thread.run_sync(recordings.open, session, part)


async def open_indexed(request: Request, session: str, part: str = "") -> PlayableRecording:
    """Open a recording and build the index of its video."""
    watched = await _open_recording(request, session, part)
    async with request.app.state.opening:  # building an index occupies a core
        await trio.to_thread.run_sync(watched.movie)
    return watched


def _trail_filter(
    ask: DaemonClientDep, search: str = "", topic: Topic | Literal[""] = "", *, details: bool = False
) -> TrailFilter:
    search = search.strip()
    names = PeerNames(ask.home.names).all() if search else {}
    guests = frozenset(node for node, name in names.items() if search.casefold() in name.casefold())
    return TrailFilter(search, topic, details, guests)


Filter = Annotated[TrailFilter, Depends(_trail_filter)]


def _trail_values(
    watched: PlayableRecording, localizer: Localizer, wanted: TrailFilter, first: int | None, second: float
) -> dict[str, object]:
    """Return the values for trail.html; blocking."""
    query = {"search": wanted.search, "topic": wanted.topic, "details": int(wanted.details)}
    return {
        "listed": watched.trail().page(localizer, wanted, first, second),
        "wanted": wanted,
        "trail_query": {name: value for name, value in query.items() if value},
        "guest_numbers": watched.trail().guests,
        "t": second,
    }


def _timeline_values(watched: PlayableRecording, localizer: Localizer) -> dict[str, object]:
    """Return the values for timeline.html; blocking."""
    trail, period = watched.trail(), watched.period
    sentences = trail.sentences(localizer)
    return {
        "trail": trail,
        "period": period,
        "size": (WIDTH, HEIGHT),
        "steps": THUMBNAIL_STEPS,
        "presses": period.outline(trail.presses) if trail.presses else "",
        "guests": [(sentences.guest(nodes[0], 0), nodes, spans) for nodes, spans in trail.presence.lanes()],
        "rights": trail.marks("rights", localizer),
        "transfers": trail.marks("transfers", localizer),
        "gap_spans": period.spans((gap.first, gap.last) for gap in watched.gaps()),
    }


def marked_spans(fields: Mapping[str, str]) -> dict[str, str]:
    """Return the spans of an excerpt, as they are written in a form or an address."""
    return {name: fields.get(name, "") for name in ("include", "withhold")}


async def player_values(
    request: Request, ask: DaemonClient, session: str, wanted: TrailFilter, first: int | None, second: float
) -> dict[str, object]:
    """Return what player.html shows: the video at a second, its timeline, bookmarks and gaps, and some events.

    Raises CommandError if the session cannot be played.
    """
    watched = await _open_recording(request, session)
    localizer = localizer_of(request)
    values = await trio.to_thread.run_sync(_trail_values, watched, localizer, wanted, first, second)
    values |= await trio.to_thread.run_sync(_timeline_values, watched, localizer)
    values |= await ask(BOOKMARKS, SessionArguments(session=watched.session))
    values["marked"] = marked_spans(request.query_params)
    gaps = joined_gaps(watched.recording.gaps)
    values["gap_title"] = Sentences(localizer, lambda _node, _at: "", {}).gap_title
    values["waited"] = waited_ms(watched.recording.gaps)
    sealed = max(chunk.last for chunk in watched.recording.chunks) if watched.part else None
    return values | {"part": watched.part, "sealed": sealed, "gaps": gaps[:GAPS_SHOWN], "gap_count": len(gaps)}


@router.get("/{session}/trail", dependencies=[LOGS_VIEWING])
async def trail_page(
    request: Request, session: str, wanted: Filter, first: First = None, t: Second = 0, part: str = ""
) -> Response:
    """Serve one page of the audit trail alone, so that the player can replace it while the video plays."""
    watched = await _open_recording(request, session, part)
    values = await trio.to_thread.run_sync(_trail_values, watched, localizer_of(request), wanted, first, t)
    return page(request, "trail.html", values)


@router.get("/{session}/gaps.vtt", dependencies=[LOGS_VIEWING])
async def gap_captions(request: Request, session: str, part: str = "") -> Response:
    """Serve the gaps as captions, which a browser also shows in full screen and without JavaScript."""
    watched = await open_indexed(request, session, part)
    gaps = sorted(watched.gaps(), key=lambda gap: gap.first)
    cues = [(watched.period.second(gap.first), watched.period.second(gap.last), gap) for gap in gaps]
    sentences = Sentences(localizer_of(request), lambda _node, _at: "", {})
    lines = ["WEBVTT"]
    for since, until, gap in cues:
        if since < until:
            event = {"k": "gap", "t": gap.first, "until": gap.last, "stream": "video", "reason": gap.reason}
            lines.append(
                f"{_timestamp(since)} --> {_timestamp(until)}\n{escape(sentences.describe(event), quote=False)}"
            )
    return Response("\n\n".join(lines) + "\n", media_type="text/vtt")


def _timestamp(second: float) -> str:
    """Format a position for WebVTT."""
    minutes, ms = divmod(round(1000 * second), 60_000)
    return f"{minutes // 60:02}:{minutes % 60:02}:{ms / 1000:06.3f}"


@router.get("/{session}/activity.svg", dependencies=[LOGS_VIEWING])
async def screen_activity(request: Request, session: str, part: str = "") -> Response:
    """Serve the timeline's chart of changes on the screen. It needs the video's index, which the page does not."""
    watched = await open_indexed(request, session, part)
    outline = await trio.to_thread.run_sync(lambda: watched.period.outline(watched.changes()))
    chart = (
        f'<svg xmlns="http://www.w3.org/2000/svg" viewBox="0 0 {WIDTH} {HEIGHT}" preserveAspectRatio="none">'
        f'<path fill="{SCREEN_COLOUR}" d="{outline}"/></svg>'
    )
    return Response(chart, media_type="image/svg+xml")


@router.get("/{session}/idle.json", dependencies=[LOGS_VIEWING])
async def idle_time(request: Request, session: str, part: str = "") -> Response:
    """Serve the stretches that the player may skip, as pairs of seconds."""
    watched = await open_indexed(request, session, part)
    return JSONResponse(await trio.to_thread.run_sync(watched.idle))


@router.get("/{session}/thumbnails.jpg", dependencies=[LOGS_VIEWING])
async def thumbnail(
    request: Request, session: str, step: Annotated[int | None, Query(ge=0, lt=THUMBNAIL_STEPS)] = None, part: str = ""
) -> Response:
    """Serve the thumbnail of one step of the timeline, or the strip of thumbnails above it."""
    watched = await open_indexed(request, session, part)
    picture = await trio.to_thread.run_sync(watched.thumbnail, step, limiter=request.app.state.decoding)
    return Response(picture, media_type="image/jpeg")


@router.get("/{session}/video.mp4", dependencies=[LOGS_VIEWING])
async def video(request: Request, session: str, part: str = "") -> Response:
    """Serve the video."""
    return movie_response(request, (await open_indexed(request, session, part)).movie())


def movie_response(request: Request, movie: SeekableMovie) -> Response:
    """Stream a movie, or a single byte range of it (RFC 9110, §14)."""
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
    return StreamedBody(parts, status, headers, "video/mp4")


@router.get("/{session}/tiles", dependencies=[LOGS_VIEWING])
async def tiles(
    request: Request,
    session: str,
    at: Annotated[int, Query(ge=0)] = 0,
    resume: Annotated[int | None, Query(ge=0)] = None,
    part: str = "",
) -> Response:
    """Serve the next tile updates for a player that is `at` ms into the video (see node.web.playback.recordings)."""
    watched = await open_indexed(request, session, part)
    return Response(await trio.to_thread.run_sync(watched.tiles, at, resume), media_type="application/octet-stream")


async def stream_while_allowed(parts: Iterator[bytes], may: Callable[[], bool]) -> AsyncIterator[bytes]:
    """Yield a body's pieces until the viewer loses access. Each is made in a thread: it may decrypt a chunk."""

    def piece() -> bytes:
        made = bytearray()
        while len(made) < PIECE_BYTES and (part := next(parts, None)) is not None:
            made += part
        return bytes(made)

    while may() and (made := await trio.to_thread.run_sync(piece)):
        yield made
