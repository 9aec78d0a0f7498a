"""The offer to restart the node, which every page shows to operators while config.toml has unapplied changes."""

from contextlib import suppress
from typing import Final

from fastapi import APIRouter, Request
from fastapi.responses import Response

from node.control.settings_calls import PENDING_SETTINGS, RESTART
from node.exits import CommandError
from node.home.settings import SETTINGS
from node.home.settings_file import settings_stamp
from node.web.accounts import Scope
from node.web.auth import OPERATOR, Authenticated
from node.web.daemon_client import DaemonClientDep
from node.web.errors import forms_on
from node.web.rendering import page
from node.web.request_log import logs

router: Final = APIRouter(prefix="/settings", dependencies=OPERATOR)
RELOAD_S: Final = 20
"""The delay after which a browser without JavaScript looks for the restarted node."""


async def find_pending_settings(request: Request, ask: DaemonClientDep, who: Authenticated) -> None:
    """Give the page the settings that wait for a restart. If none do, that holds until the file changes."""
    if request.method != "GET" or not who.csrf or Scope.OPERATE not in who.scopes or who.is_limited:
        return
    stamp = settings_stamp(ask.home)
    known, state = getattr(request.app.state, "applied_settings", (None, None))
    if known != stamp:
        state = None
        with suppress(CommandError):  # the page itself reports a missing daemon
            state = await ask(PENDING_SETTINGS)
            if not state["pending"] and not state["invalid"]:
                request.app.state.applied_settings = stamp, state
    request.state.unapplied = state


@router.post("/restart", dependencies=[logs("restart node"), forms_on("/settings/advanced")])
async def restart_node(request: Request, ask: DaemonClientDep) -> Response:
    """Restart the node with the settings in config.toml."""
    changed = (await ask(RESTART))["pending"]
    moved_to = ask.home.config().web_listen if SETTINGS["web_listen"].path in changed else None
    answer = page(request, "settings_restart.html", moved_to=moved_to)
    if moved_to is None:
        answer.headers["refresh"] = f"{RELOAD_S}; url=/settings"
    return answer
