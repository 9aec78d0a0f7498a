"""The page that offers a session as a video, as a file for an auditor, and as a proof bundle."""

from typing import Final

from fastapi import APIRouter, Request
from fastapi.responses import Response, StreamingResponse

from node.exits import CommandError
from node.sessions.keys.key_calls import HAND_OVER, HandOverArguments
from node.wallet.passphrases import validate_new_passphrase
from node.web.accounts import Scope
from node.web.auth import Form, check_totp_if_remote, may_be_remote, needs, requires_login, still_has_scope
from node.web.daemon_client import DaemonClient, DaemonClientDep
from node.web.playback.routes import stream_while_allowed, video
from node.web.proofs import bundle_warnings, playable_download
from node.web.rendering import page
from node.web.request_log import NOT_LOGGED, add_log_details, logs
from node.web.session_pages.session import session_heading

router: Final = APIRouter(dependencies=[needs(Scope.READ_PROOFS)])


@router.get("/sessions/{wanted}/export", dependencies=[NOT_LOGGED])
async def show_exports(request: Request, ask: DaemonClientDep, wanted: str) -> Response:
    """Show the ways to export a session."""
    return await _render_exports(request, ask, wanted)


@router.post(
    "/sessions/{wanted}/export",
    dependencies=[needs(Scope.OPERATE), needs(Scope.WATCH), requires_login, logs("export playable file")],
)
async def export_playable_file(request: Request, ask: DaemonClientDep, wanted: str, sent: Form) -> Response:
    """Stream the auditor's file that plays the recording once its passphrase is entered."""
    session = (await ask.run_in_thread(session_heading, wanted))["session"]
    try:
        phrase = validate_new_passphrase(sent["passphrase"], sent["again"])
        await check_totp_if_remote(request)
        # The daemon refuses the vault's passphrase, which would otherwise allow guessing it quickly.
        request.app.state.attempts.take(f"export {request.state.visitor.name}")
        signed = await ask(HAND_OVER, HandOverArguments(session=session, passphrase=phrase.decode()))
        name, media_type, parts = await ask.run_in_thread(playable_download, session, bytes.fromhex(signed["handover"]))
    except CommandError as error:
        return await _render_exports(request, ask, session, str(error))
    body = stream_while_allowed(iter(parts), lambda: still_has_scope(request, Scope.WATCH))
    headers = {"content-disposition": f'attachment; filename="{name}"'}
    return StreamingResponse(body, media_type=media_type, headers=headers)


@router.get("/sessions/{wanted}/video.mp4", dependencies=[needs(Scope.WATCH), logs("export")])
async def export_video(request: Request, ask: DaemonClientDep, wanted: str) -> Response:
    """Stream the player's video as a download."""
    session = (await ask.run_in_thread(session_heading, wanted))["session"]
    add_log_details(request, session=session, what="video")
    answer = await video(request, session)
    answer.headers["content-disposition"] = f'attachment; filename="lucid-{session[:16]}.mp4"'
    return answer


async def _render_exports(request: Request, ask: DaemonClient, wanted: str, wrong: str = "") -> Response:
    heading = await ask.run_in_thread(session_heading, wanted)
    warnings = await ask.run_in_thread(bundle_warnings, heading["session"])
    context = {"wrong": wrong, "warnings": warnings, "needs_code": may_be_remote(request)}
    return page(request, "export.html", status=409 if wrong else 200, **heading, **context)
