"""Making a node start from a verified checkpoint, while no daemon follows the chain."""

import os
import shutil
import struct
from collections.abc import Callable, Sequence
from contextlib import suppress
from enum import IntEnum
from hashlib import file_digest
from pathlib import Path
from typing import Any, Final, TypeAlias

import trio
from blake3 import blake3

from consensus.blocks.actions import Keep
from consensus.encoding import decode
from consensus.history.ancestry import key_of
from consensus.history.checkpoint_sync import replaced_tables
from node.files.failures import clear_failure, report_failure
from node.home.data_directory import Home
from node.runtime.log import EventLog
from node.store import Delete, Put, Store
from node.text.console import size
from pipeline import durable
from pipeline.child import Child, child
from pipeline.child_messages import ChildFailure
from pipeline.linux_calls import memfd_create
from pipeline.programs import exit_reason, python_command

FILE_BYTES_MAX: Final = 2 << 30
DISK_PER_BYTE: Final = 4
"""The disk space that installing needs for each byte of a checkpoint file, in addition to the file."""
PROGRESS: Final = struct.Struct("!16pQQ")
"""The stage, the bytes done and their total, which the worker keeps up to date in a file that its parent reads."""
PROGRESS_OPTION: Final = "--progress="
PROGRESS_S: Final = 1.0
INSTALLATION: Final = "checkpoint"
"""The activity under which a failed installation is reported."""

Report: TypeAlias = Callable[[str, int, int], None]
"""Takes the stage of the work on a checkpoint file, the bytes done in that stage, and their total (0 if unknown)."""


class WorkerOutcome(IntEnum):
    """How the checkpoint worker has ended: the code of its failure, if any."""

    DONE = 0
    FAILED = 10
    """The fault is this node's, and says nothing about the file."""
    INVALID = 11
    CONFLICT = 12
    UNLINKED = 13


def ignore_progress(_stage: str, _done: int, _total: int) -> None:
    """Report nothing."""


def worker_memory() -> int:
    """Return the bytes that the worker may allocate, whatever a file claims: half of this machine's memory."""
    return os.sysconf("SC_PHYS_PAGES") * os.sysconf("SC_PAGE_SIZE") // 2


def require_space(folder: Path, needed: int) -> None:
    """Raise OSError, with both amounts, unless a disk has `needed` bytes free."""
    if (free := shutil.disk_usage(folder).free) < needed:
        raise OSError(f"the checkpoint needs {size(needed)} of disk space, and only {size(free)} are free")


def digest_of(file: Path) -> bytes:
    """Return the hash by which peers name a checkpoint file. Raises OSError."""
    with file.open("rb") as stream:
        return file_digest(stream, blake3).digest()  # type: ignore[type-var]


async def run_worker(
    verb: str, home: Home, file: Path, *arguments: object, report: Report = ignore_progress
) -> bytes | ChildFailure:
    """Run node/joining/sync/worker, and return its output or its failure. `report` is called when it advances."""
    with (
        os.fdopen(memfd_create("checkpoint"), "rb") as output,
        os.fdopen(memfd_create("progress"), "rb") as progress,
    ):
        option = f"{PROGRESS_OPTION}{progress.fileno()}"
        command = python_command("node.joining.sync.worker", verb, home.path, file, *arguments, option)
        async with child(command, stdout=output.fileno(), pass_fds=[progress.fileno()]) as worker:
            code = await _wait_and_report(worker, progress.fileno(), report)
        if code not in set(WorkerOutcome):
            return ChildFailure(
                f"its process ended with status {code}, possibly for lack of memory", WorkerOutcome.FAILED
            )
        output.seek(0)
        return ChildFailure(exit_reason(code, output.read(), "its process"), code) if code else output.read()


async def _wait_and_report(worker: Child, progress: int, report: Report) -> int:
    reported = b""
    while True:
        with trio.move_on_after(PROGRESS_S):
            return await worker.wait()
        if (record := os.pread(progress, PROGRESS.size, 0)) != reported:
            stage, done, total = PROGRESS.unpack(record)
            report(stage.decode(), done, total)
            reported = record


async def install_fetched(
    home: Home, store: Store, log: EventLog, on_progress: Callable[[], None] = lambda: None
) -> bool:
    """Install the checkpoint that the previous daemon accepted, if any, and return whether one was installed.

    After a crash, the next start repeats this.
    """
    if not os.path.exists(home.accepted_checkpoint):  # `doctor` names an unreadable directory, and the node replays
        return False
    logged = set[tuple[str, int]]()

    def report(stage: str, done: int, total: int) -> None:
        on_progress()
        if (stage, percent := 10 * done // total * 10) not in logged:
            logged.add((stage, percent))
            log.info("checkpoint.installing", stage=stage, percent=percent)

    output = await run_worker("unpack", home, home.accepted_checkpoint, report=report)
    if isinstance(output, bytes):
        unpacked: Any = decode(output)
        height, rows = unpacked
        await store_rows(store, height, [Keep(table, (key,), value) for table, key, value in rows])
        log.info("checkpoint.installed", height=height)
        clear_failure(home.path, INSTALLATION)
        durable.rename(home.accepted_checkpoint, home.offered_checkpoint)  # this node cannot serve the blocks before it
    elif output.code == WorkerOutcome.FAILED:  # a file that has become invalid is only fetched again
        report_failure(home.path, INSTALLATION, f"a fetched checkpoint cannot be installed: {output.error}")
        await trio.to_thread.run_sync(_keep_as_download, home)
    home.accepted_checkpoint.unlink(missing_ok=True)
    return isinstance(output, bytes)


def _keep_as_download(home: Home) -> None:
    """Save the next attempt from downloading the accepted file again, which can take hours."""
    with suppress(OSError):  # it is then downloaded again
        home.checkpoint_download.mkdir(mode=0o700, exist_ok=True)
        home.accepted_checkpoint.replace(home.checkpoint_download / digest_of(home.accepted_checkpoint).hex())


async def has_reached(store: Store, height: int) -> bool:
    """Return whether the stored final chain reaches a height."""
    newest = [key async for key, _ in store.scan("chain", reverse=True, limit=1)]
    return bool(newest) and newest[0] >= (key_of(height),)


async def store_rows(store: Store, height: int, rows: Sequence[Keep]) -> None:
    """Replace the consensus state with a checkpoint's. The signing journal stays, and so do any later blocks."""
    new = {(row.table, row.key) for row in rows}
    replaced = replaced_tables(has_reached=await has_reached(store, height))
    gone = [Delete(table, key) for table in replaced async for key, _ in store.scan(table) if (table, key) not in new]
    await store.commit([*gone, *(Put(row.table, row.key, row.value or b"") for row in rows)])
