"""The owner of a link learns of tor's outages."""

from types import SimpleNamespace
from unittest.mock import AsyncMock

import trio
from trio.testing import wait_all_tasks_blocked

from node.sharing.links.link_onion import RECOVERED, publish_link
from node.tor.interface import LatestStatus, TorState, TorStatus


async def test_each_outage_and_its_end_are_reported_once(tmp_path):
    status, lines, reachable = LatestStatus(TorStatus(TorState.UP)), [], trio.Event()
    tor = AsyncMock(status=lambda: status.now, changed=status.wait_for_change)
    own = SimpleNamespace(connected=AsyncMock(return_value=tor))
    async with trio.open_nursery() as nursery:
        nursery.start_soon(publish_link, tmp_path, own, bytes(32), 1, lines.append, reachable.set)
        await reachable.wait()
        lines.clear()
        for state in ("publishing", "up", "degraded", "up", "down", "connecting", "down", "publishing", "up"):
            status.set(TorStatus(TorState(state), "the cause"))
            await wait_all_tasks_blocked()
        nursery.cancel_scope.cancel()
    assert lines == ["Guests may be unable to connect: the cause. The recording continues.", RECOVERED] * 2
