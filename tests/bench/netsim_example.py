"""Benchmark of the guide's first simulation, beside release 0.5.0.

Each run is the whole command in a new process, as a user waits for it: start-up, the simulation, and the report. All
runs of a program must have the same trace. The programs take turns, so that a change in the machine's load affects
both.
"""

import json
import os
import statistics
import sys
from pathlib import Path
from tempfile import TemporaryDirectory
from typing import Final

from tests.bench.measure import Cost, run, spread, table
from tests.released.archives import check_out_program

RELEASE: Final = ("0.5.0", "b153a452")
EXAMPLE: Final = ("run", "bootstrap", "--nodes", "10", "--minutes", "15")
VIRTUAL_S: Final = 15 * 60
ROUNDS: Final = 7
WITHOUT_PNG: Final = "import sys; sys.modules['matplotlib'] = sys.modules['PIL'] = None\n"
"""A sitecustomize module that hides the optional packages, which an installed Lucid does not have."""


def main(folder: Path, rounds: int) -> None:
    """Run the benchmark and print its table."""
    with TemporaryDirectory(dir=folder) as name:
        work = Path(name)
        check_out_program(RELEASE[1], work / "release", "netsim")
        sources = {RELEASE[0]: work / "release", "this version": Path(__file__).parents[2]}
        (work / "hidden").mkdir()
        (work / "hidden" / "sitecustomize.py").write_text(WITHOUT_PNG)
        report = ("--out", "report")
        cases = {"with PNG charts": (report, []), "without PNG": (report, [work / "hidden"]), "no report": ((), [])}
        # An installed program is compiled, whatever this shell's settings are.
        compiled = {**os.environ, "PYTHONDONTWRITEBYTECODE": "", "PYTHONPYCACHEPREFIX": str(work / "bytecode")}
        rows = [("case", "program", "wall s", "CPU s", "MB", "× real time", "speed-up: wall", "CPU")]
        for case, (options, more_paths) in cases.items():
            costs: dict[str, list[Cost]] = {program: [] for program in sources}
            traces = {program: set() for program in sources}
            for _ in range(1 + rounds):  # the first round compiles the modules
                for program, source in sources.items():
                    command = [sys.executable, "-P", "-m", "netsim", *EXAMPLE, *options]
                    environment = {**compiled, "PYTHONPATH": os.pathsep.join(map(str, (source, *more_paths)))}
                    with TemporaryDirectory(dir=work) as empty:
                        costs[program].append(run(command, cwd=Path(empty), environment=environment))
                        results = Path(empty).glob("*/result.json")
                        traces[program] |= {json.loads(path.read_text())["digest"] for path in results}
            if options and any(len(digests) != 1 for digests in traces.values()):
                raise RuntimeError(f"expected one trace of each program, but got {traces}")
            rows += [(case, program, *_cells(runs[1:], costs[RELEASE[0]][1:])) for program, runs in costs.items()]
        print(f"  lucid-netsim {' '.join(EXAMPLE)} --out report; {rounds} rounds")
        table(rows)


def _cells(runs: list[Cost], released: list[Cost]) -> list[str]:
    def median(costs: list[Cost], field: str) -> float:
        return statistics.median(getattr(cost, field) for cost in costs)

    return [
        spread([cost.wall for cost in runs]),
        spread([cost.cpu for cost in runs]),
        f"{median(runs, 'rss_mb'):.0f}",
        f"{VIRTUAL_S / median(runs, 'wall'):.0f}",
        *(f"{median(released, field) / median(runs, field):.2f}" for field in ("wall", "cpu")),
    ]
