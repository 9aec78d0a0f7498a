"""The network as this node sees it: its peers, its place in the chain, and what its own work counts."""

from typing import Any, Final

from fastapi import APIRouter, Request
from fastapi.responses import Response

from node.config import Home
from node.control.client import ask
from node.exits import CommandError, UsageError
from node.network_spec.membership import carrier_of, keep, loaded
from node.network_spec.network_file import write_file
from node.web.accounts import Scope
from node.web.auth import Form, needs
from node.web.daemon_client import Asked
from node.web.rendering import anew

router: Final = APIRouter()


def network(home: Home) -> dict[str, Any]:
    """What `status` and `explain` say of it; blocking."""
    status = ask(home.path, "status")
    try:
        work: dict[str, Any] | None = ask(home.path, "explain")
    except CommandError:  # a network without a chain
        work = None
    return {"facts": status, "work": work, "devices": ask(home.path, "devices")["devices"]}


def join(home: Home, data: bytes, replicas_gb: int) -> str:
    """Join the network of a file for good, and offer its nodes room; its name. Blocking; raises Usage, Unavailable."""
    signed, terms = loaded(data, "this")
    carrier_of(home, terms)
    if not home.network.exists():
        home.choose({"replicas_gb": replicas_gb})
    keep(home, write_file(signed, [f"network {terms.genesis.name}"]), first=True)
    return terms.genesis.name


@router.post("/join", dependencies=[needs(Scope.OPERATE)])
async def begin(request: Request, ask: Asked, sent: Form) -> Response:
    """The first page's way into a network; the node begins then."""
    if not sent["gb"].isdecimal() or len(sent["gb"]) > 6:
        raise UsageError("name a number of gigabytes")
    name = await ask.gathered(join, sent["network"].encode("latin-1"), int(sent["gb"]))
    return anew(request, "/", joined=name)
