"""Events of a node with more sessions than one poll reads."""

from collections.abc import Mapping
from functools import partial
from typing import Any

import pytest
import trio
import trio.testing

from node.exits import UnavailableError
from node.home.data_directory import Home
from node.upkeep.declaration import UpkeepOutcome
from node.upkeep.schedule import after_end, after_start
from node.upkeep.state import last_job_end, load_upkeep, save_upkeep
from node.web.events import PAGE, ChangeFeed
from tests.node.web.clients import STATUS
from tests.node.web.feeds import events

COUNT = 10 * PAGE + 7


class ManySessions:
    """A fake daemon client that records the number of rows in each response."""

    def __init__(self) -> None:
        self.rows = [{"session": f"{number:064x}", "state": "replicated"} for number in range(COUNT)]
        self.sizes = list[int]()
        self.fails_at = -1

    async def __call__(self, call: Any, args: Any = None) -> Mapping[str, Any]:
        if call.name != "sessions":
            return {**STATUS, "desks": []}
        limit, before = args.get("limit"), args.get("before")
        rows = self.rows[: None if before is None else int(before, 16)][-(limit or 0) :]
        self.sizes.append(len(rows))
        if len(self.sizes) == self.fails_at:
            raise UnavailableError("the daemon is stopping")
        return {"sessions": rows}


async def received(changes: ChangeFeed, last: str, seconds: float) -> tuple[dict[str, str], str]:
    """Watch for `seconds`. Return the last state received for each session, and the last event ID."""
    states, lines = dict[str, str](), list[str]()
    with trio.move_on_after(seconds):
        async for event in changes.stream(last, lambda: True):
            lines += event.splitlines()
    for line in lines:
        if line.startswith("id: "):
            last = line[4:]
        elif line.startswith('data: {"session"'):
            states[line.split('"')[3]] = line.split('"')[7]
    return states, last


@pytest.mark.parametrize("fails_at", [-1, 6])
async def test_initial_events_cover_all_sessions_page_by_page(
    autojump_clock: trio.testing.MockClock, fails_at: int
) -> None:
    daemon = ManySessions()
    daemon.fails_at = fails_at
    states, _ = await received(ChangeFeed(daemon), "", 5)
    assert states == {row["session"]: "replicated" for row in daemon.rows}
    assert max(daemon.sizes) == PAGE


async def test_poll_reads_two_pages_and_still_detects_oldest_session_change(
    autojump_clock: trio.testing.MockClock,
) -> None:
    daemon = ManySessions()
    changes = ChangeFeed(daemon)
    assert (await received(changes, "now", 0.5))[0] == {}
    assert sum(daemon.sizes) == 2 * PAGE
    last = (await events(changes, "", COUNT + 1))[-1][0]
    daemon.rows[0] = daemon.rows[0] | {"state": "deleted"}
    assert (await received(changes, last, 30))[0] == {daemon.rows[0]["session"]: "deleted"}


async def test_client_misses_nothing_when_the_change_buffer_overflows(
    autojump_clock: trio.testing.MockClock, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("node.web.events.CHANGES_KEPT", 2 * PAGE)
    daemon = ManySessions()
    changes = ChangeFeed(daemon)
    _, last = await received(changes, "", 5)
    daemon.rows = [row | {"state": "sealed"} for row in daemon.rows]
    await received(changes, "now", 30)
    assert len(changes._latest) == 2 * PAGE
    assert (await received(changes, last, 5))[0] == {row["session"]: "sealed" for row in daemon.rows}


async def test_end_of_a_job_of_upkeep_is_a_change_of_the_node(tmp_path) -> None:
    """An open Home page shows the verdict from before a backup until it hears of a change."""
    home, daemon = Home(tmp_path), ManySessions()
    daemon.rows = []
    changes = ChangeFeed(daemon, look_s=0.01, last_upkeep=partial(last_job_end, home))
    ((last, _, before),) = await events(changes, "", 1)
    state = load_upkeep(home)
    state["jobs"]["backup"] = after_end(after_start(None, 5), "", UpkeepOutcome(), 7)
    save_upkeep(home, state)
    ((_, kind, after),) = await events(changes, last, 1)
    assert (kind, before["last_upkeep"], after) == ("node", 0, before | {"last_upkeep": 7})
