"""A simulation leads to a testnet: its command creates the network, and real daemons repeat its faults and results."""

import json
import shlex
import sys
import tempfile
from collections.abc import Iterator
from pathlib import Path

import pytest
import trio

from node.network_spec.consensus_rules import params_of
from node.network_spec.membership import load
from tests.system.homes import typed

pytestmark = pytest.mark.system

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
latency_ms = 5
[[faults.crash]]
node = 2
at = "32s"
down_ms = "10s"
[[faults.freeze]]
node = 1
at = "87s"
for_ms = "2s"
"""


@pytest.fixture
def folder() -> Iterator[Path]:
    """A directory with a short path, because socket paths are limited to 107 bytes."""
    with tempfile.TemporaryDirectory(prefix="dn-") as name:
        yield Path(name)


@pytest.mark.long
async def test_simulation_and_devnet_agree_on_block_rate_and_finality(folder: Path) -> None:
    scenario, file, home = folder / "mine.toml", folder / "testnet.network", folder / "author"
    scenario.write_text(SCENARIO)
    done = await trio.run_process([sys.executable, "-m", "netsim", "run", scenario, "--json"], capture_stdout=True)
    simulated = json.loads(done.stdout)
    await typed(home, "init", "--insecure-plaintext-keys")
    await typed(home, *shlex.split(simulated["network_create"])[1:], "--no-join", "--out", str(file))

    words = ("--network", str(file), "--faults", str(scenario), "--transport", "loopback", "--dir", str(folder / "net"))
    real = await typed(home, "devnet", *words, seconds=600)

    print({name: (simulated[name], real[name]) for name in ("slots", "blocks", "filled", "finality_s")})
    assert params_of(load(folder / "net" / "devnet.network")[1].genesis) == params_of(load(file)[1].genesis)
    assert real["affected"] == {"nodes": 2, "events": {"crash": 1, "restart": 1, "freeze": 1, "thaw": 1}}
    assert simulated["affected"]["nodes"] == 2
    assert min(real["checkpoints_final"], simulated["checkpoints_final"]) >= 5
    assert real["filled"] == pytest.approx(simulated["filled"], abs=FILLED_TOLERANCE)
    assert real["finality_s"]["p50"] == pytest.approx(simulated["finality_s"]["p50"], abs=FINALITY_TOLERANCE_S)
