"""A real Dask cluster whose workers share neither a network namespace nor a folder with anybody.

    hub namespace: scheduler and clients at 10.88.0.1 ──veth──→ one network and mount namespace for each worker

The scheduler has no Lucid. A worker sees an empty file system in place of the directory in which the clients work.
"""

import os
import shutil
import signal
import subprocess
import sys
import sysconfig
from contextlib import suppress
from pathlib import Path

from netsim.engine.replay import sources
from pipeline.programs import python_command
from tests.netsim.command_lines import ROOT
from tests.system.waiting import wait_blocking

HUB = "10.88.0.1"
ADDRESS = f"tcp://{HUB}:8786"
ENDS_WITH_TEST = ("setpriv", "--pdeathsig", "KILL", "--")
NO_DASHBOARD = ("--no-dashboard", "--dashboard-address", "127.0.0.1:0")
IDLE_CHEAPLY = {
    "DASK_DISTRIBUTED__WORKER__PROFILE__ENABLED": "False",
    "DASK_DISTRIBUTED__WORKER__MEMORY__MONITOR_INTERVAL": "10s",
    "DASK_DISTRIBUTED__ADMIN__TICK__INTERVAL": "1s",
    "DASK_DISTRIBUTED__ADMIN__SYSTEM_MONITOR__INTERVAL": "10s",
}
"""Dask's own monitoring would otherwise cost more CPU time than the runs."""
WORKER = """
set -e
mount -t tmpfs tmpfs "$FOLDER"
cd "$FOLDER"
ip link add wire type veth peer name "to$NUMBER" netns "$HUB_PID"
nsenter --target "$HUB_PID" --net sh -c "ip address add 10.88.$NUMBER.1/24 dev to$NUMBER && ip link set to$NUMBER up"
ip address add "10.88.$NUMBER.2/24" dev wire
ip link set wire up
ip link set lo up
ip route add default via "10.88.$NUMBER.1"
exec "$@"
"""


def install_lucid(folder: Path, original: Path = ROOT) -> Path:
    """Copy the simulator's code to a directory for PYTHONPATH."""
    paths = (path.relative_to(ROOT).parts for path in sources())
    for package in {Path(*parts[: 2 if parts[0] == "node" else 1]) for parts in paths}:
        shutil.copytree(original / package, folder / package)
    for path in (ROOT / "node").iterdir():
        if not (folder / "node" / path.name).exists():
            (folder / "node" / path.name).symlink_to(path)
    return folder


class Cluster:
    """The scheduler and its workers. Use it with `closing`."""

    def __init__(self, folder: Path) -> None:
        self.lucid = install_lucid(folder / "lucid")
        self.folder = folder / "clients"
        self.folder.mkdir()
        self.logs = folder
        self.workers = {}
        self._processes = []
        hub = f'ip link set lo up && ip address add {HUB}/32 dev lo && exec "$@"'
        words = ["scheduler", "--host", HUB, *NO_DASHBOARD]
        command = ["unshare", "--map-root-user", "--net", *ENDS_WITH_TEST, "sh", "-c", hub, "sh"]
        self.scheduler = self._start("scheduler", command, words, None, "Scheduler at", {})
        self.enter = ("nsenter", f"--target={self.scheduler.pid}", "--user", "--preserve-credentials", "--net")

    def _start(self, name, prefix, words, lucid, ready, variables):
        # Without the site module, Python does not find the Lucid of this environment.
        python = [sys.executable, "-P", *(() if lucid else ("-S",))]
        environment = {**os.environ, **variables, "PYTHONPATH": str(lucid or sysconfig.get_path("purelib"))}
        log = self.logs / f"{name}.log"
        with log.open("wb") as output:
            process = subprocess.Popen(
                [*prefix, *python, "-m", "dask", *words],
                env={**environment, **IDLE_CHEAPLY, "TMPDIR": str(self.folder)},
                cwd=self.folder,
                stdin=subprocess.DEVNULL,
                stdout=output,
                stderr=output,
                start_new_session=True,
            )
        self._processes.append(process)
        wait_blocking(f"start of {name}", lambda: ready in log.read_text() or process.poll() is not None)
        assert process.poll() is None, log.read_text()
        return process

    def start_worker(self, name: str, lucid: Path | None, nanny: str = "--no-nanny") -> None:
        """Start a worker with one thread and this installation of Lucid, or none, and wait until it has joined."""
        number = len(self._processes)
        variables = {"FOLDER": str(self.folder), "NUMBER": str(number), "HUB_PID": str(self.scheduler.pid)}
        prefix = [*self.enter, "unshare", "--net", "--mount", *ENDS_WITH_TEST, "sh", "-c", WORKER, "sh"]
        words = ["worker", ADDRESS, "--name", name, "--nthreads", "1", nanny, *NO_DASHBOARD]
        self.workers[name] = self._start(name, prefix, words, lucid, "Registered to", variables)

    def kill_worker(self, name: str) -> None:
        """Kill a worker, but not its children, and wait until the scheduler has noticed."""
        log = self.logs / "scheduler.log"
        before = log.read_text().count("Remove worker")
        worker = self.workers.pop(name)
        worker.kill()
        worker.wait()
        wait_blocking(f"removal of {name}", lambda: log.read_text().count("Remove worker") > before)

    def directory_of(self, name: str) -> Path:
        """Return a worker's own working directory."""
        return Path(f"/proc/{self.workers[name].pid}/cwd")

    def start_client(self, *words: str, variables=None) -> subprocess.Popen:
        """Start `lucid-netsim` beside the scheduler."""
        process = subprocess.Popen(
            [*self.enter, *ENDS_WITH_TEST, *python_command("netsim", *words)],
            env={**os.environ, "PYTHONPATH": str(self.lucid), **(variables or {})},
            cwd=self.folder,
            stdin=subprocess.DEVNULL,
            stdout=subprocess.PIPE,
            stderr=subprocess.PIPE,
            text=True,
            start_new_session=True,
        )
        self._processes.append(process)
        return process

    def close(self) -> None:
        for process in reversed(self._processes):
            with process, suppress(ProcessLookupError):
                if process.poll() is None:
                    os.killpg(process.pid, signal.SIGKILL)
