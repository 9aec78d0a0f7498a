"""The `network upgrade` command: adopt newer consensus rules or other storage terms, as the founder or a voter."""

import argparse
from collections.abc import Sequence

from consensus.ids import NodeId
from consensus.params import RULES_2, RULES_3, RULES_4
from consensus.replicas.placement import REPLICAS
from consensus.replicas.terms import COPIES_MAX
from node.commands.confirming import add_yes
from node.commands.following import follow_revision
from node.commands.options import CommandParser, logged
from node.exits import DONE, NO, UsageError
from node.home.data_directory import Home
from node.home.peer_names import PeerNames
from node.joining.upgrading import UpgradePlan, UpgradeRequest, apply_upgrade, plan_signature, plan_upgrade
from node.network_spec.network_file import BootstrapNode, NetworkTerms
from node.network_spec.storage_terms import NO_CHOICE, StorageChoice, describe_storage, explain_storage, storage_fields
from node.network_spec.timeline import era_start
from node.text import value_parsers
from node.text.console import Console, format_time, shell_word
from node.wallet.passphrases import unlock


def upgrade(args: argparse.Namespace, home: Home, console: Console) -> int:
    """Sign an upgrade of the joined network, and install it once it has enough signatures."""
    plan = _plan(args, home)
    terms, adoption = plan.terms, plan.terms.adoption
    if terms != plan.held:
        _describe_changes(plan, console)
        if not console.confirm("Sign the upgrade?", "nothing was signed", yes=args.yes):
            return NO
    out = apply_upgrade(home, plan, args.out)
    date = None if adoption is None else era_start(terms, adoption.era)
    deadline = f" before {format_time(date)}" if date and terms.adoptions != plan.held.adoptions else ""
    if plan.missing:
        voters = ", ".join(PeerNames(home.names).title(node.hex()) for node in plan.missing)
        console.say(f"Wrote {out}. Nothing changes until a quorum of the voters has signed it{deadline}.")
        console.say(f"Send it to another voter ({voters}), who runs:")
        console.say(f"  lucid-node network upgrade --sign {shell_word(out)}")
    else:
        console.say(f"Wrote {out}. Every other member must run this{deadline}, while connected to a node that has it:")
        console.say("  lucid-node network update")
        if terms.newest_rules >= RULES_4:
            console.say("Members on release 0.7.0 or earlier must upgrade Lucid first. They can also install the file:")
        else:
            console.say(
                "Members on release 0.5.0 or earlier need the file, and a newer Lucid only if theirs refuses it:"
            )
        console.say(f"  lucid-node network update {shell_word(out)}")
        announce_adoption(plan.held, terms, console)
        follow_revision(home, console)
        if deadline:
            console.say(f"Keep this node running until `lucid-node status --verbose` shows rules {terms.newest_rules}.")
    console.result(
        {
            "out": str(out),
            "sequence": terms.sequence,
            "era": None if adoption is None else adoption.era,
            "adoption": date,
            "rules": terms.newest_rules,
            "installed": not plan.missing,
            "signers": terms.signers,
            **storage_fields(terms),
        }
    )
    return DONE


def _plan(args: argparse.Namespace, home: Home) -> UpgradePlan:
    storage = StorageChoice(args.copies, args.lease)
    if not args.sign:
        request = UpgradeRequest(args.rules, args.era, parse_bootstrap(args.bootstrap or (), None), storage)
        return plan_upgrade(home, lambda: unlock(home, args.passphrase_file).identity, request)
    if args.rules or args.era is not None or args.bootstrap or storage != NO_CHOICE:
        raise UsageError("--sign cannot change a proposal: leave out --rules, --era, --bootstrap, --copies and --lease")
    return plan_signature(home, lambda: unlock(home, args.passphrase_file).identity, args.sign)


def _describe_changes(plan: UpgradePlan, console: Console) -> None:
    terms = plan.terms
    for rules, era in sorted({*terms.adoptions} - {*plan.held.adoptions}):
        console.warn(f"rules {rules} from {format_time(era_start(terms, era))}")
    if terms.bootstrap_nodes != plan.held.bootstrap_nodes:
        for bootstrap in terms.bootstrap_nodes:
            console.warn(f"bootstrap node {bootstrap.node.hex()} at {', '.join(bootstrap.addresses)}")
    if terms.storage_terms != plan.held.storage_terms:
        for line in describe_storage(terms):
            console.warn(line)
        console.warn(
            "warning: each member applies these terms once it has installed the new network file, "
            "which release 0.4.0 and earlier cannot read"
        )
    elif terms.stated_storage:
        console.warn("the copies and the lease stay as they are")
    if terms.adoptions != plan.held.adoptions:
        console.warn(
            "warning: from that date, nodes that have not installed both this release and the new network file "
            "no longer follow the chain. The upgrade cannot be cancelled"
        )
    else:
        console.warn("the rules and their dates stay as they are")


def parse_bootstrap(texts: Sequence[str], default: NodeId | None) -> tuple[BootstrapNode, ...]:
    """Group [NODE@]MULTIADDR arguments by node, in order of first appearance. Raises UsageError."""
    nodes: dict[NodeId, tuple[str, ...]] = {}
    for text in texts:
        head, at, address = text.rpartition("@")
        try:
            node = NodeId(bytes.fromhex(head)) if at else default
        except ValueError:
            node = None
        if node is None or len(node) != 32:
            raise UsageError(f"{text} does not start with a node ID of 64 hex digits: write NODE@MULTIADDR")
        nodes[node] = (*nodes.get(node, ()), address)
    return tuple(BootstrapNode(node, addresses) for node, addresses in nodes.items())


def announce_adoption(held: NetworkTerms, terms: NetworkTerms, console: Console) -> None:
    """If an installed revision sets a new date for the rules or new storage terms, print them."""
    if terms.storage_terms != held.storage_terms:
        for line in explain_storage(terms):
            console.say(line)
    if terms.adoption is not None and terms.adoptions != held.adoptions:
        rules, era = terms.adoption
        console.say(f"This node follows rules {rules} from {format_time(era_start(terms, era))}.")


def add_storage_options(parser: CommandParser, default_copies: str, default_lease: str) -> None:
    """Add --copies and --lease, with the words that describe their defaults."""
    parser.add_argument(
        "--copies",
        metavar="N",
        type=lambda text: value_parsers.integer(text, REPLICAS, COPIES_MAX, "a number of copies"),
        help=f"how many members store each chunk, from {REPLICAS} to {COPIES_MAX} (default: {default_copies})",
    )
    parser.add_argument(
        "--lease",
        metavar="DURATION",
        type=value_parsers.lease,
        help=f"how long an absent owner's replicas are kept, such as 2y, 180d or none (default: {default_lease})",
    )


def define_upgrade(parser: CommandParser) -> None:
    """Define `lucid-node network upgrade`."""
    parser.describe(
        logged(upgrade),
        "The founder signs alone. On any other voter, this writes a proposal that the voters pass on and sign until "
        "they are a quorum. Every member must install the result with `lucid-node network update` before it takes "
        "effect. Existing proofs stay valid.",
        examples=[
            "lucid-node network upgrade --rules 4",
            "lucid-node network upgrade --copies 5 --lease 2y",
            "lucid-node network upgrade --sign club.proposal",
        ],
    )
    parser.add_argument(
        "--sign",
        metavar="FILE",
        nargs="+",
        action="extend",
        help="add this voter's signature to a proposal; several copies of it are merged",
    )
    parser.add_argument(
        "--rules",
        type=int,
        choices=(RULES_2, RULES_3, RULES_4),
        help="the version to adopt; 4 credits part-time machines and needs release 0.8.0 or later; only the "
        "founder can choose 2, which release 0.3.0 can follow (default: 3, or 4 once it is announced)",
    )
    parser.add_argument(
        "--bootstrap",
        metavar="NODE@MULTIADDR",
        nargs="+",
        action="extend",
        help="the addresses that new nodes contact first (default: unchanged)",
    )
    parser.add_argument(
        "--era",
        metavar="N",
        type=lambda text: value_parsers.integer(text, 0, 1 << 32, "an era"),
        help="the first era under the new rules (default: the era after the next, in 7 to 14 days on mainnet)",
    )
    parser.add_argument(
        "--out", metavar="FILE", help="the file to write (default: NAME-SEQUENCE.network for the founder)"
    )
    add_storage_options(parser, "unchanged", "unchanged")
    add_yes(parser)
