"""The process that writes, verifies or unpacks a checkpoint file: python -P -m node.joining.sync.worker VERB HOME …

Each takes seconds to minutes of CPU time, which the daemon cannot spare. The output is the result if the exit code is
0, and otherwise the reason. The last argument may name a descriptor for the progress; a daemon of 0.5.0 passes none.
"""

import os
import resource
import sys
from collections.abc import Iterator
from contextlib import closing, suppress
from functools import partial
from pathlib import Path

from consensus.blocks.block import BlockHeader
from consensus.encoding import encode
from consensus.errors import LucidError
from consensus.history.lineage import ConflictingHistoryError, UnlinkedHistoryError, check_lineage
from consensus.history.trusted_block import TrustedBlock
from consensus.records import pack, unpack
from node.exits import CheckFailedError, reason
from node.home.data_directory import Home
from node.joining.checkpoint import (
    CheckpointReader,
    NoCheckpointError,
    read_checkpoint,
    require_network,
    save_checkpoint,
)
from node.joining.sync.install import (
    PROGRESS,
    PROGRESS_OPTION,
    Report,
    WorkerOutcome,
    digest_of,
    ignore_progress,
    worker_memory,
)
from node.joining.sync.protocol import CheckpointOffer, HeaderPage
from pipeline.programs import enter


def _save(home: Home, file: Path) -> bytes:
    """Write the newest checkpoint. While that has no proof, describe the earlier file instead."""
    new = file.with_suffix(".new")
    new.unlink(missing_ok=True)
    try:
        saved = save_checkpoint(home, new)
    except NoCheckpointError:
        if not file.exists():
            raise
        saved = read_checkpoint(require_network(home), file)
    digest = digest_of(saved.file)
    saved.file.replace(file)  # last, because the daemon serves the file under the old digest until this process ends
    return pack(CheckpointOffer(saved.checkpoint.point.hour, saved.checkpoint.state.height, saved.size, digest))


def _verify(home: Home, file: Path, report: Report, height: str, *trusted: str) -> bytes:
    """Check a file against each trusted block. The headers that lead to it are in a file beside it."""
    terms = require_network(home)
    offered = read_checkpoint(terms, file, report).checkpoint
    if offered.state.height != int(height):
        raise CheckFailedError("it is not the checkpoint that was offered")
    for number, block in enumerate(trusted):
        headers = _read_headers(file.with_suffix(f".{number}"))
        check_lineage(terms.network, offered, unpack(TrustedBlock, bytes.fromhex(block)), headers)
    return b""


def _read_headers(file: Path) -> Iterator[BlockHeader]:
    with file.open("rb") as pages:
        while length := int.from_bytes(pages.read(4), "big"):
            yield from unpack(HeaderPage, pages.read(length)).headers


def _unpack(home: Home, file: Path, report: Report) -> bytes:
    """Store the accounts, and return the height and the rows for the store, which the daemon has open."""
    with closing(CheckpointReader(require_network(home), file, report)) as reader:
        reader.store_accounts(home)
    offered = reader.checkpoint
    return encode([offered.state.height, [[row.table, row.key[0], row.value] for row in offered.rows]])


def _write_progress(fd: int, stage: str, done: int, total: int) -> None:
    os.pwrite(fd, PROGRESS.pack(stage.encode(), done, total), 0)


def _limit_memory() -> None:
    """Make an allocation fail before the kernel would end the daemon or a recording for lack of memory."""
    soft, hard = resource.getrlimit(resource.RLIMIT_DATA)
    if soft == resource.RLIM_INFINITY or soft > worker_memory():
        resource.setrlimit(resource.RLIMIT_DATA, (worker_memory(), hard))


def main(verb: str, root: str, file: str, *arguments: str) -> int:
    """Carry out one verb."""
    home = Home(Path(root))
    report: Report = ignore_progress
    if arguments and arguments[-1].startswith(PROGRESS_OPTION):
        report = partial(_write_progress, int(arguments[-1].removeprefix(PROGRESS_OPTION)))
        arguments = arguments[:-1]
    _limit_memory()
    try:
        if verb == "save":
            with suppress(PermissionError):  # the service's unit forbids any change of priority
                os.nice(5)
            result = _save(home, Path(file))
        elif verb == "verify":
            result = _verify(home, Path(file), report, *arguments)
        else:
            result = _unpack(home, Path(file), report)
    except MemoryError:
        sys.stdout.write("this machine has too little memory for it")
        return WorkerOutcome.FAILED
    except (LucidError, OSError) as error:
        sys.stdout.write(reason(error) if isinstance(error, OSError) else str(error))
        if isinstance(error, UnlinkedHistoryError):
            return WorkerOutcome.UNLINKED
        if isinstance(error, ConflictingHistoryError):
            return WorkerOutcome.CONFLICT
        return WorkerOutcome.INVALID if isinstance(error, CheckFailedError) else WorkerOutcome.FAILED
    sys.stdout.buffer.write(result)
    return WorkerOutcome.DONE


if __name__ == "__main__":
    enter(main, *sys.argv[1:])
