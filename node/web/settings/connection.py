"""The page of the online check: whom it will contact, its progress, and its report."""

import threading
from typing import Final

import trio
from fastapi import APIRouter, Request
from fastapi.responses import Response

from node.exits import NotFoundError
from node.health.online.check import OnlineObserver, OnlinePlan, check_online, has_loopback, plan_online_check
from node.health.online.report import CheckStep, OnlineResult, report_of
from node.home.data_directory import Home
from node.web.auth import OPERATOR, Form
from node.web.daemon_client import DaemonClientDep
from node.web.errors import forms_on
from node.web.rendering import download_headers, page, see_other
from node.web.request_log import NOT_LOGGED, logs

PAGE: Final = "/settings/connection"
RELOAD_S: Final = 2
router: Final = APIRouter(prefix=PAGE, dependencies=[*OPERATOR, forms_on(PAGE)])


class CheckRun(OnlineObserver):
    """A check that runs in a thread of the web process, which keeps the latest one in memory."""

    def __init__(self, home: Home, plan: OnlinePlan) -> None:
        self.plan = plan
        self.step = CheckStep.RECORDING
        self.result = OnlineResult(plan.config, plan.is_private_network)
        self.is_complete = False
        self.thread = threading.Thread(target=self._run, args=(home,), daemon=True)
        self.thread.start()

    def _run(self, home: Home) -> None:
        trio.run(check_online, home, self.plan, self)
        self.is_complete = True

    def on_progress(self, step: CheckStep, detail: str = "") -> None:
        """Remember the running step."""
        del detail
        self.step = step

    def on_result(self, result: OnlineResult) -> None:
        """Remember the steps that have ended."""
        self.result = result


def _contacts(plan: OnlinePlan) -> str:
    """Summarise what the page announces, so that a form from before a change of the settings starts nothing."""
    route = (plan.is_private_network, plan.config.tor_mode, bool(plan.config.tor_bridges), bool(plan.config.tor_proxy))
    return " ".join([*map(str, route), *(service.host for service in plan.services)])


@router.get("", dependencies=[NOT_LOGGED])
async def show_check(request: Request, ask: DaemonClientDep, changed: bool = False) -> Response:
    """Show the latest check and the form for another. While one runs, the page reloads."""
    run: CheckRun | None = request.app.state.online_check
    if run is not None and run.thread.is_alive():
        answer = page(request, "settings_connection.html", run=run, is_running=True)
        answer.headers["refresh"] = str(RELOAD_S)
        return answer
    plan = await ask.run_in_thread(plan_online_check)
    values = {"run": run, "is_running": False, "plan": plan, "contacts": _contacts(plan), "changed": changed}
    return page(request, "settings_connection.html", values, is_confined=not has_loopback())


@router.post("", dependencies=[logs("check online")])
async def start_check(request: Request, ask: DaemonClientDep, sent: Form) -> Response:
    """Start a check, unless one is running."""
    plan = await ask.run_in_thread(plan_online_check)
    if sent["contacts"] != _contacts(plan):
        return see_other(f"{PAGE}?changed=1")
    run: CheckRun | None = request.app.state.online_check
    if has_loopback() and (run is None or not run.thread.is_alive()):
        request.app.state.online_check = CheckRun(ask.home, plan)
    return see_other(PAGE)


@router.get("/report", dependencies=[NOT_LOGGED])
async def download_report(request: Request) -> Response:
    """Download the report of the latest check."""
    run: CheckRun | None = request.app.state.online_check
    if run is None or not run.is_complete:
        raise NotFoundError("there is no report: start a connection test, and wait until it has ended")
    headers = download_headers("lucid-check.json")
    return Response(report_of(run.result).encode(), media_type="application/json", headers=headers)
