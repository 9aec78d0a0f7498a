"""The benchmarked engines all run the same protocol, so the benchmark compares only the engines."""

import pytest

from tests.bench.engines import ENGINES, RUMOURS, in_world


@pytest.mark.parametrize("nodes", [2, 15])
def test_engines_agree_and_every_rumour_reaches_every_node(nodes: int) -> None:
    played = [engine(nodes, 40_000) for engine in ENGINES.values()]
    assert len({one.events for one in played}) == 1
    assert [one.kept for one in played] == [played[0].kept] * len(played)
    assert {one.known() for one in played} == {RUMOURS * nodes}
    events, known = in_world(nodes, 40_000)
    assert known == RUMOURS * nodes
    assert events > played[0].events  # includes connection events
