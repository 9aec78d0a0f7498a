"""The CPU time that each process needs for its imports."""

import sys
from pathlib import Path
from typing import Final

from tests.__main__ import ROOT, environment
from tests.bench.measure import run, spread, table

_QUICKLY: Final = "from node.runtime.startup import permanent_imports\nwith permanent_imports(): "
_COMMAND: Final = "from node import cli; cli._lazy_parser().parse_args(['{}'])"
PROCESSES: Final = {
    "standalone daemon": _COMMAND.format("run"),
    "daemon in a network": _COMMAND.format("run") + f"\n{_QUICKLY}import node.daemon.wiring, node.libp2p.swarm",
    "chain worker": "import node.chain.worker",
    "TRON worker": "import node.tron.worker",
    "web process": "import node.web.__main__",
    "record": _COMMAND.format("record"),
}


def main(_folder: Path, rounds: int) -> None:
    """Print the CPU-seconds without the interpreter's clean-up, after a round that caches the bytecode."""
    rows = [["process", "CPU-seconds"]]
    for name, code in PROCESSES.items():
        command = [sys.executable, "-c", f"{code}\nimport os; os._exit(0)"]
        times = [run(command, cwd=ROOT, environment=environment()).cpu for _ in range(rounds + 1)]
        rows.append([name, spread(times[1:])])
    table(rows)
