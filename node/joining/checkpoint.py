"""Checkpoint files, from which a new node starts instead of replaying the chain. They are verified from the genesis."""

import errno
import os
from collections.abc import Callable, Generator, Iterable, Iterator, Sequence
from contextlib import closing, contextmanager
from dataclasses import dataclass
from functools import partial
from itertools import chain
from pathlib import Path

import trio

from consensus.blocks.block import GENESIS_PAYLOAD
from consensus.encoding import MalformedError, decode, encode
from consensus.history.checkpoint_sync import (
    UncoveredSnapshotError,
    VerifiedCheckpoint,
    accept,
    encode_sections,
    read_sections,
    sections,
)
from consensus.history.handover_log import HAND_OVERS
from consensus.history.proof import InvalidProofError
from consensus.history.snapshot import SNAPSHOT_EPOCHS
from consensus.ids import Digest
from consensus.signing import verify_as_is
from node.chain.execution.accounts import adopt, check_values, values
from node.chain.execution.index import HEAD, SIZE
from node.exits import CheckFailedError, UnavailableError, UsageError, explain_os_errors
from node.files.input_files import open_input
from node.files.output_files import output
from node.home.data_directory import Home
from node.joining.sync.install import (
    DISK_PER_BYTE,
    FILE_BYTES_MAX,
    Report,
    has_reached,
    ignore_progress,
    require_space,
    store_rows,
)
from node.network_spec.consensus_rules import law_of
from node.network_spec.membership import joined_network
from node.network_spec.network_file import NetworkTerms
from node.network_spec.timeline import calendar_of
from node.sessions.open_home import open_store
from node.sessions.read_home import open_for_reading
from node.store import Put, StoreBusyError
from node.store.chainrows import open_rows, read_rows
from node.text.console import format_time
from pipeline import durable

ACCOUNTS_BYTES = 1 << 20
"""The approximate size of one section of accounts."""
PROOF_EPOCHS = 3
"""A snapshot has its proof this many epochs after its own starts, if every epoch has a quorum."""
_SYSTEM_SCRATCH = Path("/var/tmp")  # noqa: S108 - the files have no names, and /tmp may be in memory


class NoCheckpointError(UnavailableError):
    """No stored checkpoint can be verified by others until more of the chain is final."""

    def __init__(self, cause: str, advice: str) -> None:
        super().__init__(f"{cause}: {advice}")
        self.cause = cause
        self.advice = advice


@dataclass(frozen=True, slots=True)
class CheckpointFile:
    """A verified checkpoint file of a network."""

    file: Path
    size: int
    terms: NetworkTerms
    checkpoint: VerifiedCheckpoint


@dataclass(frozen=True, slots=True)
class LoadedCheckpoint:
    """The result of `load_checkpoint`."""

    source: CheckpointFile
    is_start: bool
    """Whether the node starts from it. Otherwise the node is ahead, and took only the history of voter changes."""


def require_network(home: Home) -> NetworkTerms:
    """Return the specification of the joined network. Raises CommandError."""
    home.check()
    if (terms := joined_network(home)) is None:
        raise UsageError(f"{home.path} has not joined a network: run `lucid-node network join FILE`")
    return terms


def save_checkpoint(home: Home, out: Path | None = None, report: Report = ignore_progress) -> CheckpointFile:
    """Write this node's newest finalised checkpoint, by default to NETWORK-EPOCH.checkpoint. Raises CommandError."""
    terms = require_network(home)
    with open_for_reading(home.records) as reader:
        parts = sections(lambda table, key: reader.get(table, (key,)))
    if parts is None:
        raise NoCheckpointError(
            "no finalised checkpoint is available at the moment",
            "try again in an epoch or two (an epoch is one hour on mainnet). The node replaces its checkpoint "
            "every six epochs and cannot save the new one until it is final; on a new network, the first takes "
            "longer. `lucid-node status --verbose` shows how far the chain is final",
        )
    offered = _verify_own(terms, parts)
    out = out or Path(f"{terms.genesis.name}-{offered.point.hour}.checkpoint")
    with output(out, mode=0o644) as file:
        for data in encode_sections(chain(parts, _accounts(home, offered, out.parent))):
            file.write(data)
            report("writing", file.tell(), 0)
        size = file.tell()
    return CheckpointFile(out, size, terms, offered)


def _verify_own(terms: NetworkTerms, parts: Sequence[bytes]) -> VerifiedCheckpoint:
    try:
        return accept(law_of(terms), parts, verify_as_is)
    except UncoveredSnapshotError as error:
        when = _start_time(terms, error.epoch + SNAPSHOT_EPOCHS + PROOF_EPOCHS)
        raise NoCheckpointError(
            "this node's newest checkpoint directly follows a pause in finality, so other nodes could not verify it",
            f"try again after {when}, when the next one should be final",
        ) from error
    except (MalformedError, InvalidProofError) as error:
        raise CheckFailedError(
            f"this node's stored checkpoint is not a valid checkpoint of this network: {error}"
        ) from error


def _start_time(terms: NetworkTerms, epoch: int) -> str:
    return format_time(calendar_of(terms).starts(epoch))


class CheckpointReader:
    """One pass through a checkpoint file, which verifies it from the genesis. Raises CommandError.

    The consensus state is read at once. The accounts follow with either `check_accounts` or `store_accounts`.
    """

    def __init__(self, terms: NetworkTerms, file: Path, report: Report = ignore_progress) -> None:
        self._terms = terms
        self._file = file
        self._report = report
        self._size = 0
        """The size of the file. That of a pipe is known only at its end."""
        self._sections = self._read_sections()
        with self._explaining_faults():
            self.checkpoint = accept(law_of(terms), self._sections, verify_as_is)

    def close(self) -> None:
        """Close the file."""
        self._sections.close()

    @property
    def source(self) -> CheckpointFile:
        """The description of the file, once its accounts have been read."""
        return CheckpointFile(self._file, self._size, self._terms, self.checkpoint)

    def _read_sections(self) -> Generator[bytes, None, None]:
        with open_input(self._file, "checkpoint") as stream:
            self._size = os.fstat(stream.fileno()).st_size
            done = 0

            def read(count: int) -> bytes:
                nonlocal done
                data = stream.read(count)
                done += len(data)
                self._size = max(self._size, done)
                if not 0 < self._size <= FILE_BYTES_MAX:
                    fault = f"larger than {FILE_BYTES_MAX} bytes" if self._size else "empty"
                    raise MalformedError(f"it is {fault}")
                self._report("checking", done, self._size)
                return data

            try:
                yield from read_sections(read)
            except MalformedError as error:
                raise CheckFailedError(f"{self._file} is not a valid checkpoint ({error}): get a new copy") from error

    @contextmanager
    def _explaining_faults(self) -> Iterator[None]:
        try:
            yield
        except (MalformedError, InvalidProofError) as error:
            self.close()
            raise CheckFailedError(f"{self._file} is not a valid checkpoint of this network: {error}") from error

    def _read_accounts(self, use: Callable[[bytes, Digest, Iterable[bytes]], object]) -> None:
        """Pass the payload's header, its hash and the values to `use`. A checkpoint at the genesis has none."""
        with self._explaining_faults():
            header = next(self._sections, None)
            if self.checkpoint.state.payload == GENESIS_PAYLOAD:
                if header is not None:
                    raise MalformedError("the file has unexpected extra sections")
            elif header is None:
                raise MalformedError("the file has no accounts")
            else:
                use(header, self.checkpoint.state.payload, _values(self._sections))

    def check_accounts(self) -> None:
        """Verify the accounts, with temporary files beside the checkpoint if that directory is writable."""
        folder = self._file.resolve().parent
        scratch = folder if self._file.is_file() and os.access(folder, os.W_OK) else _SYSTEM_SCRATCH
        with explain_os_errors(f"the temporary files for checking {self._file} cannot be written in {scratch}"):
            self._read_accounts(partial(check_values, scratch=scratch))

    def store_accounts(self, home: Home) -> None:
        """Verify the accounts, and then store them. Raises OSError.

        This precedes the checkpoint's consensus records, so that a crash in between is harmless.
        """
        with open_rows(home.chain) as rows:
            require_space(home.chain, DISK_PER_BYTE * self._size)
            self._read_accounts(partial(adopt, rows, scratch=home.chain, on_stored=partial(self._report, "storing")))
            rows.commit([(SIZE, rows.size().to_bytes(8, "big"))])  # or the pruner would at once copy them all


def read_checkpoint(terms: NetworkTerms, file: Path, report: Report = ignore_progress) -> CheckpointFile:
    """Verify a checkpoint file from the genesis. Raises CheckFailedError or UnavailableError."""
    with closing(CheckpointReader(terms, file, report)) as reader:
        reader.check_accounts()
    return reader.source


def load_checkpoint(home: Home, file: Path, report: Report = ignore_progress) -> LoadedCheckpoint:
    """Store the parts of a checkpoint that a stopped node is missing. Raises CommandError."""
    terms = require_network(home)
    with closing(CheckpointReader(terms, file, report)) as reader:
        try:
            is_start = trio.run(_store, home, terms, reader)
        except StoreBusyError:
            raise UnavailableError(f"a node is running in {home.path}: stop it first") from None
        except OSError as error:
            raise UnavailableError(f"{home.store} cannot be written: {error.strerror or error}") from error
    return LoadedCheckpoint(reader.source, is_start)


async def _store(home: Home, terms: NetworkTerms, reader: CheckpointReader) -> bool:
    """Return whether the node will start from the checkpoint. The reader runs in this thread, so Ctrl-C stops it."""
    offered = reader.checkpoint
    home.store.mkdir(mode=0o700, parents=True, exist_ok=True)
    async with open_store(home) as store:
        if await has_reached(store, offered.state.height):
            is_start = _restore_accounts(home, reader)
            steps = [Put(row.table, row.key, row.value or b"") for row in offered.rows if row.table == HAND_OVERS]
            if lacks_steps := any(store.peek(step.table, step.key) != step.value for step in steps):
                await store.commit(steps)
            if is_start or lacks_steps:
                return is_start
            raise CheckFailedError(
                f"this node already has the chain beyond {_start_time(terms, offered.point.hour)}: "
                "use a newer checkpoint; nothing was changed"
            )
        reader.store_accounts(home)
        for file in (home.accepted_checkpoint, home.trusted_block):  # the operator's choice overrides both
            durable.remove(file)
        await store_rows(store, offered.state.height, offered.rows)
    return True


def _restore_accounts(home: Home, reader: CheckpointReader) -> bool:
    """Restore the accounts if the node has lost them. It then executes its stored blocks again from there."""
    with open_rows(home.chain) as rows:
        are_lost = rows.get(HEAD) is None
    if are_lost:
        reader.store_accounts(home)
    else:
        reader.check_accounts()
    return are_lost


def _accounts(home: Home, offered: VerifiedCheckpoint, scratch: Path) -> Iterator[bytes]:
    """Yield the execution layer's sections: the header of the executed block, then the accounts.

    A checkpoint at the genesis has none. The database checks each row against its hash, as the recipient will.
    """
    name = offered.state.payload
    if name == GENESIS_PAYLOAD:
        return
    try:
        with read_rows(home.chain) as rows:
            header = rows.get(name)
            if header is None:
                raise UnavailableError(
                    "this node has not executed the chain up to its checkpoint yet: try again in an hour"
                )
            yield header
            section = list[bytes]()
            taken = 0
            for value in values(header, name, rows.get, scratch):
                section.append(value)
                taken += len(value)
                if taken > ACCOUNTS_BYTES:
                    yield encode([*section])
                    section = []
                    taken = 0
            yield encode([*section])
    except (OSError, MalformedError) as error:
        if isinstance(error, OSError) and error.errno in (errno.ENOSPC, errno.EDQUOT):  # of the temporary files
            raise
        raise UnavailableError(f"the accounts in {home.chain} cannot be read: {error}") from error


def _values(sections: Iterable[bytes]) -> Iterator[bytes]:
    for section in sections:
        accounts = decode(section)
        if not isinstance(accounts, list) or not all(isinstance(account, bytes) for account in accounts):
            raise MalformedError("a section is not a list of accounts")
        yield from accounts  # type: ignore[misc]
