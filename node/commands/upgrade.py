"""The `network upgrade` command, and the checks that keep later revisions consistent with an upgrade."""

import argparse
import time
from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import replace
from pathlib import Path
from typing import TYPE_CHECKING, Final

from consensus.ids import Millis
from consensus.params import RULES_1
from node import value_parsers
from node.commands.confirming import add_yes
from node.commands.options import CommandParser
from node.config import Home
from node.console import Console, format_time, shell_word
from node.control.client import NoDaemonError, ask
from node.exits import DONE, NO, CheckFailedError, CommandError, UsageError
from node.health.finality import ID_DIGITS
from node.network_spec.calls import RELOAD_NETWORK
from node.network_spec.description import text_of
from node.network_spec.membership import joined_network, save_network_file
from node.network_spec.network_file import NetworkTerms, newer, seal_terms, stages_of
from node.network_spec.timeline import calendar_of, era_start
from node.output_files import output
from node.wallet.passphrases import unlock

if TYPE_CHECKING:
    from node.network_spec.adoption import StoredChain

NOTICE_ERAS: Final = 2
"""The default adoption is this many eras after the current one, so members have at least one whole era to prepare."""
NOTICE_ERAS_MAX: Final = 520
"""The latest adoption, in eras from now: ten years on mainnet. A later one is a typing error."""


def upgrade(args: argparse.Namespace, home: Home, console: Console) -> int:
    """Sign and install the revision with which the joined network adopts consensus rules 2."""
    home.check()
    held = joined_network(home)
    if held is None:
        raise UsageError(f"{home.path} has not joined a network: run this on the node that created the network")
    if held.genesis.rules != RULES_1:
        raise CheckFailedError(f"{held.genesis.name} has followed rules 2 from its start: there is nothing to upgrade")
    identity = unlock(home, args.passphrase_file).identity
    if identity.public != held.genesis.author:
        raise CheckFailedError(
            f"only the founder, {held.genesis.author.hex()[:ID_DIGITS]}, can sign the upgrade: ask its operator to "
            "run this command. If the founder's keys are lost, create a new network"
        )
    now = Millis(time.time_ns() // 1_000_000)
    if _is_fixed(home, held, held.adoption_era):
        when = format_time(era_start(held, held.adoption_era))
        raise CheckFailedError(f"{held.genesis.name} adopted rules 2 at {when}: there is nothing to upgrade")
    era = _choose_era(args.era, held, now)
    terms = (
        held if era == held.adoption_era else replace(held, sequence=held.sequence + 1, issued=now, adoption_era=era)
    )
    when = format_time(era_start(terms, era))
    if terms != held:
        console.warn(
            f"warning: from {when}, nodes that have not installed both this release and the new network file "
            "no longer follow the chain. The upgrade cannot be cancelled"
        )
        if not console.confirm("Sign the upgrade?", "nothing was signed", yes=args.yes):
            return NO
    text = text_of(seal_terms(terms, identity), terms)
    out = Path(args.out or f"{terms.genesis.name}-{terms.sequence}.network")
    with output(out, mode=0o644) as file:
        file.write(text.encode())
    save_network_file(home, text, first=False)
    console.say(f"Wrote {out}. Before {when}, every member must update Lucid and run:")
    console.say(f"  lucid-node network update {shell_word(out)}")
    announce_adoption(home, held, terms, console)
    console.say("Keep this node running until `lucid-node status` shows rules 2, then admit the other voters.")
    console.result({"out": str(out), "sequence": terms.sequence, "era": era, "adoption": era_start(terms, era)})
    return DONE


def _choose_era(wanted: int | None, held: NetworkTerms, now: Millis) -> int:
    """Return the requested era, else one that is already announced, else the default. Raise UsageError."""
    current = calendar_of(held).era(now)
    if wanted is None:
        return held.adoption_era if held.adoption_era > current else current + NOTICE_ERAS
    if not current < wanted <= current + NOTICE_ERAS_MAX:
        problem = "has already begun" if wanted <= current else "is too far away"
        raise UsageError(
            f"era {wanted} {problem}: choose one from {current + 1}, which begins at "
            f"{format_time(era_start(held, current + 1))}, to {current + NOTICE_ERAS_MAX}"
        )
    return wanted


def check_revision(home: Home, held: NetworkTerms, terms: NetworkTerms, name: str) -> None:
    """Raise UsageError if a revision drops the adoption of rules 2, or sets a date that the chain rules out."""
    if terms.adoption_era == held.adoption_era:
        return
    remedy = "ask its author to revise the newest file"
    if not terms.adoption_era:
        problem = "omits the upgrade to rules 2 that this node's file announces"
    elif _is_fixed(home, held, held.adoption_era):
        problem = "moves the upgrade to rules 2, which has already taken effect"
    elif _is_fixed(home, held, terms.adoption_era):
        when = format_time(era_start(terms, terms.adoption_era))
        problem = f"adopts rules 2 at {when}, but the voters have continued under rules 1 since then"
        remedy = "ask the founder to set a new date with `lucid-node network upgrade`"
    else:
        return
    raise UsageError(f"{name} {problem}: {remedy}; nothing was changed")


def check_revisable(home: Home, terms: NetworkTerms, name: str) -> None:
    """Raise UsageError if a revision of this file would lose an upgrade or a payout stage that this node has."""
    held = joined_network(home)
    if held is None or held.network != terms.network or newer(terms, held):
        return
    if held.adoption_era != terms.adoption_era:
        raise UsageError(f"{name} predates the upgrade to rules 2: revise {shell_word(home.network)} instead")
    if len(stages_of(held)) > max(1, len(stages_of(terms))):
        raise UsageError(f"{name} predates a change of the payouts: revise {shell_word(home.network)} instead")


def _is_fixed(home: Home, held: NetworkTerms, era: int) -> bool:
    """Return whether this node's chain has settled the rules of an era.

    For the era of the held adoption, that counts only if the chain has followed the adoption.
    """
    if not era:
        return False
    with _stored_chain(home) as chain:
        followed = chain.followed_terms(held)
        return (era != held.adoption_era or followed == held) and chain.has_passed(followed, era)


@contextmanager
def _stored_chain(home: Home) -> Iterator["StoredChain"]:
    # imported here because they load the consensus and the store, which most commands do not need
    from node.network_spec.adoption import StoredChain
    from node.sessions.read_home import open_for_reading
    from node.store.reading import has_store

    if not has_store(home.store):
        yield StoredChain({}, lambda _table, _key: None)
        return
    with open_for_reading(home.records) as reader:
        yield StoredChain({("branches", key): row for key, row in reader.scan("branches")}, reader.get)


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
        upgrade,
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
