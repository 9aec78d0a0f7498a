"""Funds of former accounts move to the current one, in full and once, even from an account that cannot pay the fee."""

from collections.abc import Mapping
from typing import Any

import pytest

from consensus.ids import Millis
from node.accounts.sweep_api import RESERVE_WEI, SweepApi
from node.chain.execution.evm import Grant
from node.chain.execution.transactions import FEE_WEI
from node.chain.outbox import Outbox
from node.ethereum.secp256k1 import address_of
from node.runtime.log import EventLog
from node.testbed.doubles.memory_store import MemoryStore
from tests.node.chain.branches import ME, SPEC
from tests.node.chain.governance_hall import Hall, served
from tests.node.control.declared import checked_call, control_of

pytestmark = pytest.mark.component
RICH, POOR = b"\3" * 32, b"\4" * 32
LUCID = 10**18


async def test_sweep_moves_everything_except_the_reserve_for_closing_sessions() -> None:
    hall, store = Hall(), MemoryStore()
    hall.grant(Grant(address_of(RICH), 10**9))
    hall.earn(1, address_of(RICH), 5)
    hall.earn(2, address_of(POOR), 7)
    former, present = [_outbox(store, hall, secret) for secret in (RICH, POOR)], _outbox(store, hall, b"\1" * 32)
    boxes = {one.address: one for one in (*former, present)}
    collecting = SweepApi(hall, boxes, present, lambda: Millis(0))  # type: ignore[arg-type]

    async def sweep(**args: Any) -> Mapping[str, Any]:
        return await served(hall, [*boxes.values()], lambda: checked_call(control_of(collecting), "collect", args))

    looked = await sweep(look=True)
    assert [one["lucid"] for one in looked["accounts"]] == [str(5 * LUCID), str(7 * LUCID)]
    assert looked["block"] is None
    moved = await sweep()
    assert moved["accounts"] == looked["accounts"]
    assert [one["lucid"] for one in moved["left"]] == ["0", "0"]
    assert await hall.executor.lucid(hall.head, ME) == 12 * LUCID
    rich, poor = (int(one["wei"]) for one in moved["left"])
    assert RESERVE_WEI <= rich <= RESERVE_WEI + 21_000 * FEE_WEI
    assert poor < 200_000 * FEE_WEI, "what it was lent for the fee"
    again = await sweep()
    assert (again["block"], again["accounts"]) == (None, moved["left"])


def _outbox(store: MemoryStore, hall: Hall, secret: bytes) -> Outbox:
    return Outbox(store, hall, secret, SPEC.chain_id, EventLog(level="error"))
