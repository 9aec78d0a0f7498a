"""Reads the web UI's change feed and its entries in the administrative log."""

import json
import re
from pathlib import Path
from typing import Any

import trio

from node.admin_log.search import LogQuery, search_log
from node.home.data_directory import Home
from node.web.events import ChangeFeed
from tests.system.waiting import PATIENCE_S


async def events(changes: ChangeFeed, last: str, count: int) -> list[tuple[str, str, Any]]:
    """Return the next `count` events after ID `last`, as (ID, kind, data)."""
    received = list[tuple[str, str, Any]]()
    told = changes.stream(last, lambda: True)
    with trio.fail_after(PATIENCE_S):
        while len(received) < count:
            if (event := re.fullmatch(r"id: (.+)\nevent: (.+)\ndata: (.+)\n\n", await anext(told))) is not None:
                received.append((event[1], event[2], json.loads(event[3])))
    await told.aclose()  # type: ignore[attr-defined]
    return received


def logged(path: Path) -> list[tuple[str, str, str, dict[str, str]]]:
    entries = search_log(Home(path).admin_log, LogQuery(), None)["entries"][::-1]
    return [(entry["actor"], entry["action"], entry["outcome"], entry["details"]) for entry in entries]
