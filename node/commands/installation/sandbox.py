"""The `sandbox` command: a local TRON simulator for wallets and programs."""

import argparse
import signal
from collections.abc import Awaitable, Callable
from contextlib import AbstractAsyncContextManager
from functools import partial
from pathlib import Path
from tempfile import TemporaryDirectory
from typing import Final, TypeVar

import trio

from node.commands.options import CommandParser, not_logged
from node.exits import DONE, CommandError, UnavailableError, UsageError, reason
from node.home.data_directory import Home
from node.testbed.faucet import Faucet, open_faucet
from node.testbed.sandbox.blocks import FAUCET, FAUCET_ADDRESS, MAINNET_HEIGHT
from node.testbed.sandbox.server import SandboxUrls, serve_sandbox
from node.text import value_parsers
from node.text.amounts import format_amount
from node.text.console import Console
from node.tron.addresses import format_address, parse_recipient
from pipeline.session import cause

API_KEY: Final = "sandbox"
"""The provider's API key. It protects nothing, and only shows whether a client sends one."""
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
    parser.describe(not_logged(create_token), "Prints the token's address.", examples=["lucid-node sandbox token"])
    _add_port(parser)


def define_fund(parser: CommandParser) -> None:
    """Define `lucid-node sandbox fund`."""
    parser.describe(
        not_logged(fund), examples=["lucid-node sandbox fund TJRabPrwbZy45sbavfcjinPJC18kjpRTv8 --trx 2000"]
    )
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


def run(args: argparse.Namespace, _home: Home, console: Console) -> int:
    """Run the simulator until it is interrupted."""
    if args.rate is not None and not args.provider:
        raise UsageError("--rate applies only to the provider: add --provider")
    height = MAINNET_HEIGHT if args.mainnet_height else 0
    with TemporaryDirectory(prefix="sandbox-") as removed:
        folder = Path(args.dir or removed).absolute()
        try:
            serving = serve_sandbox(folder, args.port, round(args.block * 1000), height=height, fronts=_fronts(args))
            return trio.run(partial(_run, serving, console, is_kept=bool(args.dir)))
        except OSError as error:
            raise UnavailableError(f"{folder}: {reason(error)}") from error


def _fronts(args: argparse.Namespace) -> list[tuple[str, dict[str, object], int]]:
    """Return the kind, the settings and the first port of each front that the options ask for."""
    fronts = list[tuple[str, dict[str, object], int]]()
    if args.lite:
        fronts.append(("lite", {}, args.port and args.port + 1))
    if args.provider:
        rate = {} if args.rate is None else {"rate": args.rate}
        fronts.append(("provider", {"api_key": API_KEY, **rate}, args.port and args.port + 4))
    return fronts


async def _run(serving: AbstractAsyncContextManager[SandboxUrls], console: Console, *, is_kept: bool) -> int:
    async with serving as endpoint:
        console.say(
            "This is a local simulator, not a testnet: one process controls everything, and its funds have no value."
        )
        console.say(f"  TRON API URL          {endpoint.url}")
        result = {**endpoint.to_json(), "faucet_address": format_address(FAUCET_ADDRESS)}
        if lite := endpoint.fronts.get("lite"):
            console.say(f"  lite node             {lite['url']}")
            console.say(f"    solidity API        {lite['solidity_url']}")
            console.say(f"    JSON-RPC API        {lite['jsonrpc_url']}")
        if provider := endpoint.fronts.get("provider"):
            console.say(f"  provider              {provider['url']}")
            console.say(f"    API key             {API_KEY}")
            result["provider"] = {**provider, "api_key": API_KEY}
        console.say(f"  faucet (has all TRX)  {format_address(FAUCET_ADDRESS)}")
        console.say(f"  faucet private key    {FAUCET.hex()}")
        console.say(
            "Press Ctrl-C to stop."
            if is_kept
            else "Press Ctrl-C to stop. All data is then discarded; use --dir DIR to keep it."
        )
        console.result(result)
        with trio.open_signal_receiver(signal.SIGINT, signal.SIGTERM) as signals:
            await anext(signals)
    return DONE


def define_sandbox(parser: CommandParser) -> None:
    """Define `lucid-node sandbox`."""
    parser.describe(
        not_logged(run),
        "Wallets and programs can use the simulator like a TRON node. "
        "It prints its URL and the key of an account that holds all TRX, and runs until you press Ctrl-C.",
        examples=["lucid-node sandbox --dir tron-blocks", "lucid-node sandbox --mainnet-height --lite --provider"],
    )
    parser.add_argument(
        "--port", metavar="N", type=value_parsers.port, default=9090, help="the local port to listen on (default: 9090)"
    )
    parser.add_argument(
        "--block",
        metavar="TIME",
        type=value_parsers.duration,
        default=3.0,
        help="the time between blocks (default: 3s)",
    )
    parser.add_argument(
        "--dir",
        metavar="DIR",
        help="keep the blocks here, and resume from existing ones (default: a temporary directory)",
    )
    parser.add_argument(
        "--mainnet-height", action="store_true", help=f"start a new chain at block {MAINNET_HEIGHT:,} instead of 0"
    )
    parser.add_argument(
        "--lite", action="store_true", help="also serve the chain as a java-tron lite node, on the next three ports"
    )
    parser.add_argument(
        "--provider",
        action="store_true",
        help="also serve the chain as a public provider with an API key and 25-second bans, four ports higher",
    )
    parser.add_argument(
        "--rate",
        metavar="N",
        type=lambda text: value_parsers.integer(text, 1, 10_000, "a number of requests"),
        help="the requests per second that the provider allows (default: 3)",
    )
    parser.add_command("token", "create a test token on a running sandbox", define_token)
    parser.add_command("fund", "send TRX or test tokens from a running sandbox's faucet", define_fund)
