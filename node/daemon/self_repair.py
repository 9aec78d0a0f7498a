"""Automatic repair of the store, its redo log and the chain database.

    inspection, failed read or crash ──→ the node closes its databases ──→ the damaged one is set aside ──→ restart

The restart does the rest: opening the store replays the redo log, and the chain is executed or fetched again. The
damaged file stays until that has succeeded, because no other member may have its content.
"""

import signal
import time
from collections.abc import Awaitable, Callable
from contextlib import suppress
from pathlib import Path
from subprocess import DEVNULL
from typing import TYPE_CHECKING, Final

import trio

from consensus.time_units import DAY_MS
from node.alerts import Alert, Severity, load_alerts, queue_alert
from node.appliance.notify import extend
from node.exits import CommandError, UnavailableError
from node.files.failures import clear_failure, load_failures, report_failure, reporting_failure
from node.home.data_directory import Home
from node.network_spec.membership import joined_network
from node.runtime.log import EventLog, error_location
from node.sessions.open_home import open_store
from node.store import redofile
from node.store.compaction import has_space
from node.store.damage_reports import CRASHED, DatabaseDamagedError, listening_for_damage, recording_crashes, take_crash
from node.store.inspection import Inspection
from node.store.integrity import DATA, REDO_MAGIC
from node.store.lmdb import owning
from node.store.repair_history import PastRepair, load_repairs, save_repairs
from node.store.rows import encode
from node.store.salvage import LAST, WITH_CHAIN, WITH_RECORDS, needed_files, release_chain_files, replace_database
from node.text.console import format_count, format_time
from node.upkeep.supervisor import TaskSupervisor
from pipeline.child_channel import connected_child
from pipeline.clock import wall_ms
from pipeline.programs import python_command
from pipeline.stores import free_bytes

if TYPE_CHECKING:
    from consensus.history.stored_blocks import StoredBlocks

REBUILDS_MAX: Final = 3
"""How often one database is rebuilt in a day. After that the node waits."""
NEEDED_FILES_MAX: Final = 3
"""How many damaged files of one database may hold the only copy of something. A further repair waits."""
SMALL_STORE_BYTES: Final = 16 << 20
"""Up to this size, the whole store is inspected before each start. Of a larger one, only the voting record is."""
INSPECTION_INTERVAL_S: Final = 3_600.0
POLL_S: Final = 10.0
_ALERT_WAIT_S: Final = 120.0
"""How long a node that cannot start waits for its alert to be sent."""
_IDLE_FACTOR: Final = 10_000
_SUSPECT_FACTOR: Final = 100
"""The pause after an inspection as a multiple of its duration: normally, and when there is a reason for another."""
_CRASHES: Final = (-signal.SIGSEGV, -signal.SIGBUS, -signal.SIGABRT, -signal.SIGFPE)
_ACTIVITY: Final = "repair"
_RELEASE: Final = "damaged-files"
_BLOCKS: Final = "blocks"
_BLOCKS_MISSING: Final = "the store has damaged blocks that no peer has sent again: connect to a member that keeps them"


class SelfRepair:
    """The loop that stops the node for a repair. `pause` waits for a condition, unless the node is told to stop."""

    def __init__(
        self,
        home: Home,
        log: EventLog,
        supervision: TaskSupervisor,
        pause: Callable[[Callable[[], bool]], Awaitable[None]],
        is_stopping: Callable[[], bool],
    ) -> None:
        self._home = home
        self._log = log
        self._supervision = supervision
        self._pause = pause
        self._is_stopping = is_stopping
        self._token = trio.lowlevel.current_trio_token()
        self._running = trio.CancelScope()
        self._repairs = load_repairs(home.path, wall_ms())
        self._inspection = Inspection()
        self.damage = dict[Path, str]()
        """What waits for its repair, with the cause."""
        self.blocks: StoredBlocks | None = None
        """The blocks of the current daemon."""
        self.has_chain: Callable[[], bool] = lambda: False
        """Returns whether the current daemon has caught up, and has all the chain data that it needs."""

    async def run(self, work: Callable[[], Awaitable[None]]) -> None:
        """Run `work`, which opens the databases, and run it again after each repair. Raises its other errors."""
        home = self._home
        if (module := take_crash(home.store)) is not None and free_bytes(home.store):
            self.damage[home.chain if module == "chainrows" else home.store] = CRASHED
        with listening_for_damage(self._on_damage), recording_crashes(home.store):
            while not self._is_stopping():
                await self._inspect(is_complete=_size(home.store) <= SMALL_STORE_BYTES)
                await self._repair_all()
                if not self._is_stopping() and not self.damage:
                    await self._run_until_damaged(work)
                    if not self.damage:
                        return

    async def _run_until_damaged(self, work: Callable[[], Awaitable[None]]) -> None:
        try:
            async with trio.open_nursery() as nursery:
                self._running = nursery.cancel_scope
                nursery.start_soon(self._watch)
                await work()
                nursery.cancel_scope.cancel()
        except ExceptionGroup as group:
            if len(errors := _errors_in(group)) > 1:  # the caller's message names only one
                for error in errors:
                    self._log.error("node.failed", error=repr(error), where=error_location(error))
            if not self.damage and group.split((CommandError, OSError))[1] is not None:
                await self._inspect(is_complete=True)
            if self.damage:
                return
            if len(group.exceptions) > 1:
                raise
            raise group.exceptions[0] from group.exceptions[0].__cause__
        finally:
            self.blocks = None

    def suspect_row(self) -> None:
        """Rebuild the store because a row cannot be decoded. If that was done today, the cause is something else."""
        if not self._repairs_today(self._home.store):
            self._on_damage(DatabaseDamagedError(self._home.store, "a row cannot be decoded"))

    def _on_damage(self, error: DatabaseDamagedError) -> None:
        if error.folder in (self._home.store, self._home.chain):
            self.damage.setdefault(error.folder, error.cause)
            self._token.run_sync_soon(self._running.cancel)

    # Finding damage

    async def _watch(self) -> None:
        """Inspect the store regularly, soon after a task has failed, and before damaged files are given up."""
        failures = self._supervision.failures.total()
        inspected = trio.current_time()
        duration = 0.0
        has_files = any(needed_files(folder, (WITH_CHAIN,)) for folder in (self._home.store, self._home.chain))
        clear_failure(self._home.path, _RELEASE)
        while not self.damage:
            await trio.sleep(POLL_S)
            self._report_blocks()
            pause = max(INSPECTION_INTERVAL_S, _IDLE_FACTOR * duration)
            is_recovered = has_files and self.has_chain() and not (self.blocks and self.blocks.damaged)
            if is_recovered or self._supervision.failures.total() > failures:
                pause = _SUSPECT_FACTOR * duration
            if (started := trio.current_time()) - inspected >= pause:
                failures = self._supervision.failures.total()
                await self._inspect(is_complete=True)
                inspected = trio.current_time()
                duration = inspected - started
                are_blocks_intact = self._inspection.is_replayable is not None and not self._inspection.blocks
                if is_recovered and are_blocks_intact and not self.damage:
                    has_files = False
                    await trio.to_thread.run_sync(self._release_files)
        self._running.cancel()

    def _release_files(self) -> None:
        with reporting_failure(self._home.path, _RELEASE, "cannot remove the files of a finished repair"):
            for folder in (self._home.store, self._home.chain):
                release_chain_files(folder)

    async def _inspect(self, *, is_complete: bool) -> None:
        """Add the findings to `damage`. An inspection that fails for another reason, such as permissions, has none."""
        home = self._home
        self._inspection = Inspection()
        if not _size(home.store) or not free_bytes(home.store):  # on a full disk, LMDB can crash on its lock file
            return
        network = ""
        with suppress(CommandError):  # starting the node reports it
            network = "" if (terms := joined_network(home)) is None else terms.network.hex()
        extent = "all" if is_complete else "votes"
        status, inspection = await _run_child("node.store.inspection", home.store, home.redo, network, extent)
        if status in (0, *_CRASHES):
            self._inspection = inspection
        if cause := CRASHED if status in _CRASHES else self._inspection.cause:
            self.damage.setdefault(home.store, cause)
        elif self._inspection.is_log_damaged and not is_complete:
            await self._inspect(is_complete=True)  # the store is about to become the only source
        elif self._inspection.is_log_damaged and home.redo.exists():
            self.damage.setdefault(home.redo, "an entry is unreadable")

    def _report_blocks(self) -> None:
        """Hand the damaged blocks to the daemon, which fetches them, and report them until it has."""
        if (blocks := self.blocks) is None:
            return
        root = self._home.path
        with suppress(trio.ClosedResourceError):
            for name in self._inspection.blocks:
                blocks.read(_BLOCKS, bytes.fromhex(name))
        self._inspection = self._inspection._replace(blocks=())
        if blocks.discovered and _BLOCKS not in load_failures(root):
            count = format_count(blocks.discovered, "block")
            self._record(_BLOCKS, f"the store had {count} with damage, which the node fetches again from its peers")
        blocks.discovered = 0
        if blocks.damaged:
            report_failure(root, _BLOCKS, _BLOCKS_MISSING)
        else:
            clear_failure(root, _BLOCKS)

    # Repairing it

    async def _repair_all(self) -> None:
        home = self._home
        if home.store in self.damage:
            self.damage.pop(home.redo, None)  # it cannot be rewritten from this store
        repairs = {home.store: self._rebuild_store, home.redo: self._rewrite_log, home.chain: self._reset_chain}
        for path, cause in [*self.damage.items()]:
            self._log.error("data.damaged", path=str(path), reason=cause)
            await self._wait_for_turn(path)
            if self._is_stopping():
                return
            outcome = await repairs[path]()
            del self.damage[path]
            self._record(path.name, f"{path} was damaged ({cause}): {outcome}")
        clear_failure(home.path, _ACTIVITY)

    def _repairs_today(self, path: Path) -> list[int]:
        return [time_ms for time_ms, part in self._repairs if part == path.name and abs(wall_ms() - time_ms) < DAY_MS]

    async def _wait_for_turn(self, path: Path) -> None:
        if len(times := self._repairs_today(path)) >= REBUILDS_MAX:
            self._report_stop(
                f"{path} is damaged again after {len(times)} repairs in a day, so the node waits until "
                f"{format_time(times[-REBUILDS_MAX] + DAY_MS)}: replace the disk, which is probably failing"
            )
            await self._pause(lambda: len(self._repairs_today(path)) < REBUILDS_MAX)
        if len(files := needed_files(path)) >= NEEDED_FILES_MAX and not self._is_stopping():
            self._report_stop(
                f"{path} is damaged again, and the files of earlier repairs may hold the only copy of some data, so "
                f"the node waits: move {', '.join(file.name for file in files)} from there to another disk"
            )
            await self._pause(lambda: len(needed_files(path)) < NEEDED_FILES_MAX)

    async def _reset_chain(self) -> str:
        chain = self._home.chain
        (chain / LAST).unlink(missing_ok=True)
        is_space_left = has_space(chain, _size(chain))
        await trio.to_thread.run_sync(replace_database, chain, WITH_CHAIN)
        if is_space_left:
            return "the node rebuilds it from its blocks or from its peers, and you need do nothing"
        if await self._can_replay():
            await trio.to_thread.run_sync(release_chain_files, chain)
            return "the node rebuilds it from its blocks, and you need do nothing"
        return (
            "the node rebuilds it, but the disk may fill up. The old file may hold the only copy of the account state: "
            f"free some space, or move {chain / WITH_CHAIN}* to another disk"
        )

    async def _can_replay(self) -> bool:
        """Return whether the store alone is proved to hold everything from which the chain database was computed."""
        store = self._home.store
        await self._inspect(is_complete=True)
        return bool(self._inspection.is_replayable) and store not in self.damage and not needed_files(store)

    async def _rewrite_log(self) -> str:
        async with open_store(self._home) as store:
            await store.drop_history()
        return "the node has written it again from the store, and you need do nothing"

    async def _rebuild_store(self) -> str:
        home = self._home
        with owning(home.store):
            is_log_damaged = self._inspection.is_log_damaged
            if is_log_damaged is None:
                has_gaps = await trio.to_thread.run_sync(redofile.replay_has_gaps, home.redo, None)
                is_log_damaged = has_gaps or not _has_header(home.redo)
            if is_log_damaged:
                await self._accept_damaged_log()
            (home.store / LAST).unlink(missing_ok=True)
            has_chain = await self._salvage_chain()
            loses_chain = home.network.exists() and not has_chain
            prefix = WITH_CHAIN if home.network.exists() else None
            prefix = WITH_RECORDS if is_log_damaged else prefix
            await trio.to_thread.run_sync(lambda: replace_database(home.store, prefix, by_successor=has_chain))
        if has_chain:
            await self._inspect(is_complete=True)  # lists the lost blocks
            if self._inspection.blocks:  # they belong to this repair, and get no alert of their own
                report_failure(home.path, _BLOCKS, _BLOCKS_MISSING)
        outcome = ["the node rebuilds it from the redo log"]
        if loses_chain:
            outcome.append("It fetches the chain again, for which another member must be online")
        if is_log_damaged:
            await self._rewrite_log()
            outcome.append("The redo log was damaged too, so records may be missing")
            outcome.append(f"The old file stays as {WITH_RECORDS}*")
            outcome.append("If this node is a voter, `lucid-node status` shows what it needs to vote again")
        return ". ".join(outcome)

    async def _salvage_chain(self) -> bool:
        """Copy the chain for the new store. The last attempt of a day does not, in case the damage is in the copy."""
        home = self._home
        if not home.network.exists() or home.config().store_at or not has_space(home.store, _size(home.store)):
            return False
        if len(self._repairs_today(home.store)) >= REBUILDS_MAX - 1:
            return False
        status, _ = await _run_child("node.store.salvage", home.store)
        return status == 0

    async def _accept_damaged_log(self) -> None:
        """Prepare to rebuild with lost records. Raise UnavailableError if they could be legal holds or payments."""
        home = self._home
        has_own_records = await trio.to_thread.run_sync(_may_have_own_records, home)
        if home.network.exists() and _has_header(home.redo):
            from node.store.voting_record import doubt_voting_record  # imports the consensus

            await trio.to_thread.run_sync(doubt_voting_record, home.redo)
        if has_own_records:
            message = (
                f"the store in {home.store} and its redo log are both damaged: restore a backup with "
                "`lucid-node backup restore DIR`, or keep the remaining records with `lucid-node recover`"
            )
            del self.damage[home.store]  # the next attempt may find another store
            if self._report_stop(message):
                with trio.move_on_after(_ALERT_WAIT_S):
                    await self._pause(lambda: not load_alerts(home, "json"))
            raise UnavailableError(message)

    def _record(self, part: str, message: str) -> None:
        self._log.warning("data.repaired", part=part, reason=message)
        queue_alert(self._home, Alert("DataRepaired", message))
        self._repairs.append(PastRepair(wall_ms(), part))
        with reporting_failure(self._home.path, "repairs", "cannot count the repairs"):
            save_repairs(self._home.path, self._repairs)

    def _report_stop(self, message: str) -> bool:
        """Tell the operator why the node does not run, and return whether that is news."""
        if is_new := load_failures(self._home.path).get(_ACTIVITY) != message:
            self._log.error("repair.stopped", reason=message)
            queue_alert(self._home, Alert("RepairStopped", message, Severity.CRITICAL))
            report_failure(self._home.path, _ACTIVITY, message)
        return is_new


def _errors_in(error: BaseException) -> list[BaseException]:
    if isinstance(error, BaseExceptionGroup):
        return [leaf for inner in error.exceptions for leaf in _errors_in(inner)]
    return [error]


def _size(folder: Path) -> int:
    try:
        return (folder / DATA).stat().st_size
    except FileNotFoundError:
        return 0


def _has_header(redo: Path) -> bool:
    header, size = redofile.header_and_size(redo)
    return header.startswith(REDO_MAGIC) and size >= redofile.HEADER_BYTES


def _may_have_own_records(home: Home) -> bool:
    """Return whether the node has recorded sessions or sent payments, or its redo log cannot tell."""
    if not _has_header(home.redo) or any(path.is_file() for path in home.chunks.glob("*/*")):
        return True
    tables = tuple(encode((table,)) for table in ("sessions", "tron"))
    with home.redo.open("rb") as log:
        return any(key.startswith(tables) for key, _ in redofile.read_changes(log, home.redo.stat().st_size))


async def _run_child(module: str, *arguments: object) -> tuple[int, Inspection]:
    """Run a module, and return its exit status and last findings. A large store outlasts systemd's start timeout."""
    last = Inspection()
    async with (
        connected_child(python_command(module, *arguments), stderr=DEVNULL) as (running, channel),
        trio.open_nursery() as nursery,
    ):
        nursery.start_soon(extend, time.monotonic_ns)
        while inspection := await channel.receive(Inspection):
            last = inspection
        status = await running.wait()
        nursery.cancel_scope.cancel()
    return status, last
