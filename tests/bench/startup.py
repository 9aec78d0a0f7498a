"""The CPU time that each process needs for its imports, beside that of release 0.3.0 and of its libraries alone."""

import subprocess
import sys
from pathlib import Path
from typing import Final

from tests.__main__ import ROOT, environment
from tests.bench.measure import run, spread, table

RELEASE: Final = "c0da4dcd"
_COMMAND: Final = "from node import cli; cli._lazy_parser().parse_args(['{}'])"
PROCESSES: Final = {
    "standalone daemon": _COMMAND.format("run"),
    "daemon in a network": _COMMAND.format("run"),
    "chain worker": "import node.chain.worker",
    "TRON worker": "import node.tron.worker",
    "web process": "import node.web.__main__",
    "record": _COMMAND.format("record"),
}
_QUICKLY: Final = "from node.runtime.startup import permanent_imports\nwith permanent_imports(): "
LATER: Final = {"daemon in a network": f"\n{_QUICKLY}import node.daemon.wiring, node.libp2p.swarm"}
"""The imports that follow during start-up in this version."""
_OWN: Final = ("__main__", "consensus", "contracts", "node", "pipeline")


def _libraries_of(code: str) -> str:
    """Return code that imports the same standard and third-party modules, in the same way, and nothing else."""
    listing = f"{code}\nimport sys; print(*(m.__spec__.name for m in sys.modules.values() if vars(m).get('__spec__')))"
    loaded = subprocess.check_output([sys.executable, "-c", listing], cwd=ROOT, env=environment(), text=True).split()
    names = [name for name in loaded if name == "node.chain"]  # it defers parts of the Ethereum libraries
    names += [name for name in loaded if name.partition(".")[0] not in _OWN]
    return f"{_QUICKLY}[__import__(name) for name in {names}]"


def _cpu_seconds(code: str, checkout: Path) -> float:
    """Run code with the packages of a checkout, and leave without the interpreter's clean-up."""
    return run([sys.executable, "-c", f"{code}\nimport os; os._exit(0)"], cwd=checkout, environment=environment()).cpu


def main(folder: Path, rounds: int) -> None:
    """Print the CPU-seconds of both versions, measured in turn after a round that caches the bytecode."""
    released = folder / RELEASE
    released.mkdir(exist_ok=True)
    archive = subprocess.check_output(
        ["git", "archive", RELEASE, "consensus", "contracts", "node", "pipeline"], cwd=ROOT
    )
    subprocess.run(["tar", "-x"], input=archive, cwd=released, check=True)
    rows = [["CPU-seconds", "0.3.0", "this checkout", "its libraries alone"]]
    for name, code in PROCESSES.items():
        current = code + LATER.get(name, "")
        cases = [(code, released), (current, ROOT), (_libraries_of(current), ROOT)]
        times = [[_cpu_seconds(*case) for case in cases] for _ in range(rounds + 1)]
        rows.append([name, *map(spread, zip(*times[1:], strict=True))])
    table(rows)
