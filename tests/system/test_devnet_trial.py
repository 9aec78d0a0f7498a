"""A simulation leads to a testnet: its command creates the network, and real daemons repeat its faults and results."""

import json
import re
import shlex
import sys
from pathlib import Path

import pytest
import trio

from node.network_spec.consensus_rules import params_of
from node.network_spec.membership import load
from tests.system.homes import typed
from tests.system.manual import ROOT

pytestmark = [pytest.mark.system, pytest.mark.wall_clock]

SLOT_S = 5
FILLED_TOLERANCE = 0.1
"""The largest difference in the share of slots with a block."""
FINALITY_TOLERANCE_S = SLOT_S
"""The largest difference in the median time to finality."""
SCENARIO = f"""
base = "agree-steady"
nodes = 3
minutes = 2
[options]
slot_s = {SLOT_S}
hour_slots = 3
report_slots = 6
[[faults.crash]]
node = 2
at = "32s"
down_ms = "10s"
[[faults.freeze]]
node = 1
at = "87s"
for_ms = "2s"
"""
MANUAL = (ROOT / "docs/reference/simulator.md").read_text()
PARTITION = re.search(r"(?s)```toml\n(.*?)```", MANUAL.partition("# Go from a simulation to a testnet\n")[2])[1]
CUT_S = 90
RECONNECT_TOLERANCE_S = 60
"""The largest difference in the longest wait. A dial that began during the cut takes up to 45 s to fail."""


async def run_both(folder: Path, text: str):
    """Return the results of a scenario in the simulator, with the latency of loopback, and on a devnet."""
    scenario, file, home = folder / "mine.toml", folder / "testnet.network", folder / "author"
    scenario.write_text(text)
    command = [sys.executable, "-m", "netsim", "run", scenario, "--option", "latency_ms=5", "--json"]
    simulated = json.loads((await trio.run_process(command, capture_stdout=True)).stdout)
    await typed(home, "init", "--insecure-plaintext-keys")
    await typed(home, *shlex.split(simulated["network_create"])[1:], "--no-join", "--out", str(file))

    words = ("--network", str(file), "--faults", str(scenario), "--transport", "loopback", "--dir", str(folder / "net"))
    real = await typed(home, "devnet", *words, seconds=900)

    print(
        {
            name: (simulated[name], real[name])
            for name in ("slots", "blocks", "filled", "checkpoints_final", "finality_s")
        }
    )
    assert params_of(load(folder / "net" / "devnet.network")[1].genesis) == params_of(load(file)[1].genesis)
    assert real["late_s"] <= 2 * SLOT_S, "the machine is too busy for a comparison in real time"
    return simulated, real


@pytest.mark.long
@pytest.mark.timeout(1200)  # it runs for six minutes in real time
async def test_simulation_and_devnet_agree_on_a_partition(folder: Path) -> None:
    simulated, real = await run_both(folder, PARTITION)
    assert real["affected"] == {"nodes": 4, "events": {"cut": 4}}
    assert min(real["finality_s"]["max"], simulated["finality_s"]["max"]) > CUT_S, "neither half is a quorum"
    assert real["finality_s"]["max"] == pytest.approx(simulated["finality_s"]["max"], abs=RECONNECT_TOLERANCE_S)
    assert real["filled"] == pytest.approx(simulated["filled"], abs=FILLED_TOLERANCE)
    assert real["checkpoints_final"] == pytest.approx(simulated["checkpoints_final"], abs=1)
    assert [node["peers"] for node in real["nodes"]] == [3] * 4


@pytest.mark.long
async def test_simulation_and_devnet_agree_on_block_rate_and_finality(folder: Path) -> None:
    simulated, real = await run_both(folder, SCENARIO)
    assert real["affected"] == {"nodes": 2, "events": {"crash": 1, "restart": 1, "freeze": 1, "thaw": 1}}
    assert simulated["affected"]["nodes"] == 2
    assert min(real["checkpoints_final"], simulated["checkpoints_final"]) >= 5
    assert real["filled"] == pytest.approx(simulated["filled"], abs=FILLED_TOLERANCE)
    assert real["finality_s"]["p50"] == pytest.approx(simulated["finality_s"]["p50"], abs=FINALITY_TOLERANCE_S)
