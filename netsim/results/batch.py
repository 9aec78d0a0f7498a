"""The same scenario from several seeds, side by side on all cores, and what they say together.

    seeds ── a process each: `lucid-netsim run … --seed S --json` ──→ results ── merged ──→ seeds.json

A run's numbers follow from its seed alone, so it does not matter which runs went side by side: but for MACHINE's, which are the
machine's, the merged numbers are those of the runs one by one. Ctrl-C ends what is running and keeps what was finished.
"""

import json
import os
import re
import signal
import subprocess
import sys
import threading
from collections.abc import Callable, Iterable, Mapping, Sequence
from concurrent.futures import ThreadPoolExecutor
from functools import partial
from pathlib import Path
from typing import Any, Final, NamedTuple

from consensus.errors import LucidError
from netsim.results.comparison import is_counter, leaves
from netsim.results.lines import Said, SaidTable, lines_of
from netsim.results.significance import Estimate, estimate
from netsim.scenario_kinds import kind_of

FILE: Final = "seeds.json"
PROGRESS: Final = re.compile(r"(\d+\.\d) %\n")
"""A line of `run --progress`."""
ROW: Final = "share of the slots for the share of the work"
MACHINE: Final = frozenset({"wall_s", "cpu_s", "peak_mb", "events_per_s"})
"""Figures that are the machine's: no two runs have the same."""


class SeedFailedError(LucidError):
    """A run came to no result; the sentence says which, and what it said."""


class Batch(NamedTuple):
    """Runs of one scenario, by their seeds."""

    results: tuple[Mapping[str, Any], ...]
    partial: bool
    """Whether some are missing."""

    @property
    def ok(self) -> bool:
        """Whether every invariant held in all of them."""
        return not self.partial and all(one["ok"] for one in self.results)


def play(
    words: Sequence[str], seeds: Sequence[int], jobs: int, out: Path | None, tell: Callable[[float, int], None]
) -> Batch:
    """Run `run` with those words from each seed, so many at a time; raises SeedFailed for one that gives no result.

    With a folder each run leaves its report in a folder of its seed there. `tell` hears how many of how many are done, those that
    run by the share of them that is.
    """
    running: set[subprocess.Popen[str]] = set()
    over, lock, shares = threading.Event(), threading.Lock(), dict.fromkeys(seeds, 0.0)

    def reach(seed: int, share: float) -> None:
        with lock:
            shares[seed] = share
            tell(sum(shares.values()), len(seeds))

    def one(seed: int) -> Mapping[str, Any] | None:
        more = [] if out is None else ["--out", str(folder(out, seed))]
        command = [sys.executable, "-m", "netsim", "run", *words, "--seed", str(seed), "--json", "--progress", *more]
        with lock:
            if over.is_set():
                return None
            process = subprocess.Popen(command, stdout=subprocess.PIPE, stderr=subprocess.PIPE, text=True)
            running.add(process)
        complained: list[str] = []
        listener = threading.Thread(target=_listen, args=(process, partial(reach, seed), complained))
        with process:
            listener.start()
            assert process.stdout is not None
            lines = process.stdout.read().splitlines()
            listener.join()
        with lock:
            running.discard(process)
        reach(seed, 1.0)
        if over.is_set():
            return None
        if process.returncode > 1 or not lines:
            told = "".join(complained).strip() or "it said nothing"
            raise SeedFailedError(f"seed {seed} ended with {process.returncode}: {told}")
        found: Mapping[str, Any] = json.loads(lines[-1])
        return found

    def stop() -> None:
        over.set()
        with lock:
            for process in running:
                process.send_signal(signal.SIGINT)

    with ThreadPoolExecutor(jobs) as pool:
        futures = [pool.submit(one, seed) for seed in seeds]
        try:
            found = [future.result() for future in futures]
        except KeyboardInterrupt:
            stop()
            found = [future.result() if future.done() and future.exception() is None else None for future in futures]
        except SeedFailedError:
            stop()
            raise
    results = tuple(one for one in found if one is not None)
    return Batch(results, len(results) < len(seeds))


def _listen(process: subprocess.Popen[str], reach: Callable[[float], None], complained: list[str]) -> None:
    """Take a run's progress from its standard error, and keep the rest of what it says there."""
    assert process.stderr is not None
    for line in process.stderr:
        if found := PROGRESS.fullmatch(line):
            reach(float(found[1]) / 100)
        else:
            complained.append(line)


def folder(out: Path, seed: int) -> Path:
    """Where in a batch's folder a seed has its own."""
    return out / f"seed-{seed}"


def cores() -> int:
    """The cores of this machine that we may use."""
    return len(os.sched_getaffinity(0))


def figures(results: Iterable[Mapping[str, Any]]) -> dict[str, list[float]]:
    """The values of each figure that all runs have, in their order; counters that a run lacks are 0."""
    flat = [dict(leaves(one)) for one in results]
    names = dict.fromkeys(name for one in flat for name in one)
    found = {}
    for name in names:
        values = [one.get(name, 0 if is_counter(name) else None) for one in flat]
        if None not in values:
            found[name] = [float(value) for value in values if value is not None]
    return found


def merged(batch: Batch) -> dict[str, Any]:
    """What is kept of a batch: what was run, each run's result, and each figure over all of them."""
    first = batch.results[0]
    over: dict[str, Estimate] = {name: estimate(values) for name, values in figures(batch.results).items()}
    return {
        "scenario": first["scenario"],
        "nodes": first["nodes"],
        "options": first["options"],
        "faults": first.get("faults", []),
        "virtual_s": first["virtual_s"],
        "seeds": [one["seed"] for one in batch.results],
        "ok": batch.ok,
        "partial": batch.partial,
        "broken": {str(one["seed"]): one["broken"]["check"] for one in batch.results if one.get("broken")},
        "figures": {name: one._asdict() for name, one in over.items()},
        "runs": list(batch.results),
    }


def say(numbers: Mapping[str, Any]) -> list[str]:
    """What the terminal shows: the figures that decide a run of this kind, and where the others are."""
    state = "partial" if numbers["partial"] else "every invariant held" if numbers["ok"] else "BROKEN"
    said: list[Said] = [f"{numbers['scenario']}, {numbers['nodes']} nodes, {len(numbers['seeds'])} seeds: {state}"]
    said += [f"seed {seed}: {check} broke" for seed, check in numbers["broken"].items()]
    rows = [("", "mean", "95 % interval", "least", "most", "")]
    for name, meaning in _deciding(numbers):
        one = numbers["figures"][name]
        low, high = one["low"] if one["least"] < 0 else max(0.0, one["low"]), one["high"]
        interval = "" if one["least"] == one["most"] else f"{low:,.4g} … {high:,.4g}"
        rows.append((name, f"{one['mean']:,.5g}", interval, f"{one['least']:,.5g}", f"{one['most']:,.5g}", meaning))
    left = len(numbers["figures"]) - len(rows) + 1
    more = f"{left} more figures: --json tells them, and --out leaves a page with all"
    return lines_of([*said, SaidTable(rows, frozenset({0, 5})), more])


def _deciding(numbers: Mapping[str, Any]) -> list[tuple[str, str]]:
    """The figures that decide, which all runs have, with their meanings; of an economy one for each row of its table."""
    rows = [(name, ROW) for name in numbers["figures"] if name.startswith("rows.") and name.endswith(".ratio")]
    decides = kind_of(numbers["scenario"]).decides
    return rows + [(name, meaning) for name, meaning in decides.items() if name in numbers["figures"]]
