"""The ports and addresses of a devnet's nodes: libp2p, JSON-RPC, the web UI and metrics."""

import socket
from collections.abc import Iterator, Mapping, Sequence
from contextlib import suppress
from pathlib import Path
from random import SystemRandom
from typing import Any, Final

from node.exits import UnavailableError, UsageError
from node.health.calls import DaemonStatus
from node.home.data_directory import Home
from node.web.accounts import Accounts, Scope
from pipeline import durable

FOUNDER_PORTS: Final = range(10_100, 11_000)
"""The ports for the founder. They are below the ephemeral range, so no outgoing connection takes one first."""
SERVICE_PORTS: Final = range(8_600, 9_000)
TOKEN_NAME: Final = "devnet-metrics"  # noqa: S105 - the name, not the secret


def free_port(ports: Sequence[int] = FOUNDER_PORTS) -> int:
    """Return a free port for a node with a fixed address. Raises UnavailableError if there is none."""
    for port in SystemRandom().sample(ports, len(ports)):
        with suppress(OSError), socket.socket() as probe:
            probe.bind(("127.0.0.1", port))
            return port
    raise UnavailableError(f"ports {ports[0]} to {ports[-1]} are all in use: stop some other servers")


def enable_services(homes: Sequence[Home]) -> None:
    """Give each node its own ports for JSON-RPC and the web UI. A node that has such an address keeps it."""
    settings = [(home, key, getattr(home.config(), key)) for home in homes for key in ("rpc", "web_listen")]
    taken = {address for _, _, address in settings}
    for home, key, address in settings:
        if not address:
            chosen = f"127.0.0.1:{free_port([port for port in SERVICE_PORTS if f'127.0.0.1:{port}' not in taken])}"
            taken.add(chosen)
            home.write_settings({key: chosen})


def open_services(home: Home, status: DaemonStatus) -> dict[str, Any]:
    """Return a running node's addresses as JSON fields, with a new sign-in link if it serves the web UI."""
    rpc, web = (served["address"] if served else None for served in (status["rpc"], status["web"]))
    addresses = {"libp2p_addresses": status.get("libp2p_addresses", []), "rpc": rpc and f"http://{rpc}", "web": web}
    if not web or web.startswith("unix:"):
        return addresses | dict.fromkeys(("web_link", "metrics", "metrics_token_file"))
    return addresses | {
        "web_link": f"{web}link/{Accounts(home.web).create_link('operator')}",
        "metrics": f"{web}api/v1/metrics",
        "metrics_token_file": str(_token_file(home)),
    }


def _token_file(home: Home) -> Path:
    """Return the file with a node's token for metrics. A valid token stays, so that Prometheus survives a restart."""
    accounts = Accounts(home.web)
    file = home.path.with_suffix(".token")
    if not file.exists() or accounts.program(file.read_text(encoding="utf-8", errors="replace").strip()) is None:
        with suppress(UsageError):  # it has none yet
            accounts.revoke(TOKEN_NAME)
        token = accounts.issue_token(TOKEN_NAME, frozenset({Scope.READ_SESSIONS}))
        durable.replace(file, f"{token}\n".encode(), 0o600)
    return file


def address_lines(addresses: Mapping[str, Any]) -> Iterator[str]:
    """Yield the lines that show the result of `open_services`."""
    yield from (f"  libp2p    {address}" for address in addresses["libp2p_addresses"])
    if addresses["rpc"]:
        yield f"  JSON-RPC  {addresses['rpc']}"
    if addresses["web_link"]:
        yield f"  web UI    {addresses['web_link']}"
        yield f"  metrics   {addresses['metrics']} with the token in {addresses['metrics_token_file']}"
