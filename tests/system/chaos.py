"""`./lucid chaos [MINUTES] [SEED]`: inject random faults into a network, then check its guarantees.

Four voters record, pay and vote while their processes are killed or frozen, machines sleep or are switched off, disks
fill up or are lost, restored nodes meet stale peers, packets are dropped, clocks jump, and updates arrive, including
releases that crash. The seed determines the faults. In the first round and every third one, the founder is the victim
of each fault. The run has its own namespaces, so the disk and packet faults affect only these nodes, and several runs
can share a machine. Each node has a second disk for replicas, which goes missing, turns read-only or fills up. Bits are
flipped and pages zeroed in replicas and databases. A daemon that crashes on them is restarted, as by systemd.

Finality must continue while any one node is away. A node that wakes from a suspension must be listed in the directory,
vote and hold its replicas, without a command. At the end, no sealed data may be lost; every session must verify,
have three replicas and be final on the chain; all nodes must vote on one finalised chain that still advances; no
transfer may have been made twice; and the LUCID supply must equal the slot rewards. The replica files must be intact,
and those of a confirmed deletion gone.

A step that fails does not end the run. It counts as a violation unless the error is in this program itself.
"""

import argparse
import json
import os
import random
import re
import shutil
import signal
import subprocess
import sys
import tempfile
import time
import traceback
from collections import Counter
from collections.abc import Awaitable, Callable, Sequence
from contextlib import AsyncExitStack, redirect_stdout
from functools import partial
from pathlib import Path
from typing import Final

import trio

from consensus.errors import LucidError
from node.backup.restores.restore import restore
from node.backup.storage.vaults import OpenedSeries
from node.backup_destinations.repository import SnapshotSeries
from node.exits import DONE, UNAVAILABLE
from node.home.data_directory import Home
from node.home.trial_restore import answer_trial
from node.network_spec.parameters import DEFAULT_RULES
from node.objectstore.backends import DirectoryObjectStore
from node.testbed.cli_runner import command
from node.testbed.tor_network import NoTorNetworkError, TorNetwork, TorNode, tor_network
from node.wallet.vault import open_vault
from pipeline.child import Child
from tests.reservations import free_port
from tests.system.breaking import NodeDisk, RemovableDisk, cut_connections, lossy, namespace_error, within_namespaces
from tests.system.disk_faults import RECORDED_BYTES, DiskFaults
from tests.system.exchanges import ROOT, CheckedDaemon, Releases
from tests.system.homes import Homes
from tests.system.machine_clocks import MachineClocks, frozen, signal_all
from tests.system.promises import PATIENCE_S, Guarantees, run_patiently
from tests.system.waiting import awaited, within

NODES: Final = 4
"""One node that records and three that store its replicas. All of them vote, so any one may be away."""
FOUNDER: Final = 0
FOUNDER_ROUNDS: Final = 3
"""In one round of this many, every fault hits the founder."""
STALE_RESTORE: Final = "restored from stale state"
"""This fault takes each node away at some time, so the recording precedes it."""
AWAY: Final = frozenset({"asleep", "switched off", "disk lost", STALE_RESTORE, "bits flipped", "pages zeroed"})
"""The faults that take a node out of the vote for several epochs. It cannot record meanwhile."""
QUICK: Final = ("slot_s=1", "hour_slots=4", "era_hours=4", "month_hours=100", "rank_ms=100", "vote_ms=650")
"""Epochs of 4 s, for runs without Tor."""
TOR_STARTS: Final = 5
"""The attempts to start the private Tor network, whose authority can miss its vote on a busy machine."""
FAILURES_MAX: Final = 3
"""After this many failed faults in a row, only the final checks remain."""
CRASHES: Final = (-signal.SIGSEGV, -signal.SIGBUS, -signal.SIGABRT, -signal.SIGFPE)
"""The ways in which LMDB ends a process that reads a damaged page."""
ENCLOSED: Final = "--enclosed"
KEPT: Final = ROOT / ".run" / "chaos"
"""Where the data directories of failed runs are kept, in one directory for each seed."""


class Chaos:
    """The fault injector for a set of nodes."""

    def __init__(
        self, homes: Homes, seed: int, until: AsyncExitStack, relays: Sequence[TorNode], *, enclosed: bool
    ) -> None:
        self.homes, self._seed, self._until, self._relays = homes, seed, until, relays
        self.draw = random.Random(seed)
        self._is_enclosed = enclosed
        self._clocks = [MachineClocks(homes.folder / f"clock{number}") for number in range(NODES)]
        self._disks = dict[int, NodeDisk]()
        self.running: dict[int, Child] = {}
        self.promises = Guarantees(homes, range(NODES), report)
        self.disk_faults = DiskFaults(self, report)
        self._starting = trio.Lock()
        self.fault_counts = Counter[str]()
        self.broken = list[str]()
        """The violated guarantees."""
        self.errors = list[str]()
        """The steps that failed because of an error in this program."""
        self.faults: Final[dict[str, Callable[[int], Awaitable[None]]]] = {
            "killed": self._killed,
            "child process killed": self._child_killed,
            "frozen": self._still,
            "child process frozen": self._child_still,  # over Tor, this can be its tor
            "asleep": self._asleep,
            "switched off": self._switched_off,
            "disk lost": self._disk_lost,
            STALE_RESTORE: self._restored_stale,
            "clock shifted": self._clock_set,
            "updated": self._updated,
            "updated to a release that crashes": self._updated_badly,
            **({"Tor relay frozen": self._relay_still} if relays else {}),
            **({} if not enclosed else {"disk full": self._disk_full, "packets lost": self._packets_lost}),
            **(self.disk_faults.faults if enclosed else {}),
        }

    async def begin(self, *timing: str) -> None:
        """Create and start all nodes, and admit them as voters."""
        if self._is_enclosed:
            for number in range(NODES):
                self._disks[number] = NodeDisk(self.homes.path(number))
                self._until.callback(self._disks[number].remove)
                disk = RemovableDisk(self.homes.folder / f"disk{number}", self.homes.folder / f"replicas{number}")
                self.disk_faults.disks[number] = disk
                self._until.callback(disk.remove)
        with open(os.devnull, "w") as nowhere, redirect_stdout(nowhere):
            self.homes.make(range(NODES), *timing)
        with (self.homes.path(0) / "config.toml").open("a") as settings:
            settings.write(f'rpc = "127.0.0.1:{free_port()}"\n')
        for number, disk in self.disk_faults.disks.items():
            Home(self.homes.path(number)).write_settings({"replicas_at": str(disk.mount_point)})
        self.releases = await trio.to_thread.run_sync(Releases, self.homes.folder / "releases")
        self.homes.programs = {number: self.releases.begin(number) for number in range(NODES)}
        for number in range(NODES):
            (self.homes.path(number) / "log").symlink_to(
                self.homes.folder / f"log{number}"
            )  # so that a full disk loses no log lines
            await self._start(number)
        await self.homes.met(range(NODES))
        others = [(await self.homes.until(number, bool))[-1]["node"] for number in range(NODES) if number != FOUNDER]
        await self.promises.typed(FOUNDER, "network", "admit", "--no-wait", *others)
        await self.promises.all_voting()
        report(f"all {NODES} nodes vote")

    async def attempt(self, name: str, step: Callable[[], Awaitable[list[str] | None]]) -> bool:
        """Run a step, note the violations that it returns or raises, and return whether it ran to its end."""
        try:
            self.broken += await step() or ()
        except Exception as error:  # an hour's run must outlive one failed step
            traceback.print_exc()
            for cause in causes(error):
                is_violation = isinstance(cause, AssertionError | LucidError)
                (self.broken if is_violation else self.errors).append(f"{name}: {type(cause).__name__}: {cause}")
            report(f"{name} failed")
            return False
        return True

    async def revive(self) -> list[str]:
        """Start the nodes that are not running, and return an error for each that ended without a signal."""
        ended = {number: running.process.poll() for number, running in self.running.items()}
        for number, code in ended.items():
            if code is not None:
                await self._start(number)
        return [f"node {number} exited with code {code}" for number, code in ended.items() if code and code > 0]

    async def restart_crashed(self) -> None:
        """Restart each daemon that crashes, until cancelled."""
        while True:
            await trio.sleep(5)
            for number in range(NODES):
                if (code := self.running[number].process.poll()) in CRASHES:
                    report(f"node {number} crashed with {signal.Signals(-code).name}")
                    await self._start(number)

    async def _start(self, number: int) -> None:
        async with self._starting:
            if number not in self.running or self.running[number].process.poll() is not None:
                daemon = self.homes.daemon(number, self._clocks[number].prefix)
                self.running[number] = await self._until.enter_async_context(daemon)

    async def fault(self, count: int) -> None:
        """Inject one fault into one node while some node records. The seed and `count` determine the choice."""
        turn, index = divmod(count, len(self.faults))  # every fault occurs once before any repeats
        what = random.Random(f"{self._seed} turn {turn}").sample([*self.faults], len(self.faults))[index]
        self.draw = random.Random(f"{self._seed} {count}")
        number = self.draw.randrange(1, NODES) if turn % FOUNDER_ROUNDS else FOUNDER
        owner = self.draw.randrange(NODES)
        if what in AWAY:
            owner = (owner + 1) % NODES if owner == number else owner
            await self.promises.all_voting()
        report(f"node {number}: {what}; node {owner} records")
        self.fault_counts[what] += 1
        self.promises.send(self.draw.choice([number, owner]))
        async with trio.open_nursery() as nursery:
            # A failed recording must not cancel the fault, which could leave a node half restored or half updated.
            has_room = what != "disk full" or owner != number
            record = partial(self.attempt, f"recording {count}", partial(self.record, owner, has_room))
            if what == STALE_RESTORE:
                await record()
            else:
                nursery.start_soon(record)
            await self.faults[what](number)
        await self.homes.until(number, lambda status: bool(status["peers"]))

    async def record(self, number: int, has_room: bool = True) -> None:
        """Record a session on a node. Without disk space the command may fail as unavailable."""
        with tempfile.NamedTemporaryFile(dir=self.homes.folder) as source:
            source.write(os.urandom(RECORDED_BYTES))
            source.flush()
            words = command(self.homes.path(number), ("record", "--input", source.name))
            done = await run_patiently([*self._clocks[number].prefix, *words], report)
        text = done.stderr.decode()
        assert done.returncode == DONE or (done.returncode == UNAVAILABLE and not has_room), f"node {number}: {text}"
        if done.returncode == DONE:
            self.promises.sealed.append((number, json.loads(done.stdout.splitlines()[-1])["session"]))

    # ------------------------------------------------------------------ faults

    async def _killed(self, number: int) -> None:
        self.running[number].signal(signal.SIGKILL)
        await self.running[number].wait()
        await self._start(number)

    async def _disk_lost(self, number: int) -> None:
        """Wipe a node's disk just after a backup, and restore from that backup."""
        await self.promises.agreed()  # backups do not contain the chain, so other nodes must have it
        await self._wipe_and_restore(number, await self._back_up(number))
        await self.promises.agreed()
        await self.promises.all_voting()  # until then, the network could not spare another voter

    async def _restored_stale(self, number: int) -> None:
        """Restore a voter from a backup that predates its votes, and let it reach only a node that missed them too."""
        others = [one for one in range(NODES) if one != number]
        # One of the two is the founder, whose address is in the network file.
        stale = self.draw.choice(others) if number == FOUNDER else FOUNDER
        current = [one for one in others if one != stale]
        await self.promises.agreed()
        store = await self._back_up(number)
        await self._stop(stale)
        await self.promises.finalised_without(stale)
        for one in current:
            await self._stop(one)
        await self._wipe_and_restore(number, store)
        await self._start(stale)
        seen = await self.homes.until(number, lambda status: status["chain"]["silent_until_hour"] is None)
        epoch = seen[-1]["hour"]
        chain = (await self.homes.until(number, lambda status: status["hour"] > epoch + 2))[-1]["chain"]
        for one in current:
            await self._start(one)
        assert chain["finality"]["unconfirmed"], f"node {number} did not wait on the stale chain of node {stale}"
        await self.promises.agreed(1)
        await self.promises.all_voting()

    async def _back_up(self, number: int) -> DirectoryObjectStore:
        store = DirectoryObjectStore(self.homes.folder / "backups")
        store.root.mkdir(exist_ok=True)
        await self.promises.typed(number, "backup", "--chunks", "--to", store.title)
        return store

    async def _wipe_and_restore(self, number: int, store: DirectoryObjectStore) -> None:
        """Kill a node, wipe its disk, restore its newest snapshot and start it."""
        home = Home(self.homes.path(number))
        vault, log = home.vault.read_bytes(), home.log.readlink()
        signal_all(self._processes(number), signal.SIGKILL)
        await self.running[number].wait()
        await trio.run_process(["find", home.path, "-mindepth", "1", "-delete"])
        if self.disk_faults.disks and self.draw.random() < 0.5:  # otherwise the replicas outlive their records
            for folder in self.disk_faults.disks[number].folder.glob("??"):
                shutil.rmtree(folder)
        self.promises.disk_lost(number)
        self.disk_faults.disk_lost(number)
        secrets = open_vault(vault, None)
        opened = OpenedSeries(SnapshotSeries.of(secrets), secrets, vault)
        await trio.to_thread.run_sync(
            restore, home, opened, store, opened.series.list_snapshots(store)[-1], lambda *_: None
        )
        answer_trial(home.backups, replaces_original=True)  # by design, a trial would erase no replicas
        home.log.symlink_to(log)
        await self._start(number)

    async def _stop(self, number: int) -> None:
        self.running[number].signal(signal.SIGTERM)
        try:
            with within(lambda: f"node {number} has not stopped", PATIENCE_S):
                await self.running[number].wait()
        finally:
            self.running[number].signal(signal.SIGKILL)  # so that it can be started again

    def _processes(self, number: int) -> list[int]:
        return [self.running[number].pid, *children(self.running[number].pid)]

    async def _asleep(self, number: int) -> None:
        """Suspend a node and its tor, as a closed laptop lid does, while another node records.

        Every other suspension, on average, lasts until the node is no longer a voter. It wakes with dead connections,
        and must be listed, vote and hold its replicas again without a command.
        """
        other = self.draw.choice([one for one in range(NODES) if one != number])
        is_long = self.draw.random() < 0.5
        replicated = await self.promises.replicated_sessions()
        known = len(self.promises.sealed)
        pids = self._processes(number)
        with self._clocks[number].suspended(pids):
            await self.record(other)
            await self.promises.finalised_without(number)
            if is_long:
                await self._voter_removed(other)
            if self._is_enclosed:
                cut_connections(pids)
        report(f"node {number} wakes{', no longer a voter' if is_long else ''}")
        await self.promises.agreed()
        await self.promises.all_listed()
        await self.promises.all_voting()
        unreplicated = await self.promises.await_replicas([*replicated, *self.promises.sealed[known:]])
        assert not unreplicated, unreplicated

    async def _switched_off(self, number: int) -> None:
        """Stop a node, and restart another, which must find the rest and finalise with them.

        The founder stays away until it is no longer a voter, and must become one again by itself.
        """
        other = self.draw.choice([one for one in range(NODES) if one != number])
        await self._stop(number)
        await self.restart(other)
        await self.promises.finalised_without(number)
        if number == FOUNDER:
            await self._voter_removed(other)
        await self._start(number)
        await self.promises.agreed()
        await self.promises.all_voting()

    async def _voter_removed(self, witness: int) -> None:
        await self.homes.until(witness, lambda status: status["chain"]["voters"] < NODES)

    async def restart(self, number: int) -> None:
        await self._stop(number)
        await self._start(number)

    async def _updated(self, number: int, *, bad: bool = False) -> None:
        judged = CheckedDaemon(
            self.homes.path(number),
            self.releases.of(number),
            partial(self.restart, number),
            lambda: self.running[number].process.poll() is None,
        )
        wrong = await trio.to_thread.run_sync(partial(self.releases.exchange, number, judged, bad=bad))
        assert not wrong, wrong

    async def _updated_badly(self, number: int) -> None:
        await self._updated(number, bad=True)

    async def _child_killed(self, number: int) -> None:
        if pids := children(self.running[number].pid):
            signal_all([self.draw.choice(pids)], signal.SIGKILL)

    async def _still(self, number: int) -> None:
        await self._stopped(self.running[number].pid)

    async def _child_still(self, number: int) -> None:
        if pids := children(self.running[number].pid):
            await self._stopped(self.draw.choice(pids))

    async def _relay_still(self, _number: int) -> None:
        """Freeze a relay, so that its traffic stalls without any error."""
        await self._stopped(self.draw.choice(self._relays).running().pid)

    async def _stopped(self, pid: int) -> None:
        with frozen([pid]):
            await self.lasts()

    async def lasts(self) -> None:
        await trio.sleep(self.draw.uniform(1, 8))

    async def _clock_set(self, number: int) -> None:
        self._clocks[number].set_wrong_by(self.draw.choice([-3_600, -40, -3, 3, 40, 3_600]))
        await self.lasts()
        self._clocks[number].set_wrong_by(0)

    async def _packets_lost(self, _number: int) -> None:
        """Drop a share of the packets between all nodes."""
        with lossy(self.draw.choice([1, 5, 20, 50])):
            await self.lasts()

    async def _disk_full(self, number: int) -> None:
        """Keep a node's disk full, including any space that it frees, until it has logged the problem."""
        log = self.homes.folder / f"log{number}"
        known = log.read_text().count("disk.full")
        try:
            async with trio.open_nursery() as nursery:
                nursery.start_soon(self._filled, number)
                await awaited(f"disk.full in {log}", lambda: log.read_text().count("disk.full") > known, PATIENCE_S)
                await self.record(number, has_room=False)
                await self.lasts()
                nursery.cancel_scope.cancel()
        finally:
            self._disks[number].free()

    async def _filled(self, number: int) -> None:
        while True:
            await trio.to_thread.run_sync(self._disks[number].fill)
            await trio.sleep(0.2)


def children(pid: int) -> list[int]:
    """Return the PIDs of a process's children."""
    return [int(one) for one in Path(f"/proc/{pid}/task/{pid}/children").read_text().split()]


def causes(error: BaseException) -> list[BaseException]:
    """Return the exceptions in a possibly nested group, or else the exception itself."""
    if isinstance(error, BaseExceptionGroup):
        return [cause for inner in error.exceptions for cause in causes(inner)]
    return [error]


def keep_data_directories(homes: Homes, seed: int) -> None:
    """Copy the data directories and logs, without the releases, to the seed's directory in KEPT."""
    kept = KEPT / str(seed)
    shutil.rmtree(kept, ignore_errors=True)
    kept.mkdir(parents=True)
    for path in (*map(homes.path, range(NODES)), *homes.folder.glob("log*"), *homes.folder.glob("disk*")):
        subprocess.run(["cp", "-a", "--sparse=always", path, kept], check=False)
    report(f"the nodes' data directories and logs are kept in {kept}")


async def inject_and_check(net: Chaos, should_continue: Callable[[int, float], bool]) -> None:
    """Inject faults while `should_continue(count, seconds)` is true, then run the final checks."""
    began = time.monotonic()
    count = failures = 0
    while should_continue(count, time.monotonic() - began) and failures < FAILURES_MAX:
        is_done = await net.attempt(f"fault {count}", partial(net.fault, count))
        failures = 0 if is_done else failures + 1
        await net.attempt(f"restart after fault {count}", net.revive)
        count += 1
    if failures == FAILURES_MAX:
        net.broken.append(f"the faults ended early, after {FAILURES_MAX} in a row had failed")
    for name, check in (net.promises.checks() | (net.disk_faults.checks if net.disk_faults.disks else {})).items():
        report(f"checking: {name}")
        # The second attempt covers an error in this program, such as a connection that timed out.
        for _ in range(2):
            known = len(net.broken)
            if await net.attempt(f"check of {name}", check) or len(net.broken) > known:
                break
        else:
            net.broken.append(f"{name} could not be checked")
    report(f"{count} faults: {', '.join(f'{what} {times}' for what, times in sorted(net.fault_counts.items()))}")
    kept = net.promises
    report(f"sessions sealed: {len(kept.sealed)}, epochs finalised: {kept.final}")
    report(f"transfers requested: {len(kept.transfers)}, made exactly once: {kept.arrived}")


async def chaos(
    seed: int,
    should_continue: Callable[[int, float], bool],
    *,
    enclosed: bool,
    tor: TorNetwork | None = None,
    only: str = "",
) -> list[str]:
    """Run a network under faults, and return the violated guarantees. Without `tor`, use loopback."""
    with tempfile.TemporaryDirectory(prefix="ch", ignore_cleanup_errors=True) as name:
        homes = Homes(Path(name), "" if tor is None else tor.torrc, rules=DEFAULT_RULES, patience_s=PATIENCE_S)
        async with AsyncExitStack() as until:
            net = Chaos(homes, seed, until, () if tor is None else tor.relays, enclosed=enclosed)
            is_finished = False
            try:
                await net.begin(*(QUICK if tor is None else ()))
                for fault in [fault for fault in net.faults if not re.search(only, fault)]:
                    del net.faults[fault]
                if not net.faults:
                    report(f"no available fault matches {only!r}")
                    return ["the run did not start"]
                async with trio.open_nursery() as nursery:
                    nursery.start_soon(net.restart_crashed)
                    await inject_and_check(net, should_continue)
                    nursery.cancel_scope.cancel()
                is_finished = True
            finally:
                # The verdict is printed before the clean-up, so that an error there cannot lose it.
                for sentence in net.errors:
                    report(f"error in the harness: {sentence}")
                for sentence in net.broken:
                    report(f"violated: {sentence}")
                report(f"violated guarantees: {len(net.broken)}" if is_finished else "the run did not finish")
                if net.broken or net.errors or not is_finished:
                    keep_data_directories(homes, seed)
            return net.broken


async def over_tor(seed: int, minutes: float, *, enclosed: bool, only: str) -> list[str]:
    """Run `chaos` for some minutes on a private Tor network."""
    for _ in range(TOR_STARTS):
        async with AsyncExitStack() as until:
            name = until.enter_context(tempfile.TemporaryDirectory(prefix="ct", ignore_cleanup_errors=True))
            try:
                tor = await until.enter_async_context(tor_network(Path(name) / "tor"))
            except NoTorNetworkError as error:
                report(f"the private Tor network did not start: {error}")
                continue
            return await chaos(
                seed, lambda _count, seconds: seconds < 60 * minutes, enclosed=enclosed, tor=tor, only=only
            )
    return ["the run did not start"]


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
    options.add_argument("--only", default="", metavar="REGEX", help="inject only the faults whose names match")
    options.add_argument(ENCLOSED, action="store_true", help=argparse.SUPPRESS)
    args = options.parse_args()
    if not args.enclosed:
        if not (why := namespace_error()):
            words = [sys.executable, "-P", "-m", "tests.system.chaos", ENCLOSED, f"{args.minutes}", f"{args.seed}"]
            words += [] if args.loopback is None else ["--loopback", f"{args.loopback}"]
            os.execvp("unshare", within_namespaces([*words, "--only", args.only]))
        report(f"skipping packet loss, cut connections and disk faults, because namespaces are unavailable: {why}")
    if args.loopback is None:
        report(f"{args.minutes:g} minutes of faults, seed {args.seed}")
        broken = trio.run(partial(over_tor, args.seed, args.minutes, enclosed=args.enclosed, only=args.only))
    else:
        report(f"{args.loopback} faults, seed {args.seed}")
        broken = trio.run(
            partial(chaos, args.seed, lambda count, _: count < args.loopback, enclosed=args.enclosed, only=args.only)
        )
    return 1 if broken else 0


if __name__ == "__main__":
    sys.exit(main())
