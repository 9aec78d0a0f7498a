"""Benchmark of an idle member's memory, CPU time and fsyncs.

Three voters run on loopback with mainnet's timing. The last runs under strace, which counts its fsyncs.
Memory and CPU time are the averages of the other two, with their child processes.
"""

import re
import signal
import statistics
import subprocess
import sys
import tempfile
import time
from collections import Counter
from contextlib import AsyncExitStack, suppress
from pathlib import Path
from typing import Final

import trio

from node.network_spec.network_file import TIMINGS, Carrier, Mode
from node.testbed.devnet import create_nodes
from pipeline.child import child
from tests.bench.club import MEMBERS
from tests.bench.measure import cpu_of, table

SAMPLE_S: Final = 10
COMPILE: Final = """
import compileall, consensus, node, pipeline
for package in consensus, node, pipeline:
    compileall.compile_dir(package.__path__[0], quiet=1)
"""
"""An installed node has bytecode. Compiling in the daemon would add to its memory and CPU time."""
STRACE: Final = ("strace", "-DfqqyI3", "--seccomp-bpf", "--trace=fsync,fdatasync", "--signal=none", "-o")
SMALLEST: Final = {"minutes": 1, "warm_up_s": 10}


def _family(pid: int) -> list[int]:
    lists = Path(f"/proc/{pid}/task").glob("*/children")
    return [pid, *(member for file in lists for word in file.read_text().split() for member in _family(int(word)))]


def _usage(daemons: list[int]) -> tuple[float, float]:
    """Return a daemon's average CPU seconds so far and its proportional set size in MB."""
    for _ in range(100):
        with suppress(FileNotFoundError, ProcessLookupError):  # a child has just exited
            pids = [pid for daemon in daemons for pid in _family(daemon)]
            maps = "".join(Path(f"/proc/{pid}/smaps_rollup").read_text() for pid in pids)
            memory_mb = sum(map(int, re.findall(r"^Pss: +(\d+)", maps, re.M))) * 1024 / 1e6
            return sum(cpu_of(pid, children=True) for pid in pids) / len(daemons), memory_mb / len(daemons)
        time.sleep(0.1)
    raise RuntimeError("a daemon has exited")


def _fsyncs(trace: Path) -> Counter[str]:
    """Count the fsyncs so far, by entry of the data directory."""
    home = re.escape(str(trace.with_name(str(MEMBERS - 1))))
    return Counter(name or "the directory" for name in re.findall(rf"sync\(\d+<{home}/?\.?(\w*)", trace.read_text()))


async def _measure(folder: Path, warm_up_s: int, seconds: int) -> dict[str, str]:
    await trio.run_process([sys.executable, "-P", "-c", COMPILE])
    create_nodes(folder, MEMBERS, Carrier.LOOPBACK, TIMINGS[Mode.MAINNET], founders=MEMBERS)
    trace = folder / "trace"
    async with AsyncExitStack() as stack:
        daemons = []
        for number in range(MEMBERS):
            home = folder / str(number)
            tracer = [*STRACE, str(trace)] if number == MEMBERS - 1 else []
            command = [*tracer, sys.executable, "-P", "-m", "node", "run", "--home", str(home)]
            log = stack.enter_context((home / "log").open("ab")).fileno()
            daemon = child(command, stdout=subprocess.DEVNULL, stderr=log, ending=signal.SIGTERM)
            daemons.append((await stack.enter_async_context(daemon)).pid)
        await trio.sleep(warm_up_s)
        start, before, samples = trio.current_time(), _fsyncs(trace), []
        for elapsed in range(0, seconds + 1, SAMPLE_S):
            await trio.sleep_until(start + elapsed)
            samples.append(_usage(daemons[:-1]))
        fsyncs = _fsyncs(trace) - before
    return {
        "CPU, % of a core": f"{100 * (samples[-1][0] - samples[0][0]) / seconds:.2f}",
        "PSS, MB": f"{statistics.median(memory for _, memory in samples):.1f}",
        "fsyncs a day": f"{fsyncs.total() * 86_400 / seconds:,.0f}",
        **{f"fsyncs a day: {name}": f"{count * 86_400 / seconds:,.0f}" for name, count in fsyncs.items()},
    }


def main(folder: Path, _: int, *, minutes: int = 60, warm_up_s: int = 150) -> None:
    """Run the benchmark and print its table."""
    del folder  # the path of a control socket must be short
    with tempfile.TemporaryDirectory(prefix="bm-") as name:
        results = trio.run(_measure, Path(name), warm_up_s, 60 * minutes)
    table([("", "measured"), *results.items()])
