"""The `account` commands: create a personal account, send it coins, and collect the balances of former accounts."""

import argparse
import os
from collections.abc import Mapping
from typing import Any

from node.accounts.calls import COLLECT, SEND_COINS, CollectArguments, SendCoinsArguments
from node.commands.confirming import add_yes, confirm_irreversible
from node.commands.options import CommandParser, logged
from node.control.client import answers, ask
from node.exits import DONE, NO
from node.home.data_directory import Home
from node.text import value_parsers
from node.text.amounts import format_coins
from node.text.console import Console
from node.wallet.keystore import create_account
from node.wallet.passphrases import new_passphrase


def create(args: argparse.Namespace, home: Home, console: Console) -> int:
    """Create and fund an account that wallets can import. The node never signs with it."""
    phrase = new_passphrase(args.export_passphrase_file or args.passphrase_file, "the new account")
    address = create_account(args.out, phrase)
    console.say(f"Wrote the account 0x{address.hex()} to {args.out}. Wallets can import it with its passphrase.")
    result: dict[str, object] = {"account": address, "file": args.out, "block": None}
    if args.coins and home.network.exists() and answers(home.path):
        result |= {"block": _send_coins(home, console, address.hex(), args.coins, is_lucid=False)}
    elif args.coins:
        console.say(
            f"It has no coins yet. With the node running, use `lucid-node account send 0x{address.hex()} 0.01`."
        )
    console.result(result)
    return DONE


def send(args: argparse.Namespace, home: Home, console: Console) -> int:
    """Send coins or LUCID from the node's account, and print the block that includes the transfer."""
    what = f"{format_coins(args.amount)} {'LUCID' if args.lucid else 'coins'}"
    question = f"Send {what} to 0x{args.to} on this network's own chain? It cannot be undone."
    if not confirm_irreversible(console, (), question, "nothing was sent", yes=args.yes):
        return NO
    block = _send_coins(home, console, args.to, args.amount, is_lucid=args.lucid)
    console.result({"to": args.to, "amount": str(args.amount), "lucid": args.lucid, "block": block})
    return DONE


def collect(args: argparse.Namespace, home: Home, console: Console) -> int:
    """Move the balances of accounts that `keys rotate --account` replaced to the current account."""
    home.check()

    def show_progress(update: Mapping[str, Any]) -> None:
        for account in update["accounts"]:
            console.say(
                f"0x{account['account']} has {format_coins(account['lucid'])} LUCID and "
                f"{format_coins(account['wei'])} coins."
            )
        if update["accounts"] and not args.dry_run:
            console.say(f"Moving the balances to 0x{update['to']}. Each transfer waits for the next block …")

    result = ask(home.path, COLLECT, CollectArguments(look=args.dry_run), progress=show_progress)
    if not result["accounts"]:
        console.say("This node has no former account. Only `lucid-node keys rotate --account` creates one.")
    elif result["block"] is not None:
        console.say(
            f"Moved in block {result['block']}. A few coins remain, "
            "so that the account can close the sessions that it opened."
        )
    elif not args.dry_run:
        console.say("There was nothing to move.")
    console.result(result)
    return DONE


def _send_coins(home: Home, console: Console, to: str, amount: int, *, is_lucid: bool) -> int | None:
    what = format_coins(amount) + (" LUCID" if is_lucid else " coins")
    console.say(f"Sending {what} to 0x{to}. This usually takes until the next block …")
    transfer = SendCoinsArguments(to=to, amount=str(amount), lucid=is_lucid, name=os.urandom(16).hex())
    home.check()
    block = ask(home.path, SEND_COINS, transfer)["block"]
    console.say(f"Sent in block {block}.")
    return block


def define_account(parser: CommandParser) -> None:
    """Define `lucid-node account`."""
    parser.add_command("create", "create an account as a keystore file that wallets can import", _define_create)
    parser.add_command("send", "send coins from the node's account and wait for the block", _define_send)
    parser.add_command("collect", "move the balances of former accounts to the current account", _define_collect)


def _define_create(parser: CommandParser) -> None:
    parser.describe(
        logged(create),
        "The account is for your own use: the node never signs with it.",
        examples=["lucid-node account create --out ann.json"],
    )
    parser.add_argument("--out", metavar="FILE", required=True, help="the keystore file to write")
    parser.add_argument(
        "--export-passphrase-file",
        metavar="FILE",
        help="read the keystore's passphrase from this file (default: the vault passphrase file, else prompt)",
    )
    parser.add_argument(
        "--coins",
        metavar="N",
        type=value_parsers.coins,
        default=10**16,
        help="the number of coins that the running node sends to the account; 0 sends none (default: 0.01)",
    )


def _define_send(parser: CommandParser) -> None:
    parser.describe(logged(send), examples=["lucid-node account send 0x52908400098527886e0f7030069857d2e4169ee7 0.05"])
    parser.add_argument("to", metavar="ACCOUNT", type=value_parsers.account, help="the recipient: 0x and 40 hex digits")
    parser.add_argument("amount", metavar="N", type=value_parsers.coins, help="the amount, such as 0.05")
    parser.add_argument("--lucid", action="store_true", help="send LUCID instead of coins")
    add_yes(parser)


def _define_collect(parser: CommandParser) -> None:
    parser.describe(
        logged(collect),
        "A former account is one that `lucid-node keys rotate --account` replaced. It keeps earning until the new "
        "registration takes effect at the start of an era (one week on mainnet), so collect again after that.",
        examples=["lucid-node account collect --dry-run"],
    )
    parser.add_argument("--dry-run", action="store_true", help="show the balances without moving them")
