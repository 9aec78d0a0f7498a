"""Runs declared calls without a socket, and checks every result against its declared type."""

import json
from collections.abc import Awaitable, Callable, Mapping
from pathlib import Path
from typing import Any

from node.control.declaration import DaemonCall
from node.control.schema import mismatches
from node.control.server import ControlServer, Request
from node.web.call_catalog import CALLS


def assert_declared(name: str, result: object) -> None:
    """Fail unless a decoded result has exactly the fields and types that its call declares."""
    assert list(mismatches(CALLS[name].result, result, name, exact=True)) == []


def control_of(handlers: Any) -> ControlServer:
    """Return a control server, not listening, on which these handlers are registered."""
    control = ControlServer(Path())
    handlers.register(control)
    return control


async def _ignore(_progress: Mapping[str, Any]) -> None:
    pass


async def checked_call(
    control: ControlServer,
    call: str | DaemonCall[Any, Any],
    args: Mapping[str, Any] | None = None,
    fd: int | None = None,
    progress: Callable[[Mapping[str, Any]], Awaitable[None]] = _ignore,
) -> dict[str, Any]:
    """Run a call and return its result as a client would receive it."""
    name = call if isinstance(call, str) else call.name
    result: dict[str, Any] = json.loads(json.dumps(await control.calls[name](Request(args or {}, fd, progress))))
    assert_declared(name, result)
    return result
