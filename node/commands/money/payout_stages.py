"""The commands that change a network's payouts with a signed revision, such as `payout go-live` and `upgrade`."""

import argparse
from collections.abc import Iterator, Sequence
from pathlib import Path
from typing import Final, cast

from node.commands.confirming import add_yes, describe_cost, explain_interruption
from node.commands.following import follow_revision
from node.commands.money.payroll_choice import add_payroll_option, choose_reference_fee
from node.commands.options import CommandParser, logged
from node.control.client import ask
from node.exits import DONE, NO, UsageError
from node.home.data_directory import Home
from node.network_spec.membership import load
from node.network_spec.network_file import NetworkTerms, stages_of
from node.network_spec.stage_revisions import advise_on_nodes, describe_stages
from node.payouts.stages import authoring
from node.payouts.stages.income_example import PAYROLL_2_RELEASE
from node.payouts.stages.stage_calls import GO_LIVE, MIGRATE, REVIEW_STAGE, UPGRADE, StageArguments, StageReview
from node.text import value_parsers
from node.text.amounts import format_amount
from node.text.console import Console, format_time, shell_word
from node.wallet.passphrases import unlock

_WHO: Final = (
    "Only the network's author can do this. The command shows what it understood and the cost, asks, and writes a new "
    "revision of the network file, which every member installs with `lucid-node network update FILE`."
)


def add_stage(args: argparse.Namespace, home: Home, console: Console) -> int:
    """Review a change of the payouts, ask, and have the daemon make it."""
    home.check()
    unlock(home, args.passphrase_file)  # the daemon signs, but only for someone who knows the passphrase
    given = {name: value for name, value in vars(args).items() if name in StageArguments.__annotations__}
    asked = cast(StageArguments, {name: value for name, value in given.items() if value is not None})
    review = ask(home.path, REVIEW_STAGE, asked)
    understood = review["understood"]
    if args.change == GO_LIVE and (
        fee := choose_reference_fee(console, args.payroll, understood.get("reference_fee", 0), yes=args.yes)
    ):
        understood["reference_fee"] = fee
    for line in _describe(review):
        console.say(line)
    if not console.confirm("Sign this change?", "nothing was changed", yes=args.yes):
        return NO
    out = Path(args.out or f"{load(home.network)[1].genesis.name}-{understood['sequence'] + 1}.network")
    progress = console.progress("Changing the payouts")
    with explain_interruption("repeat the command with the same options to continue"):
        terms = authoring.add_stage(home, understood, out, progress.show)
    progress.end()
    announce_stages(terms, len(stages_of(terms)) - 1, console)
    follow_revision(home, console)
    when = "Now" if args.change == MIGRATE else f"Before {format_time(review['begins'])}"
    console.say(f"Wrote {out}. {when}, every member must update Lucid and run this, the three signers first:")
    console.say(f"  lucid-node network update {shell_word(out)}")
    payouts = stages_of(terms)[-1].payouts
    accounts = {"treasury": payouts.treasury, "router": payouts.router, "kyc_router": payouts.kyc_router}
    result = {"out": str(out), "sequence": terms.sequence, "period": understood["period"], "begins": review["begins"]}
    console.result(result | accounts | {"real": review["real"]})
    return DONE


def _describe(review: StageReview) -> Iterator[str]:
    asked = review["understood"]
    start = f"From payout period {asked['period']} ({format_time(review['begins'])})"
    if asked["change"] == GO_LIVE:
        money = "REAL money: Tether's USDT on TRON's mainnet" if review["real"] else "other TEST money"
        yield f"{start}, the network pays {money}."
        yield "The new treasury starts with empty books. Test amounts that are unpaid by then lapse."
        yield f"  token              {asked['usdt']}"
        yield f"  genesis block      {asked['tron']}"
    elif asked["change"] == MIGRATE:
        yield "New routers replace the current ones. They pay all unpaid periods, and nothing that was paid before."
        if review["pauses"]:
            yield "This node pauses the old routers."
        else:
            yield "This node has no key to pause the old routers, so each signer's node waits a day before it signs."
    else:
        yield f"{start}, an amount is carried over while the fee would exceed the share that its recipient accepts."
        if review["postpones"]:
            yield "The signers have paid a period without the previous change of the reference fee. This replaces it."
        yield f"  reference fee      {format_amount(asked['reference_fee'])} USDT"
    yield f"  treasury           {review['treasury']}"
    for number, signer in enumerate(asked.get("signers", ()), 1):
        yield f"  signer {number}           {signer}"
    if review["most"]:
        yield f"  compliance key     {asked['compliance']}"
        yield f"  pause key          {asked['pauser']}"
        yield f"  limit per payment  {format_amount(asked['payment_cap'])} USDT"
        yield f"  limit per day      {format_amount(asked['daily_cap'])} USDT"
        yield from describe_cost(review["most"], review["sun"], review["author"])
    else:
        yield "It costs nothing."
    yield f"The change cannot be undone, and releases before {PAYROLL_2_RELEASE} cannot read the new network file."


def suggest_nodes(args: argparse.Namespace, home: Home, console: Console) -> int:
    """Sign a revision of the network file that suggests TRON nodes, or withdraws the suggestion."""
    if bool(args.nodes) is args.withdraw:
        raise UsageError("give either the URLs of TRON nodes, or `--withdraw`")
    out, terms = authoring.suggest_nodes(home, args.nodes, args.out and Path(args.out), args.passphrase_file)
    for line in describe_suggestion(args.nodes):
        console.say(line)
    follow_revision(home, console)
    console.say(f"Wrote {out}. Every member installs it with `lucid-node network update {shell_word(out)}`.")
    console.result({"out": str(out), "sequence": terms.sequence, "tron_nodes": args.nodes})
    return DONE


def describe_suggestion(tron_nodes: Sequence[str]) -> Iterator[str]:
    """Yield what follows from suggesting these TRON nodes, if any."""
    if tron_nodes:
        yield f"Members that configure no TRON nodes will read their pay from {' and '.join(tron_nodes)}."
        yield "Signers still need their own. Every member needs release 0.7.0 or later to read this suggestion."


def announce_stages(terms: NetworkTerms, known: int, console: Console) -> None:
    """Print what the payout stages after the first `known` ones change."""
    first = max(1, known)
    for line in describe_stages(terms, first):
        console.say(f"Payouts: {line}.")
    for line in advise_on_nodes(terms, first):
        console.say(line)


def add_commands(parser: CommandParser) -> None:
    """Add the commands to `lucid-node payout`."""
    parser.add_command(GO_LIVE, "switch from test money to real USDT, from a future period", _define_go_live)
    parser.add_command(MIGRATE, "replace routers of version 1, also after a key was lost", _define_migrate)
    parser.add_command(UPGRADE, "adopt payroll version 2, which carries amounts over to save fees", _define_upgrade)
    parser.add_command("suggest-nodes", "name TRON nodes with which members can see their pay", _define_suggest_nodes)


def _define_suggest_nodes(parser: CommandParser) -> None:
    parser.describe(
        logged(suggest_nodes),
        "Only the network's author can do this. A member without tron.nodes then asks these nodes, through Tor, for "
        "`earnings`, `wallet` and `withdraw`, but never to prepare, attest or sign payments. The command writes a new "
        "revision of the network file, which needs release 0.7.0 or later.",
        examples=["lucid-node payout suggest-nodes https://tron.example.org https://tron.example.net"],
    )
    parser.add_argument("nodes", metavar="URL", nargs="*", help="up to four entries as in tron.nodes, without API keys")
    parser.add_argument("--withdraw", action="store_true", help="suggest none any more")
    _add_out(parser)


def _define_go_live(parser: CommandParser) -> None:
    parser.describe(
        logged(add_stage),
        f"Creates a new treasury and routers on the TRON chain that tron.nodes names. {_WHO}",
        examples=["lucid-node payout go-live --payroll 2", "lucid-node payout go-live --period 12"],
    )
    _add_period(parser)
    parser.add_argument("--usdt", metavar="TRON-ACCOUNT", help="the token contract (default: Tether's on mainnet)")
    parser.add_argument(
        "--signer",
        metavar="TRON-ACCOUNT",
        dest="signers",
        nargs=3,
        help="the three signers (default: the current ones)",
    )
    _add_router_options(parser, "100000", "1000000")
    add_payroll_option(parser, "the current one")
    _add_common(parser, GO_LIVE)


def _define_migrate(parser: CommandParser) -> None:
    parser.describe(
        logged(add_stage),
        f"Creates routers whose keys and limits the treasury's signers can replace. {_WHO}",
        examples=["lucid-node payout migrate", "lucid-node payout migrate --compliance KYC_ACCOUNT"],
    )
    parser.add_argument("--pauser", metavar="TRON-ACCOUNT", help="the pause key (default: this node's account)")
    _add_router_options(parser, "the current one", "the current one")
    _add_common(parser, MIGRATE)


def _define_upgrade(parser: CommandParser) -> None:
    parser.describe(
        logged(add_stage),
        f"Run it again to change the reference fee. {_WHO}",
        examples=["lucid-node payout upgrade --reference-fee 4"],
    )
    _add_period(parser)
    parser.add_argument(
        "--reference-fee",
        metavar="USDT",
        type=value_parsers.dollars,
        help="the fee per payment that the payroll assumes, from 1 to 10 (default: 6)",
    )
    _add_common(parser, UPGRADE)


def _add_period(parser: CommandParser) -> None:
    parser.add_argument(
        "--period",
        metavar="PERIOD",
        type=value_parsers.payout_period,
        help="the first payout period (default: the first that is a quarter of a period or more away)",
    )


def _add_router_options(parser: CommandParser, payment: str, day: str) -> None:
    parser.add_argument("--compliance", metavar="TRON-ACCOUNT", help="the compliance key (default: the current one)")
    for option, name, what in (
        ("--max-payment", "payment_cap", f"one payment (default: {payment})"),
        ("--max-daily", "daily_cap", f"one day (default: {day})"),
    ):
        parser.add_argument(
            option, metavar="USDT", dest=name, type=value_parsers.dollars, help=f"the routers' limit for {what}"
        )


def _add_out(parser: CommandParser) -> None:
    parser.add_argument("--out", metavar="FILE", help="the network file to write (default: NAME-SEQUENCE.network)")


def _add_common(parser: CommandParser, change: str) -> None:
    _add_out(parser)
    add_yes(parser)
    parser.set_defaults(change=change)
