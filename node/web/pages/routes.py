"""The routes of the pages."""

from collections.abc import Callable, Mapping
from typing import Any, Final

from fastapi import APIRouter, Depends, Request
from fastapi.responses import Response

from node.web.accounts import Scope
from node.web.auth import Form, needs, requires_totp
from node.web.daemon_client import DaemonClientDep
from node.web.errors import forms_on
from node.web.pages.access import router as access
from node.web.pages.backups import router as copying
from node.web.pages.jobs import router as jobs
from node.web.pages.keys import keys
from node.web.pages.keys import router as keeping
from node.web.pages.log import router as admin_log
from node.web.pages.names import router as naming
from node.web.pages.network import router as joining
from node.web.pages.overview import router as dashboard
from node.web.pages.policies import policies
from node.web.pages.policies import router as allowing
from node.web.pages.quit import router as quitting
from node.web.pages.remote import router as remote
from node.web.pages.updates import set_preference, updates
from node.web.payout_pages.earnings import earnings
from node.web.payout_pages.governance import governance, vote
from node.web.payout_pages.payout_requests import router as payout_requests
from node.web.payout_pages.payout_stages import router as payout_stages
from node.web.payout_pages.payouts import payouts
from node.web.payout_pages.payouts import router as paying
from node.web.rendering import page, see_other
from node.web.request_log import NOT_LOGGED, logs
from node.web.session_pages.chosen import router as chosen_sessions
from node.web.session_pages.deleting import router as deleting
from node.web.session_pages.excerpts import router as excerpts
from node.web.session_pages.exporting import router as exporting
from node.web.session_pages.search import router as searching
from node.web.session_pages.session import router as one_session
from node.web.session_pages.sessions import router as library
from node.web.session_pages.thumbnails import router as thumbnails
from node.web.settings.restart import find_pending_settings
from node.web.settings.routes import router as settings

router: Final = APIRouter(dependencies=[Depends(find_pending_settings)])
for _part in (dashboard, remote, jobs, deleting, exporting, naming, keeping, copying, paying, allowing, joining):
    router.include_router(_part)
for _part in (library, one_session, chosen_sessions, thumbnails, excerpts):
    router.include_router(_part)
router.include_router(access)
router.include_router(payout_requests)
router.include_router(payout_stages)
router.include_router(admin_log)
router.include_router(searching)
router.include_router(settings)
router.include_router(quitting)
PLAIN: Final = {
    "/governance": ("governance.html", governance),
    "/keys": ("keys.html", keys),
    "/updates": ("updates.html", updates),
    "/policies": ("policies.html", policies),
}
"""Pages that depend only on the data directory, and that every signed-in user may see."""
NETWORK_ONLY: Final = frozenset({"/earnings", "/payouts", "/governance"})


def _plain(template: str, read_values: Callable[..., Mapping[str, object]]) -> Callable[..., Any]:
    async def shown(request: Request, ask: DaemonClientDep) -> Response:
        if request.url.path in NETWORK_ONLY and not ask.home.network.exists():
            return page(request, "no_network.html")
        return page(request, template, await ask.run_in_thread(read_values))

    return shown


for _path, _made_of in PLAIN.items():
    router.add_api_route(_path, _plain(*_made_of), dependencies=[NOT_LOGGED])
for _path, _made_of in {"/earnings": ("earnings.html", earnings), "/payouts": ("payouts.html", payouts)}.items():
    router.add_api_route(_path, _plain(*_made_of), dependencies=[needs(Scope.READ_PROOFS), NOT_LOGGED])


@router.post("/governance", dependencies=[needs(Scope.OPERATE), logs("cast vote"), forms_on("/governance")])
async def cast_vote(ask: DaemonClientDep, sent: Form) -> Response:
    """Vote on a proposal."""
    await ask.run_in_thread(vote, sent["proposal"], sent["support"])
    return see_other("/governance")


@router.post(
    "/updates",
    dependencies=[
        needs(Scope.OPERATE),
        requires_totp,
        logs("control updates", "now", "pin", "unpin"),
        forms_on("/updates"),
    ],
)
async def control_updates(ask: DaemonClientDep, sent: Form) -> Response:
    """Install the latest release now, pin the running version, or unpin it."""
    await ask.run_in_thread(set_preference, sent["do"])
    return see_other("/updates")
