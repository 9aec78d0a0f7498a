"""The rule for delayed input, with real programs: a stall changes nothing but the time, or input stops at Continue."""

import pytest

from tests.system.stalled_work import check

pytestmark = [pytest.mark.system, pytest.mark.long]


@pytest.mark.timeout(1200)
@pytest.mark.usefixtures("walls")
@pytest.mark.parametrize("seed", [1, 2, 3])
async def test_script_leaves_the_same_files_and_clipboards_with_and_without_stalls(seed, tmp_path):
    """Between them, the seeds have both sets of rights, an outage, and each way to Save As."""
    if failure := await check(seed, tmp_path):
        pytest.fail(failure)
