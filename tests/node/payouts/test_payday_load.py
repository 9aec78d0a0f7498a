"""A payday through a lite node and a provider that bans needs at most five requests per payment from each."""

from pathlib import Path

import pytest

from tests.bench.payday import measure

pytestmark = pytest.mark.component
PAYMENTS = 60


async def test_payday_completes_with_few_requests_despite_bans(tmp_path: Path) -> None:
    load = await measure(tmp_path, PAYMENTS, speed=5)
    assert load.paid == PAYMENTS
    assert all(sum(steps) <= 5 * PAYMENTS for steps in load.requests.values()), load
