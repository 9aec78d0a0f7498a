"""The page for alerts: their channels, a test alert, and the most recent alerts."""

from collections.abc import Mapping
from contextlib import ExitStack
from typing import Final

from fastapi import APIRouter, Request
from fastapi.responses import Response

from node.alerts import load_alerts
from node.alerts.channels import channels_of, send_test_alert
from node.exits import UsageError
from node.home.data_directory import Home, is_desktop_session
from node.transport.setup import open_exit_socks
from node.wallet.passphrases import public_node_id
from node.web.auth import OPERATOR, Authenticated, Form
from node.web.daemon_client import DaemonClientDep
from node.web.errors import forms_on
from node.web.rendering import page, see_other
from node.web.request_log import NOT_LOGGED, logs
from node.web.settings.sections import group_forms, save_section

router: Final = APIRouter(prefix="/settings/alerts", dependencies=[*OPERATOR, forms_on("/settings/alerts")])
TEMPLATE: Final = "settings_alerts.html"


def _page_values(home: Home) -> dict[str, object]:
    forms = group_forms(home, "/settings/alerts")
    config = home.config()
    has_channel = bool(config.alerts_file or config.alerts_webhook or (config.alerts_desktop and is_desktop_session()))
    return forms | {"has_channel": has_channel, "alerts": load_alerts(home)[::-1]}


def _send_test(home: Home) -> Mapping[str, Mapping[str, object]]:
    config = home.config()
    with ExitStack() as tor:  # a node without a network has no tor until it restarts with the new webhook
        channels = channels_of(config, lambda: tor.enter_context(open_exit_socks(home, config, lambda _progress: None)))
        outcomes = send_test_alert(channels, (public_node_id(home) or b"").hex(), on_desktop=config.alerts_desktop)
    if not outcomes:
        raise UsageError("no alert channel is configured, and no desktop shows alerts: save a file or a webhook first")
    return outcomes


@router.get("", dependencies=[NOT_LOGGED])
async def show_alerts(request: Request, ask: DaemonClientDep, saved: str = "") -> Response:
    """Show the channels and the recent alerts."""
    return page(request, TEMPLATE, await ask.run_in_thread(_page_values), saved=saved, outcomes={})


@router.post("", dependencies=[logs("change alert channels")])
async def change_alert_channels(request: Request, ask: DaemonClientDep, who: Authenticated, sent: Form) -> Response:
    """Save the channels."""
    sent["section"] = "alerts"
    await save_section(request, ask, who, sent)
    return see_other("/settings/alerts?saved=alerts")


@router.post("/test", dependencies=[logs("test alert channels")])
async def test_alert_channels(request: Request, ask: DaemonClientDep) -> Response:
    """Send a test alert to every channel, and show each outcome."""
    outcomes = await ask.run_in_thread(_send_test)
    status = 200 if all(outcome["taken"] for outcome in outcomes.values()) else 503
    return page(request, TEMPLATE, await ask.run_in_thread(_page_values), status=status, saved="", outcomes=outcomes)
