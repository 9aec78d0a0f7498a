"""The `network upgrade` command: adopt consensus rules 2."""

import argparse

from node import value_parsers
from node.commands.confirming import add_yes
from node.commands.options import CommandParser, logged
from node.console import Console, format_time, shell_word
from node.control.client import NoDaemonError, ask
from node.exits import DONE, NO, CommandError
from node.home.data_directory import Home
from node.joining.revisions import apply_upgrade, plan_upgrade
from node.network_spec.calls import RELOAD_NETWORK
from node.network_spec.network_file import NetworkTerms
from node.network_spec.timeline import era_start
from node.wallet.passphrases import unlock


def upgrade(args: argparse.Namespace, home: Home, console: Console) -> int:
    """Sign and install the revision with which the joined network adopts consensus rules 2."""
    plan = plan_upgrade(home, lambda: unlock(home, args.passphrase_file).identity, args.era)
    held, terms, era = plan.held, plan.terms, plan.terms.adoption_era
    when = format_time(era_start(terms, era))
    if terms != held:
        console.warn(
            f"warning: from {when}, nodes that have not installed both this release and the new network file "
            "no longer follow the chain. The upgrade cannot be cancelled"
        )
        if not console.confirm("Sign the upgrade?", "nothing was signed", yes=args.yes):
            return NO
    out = apply_upgrade(home, plan, args.out)
    console.say(f"Wrote {out}. Before {when}, every member must update Lucid and run:")
    console.say(f"  lucid-node network update {shell_word(out)}")
    announce_adoption(home, held, terms, console)
    console.say("Keep this node running until `lucid-node status` shows rules 2, then admit the other voters.")
    console.result({"out": str(out), "sequence": terms.sequence, "era": era, "adoption": era_start(terms, era)})
    return DONE


def announce_adoption(home: Home, held: NetworkTerms, terms: NetworkTerms, console: Console) -> None:
    """If an installed revision sets a new date for rules 2, print it and make a running daemon follow it."""
    if terms.adoption_era == held.adoption_era:
        return
    console.say(f"This node follows rules 2 from {format_time(era_start(terms, terms.adoption_era))}.")
    try:
        ask(home.path, RELOAD_NETWORK)
    except NoDaemonError:
        pass  # it reads the file when it starts
    except CommandError:
        console.warn("the running node could not load the new network file: restart it now, or it keeps rules 1")


def define_upgrade(parser: CommandParser) -> None:
    """Define `lucid-node network upgrade`."""
    parser.describe(
        logged(upgrade),
        "Under rules 1, a small network stops without its founder. Only the founder can sign the revision that adopts "
        "rules 2, and every member must install it with `lucid-node network update FILE` before it takes effect. "
        "Existing proofs stay valid.",
        examples=["lucid-node network upgrade"],
    )
    parser.add_argument(
        "--era",
        metavar="N",
        type=lambda text: value_parsers.integer(text, 0, 1 << 32, "an era"),
        help="the first era under rules 2 (default: the era after the next, in 7 to 14 days on mainnet)",
    )
    parser.add_argument("--out", metavar="FILE", help="the file to write (default: NAME-SEQUENCE.network)")
    add_yes(parser)
