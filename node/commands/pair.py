"""The `pair` commands and `init --pair`: copy the owner's master keys to another device, which gets its own
identity.
"""

import argparse
import getpass
import os
import sys
import time
from dataclasses import dataclass
from pathlib import Path

import trio

from consensus.encoding import MalformedError
from consensus.ids import Millis, NodeId
from consensus.records import pack, unpack
from node.commands.options import CommandParser
from node.config import Home
from node.console import Console, format_time
from node.control.declaration import NoFields
from node.exits import DONE, NO, UnavailableError, UsageError
from node.input_files import read_input
from node.network_spec.description import text_of
from node.network_spec.membership import load
from node.network_spec.network_file import NetworkTerms, open_terms
from node.output_files import output
from node.sessions.calls import DEVICES
from node.sessions.index.annotations import Annotations
from node.sessions.local_fallback import ask_or_run_locally
from node.sessions.open_home import open_for_writing
from node.store.index import NAME_MAX
from node.value_parsers import decode_text
from node.wallet import pairing
from node.wallet.pairing import LIFE_MS, TEXT_CHARACTERS_MAX, Offer
from node.wallet.passphrases import from_file, unlock
from node.wallet.vault import Secrets
from pipeline.proofs.manifest import Signed


def offer(args: argparse.Namespace, home: Home, console: Console) -> int:
    """Write a pairing offer, an encrypted file with the master keys for a second device, and print its code."""
    home.check()
    name = _name(args.name)
    with output(args.out) as out:
        secrets = unlock(home, args.passphrase_file)
        network = pack(load(home.network)[0]) if home.network.exists() else b""
        now = _now()
        code = pairing.new_code()
        made = Offer(NodeId(secrets.identity.public), name, now, secrets.masters, network)
        expires = Millis(now + LIFE_MS)
        number, text = pairing.seal(made, code, expires)
        out.write(f"{text}\n".encode())
    _draw(text, console)
    console.say(f"Code  {code}")
    console.say(
        f"Copy {args.out} to the new device, and run `lucid-node init --pair FILE` there before {format_time(expires)}."
    )
    console.say(
        "Anyone with both the file and the code has your keys: send them through different channels, and keep neither."
    )
    console.result({"file": args.out, "code": code, "expires": expires, "offer": number})
    return DONE


def _draw(text: str, console: Console) -> None:
    from node.commands.qr import render_qr

    console.draw(lambda columns: render_qr(text.upper(), columns))


def devices(args: argparse.Namespace, home: Home, console: Console) -> int:
    """List the paired devices. Exit with 1 if two of them were set up from the same pairing offer."""
    found = ask_or_run_locally(home, DEVICES, NoFields(), args.passphrase_file)["devices"]
    for row in found:
        mark = "  PAIRED WITH AN OFFER THAT WAS USED TWICE" if row["reused"] else ""
        console.say(f"{row['node'][:12]}  {format_time(row['at'])}  {row['name']}{mark}")
    reused = any(row["reused"] for row in found)
    if reused:
        console.say(
            "An offer is for one device. If you recognise only one of these, run `lucid-node keys rotate` on it."
        )
    if not found:
        console.say("No other device is paired: `lucid-node pair offer --out FILE` creates an offer.")
    console.result({"devices": found, "ok": not reused})
    return NO if reused else DONE


@dataclass(frozen=True, slots=True)
class OpenedOffer:
    """The decrypted pairing offer (the first device's master keys and network) that was passed to `init --pair`."""

    file: Path | None
    number: bytes
    offer: Offer
    name: str
    network: tuple[str, NetworkTerms] | None
    """The text of the network file and its specification."""

    def secrets(self) -> Secrets:
        """Return the owner's master keys with a new identity and a new account."""
        return Secrets(os.urandom(32), os.urandom(32), self.offer.masters)

    def introduce(self, home: Home, secrets: Secrets) -> None:
        """Add both devices to the owner's session index. Raise UnavailableError if it cannot be written."""
        first = self.offer
        me = NodeId(secrets.identity.public)
        at = _now()

        async def say() -> None:
            async with open_for_writing(home, home.config(), secrets) as opened:
                await Annotations(opened.store, opened.chunks, secrets).edit(
                    lambda index: index.add_device(first.origin, first.made, first.name),
                    lambda index: index.add_device(me, at, self.name, self.number),
                )

        try:
            trio.run(say)
        except OSError as error:
            raise UnavailableError(f"{home.store} cannot be written: {error.strerror or error}") from error

    def end(self, console: Console) -> None:
        """Delete the pairing offer's file, so that no second device uses it."""
        console.say(f"  owner     the same as on {self.offer.name}; labels, notes and holds appear on both devices")
        if self.file is None:
            return
        try:
            self.file.unlink()
        except OSError as error:
            console.warn(f"{self.file} has been used but cannot be removed ({error.strerror}): delete it yourself")


def open_offer(args: argparse.Namespace) -> OpenedOffer:
    """Decrypt the pairing offer that --pair names. Raise CommandError, without changing anything, on failure."""
    file = None if pairing.is_text(args.pair) else Path(args.pair)
    try:
        text = args.pair if file is None else decode_text(read_input(file, 4 * TEXT_CHARACTERS_MAX, "offer"))
    except UnavailableError as error:
        raise UnavailableError(f"{error}; an offer is deleted after its first use") from error
    except ValueError:
        raise UsageError(
            f"{args.pair} is not a pairing offer: create one with `lucid-node pair offer --out FILE`"
        ) from None
    name = _name(args.name)
    sealed = pairing.read(text)
    found = pairing.unseal(sealed, _code(args.code_file), _now())
    if found.network and args.network:
        raise UsageError("the pairing offer already names a network: remove --network; nothing was changed")
    return OpenedOffer(file, sealed.offer, found, name, _network(found.network))


def _network(record: bytes) -> tuple[str, NetworkTerms] | None:
    if not record:
        return None
    try:
        signed = unpack(Signed, record)
        terms = open_terms(signed)
    except MalformedError as error:
        raise UsageError(f"the network file in the pairing offer is invalid ({error}); nothing was changed") from error
    return text_of(signed, terms), terms


def _code(file: str | None) -> str:
    if file is not None:
        return from_file(file).decode("utf-8", "replace")
    if sys.stdin.isatty():
        return getpass.getpass("Pairing code: ")
    raise UsageError(
        "the pairing offer needs its code, which the first device showed: "
        "put it in a file and pass that with --code-file"
    )


def _name(chosen: str | None) -> str:
    name: str = os.uname().nodename[:NAME_MAX] if chosen is None else chosen
    if not (0 < len(name) <= NAME_MAX and name.isprintable()):
        raise UsageError(f"a device name must have 1 to {NAME_MAX} printable characters")
    return name


def _now() -> Millis:
    return Millis(time.time_ns() // 1_000_000)


def define_pair(parser: CommandParser) -> None:
    """Define `lucid-node pair`."""
    parser.add_command("offer", "create a pairing offer for a new device", _define_offer)
    parser.add_command("devices", "list your paired devices", _define_devices)


def _define_offer(parser: CommandParser) -> None:
    parser.describe(
        offer,
        "The offer contains your master keys, encrypted with a code. It is valid for one hour and one device. "
        "On the new device, run `lucid-node init --pair FILE` and enter the code.",
        examples=["lucid-node pair offer --out offer.txt"],
    )
    parser.add_argument("--out", metavar="FILE", required=True, help="the file to write")
    parser.add_argument(
        "--name", metavar="NAME", help="the name that your other devices show for this one (default: the host name)"
    )


def _define_devices(parser: CommandParser) -> None:
    parser.describe(devices, "Exits with 1 if two devices used the same offer.", examples=["lucid-node pair devices"])
