"""Checkpoint files, from which a new node starts instead of replaying the chain. They are verified from the genesis."""

from collections.abc import Iterator, Sequence
from dataclasses import dataclass
from pathlib import Path

import trio

from consensus.blocks.block import GENESIS_PAYLOAD
from consensus.encoding import MalformedError, decode, encode
from consensus.history.checkpoint_sync import (
    UncoveredSnapshotError,
    VerifiedCheckpoint,
    accept,
    encode_sections,
    sections,
    split,
)
from consensus.history.handover_log import HAND_OVERS
from consensus.history.proof import InvalidProofError
from consensus.history.snapshot import SNAPSHOT_EPOCHS
from consensus.signing import verify_as_is
from node.chain.execution.accounts import adopt, values
from node.chain.execution.index import HEAD
from node.chain.execution.rows import ChainRows, MemoryRows
from node.exits import CheckFailedError, UnavailableError, UsageError
from node.files.input_files import read_input
from node.files.output_files import output
from node.home.data_directory import Home
from node.joining.sync.install import FILE_BYTES_MAX, has_reached, store_rows
from node.network_spec.consensus_rules import law_of
from node.network_spec.membership import joined_network
from node.network_spec.network_file import NetworkTerms
from node.network_spec.timeline import calendar_of
from node.sessions.read_home import open_for_reading
from node.sessions.storage.store_location import engine
from node.store import Put, StoreBusyError
from node.store.chainrows import open_rows, read_rows
from node.text.console import format_time

ACCOUNTS_BYTES = 1 << 20
"""The approximate size of one section of accounts."""
PROOF_EPOCHS = 3
"""A snapshot has its proof this many epochs after its own starts, if every epoch has a quorum."""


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


def save_checkpoint(home: Home, out: Path | None = None) -> CheckpointFile:
    """Write this node's newest finalised checkpoint, by default to NETWORK-EPOCH.checkpoint. Raises CommandError."""
    terms = require_network(home)
    with open_for_reading(home.records) as reader:
        parts = sections(lambda table, key: reader.get(table, (key,)))
    if parts is None:
        raise NoCheckpointError(
            "no finalised checkpoint is available at the moment",
            "try again in an epoch or two (an epoch is one hour on mainnet). The node replaces its checkpoint "
            "every six epochs and cannot save the new one until it is final; on a new network, the first takes "
            "longer. `lucid-node status` shows how far the chain is final",
        )
    offered = _verify_own(terms, parts)
    out = out or Path(f"{terms.genesis.name}-{offered.point.hour}.checkpoint")
    with output(out, mode=0o644) as file:
        accounts = tuple(_accounts(home, offered))
        try:
            _check_accounts(offered._replace(rest=accounts), MemoryRows())  # as the recipient will
        except MalformedError as error:
            raise CheckFailedError(
                f"this node's checkpoint is not a valid checkpoint of this network: {error}"
            ) from error
        data = b"".join(encode_sections([*parts, *accounts]))
        file.write(data)
    return CheckpointFile(out, len(data), terms, offered)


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


def read_checkpoint(terms: NetworkTerms, file: Path) -> CheckpointFile:
    """Verify a checkpoint file from the genesis. Raises CheckFailedError or UnavailableError."""
    parameters = law_of(terms)
    try:
        data = read_input(file, FILE_BYTES_MAX, "checkpoint")
    except UsageError as error:
        raise CheckFailedError(str(error)) from error
    try:
        parts = split(data)
    except MalformedError as error:
        raise CheckFailedError(f"{file} is not a valid checkpoint ({error}): get a new copy") from error
    try:
        offered = accept(parameters, parts, verify_as_is)
        _check_accounts(offered, MemoryRows())
    except (MalformedError, InvalidProofError) as error:
        raise CheckFailedError(f"{file} is not a valid checkpoint of this network: {error}") from error
    return CheckpointFile(file, len(data), terms, offered)


def load_checkpoint(home: Home, file: Path) -> LoadedCheckpoint:
    """Store the parts of a checkpoint that a stopped node is missing. Raises CommandError."""
    source = read_checkpoint(require_network(home), file)
    try:
        return LoadedCheckpoint(source, trio.run(_store, home, source.terms, source.checkpoint))
    except StoreBusyError:
        raise UnavailableError(f"a node is running in {home.path}: stop it first") from None
    except OSError as error:
        raise UnavailableError(f"{home.store} cannot be written: {error.strerror or error}") from error


async def _store(home: Home, terms: NetworkTerms, offered: VerifiedCheckpoint) -> bool:
    """Return whether the node will start from the checkpoint."""
    home.store.mkdir(mode=0o700, parents=True, exist_ok=True)
    async with engine(home) as store:
        if await has_reached(store, offered.state.height):
            steps = [Put(row.table, row.key, row.value or b"") for row in offered.rows if row.table == HAND_OVERS]
            if lacks_steps := len(steps) > store.count(HAND_OVERS):
                await store.commit(steps)
            is_start = await trio.to_thread.run_sync(_restore_accounts, home, offered)
            if is_start or lacks_steps:
                return is_start
            raise CheckFailedError(
                f"this node already has the chain beyond {_start_time(terms, offered.point.hour)}: "
                "use a newer checkpoint; nothing was changed"
            )
        await trio.to_thread.run_sync(initialise_accounts, home, offered)
        for file in (home.accepted_checkpoint, home.trusted_block):  # the operator's choice overrides both
            file.unlink(missing_ok=True)
        await store_rows(store, offered.state.height, offered.rows)
    return True


def _restore_accounts(home: Home, offered: VerifiedCheckpoint) -> bool:
    """Restore the accounts if the node has lost them. It then executes its stored blocks again from there."""
    with open_rows(home.chain) as rows:
        if rows.get(HEAD) is not None:
            return False
        _check_accounts(offered, rows)
    return True


def initialise_accounts(home: Home, offered: VerifiedCheckpoint) -> None:
    """Store the checkpoint's accounts. This precedes its consensus records, so that a crash in between is harmless."""
    with open_rows(home.chain) as rows:
        _check_accounts(offered, rows)


def _accounts(home: Home, offered: VerifiedCheckpoint) -> Iterator[bytes]:
    """Yield the execution layer's sections: the header of the executed block, then the accounts.

    A checkpoint at the genesis has none.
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
            for value in values(header, name, rows.get):
                section.append(value)
                taken += len(value)
                if taken > ACCOUNTS_BYTES:
                    yield encode([*section])
                    section = []
                    taken = 0
            yield encode([*section])
    except (OSError, MalformedError) as error:
        raise UnavailableError(f"the accounts in {home.chain} cannot be read: {error}") from error


def _values(sections: Sequence[bytes]) -> Iterator[bytes]:
    for section in sections:
        accounts = decode(section)
        if not isinstance(accounts, list) or not all(isinstance(account, bytes) for account in accounts):
            raise MalformedError("a section is not a list of accounts")
        yield from accounts  # type: ignore[misc]


def _check_accounts(offered: VerifiedCheckpoint, rows: ChainRows) -> None:
    """Write the accounts to `rows`. Raise MalformedError if they do not match the checkpoint's payload."""
    if offered.state.payload == GENESIS_PAYLOAD:
        if offered.rest:
            raise MalformedError("the file has unexpected extra sections")
        return
    if not offered.rest:
        raise MalformedError("the file has no accounts")
    header, *sections = offered.rest
    adopt(rows, header, offered.state.payload, _values(sections))
