"""`./lucid determinism [--folder DIR]`: check that a seed gives the same simulation on every installed CPython.

For each interpreter found (this one, python3.11 to python3.14 on the PATH, and those of pyenv), it builds an
environment from requirements.lock under `.run/`, runs small simulations of the whole peer with two hash seeds, compares
their trace digests, and removes the environment. This uses the package index. The component tests do the same with toy
state machines, which need no packages.

Exit codes: 0 all digests agree, 1 they differ, 3 there is only one interpreter or an environment could not be built.
"""

import argparse
import json
import os
import re
import shutil
import subprocess
import sys
import time
from collections.abc import Mapping, Sequence
from pathlib import Path
from typing import Final, NamedTuple

ROOT: Final = Path(__file__).parent.parent
VERSIONS: Final = ("3.11", "3.12", "3.13", "3.14")
HASH_SEEDS: Final = ("1", "2")
PLAN: Final = (
    "Plan((Crash(2, 3000, 9000), Cut('x', 4000, (0, 1, 2), (3, 4), 30_000), Churn(0, 60_000, 20_000, 9000, (5, 6))))"
)
TOYS: Final = f"""
from netsim.engine.faults import *
from tests.netsim.toys import digest_of
print(digest_of(7, 12, {PLAN}, 90_000))
"""


class Trial(NamedTuple):
    """One simulation: scenario, number of nodes, virtual minutes, and options that override the scenario's defaults."""

    scenario: str
    nodes: int
    minutes: int
    options: Mapping[str, int]


TRIALS: Final = (
    Trial("bootstrap", 30, 14, {"join_s": 20, "messages": 20, "look_ups": 30}),
    Trial("churn", 20, 54, {"join_s": 20, "messages": 50, "look_ups": 30}),
    Trial("sybil-flood", 20, 14, {"join_s": 20, "messages": 20, "look_ups": 30}),
    Trial("durability", 30, 40 * 24 * 60, {"chunks": 20}),
)


def peers(trials: Sequence[Trial]) -> str:
    """Return a program that runs the simulations and prints a JSON array for each: scenario, digest, events."""
    return f"""
import json
from netsim import durability, overlay, scenarios
from netsim.engine.faults import Plan

for name, nodes, minutes, options in {[tuple(trial) for trial in trials]!r}:
    scenario = scenarios.named(name)
    what = scenarios.recipe(scenario, nodes, 7, minutes, options, Plan())
    made = durability.stage(what) if scenario.kind == "durability" else overlay.stage(what)
    made.world.run(made.world.now + what.duration_ms)
    print(json.dumps([name, made.world.digest(), made.world.events]))
"""


def version(python: str | Path) -> str | None:
    """Return an interpreter's version, such as 3.12.1, or None unless it is a supported CPython with venv."""
    program = "import ensurepip, platform as p, venv; print(p.python_implementation(), p.python_version())"
    try:
        done = subprocess.run([str(python), "-c", program], check=False, capture_output=True, text=True)
    except OSError:
        return None
    match = re.fullmatch(r"CPython ((\d+\.\d+)\.\S+)\n", done.stdout)
    return match[1] if match and match[2] in VERSIONS else None


def interpreters() -> dict[str, Path]:
    """Return one interpreter per supported minor version, keyed by full version, starting with the current one."""
    paths = [Path(sys.executable)]
    for minor in VERSIONS:
        paths += [Path(one) for folder in os.get_exec_path() if os.access(one := f"{folder}/python{minor}", os.X_OK)]
        paths += sorted(Path.home().glob(f".pyenv/versions/{minor}.*/bin/python"))
    pythons: dict[str, Path] = {}
    for path in paths:
        name = version(path)
        if name is not None and name.rpartition(".")[0] not in {other.rpartition(".")[0] for other in pythons}:
            pythons[name] = path
    return pythons


def run(python: Path, program: str, environment: Mapping[str, str]) -> str:
    """Run a program in the project root and return its output. Raise RuntimeError with the end of stderr if it
    fails.
    """
    whole = {**os.environ, "PYTHONDONTWRITEBYTECODE": "1", **environment}
    done = subprocess.run(
        [str(python), "-c", program], check=False, cwd=ROOT, env=whole, capture_output=True, text=True
    )
    if done.returncode:
        raise RuntimeError(f"{python} exited with {done.returncode}: {done.stderr[-1000:]}")
    return done.stdout


def build(python: Path, folder: Path) -> Path:
    """Build an environment with the runtime dependencies only, and return its interpreter. Raise RuntimeError on
    failure.
    """
    shutil.rmtree(folder, ignore_errors=True)
    made = folder / "bin" / "python"
    install: list[str | Path] = [
        made,
        "-m",
        "pip",
        "install",
        "-q",
        "--no-input",
        "--disable-pip-version-check",
        "--require-hashes",
    ]
    commands: list[list[str | Path]] = [
        [python, "-m", "venv", folder],
        [*install, "--no-deps", "--only-binary=:all:", "-r", ROOT / "requirements.lock"],
    ]
    for command in commands:
        done = subprocess.run(command, check=False, capture_output=True, text=True, stdin=subprocess.DEVNULL)
        if done.returncode:
            raise RuntimeError(f"{python}: {' '.join(map(str, command))}: {done.stderr[-1000:]}")
    return made


def compare(pythons: Mapping[str, Path], folder: Path) -> int:
    """Run all simulations on all interpreters, print the digests, and return the exit code."""
    seen: dict[str, list[str]] = {}
    for name, python in pythons.items():
        print(f"{name}: building its environment", file=sys.stderr, flush=True)
        environment = folder / name
        try:
            made = build(python, environment)
            for seed in HASH_SEEDS:
                began = time.monotonic()
                said = run(made, TOYS, {"PYTHONHASHSEED": seed}) + run(made, peers(TRIALS), {"PYTHONHASHSEED": seed})
                seen.setdefault(said, []).append(f"{name} (hash seed {seed})")
                print(f"{name}, hash seed {seed}: {time.monotonic() - began:.0f} s", file=sys.stderr, flush=True)
        finally:
            shutil.rmtree(environment, ignore_errors=True)
    for said, runs in seen.items():
        print(", ".join(runs) + ":")
        toys, *others = said.splitlines()
        print(f"  {'toys':<12} {toys.partition(' ')[0]}")
        for line in others:
            scenario, digest, events = json.loads(line)
            print(f"  {scenario:<12} {digest}  {events:,} events")
    print("all traces are identical" if len(seen) == 1 else f"{len(seen)} different traces")
    return int(len(seen) > 1)


def main(arguments: Sequence[str] | None = None) -> int:
    """Compare all installed interpreters and return the exit code."""
    parser = argparse.ArgumentParser(
        prog="./lucid determinism", description="Compare simulation traces across all installed CPython versions."
    )
    parser.add_argument(
        "--folder", type=Path, default=ROOT / ".run" / "determinism", help="directory for the temporary environments"
    )
    options = parser.parse_args(arguments)
    pythons = interpreters()
    if len(pythons) < 2:
        print(f"only CPython {', '.join(pythons)} is installed: put another of {', '.join(VERSIONS)} on the PATH")
        return 3
    try:
        return compare(pythons, options.folder.absolute())
    except RuntimeError as error:
        print(error, file=sys.stderr)
        return 3


if __name__ == "__main__":
    sys.exit(main())
