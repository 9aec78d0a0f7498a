"""The preview and the download of an excerpt. No route here can fall back to the whole recording."""

from collections.abc import Iterable, Mapping
from functools import partial
from typing import Annotated, Final
from urllib.parse import quote, urlencode

import trio
from fastapi import APIRouter, Query, Request
from fastapi.responses import Response

from node.exits import UsageError
from node.home.data_directory import Home
from node.proofs.bundles import prepare_bundle
from node.proofs.excerpt_clock import ClockSpanError, format_times_of_day
from node.proofs.excerpt_export import build_excerpt, in_pieces
from node.proofs.excerpt_plan import LIMIT_TEXTS
from node.proofs.excerpt_selection import ChosenSpan, ExcerptSelection, parse_span, split_spans
from node.sessions.export.coverage import format_spans
from node.sessions.export.file_names import export_name
from node.sessions.read_home import closed_session, open_for_reading
from node.text.value_parsers import LOCAL_ZONE, InvalidValueError
from node.wallet.passphrases import refuse_vault_passphrase
from node.web.accounts import Scope
from node.web.auth import OPERATOR, Form, may_be_remote, needs
from node.web.daemon_client import DaemonClientDep
from node.web.errors import forms_on
from node.web.forms.refusals import Refusal, field_error, invalid_field, refusals_of
from node.web.forms.state import RefusedForm, refused_form
from node.web.pages.i18n import translatable
from node.web.playback.excerpt_preview import ExcerptPreview, build_preview
from node.web.playback.recordings import Recordings, TileFeed
from node.web.playback.routes import LOGS_VIEWING, First, marked_spans, movie_response
from node.web.playback.timeline import HEIGHT, WIDTH
from node.web.playback.trail import TrailFilter
from node.web.proofs import bundle_warnings
from node.web.rendering import localizer_of, page
from node.web.request_log import add_log_details, logs
from node.web.session_pages.descriptions import titles_if_readable
from node.web.session_pages.exporting import auditor_file, auditor_passphrase, download, exhibit_file
from node.web.workstation_limit import SESSIONS_IN_PATH
from pipeline.proofs.fingerprint import fingerprint
from pipeline.stream import Stream

router: Final = APIRouter(dependencies=[SESSIONS_IN_PATH, *OPERATOR, needs(Scope.WATCH), needs(Scope.READ_PROOFS)])
_ADMISSION: Final = "admission"
"""Stands among the spans to include for everything from the first guest's admission on."""
_HINTS: Final = {
    "times_of_day": translatable("If you meant times of day, write “{times_of_day}”."),
    "withheld": translatable("That span would disclose {withheld}, which you leave out."),
}
"""The sentence that follows an error if it has this value, and it is not empty."""


def _preview_page(request: Request, sent: Mapping[str, str]) -> str:
    return f"/sessions/{quote(request.path_params['session'], safe='')}/excerpt?{urlencode(marked_spans(sent))}"


def _parse_spans(field: str, texts: Iterable[str]) -> tuple[ChosenSpan, ...]:
    spans = []
    for written in texts:
        try:
            spans.append(parse_span(written))
        except ClockSpanError as error:
            raise invalid_field(field, error) from None
        except InvalidValueError:
            complaint = translatable(
                "“{span}” is not a span of a second or more. Write start and end, as in 10:00-12:00."
            )
            raise field_error(field, complaint, span=written) from None
    return tuple(spans)


async def _preview(request: Request, session: str, fields: Mapping[str, str]) -> ExcerptPreview:
    """Return the preview for the spans in a form or an address. Raises CommandError, also if there is no span."""
    written = {name: split_spans(text) for name, text in marked_spans(fields).items()}
    selection = ExcerptSelection(
        _parse_spans("include", (text for text in written["include"] if text != _ADMISSION)),
        _parse_spans("withhold", written["withhold"]),
        from_admission=_ADMISSION in written["include"],
    )
    if not any(written.values()):
        raise field_error("include", translatable("Mark at least one span to include or to leave out."))
    recordings: Recordings = request.app.state.recordings

    def load() -> ExcerptPreview:
        watched = recordings.open(session)
        add_log_details(request, session=watched.session)
        if watched.excerpt is None or watched.excerpt.selection != selection:
            with open_for_reading(request.app.state.ask.home.records) as reader:
                manifest = closed_session(reader, watched.recording.opening.session).manifest
            assert manifest is not None
            watched = recordings.open(session)  # it may have ended only now
            watched.excerpt = build_preview(watched.recording, manifest, selection)
        return watched.excerpt

    async with request.app.state.previewing:  # two requests must not replace a recording's preview at once
        return await trio.to_thread.run_sync(load)


@router.get("/sessions/{session}/excerpt", dependencies=[LOGS_VIEWING])
async def show_excerpt(
    request: Request, ask: DaemonClientDep, session: str, first: First = None, *, details: bool = False
) -> Response:
    """Show what an excerpt will disclose, or else the form with the reason why its spans are refused."""
    marked = marked_spans(request.query_params)
    address = f"/sessions/{quote(session, safe='')}"
    try:
        preview = await _preview(request, session, marked)
    except UsageError as error:
        hints = [
            Refusal(text, values=error.error_values) for name, text in _HINTS.items() if error.error_values.get(name)
        ]
        refused = refused_form(request) or RefusedForm(f"{address}/excerpt", marked, (*refusals_of(error), *hints))
        return page(request, "excerpt.html", status=400, refused=refused, address=address, marked=marked, plan=None)
    values = await ask.run_in_thread(_page_values, request, preview, TrailFilter(details=details), first)
    return page(request, "excerpt.html", values, address=address, marked=marked)


def _page_values(
    home: Home, request: Request, preview: ExcerptPreview, wanted: TrailFilter, first: int | None
) -> dict[str, object]:
    opening = preview.recording.opening
    session = opening.session.hex()
    plan = preview.plan
    return {
        "named": titles_if_readable(request, [session]).get(session),
        "plan": plan,
        "digest": preview.digest,
        "disclosed": {stream.name: spans for stream, spans in plan.disclosed.items()},
        "withheld": {stream.name: spans for stream, spans in plan.withheld_by_stream.items()},
        "shortfalls": {stream.name: seconds for stream, seconds in plan.shortfalls.items()},
        "times_of_day": partial(format_times_of_day, origin=plan.origin, zone=plan.zone or LOCAL_ZONE),
        "period": preview.period,
        "size": (WIDTH, HEIGHT),
        "listed": preview.trail.page(localizer_of(request), wanted, first, 0),
        "wanted": wanted,
        "guest_numbers": preview.trail.guests,
        "warnings": bundle_warnings(home, session),
        "fingerprint": fingerprint(opening.identity),
        "limit_texts": LIMIT_TEXTS,
        "needs_code": may_be_remote(request),
    }


@router.get("/sessions/{session}/excerpt/video.mp4", dependencies=[LOGS_VIEWING])
async def excerpt_video(request: Request, session: str) -> Response:
    """Serve the disclosed picture and sound."""
    return movie_response(request, (await _preview(request, session, request.query_params)).movie)


@router.get("/sessions/{session}/excerpt/tiles", dependencies=[LOGS_VIEWING])
async def excerpt_tiles(
    request: Request, session: str, at: Annotated[int, Query(ge=0)] = 0, resume: First = None
) -> Response:
    """Serve the disclosed tiles. Without them, text that the auditor can read might look illegible."""
    preview = await _preview(request, session, request.query_params)
    batch = await trio.to_thread.run_sync(lambda: TileFeed(preview.movie).batch(at, resume))
    return Response(batch, media_type="application/octet-stream")


@router.post("/sessions/{session}/excerpt", dependencies=[logs("export excerpt"), forms_on(_preview_page, 409)])
async def export_excerpt(request: Request, ask: DaemonClientDep, session: str, sent: Form) -> Response:
    """Stream the auditor's file with the excerpt that was previewed."""
    preview = await _preview(request, session, sent)
    if sent["previewed"] != preview.digest:
        raise field_error(
            "previewed", translatable("Nothing was exported, because the preview was out of date. Check this one.")
        )
    if preview.plan.limits and not sent["accept_limits"]:
        raise field_error("accept_limits", translatable("Accept these limits to export the excerpt."))
    phrase = await auditor_passphrase(request, sent)
    async with request.app.state.exporting:
        excerpt = await ask.run_in_thread(_build, preview, phrase)
    add_log_details(request, disclosed=format_spans(preview.plan.disclosed[Stream.VIDEO]))
    parts = in_pieces(excerpt)
    stem = export_name(preview.recording.opening.started, localizer_of(request).gettext("Excerpt"))
    if not sent["exhibit"]:
        return download(request, auditor_file(stem, parts, len(excerpt)), Scope.WATCH)
    add_log_details(request, what="exhibit")
    session = preview.recording.opening.session.hex()
    file = await ask.run_in_thread(
        lambda home: exhibit_file(request, stem, prepare_bundle(home, session), preview.plan.content, parts)
    )
    return download(request, file, Scope.WATCH)


def _build(home: Home, preview: ExcerptPreview, phrase: bytes) -> memoryview:
    refuse_vault_passphrase(home, phrase)
    prepared = prepare_bundle(home, preview.recording.opening.session.hex())
    return build_excerpt(prepared, preview.recording, preview.plan, phrase=phrase, directory=home.path)
