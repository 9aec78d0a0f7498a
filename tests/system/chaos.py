"""`./lucid chaos [MINUTES] [SEED]`: inject random faults into a network, then check its guarantees.

The nodes record, pay and vote while their processes are killed or frozen, disks fill up or are lost, packets are
dropped, clocks jump, and updates arrive, including releases that crash. The seed determines the faults. The run has its
own namespaces, so the disk and packet faults affect only these nodes.

Afterwards, no sealed data may be lost; every session must verify, have three replicas and be final on the chain; all
nodes must share one finalised chain that still advances; no transfer may have been made twice; and the LUCID supply
must equal the slot rewards.
"""

import argparse
import json
import os
import random
import shutil
import signal
import subprocess
import sys
import tempfile
import time
from collections import Counter
from collections.abc import Awaitable, Callable, Sequence
from contextlib import AsyncExitStack, redirect_stdout, suppress
from functools import partial
from pathlib import Path
from typing import Final

import trio

from node.backup.repository import SnapshotSeries
from node.backup.restore import OpenedSeries, restore
from node.config import Home
from node.exits import DONE, UNAVAILABLE
from node.objectstore.backends import DirectoryObjectStore
from node.testbed.cli_runner import command
from node.tor.network import TorNetwork, TorNode, tor_network
from node.wallet.vault import open_vault
from pipeline.child import Child
from tests.reservations import free_port
from tests.system.breaking import NodeDisk, lossy, namespace_error, within_namespaces
from tests.system.exchanges import ROOT, CheckedDaemon, Releases
from tests.system.homes import Homes, typed
from tests.system.promises import PATIENCE_S, Guarantees
from tests.system.waiting import awaited, within

NODES: Final = 4
"""One node that records and three that store its replicas."""
QUICK: Final = ("slot_s=1", "hour_slots=3", "era_hours=100", "month_hours=100", "rank_ms=100", "vote_ms=650")
"""Epochs of 3 s, for runs without Tor."""
ENCLOSED: Final = "--enclosed"
KEPT: Final = ROOT / ".run" / "chaos"
"""Where the data directories of a failed run are kept."""
CLOCK: Final = """
import time
from pathlib import Path
def set_by(of, unit, file=Path({file!r})):
    def told():
        try:
            return of() + int(file.read_text() or 0) * unit
        except (OSError, ValueError):
            return of()
    return told
time.time, time.time_ns = set_by(time.time, 1), set_by(time.time_ns, 10**9)
"""
"""A sitecustomize module that shifts the clock of a node's Python processes by the seconds given in a file."""


class Chaos:
    """The fault injector for a set of nodes."""

    def __init__(
        self, homes: Homes, seed: int, until: AsyncExitStack, relays: Sequence[TorNode], *, enclosed: bool
    ) -> None:
        self.homes, self._seed, self._until, self._relays = homes, seed, until, relays
        self._draw = random.Random(seed)
        self._disks = dict[int, NodeDisk]()
        self.running: dict[int, Child] = {}
        self.promises = Guarantees(homes, range(NODES), report)
        self.fault_counts = Counter[str]()
        self.faults: Final[dict[str, Callable[[int], Awaitable[None]]]] = {
            "killed": self._killed,
            "child process killed": self._child_killed,
            "frozen": self._still,
            "child process frozen": self._child_still,  # over Tor, this can be its tor
            "disk lost": self._disk_lost,
            "clock shifted": self._clock_set,
            "updated": self._updated,
            "updated to a release that crashes": self._updated_badly,
            **({"Tor relay frozen": self._relay_still} if relays else {}),
            **({} if not enclosed else {"disk full": self._disk_full, "packets lost": self._packets_lost}),
        }

    async def begin(self, *timing: str) -> None:
        """Create and start all nodes."""
        if "disk full" in self.faults:
            for number in range(NODES):
                self._disks[number] = NodeDisk(self.homes.path(number))
                self._until.callback(self._disks[number].remove)
        with open(os.devnull, "w") as nowhere, redirect_stdout(nowhere):
            self.homes.make(range(NODES), *timing)
        with (self.homes.path(0) / "config.toml").open("a") as settings:
            settings.write(f'rpc = "127.0.0.1:{free_port()}"\n')
        self.releases = await trio.to_thread.run_sync(Releases, self.homes.folder / "releases")
        self.homes.programs = {number: self.releases.begin(number) for number in range(NODES)}
        for number in range(NODES):
            (self.homes.path(number) / "log").symlink_to(
                self.homes.folder / f"log{number}"
            )  # so that a full disk loses no log lines
            folder = self.homes.folder / f"clock{number}"
            folder.mkdir()
            (folder / "sitecustomize.py").write_text(CLOCK.format(file=str(folder / "seconds")))
            await self._start(number)
        await self.homes.met(range(NODES))

    def _clock(self, number: int) -> list[str]:
        return ["env", f"PYTHONPATH={self.homes.folder / f'clock{number}'}"]

    async def _start(self, number: int) -> None:
        self.running[number] = await self._until.enter_async_context(self.homes.daemon(number, self._clock(number)))

    async def fault(self, count: int) -> str:
        """Inject one fault into one node while some node records. The seed and `count` determine the choice."""
        turn, place = divmod(count, len(self.faults))  # every fault occurs once before any repeats
        what = random.Random(f"{self._seed} turn {turn}").sample([*self.faults], len(self.faults))[place]
        self._draw = random.Random(f"{self._seed} {count}")
        number, owner = self._draw.randrange(NODES), self._draw.randrange(NODES)
        if what == "disk lost" and owner == number:  # data without a backup or replica would really be lost
            owner = (owner + 1) % NODES
        self.fault_counts[what] += 1
        self.promises.send(self._draw.choice([number, owner]))
        async with trio.open_nursery() as nursery:
            nursery.start_soon(self._record, owner, what != "disk full" or owner != number)
            await self.faults[what](number)
        await self.homes.until(number, lambda facts: bool(facts["peers"]))
        return f"node {number}: {what}; node {owner} recorded"

    async def _record(self, number: int, has_room: bool = True) -> None:
        """Record a session on a node. Without disk space the command may fail as unavailable."""
        with tempfile.NamedTemporaryFile(dir=self.homes.folder) as source:
            source.write(os.urandom(100_000))
            source.flush()
            words = [*self._clock(number), *command(self.homes.path(number), ("record", "--input", source.name))]
            with within(lambda: f"node {number} has not recorded", PATIENCE_S):
                done = await trio.run_process(words, capture_stdout=True, capture_stderr=True, check=False)
        text = done.stderr.decode()
        assert done.returncode == DONE or (done.returncode == UNAVAILABLE and not has_room), f"node {number}: {text}"
        if done.returncode == DONE:
            self.promises.sealed.append((number, json.loads(done.stdout.splitlines()[-1])["session"]))

    # ------------------------------------------------------------------ faults

    async def _killed(self, number: int) -> None:
        self.running[number].signal(signal.SIGKILL)
        await self._restart_after_exit(number)

    async def _disk_lost(self, number: int) -> None:
        """Wipe a node's disk just after a backup, and restore from that backup."""
        await self.promises.agreed()  # backups do not contain the chain, so other nodes must have it
        home, place = Home(self.homes.path(number)), DirectoryObjectStore(self.homes.folder / "backups")
        place.root.mkdir(exist_ok=True)
        await typed(home.path, "backup", "--chunks", "--to", place.title)
        vault, log = home.vault.read_bytes(), home.log.readlink()
        processes = [self.running[number].pid, *children(self.running[number].pid)]
        for pid in processes:
            with suppress(ProcessLookupError):
                os.kill(pid, signal.SIGKILL)
        await self.running[number].wait()
        await trio.run_process(["find", home.path, "-mindepth", "1", "-delete"])
        self.promises.disk_lost(number)
        secrets = open_vault(vault, None)
        found = OpenedSeries(SnapshotSeries.of(secrets), secrets, vault)
        await trio.to_thread.run_sync(
            restore, home, found, place, found.series.list_snapshots(place)[-1], lambda *_: None
        )
        home.log.symlink_to(log)
        await self._start(number)

    async def _restart_after_exit(self, number: int) -> None:
        await self.running[number].wait()
        await self._start(number)

    async def _restart(self, number: int) -> None:
        self.running[number].signal(signal.SIGTERM)
        await self._restart_after_exit(number)

    async def _updated(self, number: int, *, bad: bool = False) -> None:
        judged = CheckedDaemon(
            self.homes.path(number),
            self.releases.of(number),
            partial(self._restart, number),
            lambda: self.running[number].process.poll() is None,
        )
        wrong = await trio.to_thread.run_sync(partial(self.releases.exchange, number, judged, bad=bad))
        assert not wrong, wrong

    async def _updated_badly(self, number: int) -> None:
        await self._updated(number, bad=True)

    async def _child_killed(self, number: int) -> None:
        if found := children(self.running[number].pid):
            with suppress(ProcessLookupError):
                os.kill(self._draw.choice(found), signal.SIGKILL)

    async def _still(self, number: int) -> None:
        await self._stopped(self.running[number].pid)

    async def _child_still(self, number: int) -> None:
        if found := children(self.running[number].pid):
            await self._stopped(self._draw.choice(found))

    async def _relay_still(self, _number: int) -> None:
        """Freeze a relay, so that its traffic stalls without any error."""
        await self._stopped(self._draw.choice(self._relays).running().pid)

    async def _stopped(self, pid: int) -> None:
        with suppress(ProcessLookupError):
            os.kill(pid, signal.SIGSTOP)
            await self._lasts()
            os.kill(pid, signal.SIGCONT)

    async def _lasts(self) -> None:
        await trio.sleep(self._draw.uniform(1, 8))

    async def _clock_set(self, number: int) -> None:
        file = self.homes.folder / f"clock{number}" / "seconds"
        file.write_text(str(self._draw.choice([-3_600, -40, -3, 3, 40, 3_600])))
        await self._lasts()
        file.unlink()

    async def _packets_lost(self, _number: int) -> None:
        """Drop a share of the packets between all nodes."""
        with lossy(self._draw.choice([1, 5, 20, 50])):
            await self._lasts()

    async def _disk_full(self, number: int) -> None:
        """Keep a node's disk full, including any space that it frees, until it has logged the problem."""
        log = self.homes.folder / f"log{number}"
        known = log.read_text().count("disk.full")
        async with trio.open_nursery() as nursery:
            nursery.start_soon(self._filled, number)
            await awaited(f"disk.full in {log}", lambda: log.read_text().count("disk.full") > known)
            await self._record(number, has_room=False)
            await self._lasts()
            nursery.cancel_scope.cancel()
        self._disks[number].free()

    async def _filled(self, number: int) -> None:
        while True:
            await trio.to_thread.run_sync(self._disks[number].fill)
            await trio.sleep(0.2)


def children(pid: int) -> list[int]:
    """Return the PIDs of a process's children."""
    return [int(one) for one in Path(f"/proc/{pid}/task/{pid}/children").read_text().split()]


def keep_data_directories(homes: Homes) -> None:
    """Copy the data directories and logs, without the releases, to KEPT."""
    shutil.rmtree(KEPT, ignore_errors=True)
    KEPT.mkdir(parents=True)
    for place in (*map(homes.path, range(NODES)), *homes.folder.glob("log*")):
        subprocess.run(["cp", "-a", "--sparse=always", place, KEPT], check=False)
    report(f"the nodes' data directories and logs are kept in {KEPT}")


async def chaos(
    seed: int, should_continue: Callable[[int], bool], *, enclosed: bool, tor: TorNetwork | None = None
) -> list[str]:
    """Inject faults while `should_continue(count)` is true, and return the violated guarantees. Without `tor`, use
    loopback.
    """
    with tempfile.TemporaryDirectory(prefix="ch") as name:
        homes = Homes(Path(name), "" if tor is None else tor.torrc)
        async with AsyncExitStack() as until:
            net = Chaos(homes, seed, until, () if tor is None else tor.relays, enclosed=enclosed)
            count, broken = 0, ["the run did not finish"]
            try:
                await net.begin(*(QUICK if tor is None else ()))
                while should_continue(count):
                    report(await net.fault(count))
                    count += 1
                broken = await net.promises.broken()
            finally:
                if broken:
                    keep_data_directories(homes)
            report(
                f"{count} faults: {', '.join(f'{what} {times}' for what, times in sorted(net.fault_counts.items()))}"
            )
            kept = net.promises
            report(f"sessions sealed: {len(kept.sealed)}, epochs finalised: {kept.final}")
            report(f"transfers requested: {len(kept.transfers)}, made exactly once: {kept.arrived}")
            return broken


async def over_tor(seed: int, minutes: float, *, enclosed: bool) -> list[str]:
    """Run `chaos` for some minutes on a private Tor network."""
    with tempfile.TemporaryDirectory(prefix="ct") as name:
        async with tor_network(Path(name) / "tor") as tor:
            ends = time.monotonic() + 60 * minutes
            return await chaos(seed, lambda _count: time.monotonic() < ends, enclosed=enclosed, tor=tor)


def report(text: str) -> None:
    """Print a line with the time, so that it can be matched with the nodes' logs."""
    print(time.strftime("%H:%M:%S"), text, flush=True)


def main() -> int:
    """Run the check, and return 1 if a guarantee was violated."""
    options = argparse.ArgumentParser(prog="./lucid chaos", description=__doc__)
    options.add_argument("minutes", type=float, nargs="?", default=60)
    options.add_argument("seed", type=int, nargs="?", default=time.time_ns() % 10**9)
    options.add_argument(
        "--loopback",
        type=int,
        metavar="N",
        help="inject N faults over loopback, instead of running over Tor for some minutes",
    )
    options.add_argument(ENCLOSED, action="store_true", help=argparse.SUPPRESS)
    args = options.parse_args()
    if not args.enclosed:
        if not (why := namespace_error()):
            words = [sys.executable, "-P", "-m", "tests.system.chaos", ENCLOSED, f"{args.minutes}", f"{args.seed}"]
            words += [] if args.loopback is None else ["--loopback", f"{args.loopback}"]
            os.execvp("unshare", within_namespaces(words))
        report(f"skipping packet loss and full disks, because namespaces are unavailable: {why}")
    if args.loopback is None:
        report(f"{args.minutes:g} minutes of faults, seed {args.seed}")
        broken = trio.run(partial(over_tor, args.seed, args.minutes, enclosed=args.enclosed))
    else:
        report(f"{args.loopback} faults, seed {args.seed}")
        broken = trio.run(partial(chaos, args.seed, lambda count: count < args.loopback, enclosed=args.enclosed))
    for sentence in broken:
        report(f"violated: {sentence}")
    report(f"violated guarantees: {len(broken)}")
    return 1 if broken else 0


if __name__ == "__main__":
    sys.exit(main())
