"""Proof downloads, and links that give an auditor without an account access to one proof."""

from collections.abc import Iterable
from functools import partial
from typing import Final

from fastapi import APIRouter, Request
from fastapi.responses import HTMLResponse, Response

from node.config import Home
from node.exits import CheckFailedError
from node.sessions.deletions.queries import DELETIONS
from node.sessions.local import LocalSessions
from node.sessions.onchain.verdict import anchors_of
from node.sessions.proof_bundle import bundle, bundle_size, check_records, intact_chunk
from node.sessions.proof_page import fits_in_page, page_with, stream_page_with, zip_with_page
from node.sessions.read_home import closed_session, open_for_reading, resolve_session
from node.sessions.repair_client import repair_session
from node.web.accounts import Scope
from node.web.auth import accounts, needs
from node.web.daemon_client import DaemonClientDep
from node.web.process import web_urls
from node.web.rendering import page, see_other
from node.web.request_log import add_log_details
from pipeline.proofs.archive import ANCHORS, DELETION, HANDOVER, TIMESTAMPS

router: Final = APIRouter(include_in_schema=False)


def build_bundle(home: Home, session: str, *, with_chunks: bool) -> tuple[str, Iterable[bytes]]:
    """Return the file name and the parts of a closed session's proof bundle. Blocks; raises CommandError."""
    name, _, parts = _prepare_bundle(home, session, None, with_chunks=with_chunks)
    return name, parts


def playable_download(home: Home, session: str, handover: bytes) -> tuple[str, str, Iterable[bytes]]:
    """Return the file name, media type and parts of the page that plays a session. Blocks; raises CommandError.

    If the bundle is too large to embed, the download is a ZIP file with the page and the bundle.
    """
    name, length, parts = _prepare_bundle(home, session, handover, with_chunks=True)
    if fits_in_page(length):
        return f"{name}.html", "text/html", stream_page_with(parts)
    return f"{name}.zip", "application/zip", zip_with_page(name, parts)


def _prepare_bundle(
    home: Home, session: str, handover: bytes | None, *, with_chunks: bool
) -> tuple[str, int, Iterable[bytes]]:
    """Check a session, and return the name, size and parts of its bundle."""
    local = LocalSessions.of(home)
    with open_for_reading(local.records) as reader:
        kept = closed_session(reader, resolve_session(reader, session))
        anchors, _ = anchors_of(local, kept.opening.session, reader)
        deletion = reader.get(DELETIONS, (kept.opening.session,))
    if with_chunks and deletion is not None:
        raise CheckFailedError("the chunks of this session were deleted: request its proof without chunks")
    optional = {
        ANCHORS: anchors,
        DELETION: deletion,
        HANDOVER: handover,
        TIMESTAMPS: local.timestamps.load(kept).encoded,
    }
    added = {name: data for name, data in optional.items() if data is not None}
    check_records(local, kept, anchors, deletion)
    files = local.open_chunks()
    repair = partial(repair_session, local, kept.opening.session)
    for chunk in kept.chunks if with_chunks else ():  # a response that has started cannot report an error
        intact_chunk(files, chunk, repair)
    parts = bundle(kept, added, files if with_chunks else None, repair)
    length = bundle_size(kept, added, with_chunks=with_chunks)
    return f"lucid-{kept.opening.session.hex()[:16]}", length, parts if with_chunks else list(parts)


def _closed_session_id(home: Home, wanted: str) -> str:
    with open_for_reading(home.records) as reader:
        return closed_session(reader, resolve_session(reader, wanted)).opening.session.hex()


@router.post("/sessions/{wanted}/link", dependencies=[needs(Scope.OPERATE), needs(Scope.READ_PROOFS)])
async def create_proof_link(request: Request, ask: DaemonClientDep, wanted: str) -> Response:
    """Create a link to a session's proof and show it once."""
    session = await ask.run_in_thread(_closed_session_id, wanted)
    secret = accounts(request).link_proof(session)
    *_, place = await ask.run_in_thread(web_urls, str(request.base_url))
    return page(request, "proof_link.html", session=session, url=f"{place}proof/{secret}")


@router.post("/sessions/{wanted}/unlink", dependencies=[needs(Scope.OPERATE)])
async def revoke_proof_links(request: Request, ask: DaemonClientDep, wanted: str) -> Response:
    """Revoke all links to a session's proof."""
    session = await ask.run_in_thread(_closed_session_id, wanted)
    accounts(request).unlink_proof(session)
    return see_other(f"/sessions/{session}")


@router.get("/proof/{secret}")
async def show(request: Request, ask: DaemonClientDep, secret: str) -> Response:
    """Serve the self-verifying proof page that a link points to."""
    session = accounts(request).session_of_link(secret)
    add_log_details(request, session=session)
    request.app.state.pace.take(f"proof {session}")
    _, parts = await ask.run_in_thread(partial(build_bundle, with_chunks=False), session)
    # The page has its own policy, which allows its one script and no connections. Only a header can forbid framing.
    return HTMLResponse(page_with(parts), headers={"content-security-policy": "frame-ancestors 'none'"})
