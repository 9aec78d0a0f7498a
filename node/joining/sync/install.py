"""Making a node start from a verified checkpoint, while no daemon follows the chain."""

import os
from collections.abc import Sequence
from enum import IntEnum
from pathlib import Path
from typing import Any, Final

from consensus.blocks.actions import Keep
from consensus.encoding import decode
from consensus.history.ancestry import key_of
from consensus.history.checkpoint_sync import replaced_tables
from node.files.failures import clear_failure, report_failure
from node.home.data_directory import Home
from node.runtime.log import EventLog
from node.store import Delete, Put, Store
from pipeline.child import child
from pipeline.child_messages import ChildFailure, exit_failure
from pipeline.programs import python_command

FILE_BYTES_MAX: Final = 2 << 30
MEMORY_PER_BYTE: Final = 8
"""The memory that the worker needs for each byte of a checkpoint file."""
INSTALLATION: Final = "checkpoint"
"""The activity under which a failed installation is reported."""


class WorkerOutcome(IntEnum):
    """How the checkpoint worker has ended: the code of its failure, if any."""

    DONE = 0
    FAILED = 10
    """The fault is this node's, and says nothing about the file."""
    INVALID = 11
    CONFLICT = 12
    UNLINKED = 13


def worker_memory() -> int:
    """Return the bytes that the worker may allocate: half of this machine's memory."""
    return os.sysconf("SC_PHYS_PAGES") * os.sysconf("SC_PAGE_SIZE") // 2


async def run_worker(verb: str, home: Home, file: Path, *arguments: object) -> bytes | ChildFailure:
    """Run node/joining/sync/worker, and return its output or its failure."""
    command = python_command("node.joining.sync.worker", verb, home.path, file, *arguments)
    with os.fdopen(os.memfd_create("checkpoint"), "rb") as output:
        async with child(command, stdout=output.fileno()) as worker:
            code = await worker.wait()
        if code not in set(WorkerOutcome):
            return ChildFailure(
                f"its process ended with status {code}, possibly for lack of memory", WorkerOutcome.FAILED
            )
        output.seek(0)
        return exit_failure(code, output.read(), "its process") if code else output.read()


async def install_fetched(home: Home, store: Store, log: EventLog) -> bool:
    """Install the checkpoint that the previous daemon accepted, if any, and return whether one was installed.

    After a crash, the next start repeats this.
    """
    if not os.path.exists(home.accepted_checkpoint):  # `doctor` names an unreadable directory, and the node replays
        return False
    output = await run_worker("unpack", home, home.accepted_checkpoint)
    if isinstance(output, bytes):
        unpacked: Any = decode(output)
        height, rows = unpacked
        await store_rows(store, height, [Keep(table, (key,), value) for table, key, value in rows])
        log.info("checkpoint.installed", height=height)
        clear_failure(home.path, INSTALLATION)
        home.accepted_checkpoint.replace(home.offered_checkpoint)  # this node cannot serve the blocks before it
    elif output.code == WorkerOutcome.FAILED:  # a file that has become invalid is only fetched again
        report_failure(home.path, INSTALLATION, f"a fetched checkpoint cannot be installed: {output.error}")
    home.accepted_checkpoint.unlink(missing_ok=True)
    return isinstance(output, bytes)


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
