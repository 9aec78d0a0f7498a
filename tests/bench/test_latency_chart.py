"""The latency chart shows what the link benchmark prints."""

import json
import re
from dataclasses import asdict

import pytest

from tests.bench.latency_chart import BAR_WIDTH, draw_chart
from tests.bench.link import Row
from tests.bench.novnc import NOVNC


def test_bars_are_to_scale_without_earlier_releases_or_shorter_round_trips():
    results = [(300, "Lucid (wasm)", 800), (300, "0.3.0 (wasm)", 900), (300, NOVNC.name, 1600), (0, NOVNC.name, 7)]
    rows = [asdict(Row(added, added + 20, name, None, 1, key, key, 20)) for added, name, key in results]
    chart = draw_chart(f"a heading\n{json.dumps(rows)}\n")
    assert [*map(int, re.findall(r'width="(\d+)" height="24"', chart))] == [BAR_WIDTH / 2, BAR_WIDTH, BAR_WIDTH / 5]
    for output in ("", json.dumps([rows[0] | {"keys_seen": 0}])):
        with pytest.raises(ValueError, match="missing"):
            draw_chart(output)
