"""A session's temporary addresses reach the budget of whichever tor it uses, and their circuits can be closed there."""

from types import SimpleNamespace
from unittest.mock import AsyncMock

import pytest
import trio

from node.control.server import ControlServer
from node.sharing.host.temporary_onions import TemporaryOnions
from node.sharing.links.link_onion import LinkApi
from node.testbed.doubles.loopback_tor import LoopbackOnions


@pytest.mark.parametrize("is_lent", [True, False])
async def test_address_is_temporary_and_its_circuits_are_closed(tmp_path, nursery, is_lent):
    network = LoopbackOnions()
    tor = network.tor()
    tor.close_circuits = AsyncMock()
    if is_lent:
        LinkApi(tor).register(control := ControlServer(tmp_path))
        await nursery.start(control.serve)
    own = None if is_lent else SimpleNamespace(start=AsyncMock(return_value=tor), connected=AsyncMock(), started=tor)
    onions = TemporaryOnions(tmp_path, own, 1)
    announce, hosts = trio.open_memory_channel(1)
    nursery.start_soon(onions.host, announce.send_nowait)
    await onions.close_circuits(await hosts.receive())
    ((onion, hosted),) = network.known.items()
    assert hosted.service.is_temporary
    tor.close_circuits.assert_awaited_once_with(onion)
