"""The commands with which a recipient chooses where to be paid, and how much fees may take."""

import argparse
import time
from collections.abc import Callable, Iterator, Mapping
from contextlib import contextmanager, suppress
from pathlib import Path
from typing import Any, Final

from consensus.encoding import MalformedError
from consensus.ids import Address, Millis
from consensus.records import pack
from consensus.rewards.revenue import FEE_SHARE
from node import value_parsers
from node.amounts import format_amount
from node.commands.keys import write_new_file
from node.commands.options import CommandParser
from node.config import Home
from node.console import Console
from node.control.client import DaemonStartingError, NoDaemonError, ask
from node.exits import DONE, NO, CommandError, UsageError
from node.input_files import read_input
from node.network_spec.membership import current_payouts, joined_network, network_of
from node.payouts.batch import read_address
from node.payouts.recipients import known_accounts, read_recipient
from node.payouts.request_calls import (
    PAYOUT_REQUESTS,
    PERIOD_REQUESTS,
    SET_FEE_SHARE,
    SET_PAYOUT_ADDRESS,
    OwnRequests,
    PeriodRequestsArguments,
    SetFeeShareArguments,
    SetPayoutAddressArguments,
)
from node.payouts.request_files import load_request, next_date, store_request
from node.payouts.request_slots import sign_address
from node.secp256k1 import address_of
from node.tron.addresses import format_address
from node.wallet.passphrases import unlock
from pipeline import durable

DEFAULT_FILE: Final = "elsewhere.wish"
EXCHANGE_ADVICE: Final = (
    "Moving USDT out of this node's account costs TRX. To avoid that, be paid straight to your USDT (TRC-20) deposit "
    "address at an exchange: `lucid-node payout set-address ADDRESS`"
)


def set_address(args: argparse.Namespace, home: Home, console: Console) -> int:
    """Request that this node's USDT be paid to another address, or withdraw that request."""
    if (args.account is None) is not args.withdraw:
        raise UsageError("give either the TRON address to be paid at, or `--withdraw`")
    home.check()
    secrets = unlock(home, args.passphrase_file)
    payouts = current_payouts(joined_network(home))
    to = secrets.address if args.withdraw else read_recipient(args.account, known_accounts(payouts))
    replaces = args.out == DEFAULT_FILE and _is_own_request(home, secrets.address)
    if not replaces:
        if Path(args.out).exists():
            raise UsageError(f"{args.out} already exists: name another file with --out; nothing was changed")
        write_new_file(Path(args.out), b"")  # fail on an unusable name before anything is requested
        Path(args.out).unlink()
    found = None
    if payouts is not None:
        with suppress(NoDaemonError, DaemonStartingError), _waiting(console) as progress:
            found = ask(
                home.path, SET_PAYOUT_ADDRESS, SetPayoutAddressArguments(to=format_address(to)), progress=progress
            )
    if found is None:
        data = _sign_offline(home, secrets.account_key, 0 if payouts is None else payouts.books, to)
    else:
        data = bytes.fromhex(found["request"])
    if replaces:
        durable.replace(Path(args.out), data, 0o600)
    else:
        write_new_file(Path(args.out), data)
    is_recorded = found is not None and not found["pending"]
    own = "its own account, " if to == secrets.address else ""
    console.say(f"This node's USDT will go to {own}{format_address(to)}.")
    if is_recorded:
        console.say(f"The request is on the chain, where every signer sees it. {args.out} is a copy.")
    else:
        later = "The daemon records the request on the chain when it runs in a network with payouts."
        console.say(later if found is None else _pending(found))
        console.say(f"Wrote {args.out}. If payouts are prepared before then, give it to the person who does that.")
    console.result({"file": args.out, "account": secrets.address, "to": to, "recorded": is_recorded})
    return DONE


def _sign_offline(home: Home, secret: bytes, books: int, to: Address) -> bytes:
    """Sign a request, store it for the daemon to record, and return its encoding."""
    network = network_of(home)
    earlier = load_request(home.payout_requests, network, books, address_of(secret))
    request = sign_address(secret, network, books, to, next_date(Millis(time.time_ns() // 1_000_000), earlier))
    store_request(home.payout_requests, request)
    return pack(request)


def _is_own_request(home: Home, account: Address) -> bool:
    """Return whether the default file holds an earlier request of this account, which a new one may replace."""
    try:
        data = read_input(DEFAULT_FILE, 1_000, "payout address request")
        return read_address(network_of(home), data).account == account
    except (CommandError, MalformedError):
        return False


def set_fee_share(args: argparse.Namespace, home: Home, console: Console) -> int:
    """Choose how much of a payment fees may take. Exit with 1 if the choice is queued but not on the chain yet."""
    home.check()
    with _waiting(console) as progress:
        found = ask(home.path, SET_FEE_SHARE, SetFeeShareArguments(percent=args.percent), progress=progress)
    for line in format_requests(found):
        console.say(line)
    console.result(found)
    return NO if found["pending"] else DONE


def show_requests(args: argparse.Namespace, home: Home, console: Console) -> int:
    """Print this node's payout address and fee share, or those of all recipients of a period."""
    home.check()
    if args.month is None:
        own = ask(home.path, PAYOUT_REQUESTS)
        for line in format_requests(own):
            console.say(line)
        console.result(own)
        return DONE
    found = ask(home.path, PERIOD_REQUESTS, PeriodRequestsArguments(month=args.month))
    if found["requests"]:
        console.say(f"{'account':<36}{'paid at':<36}fee share")
    else:
        console.say(f"No recipient of payout period {args.month} has made a request.")
    for one in found["requests"]:
        console.say(f"{one['account']:<36}{one['to'] or 'the same address':<36}{one['fee_share']:>7} %")
    console.result(found)
    return DONE


def format_requests(found: OwnRequests) -> Iterator[str]:
    """Explain where this node is paid, and which amounts are carried over."""
    yield f"Payouts go to {found['to']}." if found["to"] else f"Payouts go to this node's account, {found['account']}."
    minimum = f"Amounts below {format_amount(found['minimum'])} USDT are carried over to the next period"
    if found["reference_fee"] is None:
        yield f"{minimum}. Your fee share of {found['fee_share']} % applies once the network adopts payroll version 2."
    else:
        yield (
            f"{minimum}, so that a fee of {format_amount(found['reference_fee'])} USDT takes at most "
            f"{found['fee_share']} %. A payment that is due also waits while the real fee would take more. "
            "To change the share, run for example `lucid-node payout set-fee-share 20`."
        )
    if found["pending"]:
        yield _pending(found)
    if found["to"] is None:
        yield EXCHANGE_ADVICE


def explain_requests(home: Home, console: Console) -> None:
    """Add `format_requests` to another command's output, if the network has payouts and the daemon can tell."""
    if current_payouts(joined_network(home)) is not None:
        with suppress(CommandError):
            for line in format_requests(ask(home.path, PAYOUT_REQUESTS)):
                console.say(line)


def _pending(found: OwnRequests) -> str:
    if found["lacks_coins"]:
        return "A change is queued until the account has coins, which a node receives when it registers."
    return "A change is queued, but not in a block yet: `lucid-node payout requests` shows when it is."


@contextmanager
def _waiting(console: Console) -> Iterator[Callable[[Mapping[str, Any]], None]]:
    progress = console.progress("Recording")
    try:
        yield lambda update: progress.show(update["doing"])
    finally:
        progress.end()


def _percent(text: str) -> int | None:
    return None if text == "default" else value_parsers.integer(text, 1, 100, "a percentage", "%")


def define_set_address(parser: CommandParser) -> None:
    """Define `lucid-node payout set-address`."""
    parser.describe(
        set_address,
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
        set_fee_share,
        "Under payroll version 2, your amount is carried over until the fee is at most this share of it. A higher "
        "share pays you sooner, and a lower one costs you less.",
        examples=["lucid-node payout set-fee-share 10"],
    )
    parser.add_argument(
        "percent", metavar="PERCENT", type=_percent, help=f"a whole number from 1 to 100, or `default` for {FEE_SHARE}"
    )


def define_requests(parser: CommandParser) -> None:
    """Define `lucid-node payout requests`."""
    parser.describe(show_requests, examples=["lucid-node payout requests", "lucid-node payout requests 3"])
    parser.add_argument(
        "month",
        metavar="PERIOD",
        nargs="?",
        type=value_parsers.payout_period,
        help="list the requests of everyone whom this payout period pays",
    )
