"""The routes of the pages."""

from collections.abc import Callable, Mapping
from typing import Any, Final

from fastapi import APIRouter, Depends, Request
from fastapi.responses import Response

from node.web.accounts import Scope
from node.web.auth import needs
from node.web.daemon_client import DaemonClientDep
from node.web.pages import access, backups, jobs, keys, log, names, network, overview, policies, remote, updates
from node.web.pages import quit as quitting
from node.web.payout_pages import earnings, governance, payout_requests, payout_signers, payout_stages, payouts
from node.web.rendering import localizer_of, page
from node.web.request_log import NOT_LOGGED
from node.web.session_pages import (
    chosen,
    deleting,
    excerpts,
    exporting,
    importing,
    search,
    session,
    sessions,
    thumbnails,
)
from node.web.settings import routes as settings
from node.web.settings.restart import find_pending_settings

router: Final = APIRouter(dependencies=[Depends(find_pending_settings)])
for _part in (
    *(overview, remote, jobs, deleting, exporting, names, keys, backups, payouts, policies, network),
    *(sessions, session, chosen, thumbnails, excerpts, access, payout_requests, payout_stages, log, search),
    *(payout_signers, settings, importing, quitting),
):
    router.include_router(_part.router)
PLAIN: Final = {
    "/governance": ("governance.html", governance.governance),
    "/keys": ("keys.html", keys.keys),
    "/updates": ("updates.html", updates.updates),
    "/policies": ("policies.html", policies.policies),
}
"""Pages that depend only on the data directory, and that every signed-in user may see."""
NETWORK_ONLY: Final = frozenset({"/earnings", "/payouts", "/governance"})


def _plain(
    template: str, read_values: Callable[..., Mapping[str, object]], *, is_localised: bool = False
) -> Callable[..., Any]:
    async def shown(request: Request, ask: DaemonClientDep) -> Response:
        if request.url.path in NETWORK_ONLY and not ask.home.network.exists():
            return page(request, "no_network.html")
        words = [localizer_of(request)] if is_localised else []
        return page(request, template, await ask.run_in_thread(read_values, *words))

    return shown


for _path, _made_of in PLAIN.items():
    router.add_api_route(_path, _plain(*_made_of), dependencies=[NOT_LOGGED])
_READS_PROOFS: Final = [needs(Scope.READ_PROOFS), NOT_LOGGED]
router.add_api_route(
    "/earnings", _plain("earnings.html", earnings.earnings, is_localised=True), dependencies=_READS_PROOFS
)
router.add_api_route("/earnings/export.csv", earnings.download_earnings, dependencies=_READS_PROOFS)
router.add_api_route("/payouts", _plain("payouts.html", payouts.payouts), dependencies=_READS_PROOFS)
router.include_router(governance.router)
router.include_router(updates.router)
