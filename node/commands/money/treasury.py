"""The `treasury` group of commands: everything that the 2-of-3 multisig treasury does apart from paying a payroll.

An order is a JSON file that the signers pass around.
"""

import argparse
from collections.abc import Iterator, Mapping
from contextlib import contextmanager
from functools import partial
from typing import Final

from consensus.ids import Address
from node.accounts.account_names import format_account, member_names
from node.commands.confirming import explain_interruption
from node.commands.money.signing import add_signing_options, ask_and_sign, print_signatures
from node.commands.money.statement import define_statement
from node.commands.money.wallet_multisig import print_transaction
from node.commands.options import CommandParser, logged, not_logged
from node.control.client import ask
from node.exits import DONE, NO
from node.home.data_directory import Home
from node.payouts.multisig.order_calls import (
    PREPARE_TRX_MOVE,
    SEND_TREASURY_ORDER,
    TREASURY_ROUTERS,
    OrderReview,
    RouterKeysAndCaps,
    TreasuryRequest,
    TrxMoveArguments,
)
from node.payouts.multisig.order_files import (
    ReviewedOrder,
    check_treasury,
    create_order,
    join_orders,
    manual_payment,
    review_order,
    save_order,
)
from node.payouts.multisig.purposes import Purpose
from node.payouts.multisig.signing import note_file
from node.payouts.multisig.transaction_files import write_unsigned
from node.text import value_parsers
from node.text.amounts import format_amount
from node.text.console import Console, format_count, format_time
from node.tron.addresses import parse

_NEXT: Final = "This writes an order to a file. Nothing happens until two signers have signed it and someone sends it."


def move(args: argparse.Namespace, home: Home, console: Console) -> int:
    """Write an order that pays money which does not belong to the holders."""
    request = TreasuryRequest(action="move", purpose=args.purpose, amount=args.amount, to=args.to, again=args.again)
    return _create(request, args, home, console)


def pay(args: argparse.Namespace, home: Home, console: Console) -> int:
    """Write an order that pays what one holder is due for a period."""
    return _create(manual_payment(home, args.month, args.account, args.kyc), args, home, console)


def reclaim(args: argparse.Namespace, home: Home, console: Console) -> int:
    """Write an order that returns a router's USDT to the treasury."""
    return _create(TreasuryRequest(action="reclaim", router=args.router, amount=args.amount), args, home, console)


def propose(args: argparse.Namespace, home: Home, console: Console) -> int:
    """Write an order that proposes new keys or caps for the routers."""
    request = TreasuryRequest(
        action="propose",
        compliance=args.compliance,
        pauser=args.pauser,
        payment_cap=args.max_payment,
        daily_cap=args.max_daily,
    )
    return _create(request, args, home, console)


def apply(args: argparse.Namespace, home: Home, console: Console) -> int:
    """Write an order that applies the routers' pending change."""
    return _create(TreasuryRequest(action="apply"), args, home, console)


def cancel(args: argparse.Namespace, home: Home, console: Console) -> int:
    """Write an order that cancels the routers' pending change."""
    return _create(TreasuryRequest(action="cancel"), args, home, console)


def _create(request: TreasuryRequest, args: argparse.Namespace, home: Home, console: Console) -> int:
    out = args.out or f"{request['action']}.order"
    with _reading_books(console):
        order = create_order(home, request, out)
    _print_review(order.review, console)
    console.say(f"Wrote {out}. {note_file(home, out, 'treasury', order.signing, ())}")
    console.result({**order.review, "file": out})
    return DONE


@contextmanager
def _reading_books(console: Console) -> Iterator[None]:
    progress = console.progress("Books")
    progress.show("Checking the books on TRON, which can take minutes")
    try:
        yield
    finally:
        progress.end()


def move_trx(args: argparse.Namespace, home: Home, console: Console) -> int:
    """Write a transfer of the treasury's TRX, for `wallet sign` and `wallet send`."""
    check_treasury(home)
    move = ask(home.path, PREPARE_TRX_MOVE, TrxMoveArguments(to=args.to, amount=args.amount))
    raw = bytes.fromhex(move["raw"])
    signing = write_unsigned(home, args.out, raw)
    print_transaction(raw, signing.names, console)
    console.say(f"The treasury keeps {format_amount(move['remains'])} TRX for the fees of payouts and orders.")
    console.say(f"Wrote {args.out}. {note_file(home, args.out, 'wallet', signing, ())}")
    console.result({**move, "file": args.out})
    return DONE


def read(args: argparse.Namespace, home: Home, console: Console) -> int:
    """Check an order on this node, and show what it does."""
    console.result(_review(args.file, home, console).review)
    return DONE


def sign(args: argparse.Namespace, home: Home, console: Console) -> int:
    """Check an order on this node, show what it does, and add a signature to its file after confirmation."""
    order = _review(args.file, home, console)
    if order.review["done"]:
        console.say("It needs no signature.")
        console.result({"file": args.file, "signer": None, "done": True})
        return DONE
    if (approval := ask_and_sign(order.signing, args, home, console)) is None:
        return NO
    approvals = save_order(order, approval)
    step = note_file(home, args.file, "treasury", order.signing, approvals)
    console.say(f"Signed by {format_account(approval.signer, order.signing.names)}. {step}")
    console.result({"file": args.file, "signer": approval.signer, "signatures": len(approvals), "done": False})
    return DONE


def send(args: argparse.Namespace, home: Home, console: Console) -> int:
    """Broadcast an order that has two signatures, and wait until it is final."""
    order = join_orders(home, args.file)
    count = len(order["transactions"])
    progress = console.progress("Sending", "", count)
    with explain_interruption("repeat the command to continue; nothing is sent twice"):
        result = ask(home.path, SEND_TREASURY_ORDER, order, progress=lambda update: progress.update(update["done"]))
    progress.end()
    console.say(result["summary"])
    for name in result["txids"]:
        console.say(f"  transaction {name}")
    for warning in result["warnings"]:
        console.say(f"Warning: {warning}.")
    if result["sent"] and order["request"].get("action") == "propose":
        console.say("`lucid-node treasury routers` shows when you can apply the change.")
    console.result(result)
    return DONE


def routers(_args: argparse.Namespace, home: Home, console: Console) -> int:
    """Show the routers with their balances, keys and caps, and any pending change."""
    check_treasury(home)
    routers = ask(home.path, TREASURY_ROUTERS)
    for router in routers["routers"]:
        states = ["KYC" if router["kyc"] else "plain", f"version {router['version']}"]
        states += ["paused"] * router["paused"] + ["replaced"] * (not router["current"])
        console.say(f"{router['address']}{format_amount(router['usdt']):>16} USDT  {', '.join(states)}")
    names = member_names(home)
    settings = _format_settings(routers["settings"], names)
    for label, value in settings.items():
        console.say(f"{label:<17}{value}")
    if (pending := routers["pending"]) is None:
        console.say("No change is pending.")
    else:
        when = "now" if pending["is_due"] else f"from {format_time(pending['due'])}"
        console.say(f"A change is pending, which `lucid-node treasury apply` can apply {when}:")
        for label, value in _format_settings(pending, names).items():
            if value != settings[label]:
                console.say(f"  {label:<17}{value}")
    console.result(routers)
    return DONE


def _format_settings(settings: RouterKeysAndCaps, names: Mapping[Address, str]) -> dict[str, str]:
    return {
        "compliance key": format_account(parse(settings["compliance"]), names),
        "pauser": format_account(parse(settings["pauser"]), names),
        "cap per payment": f"{format_amount(settings['payment_cap'])} USDT",
        "daily cap": f"{format_amount(settings['daily_cap'])} USDT",
    }


def _review(name: str, home: Home, console: Console) -> ReviewedOrder:
    """Have the node check an order, and print its findings and the decoded bytes that are signed."""
    with _reading_books(console):
        order = review_order(home, name)
    if not order.review["done"]:
        console.say(f"This node builds the same {format_count(len(order.signing.raws), 'transaction')}:")
        for raw in order.signing.raws:
            print_transaction(raw, order.signing.names, console)
        print_signatures(order.signing, console)
        console.say("")
    _print_review(order.review, console)
    return order


def _print_review(review: OrderReview, console: Console) -> None:
    for sentence in review["summary"]:
        console.say(sentence)
    for warning in review["warnings"]:
        console.say(f"Warning: {warning}.")
    if review["done"]:
        return
    console.say(
        f"It burns up to {format_amount(review['sun'])} of the treasury's TRX if it succeeds, "
        f"and up to {format_amount(review['worst_sun'])} if a call exceeds TRON's CPU limit."
    )
    console.say(f"It must be sent by {format_time(review['expires'])}.")


def add_commands(parser: CommandParser) -> None:
    """Add the commands for orders to the subcommands of `treasury`."""
    parser.add_command("routers", "show the routers, their keys and caps, and any pending change", _define_routers)
    parser.add_command("move", "pay out taxes, management or vault money, or pay a bill from it", _define_move)
    parser.add_command("pay", "manually pay what a holder is due, such as an amount above the cap", _define_pay)
    parser.add_command("reclaim", "return a router's USDT to the treasury", _define_reclaim)
    parser.add_command("propose", "propose a new compliance key, pauser or caps for the routers", _define_propose)
    parser.add_command("apply", "apply the routers' pending change after its delay", _define_apply)
    parser.add_command("cancel", "cancel the routers' pending change", _define_cancel)
    parser.add_command("read", "check an order on this node and show what it does", _define_read)
    parser.add_command("sign", "check an order on this node, review it and sign it", _define_sign)
    parser.add_command("send", "broadcast an order with two signatures and wait until it is final", _define_send)
    parser.add_command("move-trx", "write a transfer of the treasury's TRX", _define_move_trx)


def _add_out(parser: CommandParser) -> None:
    parser.add_argument("--out", metavar="FILE", help=f"the file to write (default: {parser.name}.order)")


def _define_routers(parser: CommandParser) -> None:
    parser.describe(not_logged(routers), examples=["lucid-node treasury routers"])


def _define_move(parser: CommandParser) -> None:
    parser.describe(
        logged(move), _NEXT, examples=["lucid-node treasury move taxes 900 --to TJRabPrwbZy45sbavfcjinPJC18kjpRTv8"]
    )
    purposes = [purpose.value for purpose in Purpose]
    parser.add_argument("purpose", metavar="PURPOSE", choices=purposes, help=f"one of {', '.join(purposes)}")
    parser.add_argument(
        "amount", metavar="USDT", type=value_parsers.dollars_or_all, help="the amount, or `all` that the books allow"
    )
    parser.add_argument("--to", metavar="TRON-ACCOUNT", required=True, help="the address to pay (T…)")
    parser.add_argument(
        "--again", action="store_true", help="pay although this address has received this amount for this purpose"
    )
    _add_out(parser)


def _define_move_trx(parser: CommandParser) -> None:
    parser.describe(
        logged(move_trx),
        "This writes a transaction to a file. Two signers run `wallet sign` on it, and `wallet send` then sends it.",
        examples=["lucid-node treasury move-trx 500 --to TJRabPrwbZy45sbavfcjinPJC18kjpRTv8"],
    )
    parser.add_argument(
        "amount", metavar="TRX", type=partial(value_parsers.dollars_or_all, unit="trx"), help="the amount, or `all`"
    )
    parser.add_argument("--to", metavar="TRON-ACCOUNT", required=True, help="the address to pay (T…)")
    parser.add_argument("--out", metavar="FILE", default="trx.json", help="the file to write (default: trx.json)")


def _define_pay(parser: CommandParser) -> None:
    parser.describe(logged(pay), _NEXT, examples=["lucid-node treasury pay 3 TJRabPrwbZy45sbavfcjinPJC18kjpRTv8"])
    parser.add_argument(
        "month", metavar="PERIOD", type=value_parsers.payout_period, help="the number of the payout period"
    )
    parser.add_argument("account", metavar="ACCOUNT", help="the holder's account, as in the payroll")
    parser.add_argument(
        "--kyc",
        metavar="REFERENCE",
        help="for a node operator: your reference for the identity documents; requires the compliance key",
    )
    _add_out(parser)


def _define_reclaim(parser: CommandParser) -> None:
    parser.describe(logged(reclaim), _NEXT, examples=["lucid-node treasury reclaim TJRabPrwbZy45sbavfcjinPJC18kjpRTv8"])
    parser.add_argument("router", metavar="ROUTER", help="a current or former router, as `treasury routers` lists it")
    parser.add_argument(
        "amount", metavar="USDT", nargs="?", type=value_parsers.dollars_or_all, help="the amount (default: all)"
    )
    _add_out(parser)


def _define_propose(parser: CommandParser) -> None:
    parser.describe(logged(propose), _NEXT, examples=["lucid-node treasury propose --max-payment 250000"])
    parser.add_argument("--compliance", metavar="TRON-ACCOUNT", help="the node account that attests KYC checks")
    parser.add_argument("--pauser", metavar="TRON-ACCOUNT", help="the node account that can pause payouts")
    for option, what in (("--max-payment", "one payment"), ("--max-daily", "one day")):
        parser.add_argument(option, metavar="USDT", type=value_parsers.dollars, help=f"a router's limit for {what}")
    _add_out(parser)


def _define_apply(parser: CommandParser) -> None:
    parser.describe(logged(apply), _NEXT, examples=["lucid-node treasury apply"])
    _add_out(parser)


def _define_cancel(parser: CommandParser) -> None:
    parser.describe(logged(cancel), _NEXT, examples=["lucid-node treasury cancel"])
    _add_out(parser)


def _define_read(parser: CommandParser) -> None:
    parser.describe(not_logged(read), examples=["lucid-node treasury read move.order"])
    parser.add_argument("file", metavar="FILE", help="the order")


def _define_sign(parser: CommandParser) -> None:
    parser.describe(logged(sign), examples=["lucid-node treasury sign move.order --by ledger"])
    parser.add_argument("file", metavar="FILE", help="the order")
    add_signing_options(parser)


def _define_send(parser: CommandParser) -> None:
    parser.describe(
        logged(send), "Repeat it to continue an interrupted order.", examples=["lucid-node treasury send move.order"]
    )
    parser.add_argument("file", metavar="FILE", nargs="+", help="the order; copies with one signature each are merged")
    parser.add_argument("--yes", action="store_true", help="has no effect, because this command asks no question")


def define_treasury(parser: CommandParser) -> None:
    """Define `lucid-node treasury`."""
    parser.describe(
        None,
        "The commands from `move` to `cancel` write an order to a file. Two of the treasury's three signers run "
        "`sign` on it, and `send` then carries it out.",
    )
    parser.add_command("statement", "explain the treasury's balance to the last unit", define_statement)
    add_commands(parser)
