"""The review of a new reference fee, which needs no TRON node."""

from types import SimpleNamespace
from typing import cast

import pytest

from node.exits import UsageError
from node.network_spec.network_file import period_start
from node.network_spec.stages import REFERENCE_FEE_MAX, REFERENCE_FEE_MIN
from node.payouts.books.income import ignore_progress
from node.payouts.stages.stage_calls import UPGRADE, StageArguments
from node.payouts.stages.stage_plans import StagePlanner, StageTools
from tests.node.network_spec.networks import FIRST


async def planned_fee(fee: int) -> int:
    tools = cast(StageTools, SimpleNamespace(payrolls=None))
    planner = StagePlanner(FIRST, 6, period_start(FIRST, 5), tools, ignore_progress)
    async with planner.plan(StageArguments(change=UPGRADE, reference_fee=fee)) as plan:
        return (await plan.make()).reference_fee


@pytest.mark.parametrize(("limit", "step"), [(REFERENCE_FEE_MIN, -1), (REFERENCE_FEE_MAX, 1)])
async def test_reference_fee_beyond_its_limit_is_refused_with_the_range(limit: int, step: int) -> None:
    assert await planned_fee(limit) == limit
    with pytest.raises(UsageError, match="out of range: give one from 1 to 10 USDT"):
        await planned_fee(limit + step)
