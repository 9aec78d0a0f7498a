"""The `pair` commands and `init --pair`: copy the owner's master keys to another device."""

import argparse
import getpass
import sys
from typing import Final

from node.commands.options import CommandParser, logged, not_logged
from node.commands.storage.keys import EXPORT_AGAIN
from node.control.declaration import NoFields
from node.exits import DONE, NO, UsageError
from node.home.data_directory import Home
from node.joining.pairing import OpenedOffer, read_offer, write_offer
from node.sessions.calls import DEVICES, REMOVE_DEVICE, DeviceList, RemoveDeviceArguments
from node.sessions.local_fallback import NodeCaller, ask_or_run_locally
from node.text.console import Console, format_time
from node.wallet.passphrases import from_file, passphrase_of, vault_bytes

NEEDS_NETWORK: Final = (
    "paired devices share labels, notes and holds only through a network, and this node has joined none: run "
    "`lucid-node network join FILE` on both. To have all recordings on one machine without a network, see "
    "`lucid-node archive --help`"
)
_STATES: Final = {
    "this": "this device",
    "connected": "has the same key",
    "unheard": "not heard from yet",
    "behind": "NEEDS THE NEW KEY",
    "ahead": "HAS A NEWER KEY",
    "diverged": "ROTATED SEPARATELY",
    "removed": "removed",
    "rejecting": "HAS REMOVED THIS DEVICE",
}


def offer(args: argparse.Namespace, home: Home, console: Console) -> int:
    """Write a pairing offer, an encrypted file with the master keys for a second device, and print its code."""
    made = write_offer(NodeCaller(home, args.passphrase_file), args.out, args.name)
    _draw(made.text, console)
    console.say(f"Code  {made.code}")
    console.say(
        f"Copy {args.out} to the new device, and run `lucid-node init --pair FILE` there "
        f"before {format_time(made.expires)}. To reconnect a device after a rotation, run "
        "`lucid-node pair accept FILE` there instead."
    )
    if not home.network.exists():
        console.warn(NEEDS_NETWORK)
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
    listing = ask_or_run_locally(home, DEVICES, NoFields(), args.passphrase_file)
    devices = listing["devices"]
    _print_devices(listing, console)
    reused = any(row["reused"] for row in devices)
    if reused:
        console.say(
            "An offer is for one device. If you recognise only one of these, run `lucid-node keys rotate` on it."
        )
    if not devices:
        console.say("No other device is paired: `lucid-node pair offer --out FILE` creates an offer.")
    if not home.network.exists():
        console.warn(NEEDS_NETWORK)
    console.result({**listing, "ok": not reused})
    return NO if reused else DONE


def _print_devices(listing: DeviceList, console: Console) -> None:
    for row in listing["devices"]:
        heard = f", last heard at {format_time(at)}" if (at := row.get("heard")) else ""
        state = f"  ({_STATES[row['state']]}{heard})" if "state" in row else ""  # the daemon may be of 0.6.0
        mark = "  PAIRED WITH AN OFFER THAT WAS USED TWICE" if row["reused"] else ""
        console.say(f"{row['node'][:12]}  {format_time(row['at'])}  {row['name']}{state}{mark}")
    for problem in listing.get("problems", ()):
        console.warn(problem)


def remove(args: argparse.Namespace, home: Home, console: Console) -> int:
    """Stop accepting the changes of a device."""
    listing = ask_or_run_locally(home, REMOVE_DEVICE, RemoveDeviceArguments(device=args.device), args.passphrase_file)
    console.say(
        f"This device no longer accepts changes from {args.device}. Your others follow when they hear from this one."
    )
    _print_devices(listing, console)
    console.result(listing)
    return DONE


def accept(args: argparse.Namespace, home: Home, console: Console) -> int:
    """Reconnect this device with the keys in another one's offer."""
    opened = read_offer(args.offer, None, lambda: _code(args.code_file))
    secrets = opened.reconnect(
        home,
        lambda: passphrase_of(vault_bytes(home), args.passphrase_file, str(home.vault), home.tpm),
        console.warn,
        force=args.force,
    )
    console.say("This device has the newest key of the other. They catch up with each other once both nodes run.")
    discard_offer(opened, console)
    console.say(EXPORT_AGAIN)
    console.result({"paired_with": opened.offer.origin, "generations": len(secrets.masters)})
    return DONE


def discard_offer(opened: OpenedOffer, console: Console) -> None:
    """Delete the file of an offer that has been used, or ask the user to."""
    try:
        opened.discard()
    except OSError as error:
        console.warn(f"{opened.file} has been used but cannot be removed ({error.strerror}): delete it yourself")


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
    parser.add_command("accept", "reconnect this device after another has rotated the keys", _define_accept)
    parser.add_command("remove", "stop accepting changes from a lost device", _define_remove)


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


def _define_accept(parser: CommandParser) -> None:
    parser.describe(
        logged(accept),
        "Adds the master keys in an offer from another paired device. Stop the node first. Its sessions, identity and "
        "settings stay as they are.",
        examples=["lucid-node pair accept offer.txt"],
    )
    parser.add_argument("offer", metavar="FILE", help="the offer: its file, or the text of its QR code")
    parser.add_argument(
        "--code-file", metavar="FILE", help="read the pairing code from the first line of this file (default: prompt)"
    )
    parser.add_argument("--force", action="store_true", help="accept it although this node lacks one of its own keys")


def _define_remove(parser: CommandParser) -> None:
    parser.describe(
        logged(remove),
        "The device can no longer change labels, notes and holds. It still has your keys, so rotate them afterwards.",
        examples=["lucid-node pair remove laptop"],
    )
    parser.add_argument("device", metavar="DEVICE", help="its name or ID, as `lucid-node pair devices` shows them")
