"""The ten-year check, scaled down: more sessions than an index log holds, an expired log, and a network that has
outgrown every placement rank.
"""

import pytest

from tests.decade.history import Size
from tests.decade.scenario import decade, typed

pytestmark = [pytest.mark.system, pytest.mark.long]


async def test_all_sessions_are_restored_from_key_export_and_network_file(tmp_path):
    size = Size(sessions=2700, chunks_each=1, nodes=80)
    async with decade(tmp_path, size, lambda _sentence: None) as restored:
        again = await typed(restored.home, "restore", "--all")
        assert (again["known"], again["chunks"], again["complete"]) == (size.sessions, 0, True)
