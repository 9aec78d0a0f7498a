"""The `store` commands: show where the node's session records are stored, and move them to or from MongoDB."""

import argparse
import shlex
from functools import partial

import trio

from consensus.ids import NodeId
from node.commands.confirming import add_yes
from node.commands.desktop.recover import run_guarded
from node.commands.options import CommandParser, logged, not_logged
from node.commands.storage.owners import add_owner_commands
from node.commands.storage.retention import define_retention
from node.exits import DONE, NO, UsageError, explain_os_errors
from node.health.store_status import store_status
from node.home.data_directory import Home
from node.home.replica_location import directory_of
from node.objectstore.versions import UNTIL_EXPIRED
from node.sessions.storage import store_location
from node.sessions.storage.replica_disk import claim_replica_directory
from node.sessions.storage.tier_marker import TierRegistration
from node.sessions.storage.tiers import chunks_of, offload_settings
from node.text.console import Console, Progress, format_count
from node.wallet.passphrases import public_node_id, unlock

_URL_HELP = "a replica set or a mongos, such as mongodb://127.0.0.1:27017/DATABASE?replicaSet=NAME"


def claim_chunks(args: argparse.Namespace, home: Home, console: Console) -> int:
    """Register this data directory as the only user of the chunks in its external storage (`store.chunks_to`)."""
    home.check()
    if not (destination := home.config().store_chunks_to):
        raise UsageError(
            f"this node keeps all recordings on its own disk: set store.chunks_to in {home.settings} first"
        )
    from node.backup.restores.trial import check_may_claim_chunks  # the other commands need no backup code

    secrets = unlock(home, args.passphrase_file)
    check_may_claim_chunks(home.backups, secrets)
    registration = TierRegistration(offload_settings(home), secrets.identity_seed, chunks_of(home))
    replaced = registration.claim(accept_empty=args.empty)
    console.say(f"This data directory is now the only one that uses its recordings at {destination}.")
    if replaced:
        console.say(
            f"The claim of {format_count(replaced, 'other copy', 'other copies')} of this data directory was removed."
        )
    if args.empty:
        console.say("`lucid-node scrub` lists the recordings that are missing there.")
    console.result({"place": destination, "replaced": replaced})
    return DONE


def define_claim_chunks(parser: CommandParser) -> None:
    """Define `lucid-node store claim-chunks`."""
    parser.describe(
        logged(claim_chunks),
        "Allows this data directory to delete its recordings at that location, "
        "after a restore or a move to another disk.",
        examples=["lucid-node store claim-chunks"],
    )
    parser.add_argument(
        "--empty",
        action="store_true",
        help="accept a location that has none of the recordings, because the old one is lost",
    )


def claim_replicas(args: argparse.Namespace, home: Home, console: Console) -> int:
    """Use the configured replica directory as it is, after the loss of the replica disk."""
    home.check()
    node = public_node_id(home) or NodeId(unlock(home, args.passphrase_file).identity.public)
    folder = directory_of(home, home.config().replicas_at)
    console.say(f"This gives up all replicas that are not in {folder}. A disk that is only unplugged needs no command.")
    if not console.confirm("Give them up?", "nothing was changed", yes=args.yes):
        return NO
    with explain_os_errors(f"cannot use {folder}"):
        claim_replica_directory(home, node)
    console.say(f"Replicas are now kept in {folder}. The other members replace those that are missing.")
    console.result({"directory": str(folder)})
    return DONE


def _define_claim_replicas(parser: CommandParser) -> None:
    parser.describe(
        logged(claim_replicas),
        "Uses the directory that store.replicas_at names as it is, and gives up the replicas that are not in it. "
        "A disk that was only unplugged needs no command.",
        examples=["lucid-node store claim-replicas"],
    )
    add_yes(parser)


def status(args: argparse.Namespace, home: Home, console: Console) -> int:
    """Print where the session records are stored.

    Exit with 1 if a move is unfinished, or the MongoDB cluster is unreachable or incomplete.
    """
    del args
    home.check()
    config = home.config()
    state = store_status(home)
    rows, elsewhere, undeleted, move = state.rows, state.offloaded, state.awaiting_removal, state.move
    console.say(
        f"{format_count(rows, 'record is', 'records are')} in {home.store}"
        + (f", and in {config.store_at}" if config.store_at else "")
    )
    if elsewhere:
        console.say(
            f"{format_count(elsewhere, 'chunk')} of recordings at "
            f"{config.store_chunks_to or 'an earlier store.chunks_to location'}."
        )
    if undeleted:
        console.say(
            f"{format_count(undeleted, 'deleted chunk is', 'deleted chunks are')} still there. "
            "A running node removes them, "
            "or logs `chunks.not_removed` with the reason."
        )
    if state.awaiting_expiry:
        console.say(
            f"The bucket may keep {format_count(state.awaiting_expiry, 'deleted chunk')} until {UNTIL_EXPIRED}."
        )
    if state.is_unreachable:
        console.say(f"{state.problem}. Existing recordings can still be read, and new records are queued.")
    elif state.problem:
        console.say(f"Problem: {state.problem}.")
    if move is not None:
        console.say(
            f"A move {'from' if move.is_back else 'to'} {move.url} is unfinished: {store_location.FINISH_MOVE}."
        )
    moving = None if move is None else {"url": move.url, "back": move.is_back}
    console.result(
        {
            "at": config.store_at,
            "rows": rows,
            "moving": moving,
            "chunks_in_old_versions": state.awaiting_expiry,
            "trouble": state.problem,
            "chunks_elsewhere": elsewhere,
            "chunks_to_remove": undeleted,
        }
    )
    return NO if move is not None or state.problem else DONE


def move(args: argparse.Namespace, home: Home, console: Console) -> int:
    """Move the records to MongoDB or back, or resume an interrupted move."""
    home.check()
    begun = store_location.pending_move(home)
    is_back = args.back or (not args.to and begun is not None and begun.is_back)
    url = args.to or (begun.url if begun is not None else home.config().store_at)
    if not is_back and not url:
        raise UsageError(
            "no destination was given: use --to URL for a MongoDB cluster, or --back for the data directory"
        )
    if args.from_copy and not is_back:
        raise UsageError("--from-copy requires --back")
    password_file = args.password_file or (
        begun.password_file if begun is not None else home.config().store_password_file
    )
    progress = console.progress("compared", unit="rows")

    async def main() -> int:
        if is_back:
            was = await store_location.move_back(home, partial(_show, progress), from_copy=args.from_copy)
            progress.end()
            console.say(f"The records are now stored only in {home.path}.")
            if args.from_copy:
                console.say("They were not compared with those in MongoDB, which are unchanged.")
            else:
                console.say(f"The copy in MongoDB remains until you run `lucid-node store drop {shlex.quote(was)}`.")
            console.result({"at": "", "was": was})
            return DONE
        brought = await store_location.move_to(home, url, password_file, partial(_show, progress))
        progress.end()
        console.say(
            f"The records are in MongoDB, and all were compared; {format_count(brought, 'row was', 'rows were')} "
            "copied in "
            "this run."
        )
        console.say(f"{home.store} remains as a local copy for reading.")
        console.result({"at": url, "brought": brought})
        return DONE

    try:
        return run_guarded(main)
    finally:
        progress.end()


def _show(progress: Progress, rows: int) -> None:
    progress.show(f"{format_count(rows, 'record')} compared")


def adopt(args: argparse.Namespace, home: Home, console: Console) -> int:
    """Take over the records that another machine stored in MongoDB."""
    home.check()
    config = home.config()
    url = args.url or config.store_at
    if not url:
        raise UsageError(
            "no MongoDB cluster was given: name one, such as mongodb://127.0.0.1:27017/DATABASE?replicaSet=NAME"
        )

    async def main() -> int:
        password_file = args.password_file or config.store_password_file
        progress = console.progress("compared")
        try:
            aside = await store_location.adopt(home, url, password_file, partial(_show, progress))
        finally:
            progress.end()
        console.say(f"This machine now uses the records at {url}. No other machine can write to them.")
        if aside is not None:
            console.say(f"This node's previous records are in {aside}.")
        console.result({"at": url, "aside": aside and str(aside)})
        return DONE

    return run_guarded(main)


def drop(args: argparse.Namespace, home: Home, console: Console) -> int:
    """Remove this node's records from MongoDB."""
    home.check()

    async def main() -> int:
        await store_location.drop(
            home, args.url, args.password_file or home.config().store_password_file, force=args.force
        )
        console.say(f"Removed the records at {args.url}.")
        console.result({"dropped": args.url})
        return DONE

    return run_guarded(main)


def cluster(args: argparse.Namespace, home: Home, console: Console) -> int:
    """Print the MongoDB commands that shard the record store, and with --apply run them."""
    del home
    orders = trio.run(partial(store_location.shard, args.url, args.password_file or "", apply=args.apply))
    for order in orders:
        console.say(order)
    console.result({"orders": orders, "applied": args.apply})
    return DONE


def _add_password(parser: CommandParser) -> None:
    parser.add_argument("--password-file", metavar="FILE", help="read the password of the URL's user from this file")


def define_store(parser: CommandParser) -> None:
    """Define `lucid-node store`."""
    parser.add_command("status", "show where the records are stored", _define_status)
    parser.add_command("move", "move the records to MongoDB or back", _define_move)
    parser.add_command("adopt", "take over records that another machine stored in MongoDB", _define_adopt)
    parser.add_command("drop", "remove the records from MongoDB after moving them back", _define_drop)
    parser.add_command("cluster", "print the mongosh commands that shard the records", _define_cluster)
    parser.add_command("claim-chunks", "take over the recordings at store.chunks_to", define_claim_chunks)
    parser.add_command("claim-replicas", "continue without a lost replica disk", _define_claim_replicas)
    parser.add_command("retention", "set how long sessions are kept", define_retention)
    add_owner_commands(parser)


def _define_status(parser: CommandParser) -> None:
    parser.describe(
        not_logged(status),
        "Exits with 1 if a move is unfinished, or the cluster is unreachable or is missing this node's records.",
        examples=["lucid-node store status"],
    )


def _define_move(parser: CommandParser) -> None:
    parser.describe(
        logged(move),
        "Without options, resumes an interrupted move.",
        examples=[
            'lucid-node store move --to "mongodb://127.0.0.1:27017/lucid?replicaSet=rs0"',
            "lucid-node store move --back",
        ],
    )
    direction = parser.add_mutually_exclusive_group()
    direction.add_argument("--to", metavar="URL", help=_URL_HELP)
    direction.add_argument("--back", action="store_true", help="move the records back to the data directory")
    parser.add_argument(
        "--from-copy", action="store_true", help="with --back: use this machine's copy without contacting the cluster"
    )
    _add_password(parser)


def _define_adopt(parser: CommandParser) -> None:
    parser.describe(logged(adopt), examples=['lucid-node store adopt "mongodb://127.0.0.1:27017/lucid?replicaSet=rs0"'])
    parser.add_argument("url", metavar="URL", nargs="?", help=f"{_URL_HELP} (default: store.at in config.toml)")
    _add_password(parser)


def _define_drop(parser: CommandParser) -> None:
    parser.describe(logged(drop), examples=['lucid-node store drop "mongodb://127.0.0.1:27017/lucid?replicaSet=rs0"'])
    parser.add_argument("url", metavar="URL", help=_URL_HELP)
    parser.add_argument(
        "--force", action="store_true", help="also remove records that were not moved back to any data directory"
    )
    _add_password(parser)


def _define_cluster(parser: CommandParser) -> None:
    parser.describe(logged(cluster), examples=["lucid-node store cluster mongodb://127.0.0.1:27017/lucid"])
    parser.add_argument("url", metavar="URL", help="a mongos, such as mongodb://127.0.0.1:27017/DATABASE")
    parser.add_argument("--apply", action="store_true", help="run the commands as well")
    _add_password(parser)
