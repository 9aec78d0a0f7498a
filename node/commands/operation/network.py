"""The `network` commands: create, revise, show, join and update a signed network file."""

import argparse
import os
import sys
from contextlib import suppress
from dataclasses import asdict
from pathlib import Path
from typing import Final

from consensus.ids import NodeId
from consensus.params import RULES_1, RULES_2, RULES_3, RULES_4, LeaderRule, validate_params
from consensus.records import pack
from consensus.replicas.placement import REPLICAS
from consensus.replicas.terms import COPIES_MAX
from node.commands.confirming import add_yes, confirm_irreversible
from node.commands.following import follow_revision
from node.commands.money.payout_stages import announce_stages
from node.commands.operation import inspection, upgrade, voters
from node.commands.operation.joining import SOURCE_HELP, advise_admission, open_source
from node.commands.options import CommandParser, logged, not_logged
from node.commands.traffic_text import show_expected_traffic
from node.exits import DONE, NO, CommandError, UsageError
from node.files.output_files import output
from node.health.check_system import check_offer, default_offer_gb
from node.health.status import pending_settings_notice
from node.home.data_directory import Home
from node.joining.enrolment import (
    FetchedNetwork,
    check_can_join,
    describe_joining,
    join_network,
    needs_move,
    remember_invitation,
)
from node.joining.revisions import install_own_revision, install_revision, next_revision, write_revision
from node.joining.updating import find_update, install_update
from node.network_spec import parameters
from node.network_spec.credit_limit import CREDIT_LIMIT, explain_offer
from node.network_spec.description import describe_network
from node.network_spec.membership import current_payouts, joined_network, load
from node.network_spec.network_file import Carrier, Mode, NetworkTerms, newer, qr_text, stages_of
from node.network_spec.stage_revisions import ledger_spans
from node.network_spec.storage_terms import StorageChoice, storage_fields
from node.text import value_parsers
from node.text.console import Console, shell_word
from node.tron.addresses import format_address
from node.wallet.passphrases import unlock
from pipeline.proofs.manifest import Signed

_BOOTSTRAP_HELP: Final = (
    "addresses that new nodes contact first: /onion3/ADDRESS:PORT for this node, or NODE@MULTIADDR for another"
)


def create(args: argparse.Namespace, home: Home, console: Console) -> int:
    """Create a network, sign its file with this node's identity, and join it."""
    home.check()
    identity = unlock(home, args.passphrase_file).identity
    from node.joining.founding import FoundingRequest, create_network  # it loads the network stack

    mode = Mode[args.mode.upper()]
    settings = {"leader_rule": LeaderRule[args.leader_rule.upper()].value, **dict(args.set or [])}
    params = parameters.resolve_for_file(settings, mode)
    request = FoundingRequest(
        args.name,
        mode,
        Carrier[args.transport.upper()],
        timing=parameters.timing_of(params, mode),
        leader_rule=params.leader_rule,
        founders=tuple(NodeId(bytes.fromhex(key)) for key in args.founder or ()),
        admission_bits=args.admission_bits,
        rules=args.rules,
        bootstrap=upgrade.parse_bootstrap(args.bootstrap or (), NodeId(identity.public)),
        storage=StorageChoice(args.copies, args.lease),
    )
    network = create_network(home, identity, request)
    out = Path(args.out or f"{args.name}.network")
    if os.path.isfile(out) and not args.no_join and not home.network.exists():
        raise UsageError(
            f"{out} already exists: choose another name; nothing was changed. If this command wrote it and was "
            f"interrupted, finish with `lucid-node network join {shell_word(out)}`"
        )
    with output(out, mode=0o644) as file:
        file.write(network.text.encode())
    console.say(f"Wrote {out}, the network file. Auditors need it to verify this network's proofs.")
    if problem := "; ".join(validate_params(params)):
        console.warn(f"Warning: this network runs no chain, and so anchors nothing: {problem}.")
    has_joined = not args.no_join and _join_created(network, args.replicas_gb, home, console)
    joined = _report_joined(network.terms, home, console) if has_joined else {}
    _show(network, console, {"out": str(out), "joined": has_joined, **joined})
    copies = network.terms.storage_terms.copies
    if args.copies is None and args.replicas_gb != copies and REPLICAS <= (args.replicas_gb or 0) <= COPIES_MAX:
        console.say(
            f"--replicas-gb {args.replicas_gb} means {args.replicas_gb} GB of disk space. The network keeps {copies} "
            "copies: change that with `lucid-node network upgrade --copies COUNT`."
        )
    if network.terms.newest_rules >= RULES_4:
        console.say("Members and auditors need release 0.8.0 or later.")
    elif network.terms.stated_storage:
        console.say(
            "Members and auditors need a release later than 0.4.0. "
            "For 0.4.0, create the network with --copies 3 --lease none."
        )
    if args.rules == parameters.DEFAULT_RULES:
        console.say("Under these rules, part-time machines earn no credit. If no member runs 0.7.0, add --rules 4.")
    if has_joined:
        console.say("Start this node with `lucid-node run`, then invite others with `lucid-node network invite`.")
    else:
        console.say(f"A new node joins with `lucid-node init --network {shell_word(out)}`.")
    return DONE


def _join_created(network: FetchedNetwork, replicas_gb: int | None, home: Home, console: Console) -> bool:
    """Join a network that was just created, and return whether that was possible. The file is useful either way."""
    try:
        if replicas_gb is None and home.is_unset("replicas_gb"):
            replicas_gb = default_offer_gb(home)
        check_can_join(home, network.terms)
        for line in describe_joining(network.terms, _offer_gb(replicas_gb, home)):
            console.say(line)
        join_network(home, network, replicas_gb, provisional=True)
    except CommandError as error:
        console.warn(f"warning: the network was created, but this node cannot join it: {error}")
        return False
    return True


def revise(args: argparse.Namespace, home: Home, console: Console) -> int:
    """Write the next revision of a network file, with new bootstrap addresses if any are given."""
    home.check()
    _, terms = load(Path(args.file))
    later = next_revision(home, terms, args.file, upgrade.parse_bootstrap(args.bootstrap or (), terms.genesis.author))
    return write_terms(later, args, home, console)


def write_terms(terms: NetworkTerms, args: argparse.Namespace, home: Home, console: Console) -> int:
    """Sign a revision of a network specification with this node's identity, and write it to the requested file."""
    out = Path(args.out or f"{terms.genesis.name}.network")
    revision = write_revision(terms, out, lambda: unlock(home, args.passphrase_file).identity)
    name = shell_word(out)
    console.say(
        f"Wrote {out}. Give it to everyone who should join: a new node runs `lucid-node init --network {name}`."
    )
    if not home.network.exists():
        console.say(f"This node has not joined yet: run `lucid-node network join {name}`.")
    elif install_own_revision(home, revision, str(out)):
        console.say(f"This node has installed it. The other members run `lucid-node network update {name}`.")
        follow_revision(home, console)
    else:
        console.say(f"This node has not installed it: run `lucid-node network update {name}` on every member.")
    _show(revision, console, {"out": str(out)})
    return DONE


def show(args: argparse.Namespace, home: Home, console: Console) -> int:
    """Verify a network file and print its contents."""
    if args.file is not None:
        network = open_source(args.file, home, console)
    elif joined_network(home) is not None:
        network = FetchedNetwork(*load(home.network))
    else:
        raise UsageError(f"{home.path} has not joined a network: name an invitation link or a network file")
    _show(network, console, {})
    return DONE


def join(args: argparse.Namespace, home: Home, console: Console) -> int:
    """Join a network with a data directory that was created without one, or learn addresses from an invitation."""
    home.check()
    network = open_source(args.file, home, console)
    terms, offer = network.terms, args.replicas_gb
    held = joined_network(home) if network.members else None
    if held is not None and held.network == terms.network:
        if offer is not None:
            for line in explain_offer(offer):
                console.say(line)
            home.write_settings({"replicas_gb": offer})
            warn_of_offer(home, console)
            if notice := pending_settings_notice(home):
                console.warn(notice)
        remember_invitation(home, network)
        console.say(f"{home.path} is a member of {terms.genesis.name} already, and has learned the members' addresses.")
        if newer(terms, held):
            console.say(f"The members have a newer network file: `lucid-node network update {shell_word(args.file)}`")
        _show(FetchedNetwork(*load(home.network)), console, {"replicas_gb": home.config().replicas_gb})
        return DONE
    from node.moving.move import join_or_move  # it loads the record store

    if not needs_move(home, terms):
        check_can_join(home, terms)  # before the questions
    changes = describe_joining(terms, _offer_gb(offer, home))
    if not confirm_irreversible(
        console, changes, "Join?", "nothing was changed", yes=args.yes or not home.store.exists()
    ):
        return NO
    if offer is None and home.is_unset("replicas_gb"):
        offer = choose_quota(None, home, console)
    join_or_move(home, network, offer)
    _show(network, console, _report_joined(terms, home, console))
    advise_admission(terms, home, console)
    return DONE


def _offer_gb(chosen: int | None, home: Home) -> int:
    return home.config().replicas_gb if chosen is None else chosen


def _report_joined(terms: NetworkTerms, home: Home, console: Console) -> dict[str, object]:
    """Print that this node has joined, and return its offer and expected traffic as JSON fields."""
    offered = home.config().replicas_gb
    console.say(f"{home.path} has joined {terms.genesis.name}.")
    console.say(f"  disk      {offered} GB for other nodes' chunks (store.replicas_gb in config.toml)")
    warn_of_offer(home, console)
    return {"replicas_gb": offered, **show_expected_traffic(terms, home, console)}


def warn_of_offer(home: Home, console: Console) -> None:
    """Warn if the replica disk is missing, or too small for the space that the node offers."""
    config = home.config()
    if (folder := config.replicas_at) and not os.path.isdir(folder):
        console.warn(f"{folder} is not a directory: mount its disk, create it, or correct store.replicas_at")
        return
    with suppress(OSError):  # the daemon reports a replica disk that cannot be read
        for finding in check_offer(home, config.replicas_gb * 10**9):
            console.warn(f"warning: {finding.message}")


def choose_quota(chosen: int | None, home: Home, console: Console, besides: str = "") -> int:
    """Return the gigabytes to offer to other nodes: the chosen value, else the answer to a prompt, else the default.

    `besides` is inserted into the prompt to name anything else that the answer applies to.
    """
    usual = default_offer_gb(home) if chosen is None else chosen
    if chosen is not None or console.as_json or not sys.stdin.isatty():
        for line in explain_offer(usual):
            console.say(line)
        return usual
    console.say(f"You can offer any amount of disk space, but {CREDIT_LIMIT}.")
    answer = input(f"Gigabytes of disk for {besides}other nodes' chunks [{usual}]: ").strip()
    if not answer.isascii() or not (answer or "0").isdigit() or len(answer) > 6:
        raise UsageError(f"{answer} is not a number of gigabytes; nothing was changed")
    return int(answer or usual)


def update(args: argparse.Namespace, home: Home, console: Console) -> int:
    """Install a newer revision of the joined network's file."""
    home.check()
    if args.file is None:
        return _update_from_members(home, console, yes=args.yes)
    revision = open_source(args.file, home, console)
    installed = _follow_update(install_revision(home, revision, args.file), home, console, {})
    if newer(revision.terms, installed):
        console.warn(f"the amendment in {args.file} was left out: its signers are not a quorum of the current voters")
        return NO
    return DONE


def _update_from_members(home: Home, console: Console, *, yes: bool) -> int:
    console.say("Asking the connected members for their network files.")
    if (pending := find_update(home)) is None:
        console.say("The members that answered have no newer network file.")
        _show(FetchedNetwork(*load(home.network)), console, {"changes": None})
        return DONE
    changes = pending.changes
    for heading, lines in (("Now:", changes.before), ("With the newer file:", changes.after)):
        console.say(heading)
        for line in lines:
            console.say(f"  {line}")
    for line in changes.notes:
        console.say(line)
    if not console.confirm("Install the newer network file?", "nothing was changed", yes=yes):
        return NO
    _follow_update(install_update(home, pending.fingerprint).held, home, console, {"changes": changes._asdict()})
    return DONE


def _follow_update(held: NetworkTerms, home: Home, console: Console, more: dict[str, object]) -> NetworkTerms:
    """Report the file that has replaced `held`, restart a running node with it, and return its terms."""
    installed = FetchedNetwork(*load(home.network))
    terms = installed.terms
    if terms == held:
        console.say("This node already has this revision of the network file.")
    else:
        amended = f", with the voters' amendment {terms.amendment.sequence}" if terms.amendment else ""
        console.say(f"{home.path} now has sequence {terms.sequence} of {terms.genesis.name}{amended}.")
        upgrade.announce_adoption(held, terms, console)
        announce_stages(terms, len(stages_of(held)), console)
    follow_revision(home, console)
    _show(installed, console, more)
    return terms


def _show(network: FetchedNetwork, console: Console, more: dict[str, object]) -> None:
    signed, terms = network.signed, network.terms
    for line in describe_network(terms):
        console.say(f"  {line}")
    console.draw(lambda columns: _qr_code(signed, terms, columns))
    genesis = terms.genesis
    timing = asdict(genesis.timing) | asdict(parameters.params_in(genesis.timing, genesis.mode, genesis.leader_rule))
    bootstrap = [{"node": one.node, "addresses": list(one.addresses)} for one in terms.bootstrap_nodes]
    payouts = current_payouts(terms)
    result = {
        "network": terms.network,
        "name": genesis.name,
        "mode": genesis.mode.name.lower(),
        "created": genesis.created,
        "sequence": terms.sequence,
        "issued": terms.issued,
        "author": genesis.author,
        "founders": list(genesis.founders),
        "leader_rule": genesis.leader_rule.name.lower(),
        "admission_bits": genesis.admission_bits,
        "transport": genesis.carrier.name.lower(),
        "rules": genesis.rules,
        "rules_2_era": terms.rules_2_era,
        "rules_3_era": terms.rules_3_era,
        "rules_4_era": terms.rules_4_era,
        "amended_by": terms.signers,
        "ledgers": ledger_spans(terms),
        "treasury": None if payouts is None else format_address(payouts.treasury),
        "bootstrap": bootstrap,
        "bytes": len(pack(signed)),
    }
    console.result(timing | result | storage_fields(terms) | more)


def _qr_code(signed: Signed, terms: NetworkTerms, columns: int) -> str | None:
    """Return the whole file as a QR code or, if that does not fit, the network ID and its first bootstrap address."""
    from node.commands.qr import render_qr

    first = [where for one in terms.bootstrap_nodes for where in one.addresses][:1]
    return render_qr(qr_text(signed), columns) or render_qr(
        " ".join([f"lucid-network:{terms.network.hex()}", *first]), columns
    )


def define_network(parser: CommandParser) -> None:
    """Define `lucid-node network`."""
    parser.add_command("create", "create a network and join it", _define_create)
    parser.add_command("invite", "print a link with which another node joins this network", _define_invite)
    parser.add_command("join", "join a network", _define_join)
    parser.add_command("move", "move with all recordings to another network, or to none", _define_move)
    parser.add_command("show", "verify a network file and print its contents", _define_show)
    parser.add_command("revise", "sign a new revision of a network file that this node created", _define_revise)
    parser.add_command("update", "install a newer revision of the joined network's file", _define_update)
    parser.add_command(
        "upgrade", "adopt newer rules or storage terms, as the founder or a voter", upgrade.define_upgrade
    )
    voters.add_commands(parser)
    inspection.add_commands(parser)


def _define_invite(parser: CommandParser) -> None:
    from node.commands.operation.invite import define_invite

    define_invite(parser)


def _define_move(parser: CommandParser) -> None:
    from node.commands.operation.move import define_move

    define_move(parser)


def _define_create(parser: CommandParser) -> None:
    parser.describe(
        logged(create),
        "Writes the signed network file, and joins the network unless this node belongs to another. A mainnet is for "
        "real use. A sandbox has the same timing, but joining takes little proof of work. A devnet has slots of a few "
        "seconds. Members with release 0.4.0 can join only if you pass --copies 3 --lease none.",
        examples=["lucid-node network create club --mode mainnet --rules 4"],
    )
    parser.add_argument(
        "name", metavar="NAME", help="the network's name: 1 to 32 lower-case letters, digits and hyphens"
    )
    parser.add_argument("--mode", choices=("mainnet", "sandbox", "devnet"), required=True, help="the kind of network")
    parser.add_argument(
        "--bootstrap", metavar="MULTIADDR", nargs="+", action="extend", help=f"{_BOOTSTRAP_HELP} (default: this node)"
    )
    parser.add_argument(
        "--founder",
        metavar="KEY",
        type=value_parsers.signer,
        nargs="+",
        action="extend",
        help="node IDs of the initial voters; under rules 1 the first is the fallback proposer (default: this node)",
    )
    parser.add_argument(
        "--transport",
        choices=("tor", "loopback"),
        default="tor",
        help="how nodes connect; loopback is for devnets only (default: tor)",
    )
    parser.add_argument(
        "--leader-rule",
        choices=("sortition", "rank", "bands"),
        default="sortition",
        help="how leaders are elected (default: sortition)",
    )
    parser.add_argument(
        "--rules",
        type=int,
        choices=(RULES_1, RULES_2, RULES_3, RULES_4),
        default=parameters.DEFAULT_RULES,
        help="the version of the consensus rules; choose 4, which credits part-time machines, unless a member runs "
        "release 0.7.0 or earlier; release 0.3.0 needs 2 or 1, and earlier ones 1 (default: 3)",
    )
    parser.add_argument(
        "--admission-bits",
        metavar="N",
        type=int,
        help="require 2^N hashes of proof of work to register (default: depends on the mode)",
    )
    parser.add_argument(
        "--set",
        metavar="NAME=N",
        type=value_parsers.setting,
        action="append",
        help=f"set a consensus parameter, such as slot_s=60; can be repeated. NAME is {', '.join(parameters.NAMES)}",
    )
    upgrade.add_storage_options(parser, "5; 3 under rules 1 and 2", "2y; none under rules 1 and 2")
    parser.keep_abbreviations("--leader-rule")
    parser.add_argument("--out", metavar="FILE", help="the file to write (default: NAME.network)")
    _add_replicas_option(parser)
    parser.add_argument("--no-join", action="store_true", help="only write the network file")


def _define_join(parser: CommandParser) -> None:
    parser.describe(
        logged(join),
        "A data directory is in one network at a time; `network move` changes it. With an invitation, the network "
        "file is fetched over Tor from the members that it names. A member that has lost contact with the others can "
        "join again with a new invitation to learn their addresses.",
        examples=["lucid-node network join club.network"],
    )
    parser.add_argument("file", metavar="LINK|FILE", help=SOURCE_HELP)
    _add_replicas_option(parser)
    add_yes(parser)


def _add_replicas_option(parser: CommandParser) -> None:
    parser.add_argument(
        "--replicas-gb",
        metavar="N",
        type=value_parsers.quota,
        help=(
            "gigabytes of disk for other nodes' chunks (default: store.replicas_gb if config.toml sets it, "
            f"else a fifth of the free space, at most 50); {CREDIT_LIMIT}"
        ),
    )


def _define_show(parser: CommandParser) -> None:
    parser.describe(not_logged(show), examples=["lucid-node network show", "lucid-node network show club.network"])
    parser.add_argument("file", metavar="LINK|FILE", nargs="?", help=f"{SOURCE_HELP} (default: this node's network)")


def _define_revise(parser: CommandParser) -> None:
    parser.describe(logged(revise), examples=["lucid-node network revise club.network --out club-2.network"])
    parser.add_argument("file", metavar="FILE", help="the newest revision of the network file")
    parser.add_argument(
        "--bootstrap", metavar="MULTIADDR", nargs="+", action="extend", help=f"{_BOOTSTRAP_HELP} (default: unchanged)"
    )
    parser.add_argument("--out", metavar="FILE", required=True, help="the file to write")


def _define_update(parser: CommandParser) -> None:
    parser.describe(
        logged(update),
        "Without a link or a file, the running node takes the newest file that the connected members have. The command "
        "verifies it, shows what changes, and asks before it installs it.",
        examples=["lucid-node network update", "lucid-node network update club-2.network"],
    )
    parser.add_argument("file", metavar="LINK|FILE", nargs="?", help=f"{SOURCE_HELP} (default: the members' file)")
    add_yes(parser)
