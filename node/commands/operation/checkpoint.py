"""The `checkpoint` commands: start a new node from a finalised checkpoint, verified from the genesis."""

import argparse
from functools import cache
from pathlib import Path

from consensus.history.checkpoint_sync import (
    VerifiedCheckpoint,
)
from consensus.history.proof import HEADER_ALONE
from node.commands.epochs import epoch_formatter
from node.commands.library.finality_text import describe_trust, plain_statement
from node.commands.options import CommandParser, logged, not_logged
from node.exits import DONE, UnavailableError
from node.files.output_files import output
from node.health.finality_advice import finality_obstacle
from node.home.data_directory import Home
from node.joining.checkpoint import (
    CheckpointFile,
    NoCheckpointError,
    load_checkpoint,
    read_checkpoint,
    require_network,
    save_checkpoint,
)
from node.joining.sync.install import Report
from node.network_spec.membership import load
from node.network_spec.network_file import NetworkTerms
from node.sessions.onchain.voter_list import format_voter_list
from node.text.console import Console, shell_word, size


def _progress(console: Console) -> Report:
    """Return a function that shows the progress of each stage on a terminal."""
    line_of = cache(console.progress)

    def report(stage: str, done: int, total: int) -> None:
        line = line_of(stage)
        line.total = total
        line.update(done)

    return report


def save(args: argparse.Namespace, home: Home, console: Console) -> int:
    """Write this node's newest finalised checkpoint to a file. This also works while the daemon is running."""
    try:
        saved = save_checkpoint(home, Path(args.file) if args.file else None, _progress(console))
    except NoCheckpointError as error:
        raise UnavailableError(f"{error.cause}: {finality_obstacle(home) or error.advice}") from error
    console.say(
        f"Wrote {saved.file}, {size(saved.size)}. "
        f"To start a new node from it: `lucid-node checkpoint load {shell_word(saved.file)}`."
    )
    return _show(saved, console)


def show(args: argparse.Namespace, home: Home, console: Console) -> int:
    """Verify a checkpoint file from the genesis, and print what it proves."""
    terms = require_network(home) if args.network is None else load(Path(args.network))[1]
    checked = read_checkpoint(terms, Path(args.file), _progress(console))
    if args.voters_out is not None:
        _write_voters(checked.checkpoint, terms, args.voters_out)
        console.say(
            f"Wrote {args.voters_out}. To verify a bundle with it, add "
            f"`--trusted-voters {shell_word(args.voters_out)}`, or drop it on the verification page."
        )
    return _show(checked, console)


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
    loaded = load_checkpoint(home, Path(args.file), _progress(console))
    when = epoch_formatter(loaded.source.terms)(loaded.source.checkpoint.point.hour)
    if loaded.is_start:
        console.say(
            f"The node in {home.path} will start at the checkpoint of {when} and fetch newer blocks from its peers."
        )
    else:
        console.say(
            f"The node in {home.path} keeps its position, and has recovered the history of voter changes up to {when}."
        )
    return _show(loaded.source, console)


def _show(checked: CheckpointFile, console: Console) -> int:
    offered = checked.checkpoint
    point = offered.point
    verdict = offered.verdict
    console.say(f"  checkpoint  {epoch_formatter(checked.terms)(point.hour)}, block {point.block.hex()}")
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
            "file": str(checked.file),
            "bytes": checked.size,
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
    parser.describe(logged(save), examples=["lucid-node checkpoint save club.checkpoint"])
    parser.add_argument("file", metavar="FILE", nargs="?", help="the file to write (default: NETWORK-EPOCH.checkpoint)")


def _define_show(parser: CommandParser) -> None:
    parser.describe(not_logged(show), examples=["lucid-node checkpoint show club.checkpoint"])
    parser.add_argument("file", metavar="FILE", help="the checkpoint file")
    parser.add_argument(
        "--network", metavar="FILE", help="the network file (default: the network that this node has joined)"
    )
    parser.add_argument(
        "--voters-out", metavar="FILE", help="write the fingerprints of all voter sets, for `verify --trusted-voters`"
    )


def _define_load(parser: CommandParser) -> None:
    parser.describe(
        logged(load_file),
        "Stop the node first. Its keys and sessions are kept.",
        examples=["lucid-node checkpoint load club.checkpoint"],
    )
    parser.add_argument("file", metavar="FILE", help="the checkpoint file")
