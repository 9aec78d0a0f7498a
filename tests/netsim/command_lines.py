"""Arguments and a scenario file for short runs of the simulator's command line."""

from pathlib import Path

from netsim.results.batch import MACHINE

ROOT = Path(__file__).parent.parent.parent
QUICK = [
    "--nodes",
    "8",
    "--minutes",
    "14",
    "--option",
    "join_s=10",
    "--option",
    "messages=10",
    "--option",
    "look_ups=60",
]
SHORT_EPOCHS = ["--minutes", "60", "--option", "hour_slots=3", "--option", "report_slots=6"]
"""Ten epochs of three slots, for a consensus scenario."""
REWARDS = """
base = "poot-collude"
nodes = 4
minutes = 100
[options]
hour_slots = 3
era_hours = 3
report_slots = 6
colluders = 2
"""
"""The shortest scenario that takes a behaviour."""
CUT_OFF = """
nodes = 8
minutes = 14
[options]
join_s = 10
messages = 10
look_ups = 0
[[faults.freeze]]
node = 2
at = 100_000
for_ms = 5_000
[[faults.cut]]
name = "forever"
at = 120_000
sources = [0, 1, 2, 3]
targets = [4, 5, 6, 7]
[[faults.crash]]
node = 6
at = 60_000
down_ms = 20_000
"""


def without_host_metrics(numbers):
    """Strip the metrics that depend on the host."""
    if isinstance(numbers, dict):
        left = {
            key: without_host_metrics(value)
            for key, value in numbers.items()
            if key not in {*MACHINE, "command", "load"}
        }
        return {key: value for key, value in left.items() if not key.startswith("load.")}
    return [without_host_metrics(one) for one in numbers] if isinstance(numbers, list | tuple) else numbers
