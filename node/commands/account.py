"""account create, send and collect: an account for people, coins for it from the node's own, and what former accounts still have."""

import argparse
import os
from collections.abc import Mapping
from pathlib import Path
from typing import Any

from node.commands.keys import put
from node.config import Home
from node.console import Console
from node.control.client import answers, ask
from node.exits import DONE
from node.wallet.keystore import keystore
from node.wallet.passphrases import new_passphrase


def create(args: argparse.Namespace, home: Home, console: Console) -> int:
    """`lucid-node account create`: a key that wallets import and that this node never signs with, with some coins."""
    from node.secp256k1 import address_of

    phrase = new_passphrase(args.export_passphrase_file or args.passphrase_file, "the new account")
    secret = os.urandom(32)
    address = address_of(secret)
    put(Path(args.out), keystore(secret, address, phrase))
    console.say(f"Wrote the account 0x{address.hex()} to {args.out}: wallets import it with its passphrase.")
    facts: dict[str, object] = {"account": address, "file": args.out, "block": None}
    if args.coins and answers(home.path):
        facts |= {"block": _sent(home, console, address.hex(), args.coins, is_lucid=False)}
    elif args.coins:
        console.say(f"It has no coins yet: beside a running node `lucid-node account send 0x{address.hex()} 0.01`.")
    console.result(facts)
    return DONE


def send(args: argparse.Namespace, home: Home, console: Console) -> int:
    """`lucid-node account send`: coins or LUCID of the node's account, and in which block they went."""
    block = _sent(home, console, args.to, args.amount, is_lucid=args.lucid)
    console.result({"to": args.to, "amount": str(args.amount), "lucid": args.lucid, "block": block})
    return DONE


def collect(args: argparse.Namespace, home: Home, console: Console) -> int:
    """`lucid-node account collect`: what is left at accounts that were rotated away, moved to the one of now."""
    home.check()

    def tell(facts: Mapping[str, Any]) -> None:
        for one in facts["accounts"]:
            console.say(f"0x{one['account']} has {_plain(one['lucid'])} LUCID and {_plain(one['wei'])} coins.")
        if facts["accounts"] and not args.dry_run:
            console.say(f"Moving it to 0x{facts['to']}: each transfer takes until the next block …")

    facts = ask(home.path, "collect", {"look": args.dry_run}, progress=tell)
    if not facts["accounts"]:
        console.say("This node has no former account: `lucid-node keys rotate --account` makes one of the present.")
    elif facts["block"] is not None:
        console.say(
            f"Moved, in block {facts['block']}. A rest of coins stays: the account closes with it what it opened."
        )
    elif not args.dry_run:
        console.say("There was nothing to move.")
    console.result(facts)
    return DONE


def _plain(amount: int | str) -> str:
    """Base units as people write them: 0.05."""
    return f"{int(amount) // 10**18}.{int(amount) % 10**18:018}".rstrip("0").rstrip(".")


def _sent(home: Home, console: Console, to: str, amount: int, *, is_lucid: bool) -> int:
    what = _plain(amount) + (" LUCID" if is_lucid else " coins")
    console.say(f"Sending {what} to 0x{to}: as a rule it takes until the next block …")
    says = {"to": to, "amount": str(amount), "lucid": is_lucid, "name": os.urandom(16).hex()}
    home.check()
    block: int = ask(home.path, "send_coins", says)["block"]
    console.say(f"Sent, in block {block}.")
    return block
