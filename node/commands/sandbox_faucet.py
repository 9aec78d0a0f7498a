"""`sandbox token` and `sandbox fund`: test money from the faucet of a running sandbox."""

import argparse
from collections.abc import Awaitable, Callable
from typing import TypeVar

import trio

from node import value_parsers
from node.amounts import format_amount
from node.commands.options import CommandParser
from node.config import Home
from node.console import Console
from node.exits import DONE, CommandError, UsageError
from node.sandbox.blocks import FAUCET
from node.testbed.faucet import Faucet, open_faucet
from node.tron.addresses import format_address, parse_recipient
from pipeline.session import cause

_Result = TypeVar("_Result")


def create_token(args: argparse.Namespace, _home: Home, console: Console) -> int:
    """Deploy a test token that behaves like USDT."""
    token = format_address(_with_faucet(args.port, console, Faucet.usdt))
    console.say(f"The test token is {token}. Give it as --usdt when you set up the treasury.")
    console.result({"token": token})
    return DONE


def fund(args: argparse.Namespace, _home: Home, console: Console) -> int:
    """Send TRX, test tokens or both to an account."""
    to = parse_recipient(args.address)
    if not args.trx and not args.usdt:
        raise UsageError("no amount was given: add --trx AMOUNT, or --usdt AMOUNT with --token")
    if args.usdt and args.token is None:
        raise UsageError("--usdt requires --token: `lucid-node sandbox token` creates one")
    token = parse_recipient(args.token) if args.usdt else None
    _with_faucet(args.port, console, lambda faucet: faucet.fund(to, args.trx, token, args.usdt))
    console.say(f"Sent {format_amount(args.trx)} TRX and {format_amount(args.usdt)} USDT to {format_address(to)}.")
    console.result({"to": format_address(to), "sun": args.trx, "usdt": args.usdt})
    return DONE


def _with_faucet(port: int, console: Console, use: Callable[[Faucet], Awaitable[_Result]]) -> _Result:
    async def run() -> _Result:
        async with open_faucet(f"http://127.0.0.1:{port}", FAUCET) as faucet:
            return await use(faucet)

    console.say("Each transaction takes 19 blocks to become final.")
    try:
        return trio.run(run)
    except* CommandError as group:
        failure = cause(group)
    raise failure


def define_token(parser: CommandParser) -> None:
    """Define `lucid-node sandbox token`."""
    parser.describe(create_token, "Prints the token's address.", examples=["lucid-node sandbox token"])
    _add_port(parser)


def define_fund(parser: CommandParser) -> None:
    """Define `lucid-node sandbox fund`."""
    parser.describe(fund, examples=["lucid-node sandbox fund TJRabPrwbZy45sbavfcjinPJC18kjpRTv8 --trx 2000"])
    parser.add_argument("address", metavar="ADDRESS", help="the TRON account to send to")
    parser.add_argument("--trx", metavar="AMOUNT", type=_trx, default=0, help="the TRX to send")
    parser.add_argument("--usdt", metavar="AMOUNT", type=value_parsers.dollars, default=0, help="the tokens to send")
    parser.add_argument("--token", metavar="ADDRESS", help="the token, as `sandbox token` printed it")
    _add_port(parser)


def _trx(text: str) -> int:
    return value_parsers.coins(text, 6)


def _add_port(parser: CommandParser) -> None:
    # Without a default, the option also works before the subcommand.
    parser.add_argument(
        "--port",
        metavar="N",
        type=value_parsers.port,
        default=argparse.SUPPRESS,
        help="the port of the running sandbox (default: 9090)",
    )
