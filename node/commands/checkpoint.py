"""The `checkpoint` commands: start a new node from a finalised checkpoint, verified from the genesis."""

import argparse
from collections.abc import Iterator, Sequence
from pathlib import Path

import trio

from consensus.blocks.block import GENESIS_PAYLOAD
from consensus.blocks.checkpoint import ConsensusConfig
from consensus.encoding import MalformedError, decode, encode
from consensus.history.ancestry import key_of
from consensus.history.checkpoint_sync import (
    UncoveredSnapshotError,
    VerifiedCheckpoint,
    accept,
    encode_sections,
    sections,
    split,
)
from consensus.history.handover_log import HAND_OVERS
from consensus.history.proof import HEADER_ALONE, InvalidProofError
from consensus.history.snapshot import SNAPSHOT_HOURS
from consensus.signing import verify_as_is
from node.chain.execution.accounts import adopt, values
from node.chain.execution.index import HEAD
from node.chain.execution.rows import ChainRows, MemoryRows
from node.commands.epochs import epoch_formatter
from node.commands.finality_advice import finality_obstacle
from node.commands.finality_text import describe_trust, plain_statement
from node.commands.options import CommandParser
from node.config import Home
from node.console import Console, shell_word, size
from node.exits import DONE, CheckFailedError, UnavailableError, UsageError
from node.input_files import read_input
from node.network_spec.consensus_rules import law_of
from node.network_spec.membership import joined_network, load
from node.network_spec.network_file import NetworkTerms
from node.output_files import output
from node.sessions.onchain.voter_list import format_voter_list
from node.sessions.read_home import open_for_reading
from node.sessions.store_location import engine
from node.store import Delete, Put, StoreBusyError
from node.store.chainrows import open_rows, read_rows

FILE_BYTES_MAX = 2 << 30
ACCOUNTS_BYTES = 1 << 20
"""The approximate size of one section of accounts."""
PROOF_HOURS = 3
"""A snapshot has its proof this many epochs after its own starts, if every epoch has a quorum."""


def save(args: argparse.Namespace, home: Home, console: Console) -> int:
    """Write this node's newest finalised checkpoint to a file. This also works while the daemon is running."""
    terms = _terms(home)
    with open_for_reading(home.records) as reader:
        parts = sections(lambda table, key: reader.get(table, (key,)))
    if parts is None:
        raise UnavailableError(
            "no finalised checkpoint is available at the moment: "
            + (
                finality_obstacle(home)
                or "try again in an epoch or two (an epoch is one hour on mainnet). The node replaces its checkpoint "
                "every six epochs and cannot save the new one until it is final; on a new network, the first takes "
                "longer. `lucid-node status` shows how far the chain is final"
            )
        )
    offered = _verify_own(terms, parts, home)
    out = Path(args.file or f"{terms.genesis.name}-{offered.point.hour}.checkpoint")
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
    console.say(
        f"Wrote {out}, {size(len(data))}. To start a new node from it: `lucid-node checkpoint load {shell_word(out)}`."
    )
    return _show(offered, terms, console, out, len(data))


def _verify_own(terms: NetworkTerms, parts: Sequence[bytes], home: Home) -> VerifiedCheckpoint:
    """Verify the stored checkpoint. Raise UnavailableError if only the next can be proven, else CheckFailedError."""
    try:
        return accept(law_of(terms), parts, verify_as_is)
    except UncoveredSnapshotError as error:
        when = epoch_formatter(terms)(error.hour + SNAPSHOT_HOURS + PROOF_HOURS)
        raise UnavailableError(
            "this node's newest checkpoint directly follows a pause in finality, so other nodes could not verify it: "
            + (finality_obstacle(home) or f"try again after {when}, when the next one should be final")
        ) from error
    except (MalformedError, InvalidProofError) as error:
        raise CheckFailedError(
            f"this node's stored checkpoint is not a valid checkpoint of this network: {error}"
        ) from error


def show(args: argparse.Namespace, home: Home, console: Console) -> int:
    """Verify a checkpoint file from the genesis, and print what it proves."""
    terms = _terms(home) if args.network is None else load(Path(args.network))[1]
    offered, taken = _read(law_of(terms), Path(args.file))
    if args.voters_out is not None:
        _write_voters(offered, terms, args.voters_out)
        console.say(
            f"Wrote {args.voters_out}. To verify a bundle with it, add "
            f"`--trusted-voters {shell_word(args.voters_out)}`, or drop it on the verification page."
        )
    return _show(offered, terms, console, Path(args.file), taken)


def _write_voters(offered: VerifiedCheckpoint, terms: NetworkTerms, out: str) -> None:
    """Write the list of the checkpoint's voter sets, with the caveats of the proof that verified them."""
    caveats = [caveat for caveat in offered.verdict.not_proven if caveat != HEADER_ALONE]
    comments = [
        f"The voter sets of {terms.genesis.name}, verified from its genesis up to block {offered.point.block.hex()}.",
        "This list is not signed: use it only if you created it, or trust the person who did.",
        *(f"Not proven: {plain_statement(caveat, 'this checkpoint')}" for caveat in caveats),
    ]
    with output(out, mode=0o644) as file:
        file.write(format_voter_list(offered.voter_sets, comments).encode())


def load_file(args: argparse.Namespace, home: Home, console: Console) -> int:
    """Make this node start from a checkpoint file. Its keys and sessions are kept."""
    terms = _terms(home)
    offered, taken = _read(law_of(terms), Path(args.file))
    try:
        done = trio.run(_store_checkpoint, home, offered)
    except StoreBusyError:
        raise UnavailableError(f"a node is running in {home.path}: stop it first") from None
    except OSError as error:
        raise UnavailableError(f"{home.store} cannot be written: {error.strerror or error}") from error
    console.say(f"The node in {home.path} {done}.")
    return _show(offered, terms, console, Path(args.file), taken)


async def _store_checkpoint(home: Home, offered: VerifiedCheckpoint) -> str:
    """Store the parts of a checkpoint that the node is missing, and return a description of the effect."""
    when = epoch_formatter(_terms(home))(offered.point.hour)
    begins = f"will start at the checkpoint of {when} and fetch newer blocks from its peers"
    home.store.mkdir(mode=0o700, parents=True, exist_ok=True)
    async with engine(home) as store:
        newest = [key async for key, _ in store.scan("chain", reverse=True, limit=1)]
        if newest and newest[0] >= (key_of(offered.state.height),):
            steps = [Put(row.table, row.key, row.value or b"") for row in offered.rows if row.table == HAND_OVERS]
            if lacks_steps := len(steps) > store.count(HAND_OVERS):
                await store.commit(steps)
            if await trio.to_thread.run_sync(_restore_accounts, home, offered):
                return begins
            if lacks_steps:
                return f"keeps its position, and has recovered the history of voter changes up to {when}"
            raise CheckFailedError(
                f"this node already has the chain beyond {when}: use a newer checkpoint; nothing was changed"
            )
        await trio.to_thread.run_sync(_initialise_accounts, home, offered)
        new = {(row.table, row.key) for row in offered.rows}
        gone = [
            Delete(table, key)
            for table in ("branches", "credits", HAND_OVERS)
            async for key, _ in store.scan(table)
            if (table, key) not in new
        ]
        await store.commit([*gone, *(Put(row.table, row.key, row.value or b"") for row in offered.rows)])
    return begins


def _restore_accounts(home: Home, offered: VerifiedCheckpoint) -> bool:
    """Restore only the accounts, if the node has lost them. The node then executes its stored blocks again from
    there.
    """
    with open_rows(home.chain) as rows:
        if rows.get(HEAD) is not None:
            return False
        _check_accounts(offered, rows)
    return True


def _initialise_accounts(home: Home, offered: VerifiedCheckpoint) -> None:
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
        found = decode(section)
        if not isinstance(found, list) or not all(isinstance(one, bytes) for one in found):
            raise MalformedError("a section is not a list of accounts")
        yield from found  # type: ignore[misc]


def _check_accounts(offered: VerifiedCheckpoint, rows: ChainRows) -> int:
    """Write the accounts to `rows`. Raise MalformedError if they do not match the checkpoint's payload."""
    if offered.state.payload == GENESIS_PAYLOAD:
        if offered.rest:
            raise MalformedError("the file has unexpected extra sections")
        return 0
    if not offered.rest:
        raise MalformedError("the file has no accounts")
    header, *sections = offered.rest
    return adopt(rows, header, offered.state.payload, _values(sections))


def _terms(home: Home) -> NetworkTerms:
    home.check()
    terms = joined_network(home)
    if terms is None:
        raise UsageError(f"{home.path} has not joined a network: run `lucid-node network join FILE`")
    return terms


def _read(law: ConsensusConfig, file: Path) -> tuple[VerifiedCheckpoint, int]:
    try:
        data = read_input(file, FILE_BYTES_MAX, "checkpoint")
    except UsageError as error:
        raise CheckFailedError(str(error)) from error
    try:
        parts = split(data)
    except MalformedError as error:
        raise CheckFailedError(f"{file} is not a valid checkpoint ({error}): get a new copy") from error
    return _verify(law, parts, str(file)), len(data)


def _verify(law: ConsensusConfig, parts: Sequence[bytes], what: str) -> VerifiedCheckpoint:
    try:
        offered = accept(law, parts, verify_as_is)
        _check_accounts(offered, MemoryRows())
    except (MalformedError, InvalidProofError) as error:
        raise CheckFailedError(f"{what} is not a valid checkpoint of this network: {error}") from error
    return offered


def _show(offered: VerifiedCheckpoint, terms: NetworkTerms, console: Console, file: Path, taken: int) -> int:
    point = offered.point
    verdict = offered.verdict
    console.say(f"  checkpoint  {epoch_formatter(terms)(point.hour)}, block {point.block.hex()}")
    console.say(
        f"  nodes       {len(offered.state.checkpoint.registry.members)} registered, "
        f"{len(offered.state.checkpoint.voters)} voting"
    )
    console.say(f"  voter set   {offered.voter_sets[-1][1].hex()}")
    console.say(f"  trust       {describe_trust(verdict.trust, liars=verdict.fewest_liars)}")
    for line in verdict.proven:
        console.say(f"  proven      {plain_statement(line, 'this checkpoint')}")
    for line in verdict.not_proven:
        console.say(f"  not proven  {plain_statement(line, 'this checkpoint')}")
    console.say(
        "Compare the block hash with a source that you trust: anyone with the keys of past voters could forge another."
    )
    console.result(
        {
            "file": str(file),
            "bytes": taken,
            "hour": point.hour,
            "block": point.block,
            "height": offered.state.height,
            "members": len(offered.state.checkpoint.registry.members),
            "voters": len(offered.state.checkpoint.voters),
            "voter_set": offered.voter_sets[-1][1],
            "trust": verdict.trust,
            "fewest_liars": verdict.fewest_liars,
            "proven": list(verdict.proven),
            "not_proven": list(verdict.not_proven),
        }
    )
    return DONE


def define_checkpoint(parser: CommandParser) -> None:
    """Define `lucid-node checkpoint`."""
    parser.add_command("save", "write this node's newest provable checkpoint to a file", _define_save)
    parser.add_command("show", "verify a checkpoint file from the genesis and print what it proves", _define_show)
    parser.add_command("load", "verify a checkpoint file and make this node start from it", _define_load)


def _define_save(parser: CommandParser) -> None:
    parser.describe(save, examples=["lucid-node checkpoint save club.checkpoint"])
    parser.add_argument("file", metavar="FILE", nargs="?", help="the file to write (default: NETWORK-EPOCH.checkpoint)")


def _define_show(parser: CommandParser) -> None:
    parser.describe(show, examples=["lucid-node checkpoint show club.checkpoint"])
    parser.add_argument("file", metavar="FILE", help="the checkpoint file")
    parser.add_argument(
        "--network", metavar="FILE", help="the network file (default: the network that this node has joined)"
    )
    parser.add_argument(
        "--voters-out", metavar="FILE", help="write the fingerprints of all voter sets, for `verify --trusted-voters`"
    )


def _define_load(parser: CommandParser) -> None:
    parser.describe(
        load_file,
        "Stop the node first. Its keys and sessions are kept.",
        examples=["lucid-node checkpoint load club.checkpoint"],
    )
    parser.add_argument("file", metavar="FILE", help="the checkpoint file")
