"""The `sandbox` command: a local TRON simulator for wallets and programs."""

import argparse
import signal
from pathlib import Path
from tempfile import TemporaryDirectory

import trio

from node import value_parsers
from node.commands.options import CommandParser
from node.config import Home
from node.console import Console
from node.exits import DONE, UnavailableError, reason
from node.sandbox.blocks import FAUCET_ADDRESS
from node.sandbox.server import serve_sandbox
from node.tron.addresses import format_address


def run(args: argparse.Namespace, _home: Home, console: Console) -> int:
    """Run the simulator until it is interrupted."""
    with TemporaryDirectory(prefix="sandbox-") as removed:
        folder = Path(args.dir or removed).absolute()
        try:
            return trio.run(_run, args, folder, console)
        except OSError as error:
            raise UnavailableError(f"{folder}: {reason(error)}") from error


async def _run(args: argparse.Namespace, folder: Path, console: Console) -> int:
    async with serve_sandbox(folder, args.port, round(args.block * 1000)) as endpoint:
        console.say(
            "This is a local simulator, not a testnet: one process controls everything, and its funds have no value."
        )
        console.say(f"  TRON API URL          {endpoint['url']}")
        console.say(f"  faucet (has all TRX)  {format_address(FAUCET_ADDRESS)}")
        console.say(f"  faucet private key    {endpoint['faucet']}")
        console.say(
            "Press Ctrl-C to stop."
            if args.dir
            else "Press Ctrl-C to stop. All data is then discarded; use --dir DIR to keep it."
        )
        console.result({**endpoint, "faucet_address": format_address(FAUCET_ADDRESS)})
        with trio.open_signal_receiver(signal.SIGINT, signal.SIGTERM) as signals:
            await anext(signals)
    return DONE


def define_sandbox(parser: CommandParser) -> None:
    """Define `lucid-node sandbox`."""
    parser.describe(
        run,
        "Wallets and programs can use the simulator like a TRON node. "
        "It prints its URL and the key of an account that holds all TRX, and runs until you press Ctrl-C.",
        examples=["lucid-node sandbox --dir tron-blocks"],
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
