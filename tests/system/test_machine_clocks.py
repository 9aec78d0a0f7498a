"""The imitated clocks, as a trio program sees them."""

import json
import subprocess
import sys
import time
from pathlib import Path

import pytest

from tests.system.machine_clocks import MachineClocks

pytestmark = pytest.mark.system

DAY_S = 86_400
READER = """
import sys, time, trio
async def main():
    for _ in sys.stdin:
        first = trio.current_time()
        print([time.time(), time.clock_gettime(time.CLOCK_BOOTTIME), first, trio.current_time()], flush=True)
trio.run(main)
"""


def test_trio_misses_a_suspension_that_the_other_clocks_count(tmp_path: Path) -> None:
    clocks = MachineClocks(tmp_path / "clocks")
    command = [*clocks.prefix, sys.executable, "-c", READER]
    with subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True) as program:

        def read_clocks():
            print(file=program.stdin, flush=True)
            return json.loads(program.stdout.readline())

        wall, boot, _, awake = read_clocks()
        with clocks.suspended([program.pid]):
            clocks.skip(8 * DAY_S)
            time.sleep(0.1)
        clocks.set_wrong_by(DAY_S)
        later_wall, later_boot, later_awake, _ = read_clocks()
    assert later_awake >= awake
    assert (later_boot - boot) - (later_awake - awake) >= 8 * DAY_S + 0.1
    assert round((later_wall - wall) / DAY_S) == 9
