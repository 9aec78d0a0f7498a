"""The network page: peers, chain state and this node's credited work."""

from typing import Any, Final

from fastapi import APIRouter, Request
from fastapi.responses import Response

from node.config import Home
from node.control.client import ask
from node.exits import CommandError, UsageError
from node.health.calls import STATUS
from node.network_spec.calls import EXPLAIN
from node.network_spec.membership import carrier_of, joined_network, parse_network_file, save_network_file
from node.network_spec.network_file import write_file
from node.network_spec.timeline import calendar_of
from node.sessions.calls import DEVICES
from node.web.accounts import Scope
from node.web.auth import Form, needs
from node.web.daemon_client import DaemonClientDep
from node.web.rendering import restart_page

router: Final = APIRouter()


def network(home: Home) -> dict[str, Any]:
    """Return the data of `status` and `explain`. Blocks."""
    status = ask(home.path, STATUS)
    try:
        work = ask(home.path, EXPLAIN)
    except CommandError:  # the network has no chain
        work = None
    terms = joined_network(home)
    return {
        "facts": status,
        "work": work,
        "devices": ask(home.path, DEVICES)["devices"],
        "epoch_start": None if terms is None else calendar_of(terms).starts,
    }


def join(home: Home, data: bytes, replicas_gb: int) -> str:
    """Join the network of a network file permanently, offer disk space for replicas, and return the network's name.

    Blocks; raises UsageError or UnavailableError.
    """
    signed, terms = parse_network_file(data, "this")
    carrier_of(home, terms)
    if not home.network.exists():
        home.write_settings({"replicas_gb": replicas_gb})
    save_network_file(home, write_file(signed, [f"network {terms.genesis.name}"]), first=True)
    return terms.genesis.name


@router.post("/join", dependencies=[needs(Scope.OPERATE)])
async def join_from_form(request: Request, ask: DaemonClientDep, sent: Form) -> Response:
    """Join a network from the overview page. The node then starts."""
    if not sent["gb"].isdecimal() or len(sent["gb"]) > 6:
        raise UsageError("enter the disk space as a whole number of gigabytes")
    name = await ask.run_in_thread(join, sent["network"].encode("latin-1"), int(sent["gb"]))
    return restart_page(request, "/", joined=name)
