"""The commands with which a recipient chooses where to be paid, and how much fees may take."""

import argparse
from collections.abc import Callable, Iterator
from contextlib import contextmanager, suppress
from typing import Final

from consensus.rewards.revenue import FEE_SHARE
from node.accounts.account_names import member_names
from node.commands.options import CommandParser, logged, not_logged
from node.control.client import ask
from node.exits import DONE, NO, CommandError, UsageError
from node.home.data_directory import Home
from node.network_spec.membership import current_payouts, joined_network
from node.payouts.address_requests.address_change import DEFAULT_FILE, AddressChange, change_address
from node.payouts.address_requests.request_calls import (
    PAYOUT_REQUESTS,
    PERIOD_REQUESTS,
    SET_FEE_SHARE,
    OwnRequests,
    PeriodRequestsArguments,
    SetFeeShareArguments,
)
from node.text import value_parsers
from node.text.amounts import format_amount
from node.text.console import Console
from node.tron.addresses import format_address, parse

EXCHANGE_ADVICE: Final = (
    "Moving USDT out of this node's account costs TRX. To avoid that, be paid straight to your USDT (TRC-20) deposit "
    "address at an exchange: `lucid-node payout set-address ADDRESS`"
)


def set_address(args: argparse.Namespace, home: Home, console: Console) -> int:
    """Request that this node's USDT be paid to another address, or withdraw that request."""
    if (args.account is None) is not args.withdraw:
        raise UsageError("give either the TRON address to be paid at, or `--withdraw`")
    request = AddressChange(args.account, args.out, args.passphrase_file)
    with _waiting(console) as progress:
        account, to, result = change_address(home, request, progress)
    is_recorded = result is not None and not result["pending"]
    own = "its own account, " if to == account else ""
    console.say(f"This node's USDT will go to {own}{format_address(to)}.")
    if is_recorded:
        console.say(f"The request is on the chain, where every signer sees it. {args.out} is a copy.")
    else:
        later = "The daemon records the request on the chain when it runs in a network with payouts."
        console.say(later if result is None else _pending(result))
        console.say(f"Wrote {args.out}. If payouts are prepared before then, give it to the person who does that.")
    console.result({"file": args.out, "account": account, "to": to, "recorded": is_recorded})
    return DONE


def set_fee_share(args: argparse.Namespace, home: Home, console: Console) -> int:
    """Choose how much of a payment fees may take. Exit with 1 if the choice is queued but not on the chain yet."""
    home.check()
    share = SetFeeShareArguments(percent=args.percent)
    with _waiting(console) as progress:
        result = ask(home.path, SET_FEE_SHARE, share, progress=lambda update: progress(update["doing"]))
    for line in format_requests(result):
        console.say(line)
    console.result(result)
    return NO if result["pending"] else DONE


def show_requests(args: argparse.Namespace, home: Home, console: Console) -> int:
    """Print this node's payout address and fee share, or those of all recipients of a period."""
    home.check()
    if args.month is None:
        own = ask(home.path, PAYOUT_REQUESTS)
        for line in format_requests(own):
            console.say(line)
        console.result(own)
        return DONE
    requests = ask(home.path, PERIOD_REQUESTS, PeriodRequestsArguments(month=args.month))
    if requests["requests"]:
        console.say(f"{'account':<36}{'paid at':<36}fee share  member")
    else:
        console.say(f"No recipient of payout period {args.month} has made a request.")
    names = member_names(home)
    rows = [{**request, "member": names.get(parse(request["account"]))} for request in requests["requests"]]
    for row in rows:
        columns = f"{row['account']:<36}{row['to'] or 'the same address':<36}{row['fee_share']:>7} %"
        console.say(f"{columns}  {row['member'] or ''}".rstrip())
    console.result({**requests, "requests": rows})
    return DONE


def format_requests(own: OwnRequests) -> Iterator[str]:
    """Explain where this node is paid, and which amounts are carried over."""
    yield f"Payouts go to {own['to']}." if own["to"] else f"Payouts go to this node's account, {own['account']}."
    minimum = f"Amounts below {format_amount(own['minimum'])} USDT are carried over to the next period"
    if own["reference_fee"] is None:
        yield f"{minimum}. Your fee share of {own['fee_share']} % applies once the network adopts payroll version 2."
    else:
        yield (
            f"{minimum}, so that a fee of {format_amount(own['reference_fee'])} USDT takes at most "
            f"{own['fee_share']} %. A payment that is due also waits while the real fee would take more. "
            "To change the share, run for example `lucid-node payout set-fee-share 20`."
        )
    if own["pending"]:
        yield _pending(own)
    if own["to"] is None:
        yield EXCHANGE_ADVICE


def explain_requests(home: Home, console: Console) -> None:
    """Add `format_requests` to another command's output, if the network has payouts and the daemon can tell."""
    if current_payouts(joined_network(home)) is not None:
        with suppress(CommandError):
            for line in format_requests(ask(home.path, PAYOUT_REQUESTS)):
                console.say(line)


def _pending(requests: OwnRequests) -> str:
    if requests["lacks_coins"]:
        return "A change is queued until the account has coins, which a node receives when it registers."
    return "A change is queued, but not in a block yet: `lucid-node payout requests` shows when it is."


@contextmanager
def _waiting(console: Console) -> Iterator[Callable[[str], None]]:
    progress = console.progress("Recording")
    try:
        yield progress.show
    finally:
        progress.end()


def _percent(text: str) -> int | None:
    return None if text == "default" else value_parsers.integer(text, 1, 100, "a percentage", "%")


def define_set_address(parser: CommandParser) -> None:
    """Define `lucid-node payout set-address`."""
    parser.describe(
        logged(set_address),
        "The daemon records the signed request on the chain, and every later batch follows it. Use the USDT (TRC-20) "
        "deposit address of an exchange, for example, and you never need TRX. The command also writes the request to a "
        "file, for `payout prepare --address-file` on nodes of earlier releases.",
        examples=[
            "lucid-node payout set-address TJRabPrwbZy45sbavfcjinPJC18kjpRTv8",
            "lucid-node payout set-address --withdraw",
        ],
    )
    parser.add_argument("account", metavar="TRON-ACCOUNT", nargs="?", help="the address to pay (T…)")
    parser.add_argument("--withdraw", action="store_true", help="be paid at the node's own address again")
    parser.add_argument(
        "--out", metavar="FILE", default=DEFAULT_FILE, help=f"the file to write (default: {DEFAULT_FILE})"
    )


def define_set_fee_share(parser: CommandParser) -> None:
    """Define `lucid-node payout set-fee-share`."""
    parser.describe(
        logged(set_fee_share),
        "Under payroll version 2, your amount is carried over until the fee is at most this share of it. A higher "
        "share pays you sooner, and a lower one costs you less.",
        examples=["lucid-node payout set-fee-share 10"],
    )
    parser.add_argument(
        "percent", metavar="PERCENT", type=_percent, help=f"a whole number from 1 to 100, or `default` for {FEE_SHARE}"
    )


def define_requests(parser: CommandParser) -> None:
    """Define `lucid-node payout requests`."""
    parser.describe(not_logged(show_requests), examples=["lucid-node payout requests", "lucid-node payout requests 3"])
    parser.add_argument(
        "month",
        metavar="PERIOD",
        nargs="?",
        type=value_parsers.payout_period,
        help="list the requests of everyone whom this payout period pays",
    )
