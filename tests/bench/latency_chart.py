"""Draws the manual's latency chart from the output of the link benchmark.

./lucid bench link --only share --rtt 300 --json > link.json
python -m tests.bench.latency_chart < link.json > docs/images/latency.svg
"""

import json
import sys
from html import escape
from typing import Final

WIDTH: Final = 720
BAR_LEFT: Final = 160
BAR_WIDTH: Final = 470
ROW_HEIGHT: Final = 34


def draw_chart(output: str) -> str:
    """Return an SVG of the median key latencies at the longest round trip, without releases, which are named by number.

    Raises ValueError if there are none.
    """
    results = [row for line in output.splitlines() if line.startswith("[{") for row in json.loads(line)]
    rows = [row for row in results if row.get("workload") == "scrolling" and not row["product"][0].isdigit()]
    if not rows or not all(row["keys_seen"] for row in rows):
        raise ValueError("key latencies are missing: give the output of `./lucid bench link --only share --json`")
    longest = max(rows, key=lambda row: row["added_ms"])
    bars = {row["product"].partition(" (")[0]: row["key_ms"] for row in rows if row["added_ms"] == longest["added_ms"]}
    bars["Round trip alone"] = longest["round_trip_ms"]
    size = f'width="{WIDTH}" height="{ROW_HEIGHT * (len(bars) + 1) + 16}"'
    parts = [
        f'<svg xmlns="http://www.w3.org/2000/svg" {size} font-family="sans-serif" font-size="14">',
        f'<rect {size} fill="white"/>',
        '<text x="12" y="24" font-weight="bold">Key to pixel in a browser over Tor, while scrolling (median)</text>',
    ]
    for number, (name, latency_ms) in enumerate(bars.items(), 1):
        top = ROW_HEIGHT * number + 8
        width = round(BAR_WIDTH * latency_ms / max(bars.values()))
        colour = "#2563eb" if name.startswith("Lucid") else "#9ca3af"
        parts += [
            f'<text x="12" y="{top + 17}">{escape(name)}</text>',
            f'<rect x="{BAR_LEFT}" y="{top}" width="{width}" height="24" fill="{colour}"/>',
            f'<text x="{BAR_LEFT + width + 8}" y="{top + 17}">{latency_ms:,} ms</text>',
        ]
    return "\n".join([*parts, "</svg>"])


if __name__ == "__main__":
    try:
        print(draw_chart(sys.stdin.read()))
    except ValueError as error:
        sys.exit(str(error))
