"""The `store claim-chunks` command: take over the chunks that were moved to external storage (`store.chunks_to`)."""

import argparse

from node.commands.options import CommandParser
from node.config import Home
from node.console import Console, format_count
from node.exits import DONE, UsageError
from node.sessions.tier_marker import TierRegistration
from node.sessions.tiers import chunks_of, offload_settings
from node.wallet.passphrases import unlock


def claim_chunks(args: argparse.Namespace, home: Home, console: Console) -> int:
    """Register this data directory as the only user of the chunks in its external storage (`store.chunks_to`)."""
    home.check()
    if not (destination := home.config().store_chunks_to):
        raise UsageError(
            f"this node keeps all recordings on its own disk: set store.chunks_to in {home.settings} first"
        )
    identity_seed = unlock(home, args.passphrase_file).identity_seed
    registration = TierRegistration(offload_settings(home), identity_seed, chunks_of(home))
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
        claim_chunks,
        "Allows this data directory to delete its recordings at that location, "
        "after a restore or a move to another disk.",
        examples=["lucid-node store claim-chunks"],
    )
    parser.add_argument(
        "--empty",
        action="store_true",
        help="accept a location that has none of the recordings, because the old one is lost",
    )
