"""The `sandbox` command: a local TRON simulator for wallets and programs."""

import argparse
import signal
from contextlib import AbstractAsyncContextManager
from functools import partial
from pathlib import Path
from tempfile import TemporaryDirectory
from typing import Final

import trio

from node import value_parsers
from node.commands.options import CommandParser
from node.commands.sandbox_faucet import define_fund, define_token
from node.config import Home
from node.console import Console
from node.exits import DONE, UnavailableError, UsageError, reason
from node.sandbox.blocks import FAUCET, FAUCET_ADDRESS, MAINNET_HEIGHT
from node.sandbox.server import SandboxUrls, serve_sandbox
from node.tron.addresses import format_address

API_KEY: Final = "sandbox"
"""The provider's API key. It protects nothing, and only shows whether a client sends one."""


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
        run,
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
