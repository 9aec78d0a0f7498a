"""Helpers that run commands and report their wall time, total CPU time and the peak memory of their largest process."""

import json
import os
import platform
import statistics
import subprocess
import sys
from collections.abc import Sequence
from dataclasses import dataclass
from pathlib import Path
from typing import Any


@dataclass(frozen=True, slots=True)
class Cost:
    """The resources used by one run."""

    wall: float
    cpu: float
    rss_mb: float


def run(command: Sequence[str] | str, *, cwd: Path, environment: dict[str, str]) -> Cost:
    """Run a command and return its cost. A string is passed to sh. Raises RuntimeError if the command fails."""
    words = ["sh", "-c", command] if isinstance(command, str) else command
    starter = [sys.executable, "-I", "-S", str(Path(__file__).with_name("alone.py"))]
    done = subprocess.run(
        [*starter, *words],
        check=False,
        cwd=cwd,
        env=environment,
        stdin=subprocess.DEVNULL,
        capture_output=True,
        text=True,
        errors="replace",
    )
    if done.returncode:
        raise RuntimeError(f"{command} could not be started: {done.stderr[-500:]}")
    wall, cpu, peak_kb, status = map(float, done.stdout.split())
    if status:
        raise RuntimeError(f"{command} exited with {status:.0f}: {done.stderr[-500:]}")
    return Cost(wall, cpu, peak_kb / 1000)


def own_peak_mb() -> float:
    """Return this process's peak memory. `ru_maxrss` is unsuitable, because it starts at the parent's value."""
    status = Path("/proc/self/status").read_text()
    return int(status.partition("VmHWM:")[2].split()[0]) / 1000


def run_json(command: Sequence[str], *, cwd: Path) -> Any:
    """Run a command and return the JSON on its last line. stderr is inherited. Raises CalledProcessError."""
    done = subprocess.run(command, check=True, cwd=cwd, stdout=subprocess.PIPE, stdin=subprocess.DEVNULL, text=True)
    return json.loads(done.stdout.splitlines()[-1])


def cpu_of(pid: int, *, children: bool = False) -> float:
    """Return a process's CPU seconds so far. With `children`, include its exited children."""
    fields = Path(f"/proc/{pid}/stat").read_text().rpartition(")")[2].split()
    return sum(map(int, fields[11 : 15 if children else 13])) / os.sysconf("SC_CLK_TCK")


def spread(values: Sequence[float], form: str = "{:.2f}") -> str:
    """Format the median, minimum and maximum."""
    median, low, high = (form.format(value) for value in (statistics.median(values), min(values), max(values)))
    return f"{median} [{low} … {high}]"


def machine() -> str:
    """Describe this machine in one line."""
    model = "unknown CPU"
    for line in Path("/proc/cpuinfo").read_text().splitlines():
        if line.startswith(("model name", "Model")):
            model = line.partition(":")[2].strip()
            break
    memory = os.sysconf("SC_PAGE_SIZE") * os.sysconf("SC_PHYS_PAGES") / 1e9
    system = platform.freedesktop_os_release().get("PRETTY_NAME", platform.system())
    load = os.getloadavg()[0]
    return (
        f"{model}, {os.cpu_count()} CPUs, {memory:.0f} GB, {system}, Python {platform.python_version()}, "
        f"load {load:.2f}"
    )


def table(rows: Sequence[Sequence[str]]) -> None:
    """Print rows in aligned columns. The first row is the header."""
    widths = [max(len(row[column]) for row in rows) for column in range(len(rows[0]))]
    for row in rows:
        print("  " + "  ".join(cell.ljust(width) for cell, width in zip(row, widths, strict=True)).rstrip())
