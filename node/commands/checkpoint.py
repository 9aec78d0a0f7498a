"""checkpoint save, show and load: a newcomer begins at a final checkpoint from a file, and checks it from the genesis on."""

import argparse
from collections.abc import Iterator, Sequence
from pathlib import Path

import trio

from consensus.blocks.block import FIRST
from consensus.blocks.checkpoint import Constitution
from consensus.encoding import MalformedError, decode, encode
from consensus.history.ancestry import key_of
from consensus.history.checkpoint_sync import Offered, accept, sections, spell, split
from consensus.history.proof import InvalidProofError
from consensus.history.succession import HAND_OVERS
from consensus.signing import verify_as_is
from node.chain.execution.accounts import adopt, values
from node.chain.execution.evm import ChainRows, MemoryRows
from node.chain.execution.index import HEAD
from node.commands.options import CommandParser
from node.config import Home
from node.console import Console, shell_word, size
from node.exits import DONE, CheckFailedError, UnavailableError, UsageError
from node.input_files import contents
from node.network_spec.consensus_rules import law_of
from node.network_spec.membership import joined, load
from node.network_spec.network_file import NetworkTerms
from node.output_files import output
from node.sessions.read_home import reading
from node.sessions.store_location import engine
from node.store import Delete, Put, StoreBusyError
from node.store.chainrows import open_rows, read_rows

FILE_BYTES_MAX = 2 << 30
ACCOUNTS_BYTES = 1 << 20
"""Of accounts in a section, about."""


def save(args: argparse.Namespace, home: Home, console: Console) -> int:
    """`lucid-node checkpoint save`: what this node kept of its newest final checkpoint; beside a running daemon, too."""
    terms = _terms(home)
    law = law_of(terms)
    with reading(home) as reader:
        parts = sections(lambda table, key: reader.get(table, (key,)))
    if parts is None:
        raise UnavailableError(
            "this node has no checkpoint that it can show to be final yet: it has one after some HOURs, and again an HOUR "
            "or two after each sixth; `lucid-node status` tells the final HOUR"
        )
    offered = _checked(law, parts, "the rows of this home", is_whole=False)
    out = Path(args.file or f"{terms.genesis.name}-{offered.point.hour}.checkpoint")
    with output(out, mode=0o644) as file:
        data = b"".join(spell([*parts, *_accounts(home, offered)]))
        _checked(law, split(data), "the checkpoint of this home")  # the accounts too, as its recipient will
        file.write(data)
    console.say(
        f"Wrote {out}, {size(len(data))}. A newcomer begins there: `lucid-node checkpoint load {shell_word(out)}`."
    )
    return _show(offered, console, out, len(data))


def show(args: argparse.Namespace, home: Home, console: Console) -> int:
    """`lucid-node checkpoint show`: check a file from the genesis on, and say what it shows."""
    terms = _terms(home) if args.network is None else load(Path(args.network))[1]
    offered, taken = _read(law_of(terms), Path(args.file))
    return _show(offered, console, Path(args.file), taken)


def load_file(args: argparse.Namespace, home: Home, console: Console) -> int:
    """`lucid-node checkpoint load`: this home's node begins there when it starts next; its keys and sessions stay."""
    offered, taken = _read(law_of(_terms(home)), Path(args.file))
    try:
        done = trio.run(_keep, home, offered)
    except StoreBusyError:
        raise UnavailableError(f"a node runs in {home.path}: stop it first") from None
    except OSError as error:
        raise UnavailableError(f"{home.store} cannot be written: {error.strerror or error}") from error
    console.say(f"The node of {home.path} {done}.")
    return _show(offered, console, Path(args.file), taken)


async def _keep(home: Home, offered: Offered) -> str:
    """Take what the home lacks of a file; what follows from that for its node."""
    begins = f"will begin at HOUR {offered.point.hour} and ask its peers for what came since"
    home.store.mkdir(mode=0o700, parents=True, exist_ok=True)
    async with engine(home) as store:
        newest = [key async for key, _ in store.scan("chain", reverse=True, limit=1)]
        if newest and newest[0] >= (key_of(offered.state.height),):
            steps = [Put(one.table, one.key, one.value or b"") for one in offered.rows if one.table == HAND_OVERS]
            if lacks_steps := len(steps) > store.count(HAND_OVERS):
                await store.commit(steps)
            if await trio.to_thread.run_sync(_restored, home, offered):
                return begins
            if lacks_steps:
                return f"stays where it is, and knows again who voted after whom up to HOUR {offered.point.hour}"
            raise CheckFailedError(
                f"this home knows the chain beyond HOUR {offered.point.hour} already: nothing was changed; a younger file is of "
                "use to it"
            )
        await trio.to_thread.run_sync(_begin, home, offered)
        new = {(one.table, one.key) for one in offered.rows}
        gone = [
            Delete(table, key)
            for table in ("branches", "credits", HAND_OVERS)
            async for key, _ in store.scan(table)
            if (table, key) not in new
        ]
        await store.commit([*gone, *(Put(one.table, one.key, one.value or b"") for one in offered.rows)])
    return begins


def _restored(home: Home, offered: Offered) -> bool:
    """Bring back the accounts alone where the home has lost them: from there on it executes its own blocks again."""
    with open_rows(home.chain) as rows:
        if rows.get(HEAD) is not None:
            return False
        _check_accounts(offered, rows)
    return True


def _begin(home: Home, offered: Offered) -> None:
    """Have the execution layer begin there, too: before the records, so that a crash in between costs nothing."""
    with open_rows(home.chain) as rows:
        _check_accounts(offered, rows)


def _accounts(home: Home, offered: Offered) -> Iterator[bytes]:
    """The sections of the execution layer: the header of its payload, then accounts; none where it is the genesis."""
    name = offered.state.payload
    if name == FIRST:
        return
    try:
        with read_rows(home.chain) as rows:
            header = rows.get(name)
            if header is None:
                raise UnavailableError("this node's accounts do not reach its checkpoint yet: ask again in an HOUR")
            yield header
            section, taken = list[bytes](), 0
            for value in values(header, name, rows.get):
                section.append(value)
                taken += len(value)
                if taken > ACCOUNTS_BYTES:
                    yield encode([*section])
                    section, taken = [], 0
            yield encode([*section])
    except (OSError, MalformedError) as error:
        raise UnavailableError(f"the accounts in {home.chain} cannot be read: {error}") from error


def _values(sections: Sequence[bytes]) -> Iterator[bytes]:
    for section in sections:
        found = decode(section)
        if not isinstance(found, list) or not all(isinstance(one, bytes) for one in found):
            raise MalformedError("a section that spells no accounts")
        yield from found  # type: ignore[misc]


def _check_accounts(offered: Offered, rows: ChainRows) -> int:
    """Put the accounts into rows; raises Malformed for others than those of the checkpoint's payload."""
    if offered.state.payload == FIRST:
        if offered.rest:
            raise MalformedError("more sections than there are")
        return 0
    if not offered.rest:
        raise MalformedError("a checkpoint file without accounts")
    header, *sections = offered.rest
    return adopt(rows, header, offered.state.payload, _values(sections))


def _terms(home: Home) -> NetworkTerms:
    home.check()
    terms = joined(home)
    if terms is None:
        raise UsageError(f"{home.path} has joined no network: `lucid-node network join FILE` does it")
    return terms


def _read(law: Constitution, file: Path) -> tuple[Offered, int]:
    try:
        data = contents(file, FILE_BYTES_MAX, "checkpoint")
    except UsageError as error:
        raise CheckFailedError(str(error)) from error
    try:
        parts = split(data)
    except MalformedError as error:
        raise CheckFailedError(f"{file} is no checkpoint that can be trusted ({error}): get it again") from error
    return _checked(law, parts, str(file)), len(data)


def _checked(law: Constitution, parts: Sequence[bytes], what: str, *, is_whole: bool = True) -> Offered:
    try:
        offered = accept(law, parts, verify_as_is)
        if is_whole:
            _check_accounts(offered, MemoryRows())
    except (MalformedError, InvalidProofError) as error:
        raise CheckFailedError(f"{what} is no checkpoint of this network that can be trusted: {error}") from error
    return offered


def _show(offered: Offered, console: Console, file: Path, taken: int) -> int:
    point, verdict = offered.point, offered.verdict
    console.say(f"  checkpoint  HOUR {point.hour}, block {point.block.hex()}")
    console.say(
        f"  nodes       {len(offered.state.checkpoint.registry.members)} registered, {len(offered.state.checkpoint.voters)} vote"
    )
    console.say(f"  trust       {verdict.trust}")
    for line in verdict.proven:
        console.say(f"  proven      {line}")
    for line in verdict.not_proven:
        console.say(f"  not proven  {line}")
    console.say(
        "Compare the block with somebody whom you trust: who bought the keys of past voters could show another."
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
            "trust": verdict.trust,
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


def _define_load(parser: CommandParser) -> None:
    parser.describe(
        load_file,
        "Stop the node first. Its keys and sessions are kept.",
        examples=["lucid-node checkpoint load club.checkpoint"],
    )
    parser.add_argument("file", metavar="FILE", help="the checkpoint file")
