"""The latency chart shows what the link benchmark prints."""

import json
import re
from dataclasses import asdict

import pytest

from tests.bench.latency_chart import BAR_WIDTH, draw_chart
from tests.bench.link_share import Visit, summarise
from tests.bench.novnc import NOVNC


def test_bars_are_to_scale_without_releases_other_workloads_or_shorter_round_trips():
    results = [
        (300, "Lucid", "scrolling", 800),
        (300, "Lucid", "video", 850),
        (300, "0.5.0", "scrolling", 900),
        (300, NOVNC.name, "scrolling", 1600),
        (0, NOVNC.name, "scrolling", 7),
    ]
    rows = [
        asdict(summarise(name, workload, [Visit(None, None, 1, [key_ms] * 20, 10, 100)], 1, added_ms, added_ms + 20))
        for added_ms, name, workload, key_ms in results
    ]
    chart = draw_chart(f"a heading\n{json.dumps(rows)}\n")
    assert [*map(int, re.findall(r'width="(\d+)" height="24"', chart))] == [BAR_WIDTH / 2, BAR_WIDTH, BAR_WIDTH / 5]
    for output in ("", json.dumps([rows[0] | {"keys_seen": 0}])):
        with pytest.raises(ValueError, match="missing"):
            draw_chart(output)
