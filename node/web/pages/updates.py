"""The updates page: the running release and the owner's update preferences."""

from typing import Final

from fastapi import APIRouter
from fastapi.responses import Response

from node.appliance.installed_versions import HISTORY_MAX, Versions
from node.exits import UsageError
from node.home.data_directory import Home
from node.updates.preferences import request_update, unpin_version
from node.updates.status import update_status
from node.web.accounts import Scope
from node.web.auth import Form, needs
from node.web.daemon_client import DaemonClientDep
from node.web.errors import forms_on
from node.web.owner_check import requires_owner
from node.web.rendering import see_other
from node.web.request_log import logs

router: Final = APIRouter()


def updates(home: Home) -> dict[str, object]:
    """Return the data of `lucid-node update status`."""
    return {**update_status(home, Versions.ours()), "history_max": HISTORY_MAX}


def _set_preference(home: Home, what: str) -> None:
    """Store the owner's preference for the updater, which runs as root. Raises UsageError or UnavailableError."""
    running = Versions.ours().running
    if what not in {"now", "pin", "unpin"} or not running:
        raise UsageError("the field `do` must be one of now, pin, unpin, and automatic updates must be on")
    if what == "unpin":
        unpin_version(home.updates)
    else:
        request_update(home.updates, running if what == "pin" else None)


@router.post(
    "/updates",
    dependencies=[
        needs(Scope.OPERATE),
        requires_owner,
        logs("control updates", "now", "pin", "unpin"),
        forms_on("/updates"),
    ],
)
async def control_updates(ask: DaemonClientDep, sent: Form) -> Response:
    """Install the latest release now, pin the running version, or unpin it."""
    await ask.run_in_thread(_set_preference, sent["do"])
    return see_other("/updates")
