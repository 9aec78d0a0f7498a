"""A volunteer's machine under real systemd, with the node's service and unattended access as the commands install them.

    container: lucid-node.service, lucid-access.service, five disks ── private Tor network ── a newcomer's daemon

The only drop-ins send the logs to files and, if asked, shorten the timers. They change nothing about the sandbox.
"""

import json
import random
import shutil
import subprocess
import sys
import tempfile
from collections.abc import Callable, Mapping, Sequence
from contextlib import ExitStack
from pathlib import Path
from typing import Any, Final

from node.appliance.access_units import ACCESS
from node.appliance.firewall import NFT
from node.appliance.unit import NAME
from node.backup_destinations.registry import all_destinations, load_receipts
from node.control.client import ask
from node.exits import CommandError
from node.home.data_directory import Home
from node.testbed.cli_runner import run_command
from node.testbed.drill import _OVER_USR
from pipeline.programs import python_command
from tests.system.booted import USER
from tests.system.homes import TOGETHER_S, Reply
from tests.system.servers import AS_OWNER, HOME, PHRASE, PREPARE, Server
from tests.system.waiting import wait_blocking

SWAPPED, SECOND, REPLICAS, OFFLOADED = (f"/mnt/{name}" for name in ("swapped", "second", "replicas", "offloaded"))
"""The mount points. The disks Blue and Red take turns at the first."""
INPUT: Final = "/run/input"
ROOTS: Final = f"/home/{USER}/roots.pem"
_POLL_S: Final = 0.4
_MACHINE: Final = f"""{_OVER_USR}
rm -f {NFT}  # from the overlay: the container shares its network, so it must not load a firewall
cp -r /etc/systemd/system/{ACCESS}.d /etc/systemd/system/{NAME}.d
sed -i s,log/access,log/node, /etc/systemd/system/{NAME}.d/log.conf
mount -t tmpfs -o mode=755 tmpfs /mnt
mkdir {SWAPPED} {SECOND} {REPLICAS} {OFFLOADED}
for disk in Blue Red Green replicas offloaded; do
    mkdir -p /run/disks/$disk && mount -t tmpfs -o size=40g,mode=755 $disk /run/disks/$disk
    install -d -m 700 -o {USER} -g {USER} /run/disks/$disk/lucid
done
"""
_SHORT_TIMERS: Final = """
import os, sys

if {"run", "serve"} & {*sys.orig_argv}:
    from node.daemon.features import network_features, payout_features
    from node.health.upkeep import BACKUP, HEALTH, RETENTION, STAMPING, SURVEY
    from node.network_spec.network_file import TIMINGS, Mode, Timing
    from node.sessions.deletions import retention
    from node.sessions.storage import offload
    from node.upkeep import scheduler

    for owner, timers in (
        (network_features, {"FILE_CHECK_DELAY_S": 2, "FILE_CHECK_INTERVAL_S": 2}),
        (payout_features, {"TRON_POLL_S": 0.5}),
        (retention, {"NOTICE_MS": 0}),
        (offload, {"POLL_S": 2}),
        (scheduler, {"POLL_S": dict.fromkeys(scheduler.POLL_S, 1), "DISK_POLL_S": 5, "FIRST_CHECK_S": 0}),
        (BACKUP, {"gap_ms": 3_000, "retry_ms": 5_000}),
        (HEALTH, {"gap_ms": 0, "trigger": lambda _inputs: os.stat("/run/timers").st_mtime_ns}),
        (RETENTION, {"daemon_interval_ms": 5_000}),
        (STAMPING, {"delay_s": 3, "retry_ms": 3_000}),
        (SURVEY, {"gap_ms": 3_000}),
    ):
        for name, value in timers.items():
            getattr(owner, name)
            object.__setattr__(owner, name, value)
    TIMINGS[Mode.DEVNET] = Timing(3, 3, 3, 99, 300, 1_900, 30)
"""
"""A sitecustomize module for the two services. Otherwise the first health check alone would take five minutes."""
_NEWCOMER: Final = """
import pathlib, runpy, sys
from node.joining.sync.sync_machine import SyncMachine

assert isinstance(SyncMachine.may_replay, property)
log = pathlib.Path(sys.argv[-1], "log")
SyncMachine.may_replay = property(lambda _: "checkpoint.installed" in log.read_text())
runpy.run_module("node", run_name="__main__")
"""
"""A daemon that waits for a checkpoint. It would replay so short a chain if none were final when it first asks."""
_WEEKS_AGO: Final = """
import runpy, time
from node.sessions import clock_floor
clock_floor.RELEASED_MS = 0  # as with the release of that day
read, back = time.clock_gettime_ns, 40 * 86_400 * 10**9
time.clock_gettime_ns = lambda clock: read(clock) - back * (clock == time.CLOCK_REALTIME)
time.time_ns = lambda: time.clock_gettime_ns(time.CLOCK_REALTIME)
runpy.run_module("node", run_name="__main__")
"""


class Installation:
    """The machine, and a newcomer outside it. `outside` is the prefix that runs a command in the same network."""

    def __init__(self, folder: Path, stack: ExitStack, torrc: str, outside: Sequence[str] = ()) -> None:
        self.folder, self._stack, self._torrc, self._outside = folder, stack, torrc, outside
        self.server = Server(folder, stack)
        self.run, self.path = self.server.container.run, self.server.path
        self.run("sh", "-euc", PREPARE + "umask 022" + _MACHINE, "sh", torrc)
        self.home, self.newcomer = Home(self.path(HOME)), Home(folder / "newcomer")
        self.program = python_command("node")
        self.patience_s = TOGETHER_S
        self.recordings = dict[str, bytes]()
        self._random = random.Random(1)

    def shorten_timers(self) -> None:
        self.path("/run/timers").mkdir(mode=0o755)
        self.write("/run/timers/sitecustomize.py", _SHORT_TIMERS.encode())
        for unit in (NAME, ACCESS):
            self.write(f"/etc/systemd/system/{unit}.d/timers.conf", b"[Service]\nEnvironment=PYTHONPATH=/run/timers\n")

    def hasten_health_check(self) -> None:
        if (timers := self.path("/run/timers")).exists():
            timers.touch()

    def install(self, settings: Mapping[str, object]) -> None:
        """Set up the data directory and its disks, and install the service, which starts without a network."""
        self.lucid("init")
        on_disks = {"replicas_at": f"{REPLICAS}/lucid", "store_chunks_to": f"{OFFLOADED}/lucid", "backup_chunks": True}
        self.configure({"web_listen": "", "alerts_desktop": False, **on_disks, **settings})
        for disk, point in (("replicas", REPLICAS), ("offloaded", OFFLOADED), ("Red", SWAPPED), ("Green", SECOND)):
            self.plug(disk, point)
        self.lucid("backup", "add", f"{SWAPPED}/lucid", "--name", "Red")
        self.swap("Blue")
        self.lucid("backup", "add", f"{SWAPPED}/lucid", "--name", "Blue")
        self.lucid("backup", "add", f"{SECOND}/lucid", "--name", "Green")
        self.old_session = self.record(program=(sys.executable, "-P", "-c", _WEEKS_AGO), size=100)
        self.sudo("service", "install")
        self.standalone_status = self.status()
        self.standalone_session = self.record()

    def found_network(self) -> None:
        """Let the running service create a network, and start the daemon of a newcomer that it has invited."""
        self.ask("create_network", name="club", mode="devnet", replicas_gb=1)
        self.status(lambda status: status["chain"] and status["chain"]["height"] > 2 and status["tor"]["state"] == "up")
        self.at_newcomer("init", "--insecure-plaintext-keys")
        self.newcomer.torrc.write_text(self._torrc)
        self.newcomer.settings.write_text("[store]\nreplicas_gb = 1\n[chain]\nreplay_max = 2\n")
        shutil.copy(self.home.network, self.folder / "club.network")
        self.at_newcomer("network", "join", str(self.folder / "club.network"))
        with self.newcomer.log.open("ab") as log:
            command = [*self._outside, sys.executable, "-P", "-c", _NEWCOMER, "run", "--home", self.newcomer.path]
            daemon = self._stack.enter_context(subprocess.Popen(command, stdin=subprocess.DEVNULL, stderr=log))
        self._stack.callback(daemon.terminate)

    def write(self, name: str, content: bytes) -> None:
        self.path(name).write_bytes(content)
        self.path(name).chmod(0o644)

    def configure(self, settings: Mapping[str, object]) -> None:
        """Change config.toml in one step, as its owner."""
        draft = Home(self.folder)
        shutil.copy(self.home.settings, draft.settings)
        draft.write_settings(settings)
        self.write(INPUT, draft.settings.read_bytes())
        self.run(*AS_OWNER, "sh", "-ec", f'install -m 600 {INPUT} "$0.new"; mv "$0.new" "$0"', f"{HOME}/config.toml")

    def plug(self, disk: str, point: str) -> None:
        self.run("mount", "--bind", f"/run/disks/{disk}", point)

    def unplug(self, point: str) -> None:
        self.until(f"idle disk at {point}", lambda: self.run("umount", point) == "")

    def swap(self, disk: str) -> None:
        self.unplug(SWAPPED)
        self.plug(disk, SWAPPED)

    def disk(self, name: str) -> Path:
        """Return Lucid's directory on a disk, whether or not that is plugged in."""
        return self.path(f"/run/disks/{name}/lucid")

    def lucid(self, *words: str, program: Sequence[str] = (), user: Sequence[str] = AS_OWNER, code: int = 0) -> Reply:
        """Run a command in the container, by default as the owner."""
        options = "--home", HOME, "--passphrase-file", PHRASE, "--json"
        return json.loads(self.run(*user, *(program or self.program), *words, *options, code=code).splitlines()[-1])

    def sudo(self, *words: str) -> Reply:
        return self.lucid(*words, user=("env", "HOME=/home/root", f"SUDO_USER={USER}"))

    def at_newcomer(self, *words: str) -> Reply:
        return run_command(self.newcomer.path, words)

    def record(self, program: Sequence[str] = (), size: int = 100_000) -> str:
        """Record new data, which `recordings` keeps, and return the session."""
        self.write(INPUT, data := self._random.randbytes(size))
        session = self.lucid("record", "--input", INPUT, program=program)["session"]
        self.recordings[session] = data
        return session

    def ask(self, call: str, /, **arguments: object) -> Reply:
        """Send a call to the service from outside the container, which needs no new process."""
        return ask(self.home.path, call, arguments)

    def until(self, what: str, holds: Callable[[], Any]) -> Any:
        """Wait for a true result. A daemon may be restarting meanwhile."""
        return wait_blocking(what, holds, self.patience_s, (CommandError,), pause_s=_POLL_S)

    def status(self, holds: Callable[[Reply], object] = bool, home: Home | None = None) -> Reply:
        """Wait until the status of the service, or of another daemon, meets a condition."""
        path = (home or self.home).path
        return self.until("such status", lambda: holds(status := ask(path, "status")) and status)

    def session(self, session: str, holds: Callable[[Reply], object]) -> None:
        def rows() -> list[Reply]:
            return [row for row in self.ask("sessions")["sessions"] if row["session"] == session and holds(row)]

        self.until(f"such state of session {session}", rows)

    def destination_key(self, name: str) -> str:
        return next(each.key for each in all_destinations(self.home.backups) if each.name == name)

    def has_receipt(self, session: str, name: str) -> bool:
        """Return whether the node says that a destination has a session."""
        key, wanted = self.destination_key(name), bytes.fromhex(session)
        return any(each.key == key and wanted in each.complete for each in load_receipts(self.home.backups))

    def backed_up(self, session: str, name: str) -> None:
        self.until(f"backup at {name}", lambda: self.has_receipt(session, name))

    def restores(self, session: str, disk: str) -> bool:
        """Return whether another machine can restore a recording from a disk."""
        folder = Path(tempfile.mkdtemp(dir=self.folder))
        shutil.copytree(self.disk(disk), folder / "disk")
        home, unlock = folder / "home", ("--passphrase-file", str(self.path(PHRASE)))
        run_command(home, ["backup", "restore", str(home), "--from", str(folder / "disk"), "--trial"], unlock)
        run_command(home, ["extract", session, "--out", str(folder / "data")], unlock)
        return (folder / "data").read_bytes() == self.recordings[session]

    def logs(self) -> str:
        """Return the ends of all logs, without the routine entries about blocks."""
        files = self.path("/var/log/node"), self.path("/var/log/access"), self.newcomer.log
        texts = {file.name: file.read_text().splitlines() for file in files if file.exists()}
        kept = {name: [line for line in lines if " chain.final " not in line][-40:] for name, lines in texts.items()}
        return "\n".join(f"{name}: {line}" for name, lines in kept.items() for line in lines)
