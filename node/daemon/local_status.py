"""The parts of the status that a daemon reports with or without a network."""

import os
from collections.abc import Iterable
from importlib.metadata import version
from typing import Final, Protocol

from consensus.ids import SessionId
from node.control.declaration import NoFields
from node.control.server import Request
from node.exits import ErrorId, UsageError
from node.health import check_exposure
from node.health.calls import LeakList, ServiceAddresses, TorSummary
from node.runtime.serving import ConnectionServer
from node.sessions.calls import SessionRows, SessionsArguments
from node.sessions.replicas.progress import SessionProgress
from node.tor.interface import Tor
from node.upkeep.supervisor import TaskSupervisor

RELEASE: Final = version("lucid-node")
"""Read at start-up, because an upgrade replaces the files under a running node."""


class ServiceEndpoint(Protocol):
    """The local address and onion address of a service."""

    address: str | None
    onion: str | None


async def list_leaks(_request: Request[NoFields]) -> LeakList:
    """Return the sockets of this process and its children that bypass tor."""
    findings = check_exposure.leaks(os.getpid())
    return {
        "findings": [{"code": finding.code, "mend": finding.message, "stops": finding.stops} for finding in findings]
    }


async def list_sessions(progress: SessionProgress, request: Request[SessionsArguments]) -> SessionRows:
    """Return all sessions, or the newest `limit` sessions that precede `before`."""
    before = request.args.get("before")
    limit = request.args.get("limit")
    if limit is not None and limit < 1:
        raise UsageError("the argument limit must be an integer of at least 1")
    try:
        session = None if before is None else SessionId(bytes.fromhex(before))
        return {"sessions": await progress.rows(session, limit)}
    except (KeyError, ValueError):
        raise UsageError(
            "no such session: set before to the ID of the last session you received", ErrorId.SESSION_NOT_FOUND
        ) from None


def service_addresses(served: ServiceEndpoint | None) -> ServiceAddresses | None:
    """Return the addresses of a service, or None if it is disabled."""
    return None if served is None else {"address": served.address, "onion": served.onion}


def count_failures(parts: TaskSupervisor, servers: Iterable[ConnectionServer]) -> dict[str, int]:
    """Count the unexpected errors since the process started, by component."""
    requests = sum(server.failures for server in servers)
    return {**parts.failures, **({"requests": requests} if requests else {})}


def tor_summary(tor: Tor | None, *, is_reachable: bool | None = None) -> TorSummary | None:
    """Return the state of the daemon's tor, or None if it has none. A standalone node accepts no members' dials."""
    if tor is None:
        return None
    now = tor.status()
    return {
        "state": now.state.value,
        "reason": now.reason,
        "progress": now.progress,
        "version": now.version,
        "onions": len(now.onions),
        "unrecommended": now.is_unrecommended,
        "reachable": is_reachable,
    }
