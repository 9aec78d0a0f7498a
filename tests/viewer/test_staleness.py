"""An old picture is marked however slowly it fell behind, and a slower circuit or clock is not."""

import pytest

from tests.viewer.scripts import run

pytestmark = pytest.mark.component

WATCH = """
globalThis.document = {{ body: {{ dataset: {{}} }} }}
for (let time = 0; time <= {minutes} * 60000; time += 500) {{
  performance.now = () => 70000 + time + ({lag})
  viewer.noteFrame(time / 500, time)
}}
console.log(viewer.isStale())
"""


@pytest.mark.parametrize(
    ("lag", "minutes", "is_stale"),
    [("time * 0.05", 2, True), ("time && 4000", 1, False), ("time * 0.0005", 600, False)],
)
def test_lag(lag, minutes, is_stale):
    assert run("video/staleness.ts", WATCH.format(lag=lag, minutes=minutes)) == is_stale
