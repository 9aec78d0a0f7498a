"""A network under random faults, which follow from a seed, and what it promised, looked at once they are over.

Each of some nodes records, pays, and votes while their programs are killed or stand still, disks are full or lost, packets are lost, clocks are
set, and programs are updated, also to releases that crash. Then: nothing that was sealed is lost, every session verifies, has three holders and is final on
the chain, all nodes have one final chain, which goes on, no transfer came twice, and as many LUCID are there as slots have earned.

`./lucid chaos [MINUTES] [SEED]` runs it, in namespaces of its own, so that disk and packets are those of these nodes alone.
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

from node.backup.repository import CopySeries
from node.backup.restore import OpenedSeries, restore
from node.config import Home
from node.exits import DONE, UNAVAILABLE
from node.objectstore.backends import FolderPlace
from node.testbed.cli_runner import command
from node.tor.network import TorNetwork, TorNode, tor_network
from node.wallet.vault import open_vault
from pipeline.child import Child
from tests.reservations import free_port
from tests.system.breaking import NodeDisk, lossy, refusal, within_namespaces
from tests.system.exchanges import ROOT, Exchanges, Judged
from tests.system.homes import Homes, typed
from tests.system.promises import PATIENCE_S, Promises
from tests.system.waiting import awaited, within

NODES: Final = 4
"""One that records, and three who hold."""
QUICK: Final = ("slot_s=1", "hour_slots=3", "era_hours=100", "month_hours=100", "rank_ms=100", "vote_ms=650")
"""HOURs of 3 s, where no Tor network is between the nodes."""
ENCLOSED: Final = "--enclosed"
KEPT: Final = ROOT / ".run" / "chaos"
"""Where the homes of a run are looked at whose promises were broken."""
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
"""A clock for every Python of one node, which is set by so many seconds as a file says."""


class Chaos:
    """Faults on the nodes of some homes."""

    def __init__(
        self, homes: Homes, seed: int, until: AsyncExitStack, relays: Sequence[TorNode], *, enclosed: bool
    ) -> None:
        self.homes, self._seed, self._until, self._relays = homes, seed, until, relays
        self._draw = random.Random(seed)
        self._disks = dict[int, NodeDisk]()
        self.running: dict[int, Child] = {}
        self.promises = Promises(homes, range(NODES), tell)
        self.befell = Counter[str]()
        self.faults: Final[dict[str, Callable[[int], Awaitable[None]]]] = {
            "killed": self._killed,
            "a process of it killed": self._child_killed,
            "stands still": self._still,
            "a process of it stands still": self._child_still,  # over Tor one of them is its tor
            "disk lost": self._disk_lost,
            "clock set": self._clock_set,
            "updated": self._updated,
            "updated to a release that crashes": self._updated_badly,
            **({"a relay between them stands still": self._relay_still} if relays else {}),
            **({} if not enclosed else {"disk full": self._disk_full, "packets lost": self._packets_lost}),
        }

    async def begin(self, *timing: str) -> None:
        """Make all nodes, and start them."""
        if "disk full" in self.faults:
            for number in range(NODES):
                self._disks[number] = NodeDisk(self.homes.path(number))
                self._until.callback(self._disks[number].remove)
        with open(os.devnull, "w") as nowhere, redirect_stdout(nowhere):
            self.homes.make(range(NODES), *timing)
        with (self.homes.path(0) / "config.toml").open("a") as settings:
            settings.write(f'rpc = "127.0.0.1:{free_port()}"\n')
        self.releases = await trio.to_thread.run_sync(Exchanges, self.homes.folder / "releases")
        self.homes.programs = {number: self.releases.begin(number) for number in range(NODES)}
        for number in range(NODES):
            (self.homes.path(number) / "log").symlink_to(
                self.homes.folder / f"log{number}"
            )  # a full disk hides nothing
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
        """One of them, on one node, while any node records; what follows from the seed and how many there were."""
        turn, place = divmod(count, len(self.faults))  # each comes once before any comes again
        what = random.Random(f"{self._seed} turn {turn}").sample([*self.faults], len(self.faults))[place]
        self._draw = random.Random(f"{self._seed} {count}")
        number, owner = self._draw.randrange(NODES), self._draw.randrange(NODES)
        if what == "disk lost" and owner == number:  # what is in no backup and with no holder yet goes with it
            owner = (owner + 1) % NODES
        self.befell[what] += 1
        self.promises.send(self._draw.choice([number, owner]))
        async with trio.open_nursery() as nursery:
            nursery.start_soon(self._record, owner, what != "disk full" or owner != number)
            await self.faults[what](number)
        await self.homes.until(number, lambda facts: bool(facts["peers"]))
        return f"node {number}: {what}; node {owner} recorded"

    async def _record(self, number: int, has_room: bool = True) -> None:
        """Have a node record; where there is no room for it, it may say so instead."""
        with tempfile.NamedTemporaryFile(dir=self.homes.folder) as source:
            source.write(os.urandom(100_000))
            source.flush()
            words = [*self._clock(number), *command(self.homes.path(number), ("record", "--input", source.name))]
            with within(lambda: f"node {number} has not recorded", PATIENCE_S):
                done = await trio.run_process(words, capture_stdout=True, capture_stderr=True, check=False)
        said = done.stderr.decode()
        assert done.returncode == DONE or (done.returncode == UNAVAILABLE and not has_room), f"node {number}: {said}"
        if done.returncode == DONE:
            self.promises.sealed.append((number, json.loads(done.stdout.splitlines()[-1])["session"]))

    # ------------------------------------------------------------------ faults

    async def _killed(self, number: int) -> None:
        self.running[number].signal(signal.SIGKILL)
        await self._begun_anew(number)

    async def _disk_lost(self, number: int) -> None:
        """A moment after its backup, from which the home comes back."""
        await self.promises.agreed()  # the chain is in no backup: it does not outlive all its copies
        home, place = Home(self.homes.path(number)), FolderPlace(self.homes.folder / "backups")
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
        found = OpenedSeries(CopySeries.of(secrets), secrets, vault)
        await trio.to_thread.run_sync(restore, home, found, place, found.series.copies(place)[-1], lambda *_: None)
        home.log.symlink_to(log)
        await self._start(number)

    async def _begun_anew(self, number: int) -> None:
        await self.running[number].wait()
        await self._start(number)

    async def _stopped_and_begun(self, number: int) -> None:
        self.running[number].signal(signal.SIGTERM)
        await self._begun_anew(number)

    async def _updated(self, number: int, *, bad: bool = False) -> None:
        judged = Judged(
            self.homes.path(number),
            self.releases.of(number),
            partial(self._stopped_and_begun, number),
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
        """What it carries does not come, and nobody is told."""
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
        """Of all that goes between any of them."""
        with lossy(self._draw.choice([1, 5, 20, 50])):
            await self._lasts()

    async def _disk_full(self, number: int) -> None:
        """For all that this node writes, until it has said so; what it gives up itself is taken as well."""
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
    """The processes that a process has started."""
    return [int(one) for one in Path(f"/proc/{pid}/task/{pid}/children").read_text().split()]


def keep(homes: Homes) -> None:
    """Put the homes where they outlive this run; all but the releases."""
    shutil.rmtree(KEPT, ignore_errors=True)
    KEPT.mkdir(parents=True)
    for place in (*map(homes.path, range(NODES)), *homes.folder.glob("log*")):
        subprocess.run(["cp", "-a", "--sparse=always", place, KEPT], check=False)
    tell(f"the homes and logs of the nodes are kept in {KEPT}")


async def chaos(
    seed: int, goes_on: Callable[[int], bool], *, enclosed: bool, tor: TorNetwork | None = None
) -> list[str]:
    """Faults while it goes on, by how many there were; the promises that do not hold then. Without a Tor network over loopback."""
    with tempfile.TemporaryDirectory(prefix="ch") as name:
        homes = Homes(Path(name), "" if tor is None else tor.torrc)
        async with AsyncExitStack() as until:
            net = Chaos(homes, seed, until, () if tor is None else tor.relays, enclosed=enclosed)
            count, broken = 0, ["it did not end"]
            try:
                await net.begin(*(QUICK if tor is None else ()))
                while goes_on(count):
                    tell(await net.fault(count))
                    count += 1
                broken = await net.promises.broken()
            finally:
                if broken:
                    keep(homes)
            tell(f"{count} faults: {', '.join(f'{what} {times}' for what, times in sorted(net.befell.items()))}")
            kept = net.promises
            tell(f"sessions sealed: {len(kept.sealed)}, HOURs final: {kept.final}")
            tell(f"transfers asked for: {len(kept.transfers)}, made once: {kept.arrived}")
            return broken


async def over_tor(seed: int, minutes: float, *, enclosed: bool) -> list[str]:
    """The same for so many minutes, on a private Tor network."""
    with tempfile.TemporaryDirectory(prefix="ct") as name:
        async with tor_network(Path(name) / "tor") as tor:
            ends = time.monotonic() + 60 * minutes
            return await chaos(seed, lambda _count: time.monotonic() < ends, enclosed=enclosed, tor=tor)


def tell(said: str) -> None:
    """A line with its time, by which the nodes' logs can be read."""
    print(time.strftime("%H:%M:%S"), said, flush=True)


def main() -> int:
    """Exit 1 when a promise was broken."""
    options = argparse.ArgumentParser(prog="./lucid chaos", description=__doc__)
    options.add_argument("minutes", type=float, nargs="?", default=60)
    options.add_argument("seed", type=int, nargs="?", default=time.time_ns() % 10**9)
    options.add_argument(
        "--loopback", type=int, metavar="N", help="N faults without a Tor network, in place of minutes"
    )
    options.add_argument(ENCLOSED, action="store_true", help=argparse.SUPPRESS)
    args = options.parse_args()
    if not args.enclosed:
        if not (why := refusal()):
            words = [sys.executable, "-P", "-m", "tests.system.chaos", ENCLOSED, f"{args.minutes}", f"{args.seed}"]
            words += [] if args.loopback is None else ["--loopback", f"{args.loopback}"]
            os.execvp("unshare", within_namespaces(words))
        tell(f"no packet is lost and no disk is full, since there can be no namespaces for that: {why}")
    if args.loopback is None:
        tell(f"{args.minutes:g} minutes of faults, seed {args.seed}")
        broken = trio.run(partial(over_tor, args.seed, args.minutes, enclosed=args.enclosed))
    else:
        tell(f"{args.loopback} faults, seed {args.seed}")
        broken = trio.run(partial(chaos, args.seed, lambda count: count < args.loopback, enclosed=args.enclosed))
    for sentence in broken:
        tell(f"broken: {sentence}")
    tell(f"broken promises: {len(broken)}")
    return 1 if broken else 0


if __name__ == "__main__":
    sys.exit(main())
