"""The CPU time that each process needs for its imports, beside that of release 0.3.0."""

import subprocess
import sys
from pathlib import Path
from typing import Final

from tests.__main__ import ROOT, environment
from tests.bench.measure import run, spread, table

RELEASE: Final = "c0da4dcd"
_COMMAND: Final = "from node import cli; cli._lazy_parser().parse_args(['{}'])"
PROCESSES: Final = {
    "daemon": _COMMAND.format("run"),
    "chain worker": "import node.chain.worker",
    "TRON worker": "import node.tron.worker",
    "web process": "import node.web.__main__",
    "record": _COMMAND.format("record"),
}


def _cpu_seconds(code: str, checkout: Path) -> float:
    """Run code with the packages of a checkout, and leave without the interpreter's clean-up."""
    return run([sys.executable, "-c", f"{code}; import os; os._exit(0)"], cwd=checkout, environment=environment()).cpu


def main(folder: Path, rounds: int) -> None:
    """Print the CPU-seconds of both versions, measured in turn after a round that caches the bytecode."""
    released = folder / RELEASE
    released.mkdir(exist_ok=True)
    archive = subprocess.check_output(
        ["git", "archive", RELEASE, "consensus", "contracts", "node", "pipeline"], cwd=ROOT
    )
    subprocess.run(["tar", "-x"], input=archive, cwd=released, check=True)
    rows = [["CPU-seconds", "0.3.0", "this checkout"]]
    for name, code in PROCESSES.items():
        pairs = [[_cpu_seconds(code, checkout) for checkout in (released, ROOT)] for _ in range(rounds + 1)]
        rows.append([name, *map(spread, zip(*pairs[1:], strict=True))])
    table(rows)
