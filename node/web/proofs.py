"""Proof downloads, and links that give an auditor without an account access to one proof."""

import json
from collections.abc import Iterable
from dataclasses import asdict
from functools import partial
from typing import Final

from fastapi import APIRouter, Request
from fastapi.responses import HTMLResponse, Response

from node.exits import CommandError
from node.home.data_directory import Home
from node.proofs.bundles import BundleWarnings, prepare_bundle
from node.sessions.export.proof_page import page_with
from node.sessions.read_home import closed_session, open_for_reading, resolve_session
from node.web.accounts import Scope, link_secret
from node.web.auth import accounts, needs
from node.web.daemon_client import DaemonClientDep
from node.web.process import web_urls
from node.web.rendering import page, see_other
from node.web.request_log import add_log_details, logs
from node.web.workstation_limit import SESSIONS_IN_PATH

router: Final = APIRouter(include_in_schema=False)
_ITEMS_IN_HEADER: Final = 3
"""The number of items of each list of warnings in a response header, whose size clients and proxies limit."""


def build_bundle(home: Home, session: str, *, with_chunks: bool) -> tuple[str, Iterable[bytes], BundleWarnings]:
    """Return the file name, parts and warnings of a closed session's proof bundle. Blocks; raises CommandError."""
    prepared = prepare_bundle(home, session, with_chunks=with_chunks)
    prepared.check_chunks()  # a response that has started cannot report an error
    parts = prepared.parts() if with_chunks else list(prepared.parts())
    return f"lucid-{prepared.session.hex()[:16]}", parts, prepared.warnings


def warning_headers(warnings: BundleWarnings) -> dict[str, str]:
    """Return the response header that carries a bundle's warnings, if it has any."""
    given = {
        name: value[:_ITEMS_IN_HEADER] if isinstance(value, tuple) else value
        for name, value in asdict(warnings).items()
        if value
    }
    return {"lucid-warnings": json.dumps(given)} if given else {}


def bundle_warnings(home: Home, session: str) -> BundleWarnings | None:
    """Return the warnings about a session's bundle, or None if its download fails, with the reason. Blocks."""
    try:
        return prepare_bundle(home, session).warnings
    except CommandError:
        return None


def _closed_session_id(home: Home, wanted: str) -> str:
    with open_for_reading(home.records) as reader:
        return closed_session(reader, resolve_session(reader, wanted)).opening.session.hex()


@router.post(
    "/sessions/{wanted}/link",
    dependencies=[SESSIONS_IN_PATH, needs(Scope.OPERATE), needs(Scope.READ_PROOFS), logs("create proof link")],
)
async def create_proof_link(request: Request, ask: DaemonClientDep, wanted: str) -> Response:
    """Create a link to a session's proof and show it once."""
    session = await ask.run_in_thread(_closed_session_id, wanted)
    warnings = await ask.run_in_thread(bundle_warnings, session)
    secret = accounts(request).link_proof(session)
    *_, base_url = await ask.run_in_thread(web_urls, str(request.base_url))
    return page(request, "proof_link.html", session=session, url=f"{base_url}proof/{secret}", warnings=warnings)


@router.post(
    "/sessions/{wanted}/unlink", dependencies=[SESSIONS_IN_PATH, needs(Scope.OPERATE), logs("revoke proof links")]
)
async def revoke_proof_links(request: Request, ask: DaemonClientDep, wanted: str) -> Response:
    """Revoke all links to a session's proof."""
    session = await ask.run_in_thread(_closed_session_id, wanted)
    accounts(request).unlink_proof(session)
    return see_other(f"/sessions/{session}/export")


@router.get(
    "/proof/{secret}",
    dependencies=[logs("open proof link", once_per=lambda sent: link_secret(sent.path_params["secret"]))],
)
async def show(request: Request, ask: DaemonClientDep, secret: str) -> Response:
    """Serve the self-verifying proof page that a link points to."""
    session = accounts(request).session_of_link(secret)
    add_log_details(request, session=session)
    request.app.state.pace.take(f"proof {session}")
    _, parts, _ = await ask.run_in_thread(partial(build_bundle, with_chunks=False), session)
    # The page has its own policy, which allows its one script and no connections. Only a header can forbid framing.
    return HTMLResponse(page_with(parts), headers={"content-security-policy": "frame-ancestors 'none'"})
