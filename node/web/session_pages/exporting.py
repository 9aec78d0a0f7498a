"""The page that offers sessions for an auditor or as videos. Several sessions come in one ZIP file."""

from collections.abc import Iterable, Mapping
from functools import partial
from pathlib import PurePosixPath
from typing import Final, NamedTuple

from fastapi import APIRouter, Request
from fastapi.responses import Response

from consensus.ids import SessionId
from node.control.client import ask as ask_daemon
from node.exits import UsageError
from node.files.zip_stream import SizedParts
from node.home.data_directory import Home
from node.proofs.bundles import PreparedBundle, prepare_bundle
from node.proofs.excerpt_export import build_excerpt, in_pieces
from node.proofs.excerpt_plan import LIMIT_TEXTS, plan_excerpt
from node.proofs.excerpt_selection import ExcerptSelection
from node.proofs.exhibits import prepare_exhibit, stream_exhibit
from node.proofs.export import required_selection
from node.proofs.free_text import free_text_in
from node.sessions.calls import BOOKMARKS, SessionArguments
from node.sessions.deletions.queries import DELETIONS
from node.sessions.export.file_names import export_name
from node.sessions.export.proof_bundle import deletion_in_proof
from node.sessions.export.proof_page import fits_in_page, stream_page_with, zip_with_page
from node.sessions.keys.key_calls import HAND_OVER, HandOverArguments
from node.sessions.local import LocalSessions
from node.sessions.read_home import open_for_reading, records_of
from node.wallet.passphrases import refuse_vault_passphrase, validate_new_passphrase
from node.web.accounts import Scope
from node.web.auth import (
    Form,
    accounts,
    check_totp_if_remote,
    may_be_remote,
    needs,
    requires_login,
    still_has_scope,
)
from node.web.daemon_client import DaemonClientDep
from node.web.errors import forms_on
from node.web.pages.overview import HomeWithDefaults
from node.web.playback.recordings import Recordings, session_secret
from node.web.playback.routes import stream_while_allowed, video
from node.web.proofs import bundle_warnings
from node.web.rendering import download_headers, localizer_of, page
from node.web.request_log import NOT_LOGGED, add_log_details, logs
from node.web.session_pages.batch_download import download_batch
from node.web.session_pages.chosen import Chosen, ChosenSessions, action_page
from node.web.session_pages.descriptions import SessionTitle
from node.web.streaming import StreamedBody
from node.web.workstation_limit import SESSIONS_IN_PATH
from pipeline.excerpts.content import Excerpt
from pipeline.proofs.fingerprint import fingerprint
from pipeline.proofs.remarks import Remarks

router: Final = APIRouter(
    dependencies=[SESSIONS_IN_PATH, needs(Scope.READ_PROOFS), forms_on(action_page("export"), 409)]
)
_MEDIA_TYPES: Final = {".html": "text/html", ".zip": "application/zip", ".mp4": "video/mp4"}


class _File(NamedTuple):
    name: str
    parts: Iterable[bytes]


@router.get("/sessions/{wanted}/export", dependencies=[NOT_LOGGED])
async def show_exports(request: Request, ask: DaemonClientDep, chosen: Chosen) -> Response:
    """Show the ways to export."""
    values = await ask.run_in_thread(_page_values, chosen)
    links = accounts(request).proof_links(chosen.ids[0])
    return page(request, "export.html", values, links=links, needs_code=may_be_remote(request))


def _page_values(home: Home, chosen: ChosenSessions) -> dict[str, object]:
    here = [title for title in chosen.titles if title.description.started is not None or not chosen.is_batch]
    with open_for_reading(home.records) as reader:
        records = [records_of(reader, SessionId(bytes.fromhex(title.session))) for title in here]
        free_text = [
            item.text
            for each in records
            if each.manifest is not None
            for item in free_text_in(
                each.opening, each.manifest, deletion_in_proof(each, reader.get(DELETIONS, (each.opening.session,)))
            )
        ]
    warned = [(title, bundle_warnings(home, title.session)) for title in here]
    tokens = LocalSessions.of(home).timestamps
    return {
        "chosen": chosen,
        "is_undated": any(
            warnings is not None and warnings.no_anchors is not None and tokens.load(each).encoded is None
            for each, (_, warnings) in zip(records, warned, strict=True)
        ),
        "requests_timestamps": HomeWithDefaults(home.path).config().timestamps == "on",
        "size": sum(chunk.size for each in records for chunk in each.chunks),
        "fingerprints": {fingerprint(each.opening.identity): each.opening.identity.hex() for each in records},
        "free_text": [*dict.fromkeys(free_text)],
        "warned": warned,
    }


@router.post(
    "/sessions/{wanted}/export",
    dependencies=[needs(Scope.OPERATE), needs(Scope.WATCH), requires_login, logs("export playable file")],
)
async def export_playable_file(request: Request, ask: DaemonClientDep, chosen: Chosen, sent: Form) -> Response:
    """Stream the auditor's file that plays the recording once its passphrase is entered, or else an exhibit."""
    phrase = (await auditor_passphrase(request, sent)).decode()
    if sent["exhibit"]:
        add_log_details(request, what="exhibit")
    build = partial(_exhibit_file, request) if sent["exhibit"] else _playable_file

    def playable(home: Home, title: SessionTitle) -> _File:
        if (selection := required_selection(home, title.session, _exhibit_version(request))) is not None:
            return _excerpt_file(home, request, title, phrase, selection)
        return build(home, title, phrase, bool(sent["remarks"]))

    if chosen.is_batch:
        await ask.run_in_thread(refuse_vault_passphrase, phrase.encode())
        return await download_batch(request, chosen, playable, Scope.WATCH, with_titles=bool(sent["remarks"]))
    async with request.app.state.exporting:
        file = await ask.run_in_thread(playable, chosen.titles[0])
    return download(request, file, Scope.WATCH)


async def auditor_passphrase(request: Request, sent: Mapping[str, str]) -> bytes:
    """Return a form's new passphrase, after checking its TOTP code and the rate of exports. Raises CommandError."""
    phrase = validate_new_passphrase(sent["passphrase"], sent["again"])
    await check_totp_if_remote(request)
    # An export refuses the vault's passphrase, which would otherwise allow guessing it quickly.
    request.app.state.attempts.take(f"export {request.state.visitor.name}")
    return phrase


def _playable_file(home: Home, title: SessionTitle, phrase: str, with_remarks: bool) -> _File:
    """Return the file that plays a whole session."""
    handover = _handover(home, title, phrase)
    prepared = prepare_bundle(home, title.session, with_chunks=True)
    prepared.check_chunks()  # a response that has started cannot report an error
    remarks = _remarks(home, title, session_secret(home, prepared.session)) if with_remarks else None
    stem = _stem(title, with_title=with_remarks)
    return auditor_file(stem, prepared.parts(handover), prepared.size(handover), remarks)


def _exhibit_file(request: Request, home: Home, title: SessionTitle, phrase: str, with_title: bool) -> _File:
    """Return the exhibit of a whole session."""
    handover = _handover(home, title, phrase)
    prepared = prepare_bundle(home, title.session, with_chunks=True)
    secret = session_secret(home, prepared.session)
    proof = SizedParts(prepared.parts(handover), prepared.size(handover))
    return exhibit_file(request, _stem(title, with_title=with_title), prepared, secret, proof)


def _excerpt_file(home: Home, request: Request, title: SessionTitle, phrase: str, selection: ExcerptSelection) -> _File:
    """Return the exhibit of a session that the chosen version can hold only as an excerpt."""
    refuse_vault_passphrase(home, phrase.encode())
    prepared = prepare_bundle(home, title.session)
    assert prepared.records.manifest is not None
    recording = request.app.state.recordings.open(title.session).recording
    plan = plan_excerpt(recording, prepared.records.manifest, selection)
    if plan.limits:
        raise UsageError(
            f"this format has limits for this session ({' '.join(LIMIT_TEXTS[limit] for limit in plan.limits)}): "
            "export it in the current format, which has the whole recording"
        )
    excerpt = build_excerpt(prepared, recording, plan, phrase=phrase.encode(), directory=home.path)
    stem = _stem(title, with_title=bool(request.state.fields["remarks"]))
    return exhibit_file(request, stem, prepared, plan.content, in_pieces(excerpt))


def _handover(home: Home, title: SessionTitle, phrase: str) -> bytes:
    signed = ask_daemon(home.path, HAND_OVER, HandOverArguments(session=title.session, passphrase=phrase))
    return bytes.fromhex(signed["handover"])


def exhibit_file(
    request: Request, stem: str, prepared: PreparedBundle, source: bytes | Excerpt, proof: SizedParts
) -> _File:
    """Return the ZIP file of the exhibit that a form asks for. Blocks, and raises the errors of `prepare_exhibit`."""
    kind = localizer_of(request).gettext("Exhibit")
    exhibit = prepare_exhibit(prepared, source, version=_exhibit_version(request))
    return _File(f"{stem} {kind}.zip", stream_exhibit(exhibit, proof))


def _exhibit_version(request: Request) -> int | None:
    """Return the version that a form chooses for its exhibit, or None for the default."""
    fields = request.state.fields
    return 1 if fields["exhibit"] and fields["old_exhibit"] else None


def auditor_file(stem: str, parts: Iterable[bytes], size: int, remarks: Remarks | None = None) -> _File:
    """Return the page with a bundle in it or, if the bundle is too large to embed, a ZIP file with both."""
    if fits_in_page(size):
        return _File(f"{stem}.html", stream_page_with(parts, remarks))
    return _File(f"{stem}.zip", SizedParts(zip_with_page(stem, SizedParts(parts, size), remarks), size))


@router.get("/sessions/{wanted}/export/proof", dependencies=[logs("export proof page")])
async def export_proof_page(request: Request, ask: DaemonClientDep, chosen: Chosen, remarks: str = "") -> Response:
    """Stream the auditor's file without the recording. Bookmarks are for those who may watch it."""
    with_remarks, may_watch = bool(remarks), Scope.WATCH in request.state.visitor.scopes

    def proof_page(home: Home, title: SessionTitle) -> _File:
        parts = [*prepare_bundle(home, title.session).parts()]
        included = _remarks(home, title, None, with_bookmarks=may_watch) if with_remarks else None
        return _File(f"{_stem(title, with_title=with_remarks)}.html", stream_page_with(parts, included))

    if chosen.is_batch:
        return await download_batch(request, chosen, proof_page, Scope.READ_PROOFS, with_titles=with_remarks)
    return download(request, await ask.run_in_thread(proof_page, chosen.titles[0]), Scope.READ_PROOFS)


@router.get("/sessions/{wanted}/video.mp4", dependencies=[needs(Scope.WATCH), logs("export")])
async def export_video(request: Request, chosen: Chosen) -> Response:
    """Stream the player's video as a download."""
    add_log_details(request, what="video")
    if not chosen.is_batch:
        answer = await video(request, chosen.ids[0])
        answer.headers.update(download_headers(f"{_stem(chosen.titles[0], with_title=True)}.mp4"))
        return answer
    recordings: Recordings = request.app.state.recordings

    def video_file(_home: Home, title: SessionTitle) -> _File:
        movie = recordings.open(title.session).movie()
        return _File(f"{_stem(title, with_title=True)}.mp4", SizedParts(movie.read(0, movie.size), movie.size))

    return await download_batch(request, chosen, video_file, Scope.WATCH, with_titles=True)


def _remarks(home: Home, title: SessionTitle, secret: bytes | None, *, with_bookmarks: bool = True) -> Remarks:
    marks = ask_daemon(home.path, BOOKMARKS, SessionArguments(session=title.session))["bookmarks"]
    bookmarks = tuple((mark["position"], mark["text"]) for mark in marks if with_bookmarks)
    return Remarks(SessionId(bytes.fromhex(title.session)), title.title, bookmarks, secret=secret)


def _stem(title: SessionTitle, *, with_title: bool) -> str:
    return export_name(title.description.started or 0, title.title if with_title else "")


def download(request: Request, file: _File, scope: Scope) -> Response:
    """Stream a file for as long as the client has a scope."""
    name, parts = file
    body = stream_while_allowed(iter(parts), lambda: still_has_scope(request, scope))
    return StreamedBody(body, media_type=_MEDIA_TYPES[PurePosixPath(name).suffix], headers=download_headers(name))
