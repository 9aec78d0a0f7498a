"""The `pair` commands and `init --pair`: copy the owner's master keys to another device."""

import argparse
import getpass
import sys

from node.commands.options import CommandParser, logged, not_logged
from node.control.declaration import NoFields
from node.exits import DONE, NO, UsageError
from node.home.data_directory import Home
from node.joining.pairing import OpenedOffer, read_offer, write_offer
from node.sessions.calls import DEVICES
from node.sessions.local_fallback import ask_or_run_locally
from node.text.console import Console, format_time
from node.wallet.passphrases import from_file, unlock


def offer(args: argparse.Namespace, home: Home, console: Console) -> int:
    """Write a pairing offer, an encrypted file with the master keys for a second device, and print its code."""
    made = write_offer(home, args.out, args.name, lambda: unlock(home, args.passphrase_file))
    _draw(made.text, console)
    console.say(f"Code  {made.code}")
    console.say(
        f"Copy {args.out} to the new device, and run `lucid-node init --pair FILE` there "
        f"before {format_time(made.expires)}."
    )
    console.say(
        "Anyone with both the file and the code has your keys: send them through different channels, and keep neither."
    )
    console.result({"file": args.out, "code": made.code, "expires": made.expires, "offer": made.number})
    return DONE


def _draw(text: str, console: Console) -> None:
    from node.commands.qr import render_qr

    console.draw(lambda columns: render_qr(text.upper(), columns))


def devices(args: argparse.Namespace, home: Home, console: Console) -> int:
    """List the paired devices. Exit with 1 if two of them were set up from the same pairing offer."""
    devices = ask_or_run_locally(home, DEVICES, NoFields(), args.passphrase_file)["devices"]
    for row in devices:
        mark = "  PAIRED WITH AN OFFER THAT WAS USED TWICE" if row["reused"] else ""
        console.say(f"{row['node'][:12]}  {format_time(row['at'])}  {row['name']}{mark}")
    reused = any(row["reused"] for row in devices)
    if reused:
        console.say(
            "An offer is for one device. If you recognise only one of these, run `lucid-node keys rotate` on it."
        )
    if not devices:
        console.say("No other device is paired: `lucid-node pair offer --out FILE` creates an offer.")
    console.result({"devices": devices, "ok": not reused})
    return NO if reused else DONE


def open_offer(args: argparse.Namespace) -> OpenedOffer:
    """Decrypt the pairing offer that --pair names. Raise CommandError, without changing anything, on failure."""
    opened = read_offer(args.pair, args.name, lambda: _code(args.code_file))
    if opened.network and args.network:
        raise UsageError("the pairing offer already names a network: remove --network; nothing was changed")
    return opened


def _code(file: str | None) -> str:
    if file is not None:
        return from_file(file).decode("utf-8", "replace")
    if sys.stdin.isatty():
        return getpass.getpass("Pairing code: ")
    raise UsageError(
        "the pairing offer needs its code, which the first device showed: "
        "put it in a file and pass that with --code-file"
    )


def define_pair(parser: CommandParser) -> None:
    """Define `lucid-node pair`."""
    parser.add_command("offer", "create a pairing offer for a new device", _define_offer)
    parser.add_command("devices", "list your paired devices", _define_devices)


def _define_offer(parser: CommandParser) -> None:
    parser.describe(
        logged(offer),
        "The offer contains your master keys, encrypted with a code. It is valid for one hour and one device. "
        "On the new device, run `lucid-node init --pair FILE` and enter the code.",
        examples=["lucid-node pair offer --out offer.txt"],
    )
    parser.add_argument("--out", metavar="FILE", required=True, help="the file to write")
    parser.add_argument(
        "--name", metavar="NAME", help="the name that your other devices show for this one (default: the host name)"
    )


def _define_devices(parser: CommandParser) -> None:
    parser.describe(
        not_logged(devices), "Exits with 1 if two devices used the same offer.", examples=["lucid-node pair devices"]
    )
