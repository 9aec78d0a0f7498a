"""sandbox: a TRON of this machine alone, which wallets and programs can use as one, until Ctrl-C."""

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
from node.sandbox.server import served
from node.tron.addresses import written


def run(args: argparse.Namespace, _home: Home, console: Console) -> int:
    """`lucid-node sandbox`."""
    with TemporaryDirectory(prefix="sandbox-") as removed:
        folder = Path(args.dir or removed).absolute()
        try:
            return trio.run(_run, args, folder, console)
        except OSError as error:
            raise UnavailableError(f"{folder}: {reason(error)}") from error


async def _run(args: argparse.Namespace, folder: Path, console: Console) -> int:
    async with served(folder, args.port, round(args.block * 1000)) as told:
        console.say("This is a sandbox, and no testnet: one process decides all, and nothing in it is worth anything.")
        console.say(f"  for clients of TRON   {told['url']}")
        console.say(f"  the faucet, all TRX   {written(FAUCET_ADDRESS)}")
        console.say(f"  its key               {told['faucet']}")
        console.say("Ctrl-C ends it." if args.dir else "Ctrl-C ends it, and nothing of it is kept; --dir DIR keeps it.")
        console.result({**told, "faucet_address": written(FAUCET_ADDRESS)})
        with trio.open_signal_receiver(signal.SIGINT, signal.SIGTERM) as signals:
            await anext(signals)
    return DONE


def define_sandbox(parser: CommandParser) -> None:
    """Define `lucid-node sandbox`."""
    parser.describe(
        run,
        "Wallets and programs can use the simulator like a TRON node. It prints its URL and the key of an account that holds all TRX, and runs until you press Ctrl-C.",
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
