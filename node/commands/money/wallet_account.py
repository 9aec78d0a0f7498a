"""The `wallet` and `withdraw` commands for this node's TRON account. The fee is shown before anything is sent."""

import argparse
import os
from collections.abc import Iterator, Mapping
from functools import partial
from typing import Any, Final

from node.commands.confirming import add_yes, explain_interruption
from node.commands.money import wallet_multisig
from node.commands.money.payout_requests import explain_requests
from node.commands.options import CommandParser, logged, not_logged
from node.control.client import ask
from node.exits import DONE, NO, CommandError, UsageError
from node.home.data_directory import Home
from node.payouts.calls import (
    TRON_ACCOUNT,
    TRON_ORDER,
    TronAccountSummary,
    TronOrderArguments,
    TronOrderResult,
    accepted_fee,
)
from node.text import value_parsers
from node.text.amounts import TRX, format_amount
from node.text.console import Console, format_time
from node.text.value_parsers import withdrawal
from node.tron.addresses import format_address, parse, parse_recipient
from node.wallet.signers import create_token_key, list_signers

SINGLE_NODE_WARNING: Final = (
    "Only one TRON node was queried, so its response is unconfirmed: add a second one under [tron] in config.toml."
)


def show(args: argparse.Namespace, home: Home, console: Console) -> int:
    """Print each signer's name, as `--by` accepts it, and its account on both chains."""
    home.check()
    keys = list[dict[str, object]]()
    absent = list[dict[str, str]]()
    for kind in ("vault", "pkcs11", "ledger"):
        try:
            for name, address in list_signers(home, kind, args.passphrase_file):
                keys.append({"signer": name, "account": address, "tron": format_address(address)})
                console.say(
                    name, f"  on this network 0x{address.hex()}", f"  on TRON         {format_address(address)}"
                )
        except CommandError as error:
            if kind == "vault":
                raise  # every node has a vault
            absent.append({"signer": kind, "why": str(error)})
    for one in absent:
        console.say(f"{one['signer']}: {one['why']}")
    console.result({"signers": keys, "absent": absent})
    return DONE


def new(args: argparse.Namespace, home: Home, console: Console) -> int:
    """Generate a non-exportable signing key in a PKCS#11 token."""
    home.check()
    name, address = create_token_key(home, args.place)
    console.say(f"Created the key {name}. It cannot be copied: if the token is lost, so is the key.")
    console.say(f"  on this network 0x{address.hex()}", f"  on TRON         {format_address(address)}")
    console.result({"signer": name, "account": address, "tron": format_address(address)})
    return DONE


def add_commands(parser: CommandParser) -> None:
    """Add `keys` to the subcommands of `wallet`."""
    parser.add_command("keys", "list the signing keys on this machine: vault, PKCS#11 tokens and Ledger", _define_keys)


def _define_keys(parser: CommandParser) -> None:
    parser.describe(not_logged(show), examples=["lucid-node wallet keys"])
    parser.add_command("new", "generate a key in a PKCS#11 token", _define_keys_new)


def _define_keys_new(parser: CommandParser) -> None:
    parser.describe(
        logged(new),
        "The key cannot be copied out of the token.",
        examples=["lucid-node wallet keys new --in pkcs11:treasury"],
    )
    parser.add_argument(
        "--in",
        metavar="pkcs11:TOKEN/KEY",
        dest="place",
        required=True,
        help="the token, and the key's label (default label: lucid)",
    )


def wallet(_args: argparse.Namespace, home: Home, console: Console) -> int:
    """Print the TRON account's balances and current fees."""
    home.check()
    summary = ask(home.path, TRON_ACCOUNT)
    for line in _format_account(summary):
        console.say(line)
    explain_requests(home, console)
    console.result(summary)
    return DONE


def _format_account(summary: TronAccountSummary) -> Iterator[str]:
    bandwidth, energy = summary["staked"]
    yield f"This node's account on TRON is {summary['address']}."
    yield f"  USDT       {format_amount(summary['usdt'])}"
    yield (
        f"  TRX        {format_amount(summary['sun'])}, and {format_amount(energy + bandwidth)} staked, "
        f"{format_amount(sum(summary['lent']))} lent"
    )
    yield f"  energy     {summary['energy']} left now"
    yield f"  bandwidth  {summary['bandwidth'] + summary['free_bandwidth']} bytes left today"
    for sun, at in summary["unfreezing"]:
        yield f"  {format_amount(sun)} TRX can be claimed after {format_time(at)}"
    for name in summary["waiting"]:
        yield f"  transaction {name} is pending"
    holder = summary["payment"]["holder"]
    stranger = summary["payment"]["stranger"]
    if holder is not None and stranger is not None:
        yield (
            f"Sending USDT costs {format_amount(holder['sun'])} TRX now, "
            f"or {format_amount(stranger['sun'])} TRX to an account that "
            "has no USDT yet."
        )
    for one in summary["former"]:
        has = (
            f"{format_amount(one['usdt'])} USDT, {format_amount(one['sun'])} TRX and {format_amount(one['staked'])} "
            "staked"
        )
        yield (
            f"The former account {one['address']} still has {has}: "
            f"`lucid-node withdraw all --from {one['address']} --to ADDRESS`"
        )
    if not summary["exists"]:
        yield "The account is activated when it first receives TRX: send it some to pay for fees."
    if summary["alone"]:
        yield SINGLE_NODE_WARNING


def withdraw(args: argparse.Namespace, home: Home, console: Console) -> int:
    """Send USDT or TRX to an address. Exit with 1 if the user declines."""
    to = format_address(parse_recipient(args.to))
    try:
        coin, amount = withdrawal(" ".join(args.amount))
    except argparse.ArgumentTypeError as error:
        raise UsageError(str(error)) from error
    action = "send_trx" if coin == "trx" else "withdraw"
    return _confirm_and_send(
        args, home, console, action, f"{{amount}} {coin.upper()} will be sent to {to}.", amount, to
    )


def stake(args: argparse.Namespace, home: Home, console: Console) -> int:
    """Stake TRX to obtain energy, the TRON resource that pays for contract calls such as USDT transfers."""
    gives = "Staking {amount} TRX gives {energy_a_day} energy per day, which saves up to {saves} TRX per day."
    summary = f"{gives} The TRX can be claimed {{unfreeze_days}} days after `wallet unstake`."
    return _confirm_and_send(args, home, console, "stake", summary, args.amount)


def unstake(args: argparse.Namespace, home: Home, console: Console) -> int:
    """Start to release staked TRX, which can be claimed after TRON's waiting period."""
    summary = "{amount} TRX will stop giving energy, and can be claimed in {unfreeze_days} days."
    return _confirm_and_send(args, home, console, "unstake", summary, args.amount)


def claim(args: argparse.Namespace, home: Home, console: Console) -> int:
    """Return unstaked TRX to the spendable balance once its waiting period has ended."""
    return _confirm_and_send(args, home, console, "claim", "{amount} TRX will return to the balance.", None)


def lend(args: argparse.Namespace, home: Home, console: Console) -> int:
    """Delegate energy (TRON's resource for contract calls) to another account, or end the delegation."""
    to = format_address(parse(args.to) if args.back else parse_recipient(args.to))
    action, summary = ("take_back", "will be taken back from") if args.back else ("lend", "will be lent to")
    return _confirm_and_send(
        args, home, console, action, f"The energy of {{amount}} TRX {summary} {to}.", args.amount, to
    )


def _confirm_and_send(
    args: argparse.Namespace,
    home: Home,
    console: Console,
    action: str,
    summary: str,
    amount: int | None,
    to: str | None = None,
) -> int:
    """Show a transaction's effect and fee, ask for confirmation, send it, and wait until it is final."""
    home.check()
    order = TronOrderArguments(do=action, amount=amount)
    if to is not None:
        order["to"] = to
    if args.account is not None:
        order["from"] = format_address(parse(args.account))
    quote = ask(home.path, TRON_ORDER, order | {"look": True})
    a_day = quote["energy_a_trx"] * quote["amount"] / TRX
    saves = format_amount(round(quote["energy_price"] * a_day))
    console.say(
        summary.format(**{**quote, "amount": format_amount(quote["amount"])}, energy_a_day=round(a_day), saves=saves)
    )
    for line in _cost(quote):
        console.say(line)
    if quote["contract"]:
        console.say(
            "Warning: the recipient is a contract. Continue only if your wallet or exchange shows this address."
        )
    for name in quote["waiting"]:
        console.say(f"Warning: your earlier transaction {name} is still pending.")
    if not console.confirm("Continue?", "nothing was sent", yes=args.yes):
        return NO
    progress = console.progress("waiting for TRON")
    refusals = set[str]()

    def show_progress(update: Mapping[str, Any]) -> None:
        if update["refused"] and update["refused"] not in refusals:
            refusals.add(update["refused"])
            progress.end()
            console.warn(
                f"TRON refuses the transaction ({update['refused']}). The node offers it again for up to 10 minutes: "
                "do not repeat the command before it has expired."
            )
        progress.show(f"Waiting until transaction {update['txid'][:12]}… is final")

    agreed: TronOrderArguments = {
        **order,
        "amount": quote["amount"],
        "name": os.urandom(16).hex(),
        "most": accepted_fee(quote),
    }
    try:
        with explain_interruption("wait ten minutes and check `lucid-node wallet` before you repeat it"):
            done = ask(home.path, TRON_ORDER, agreed, progress=show_progress)
    finally:
        progress.end()
    final = wallet_multisig.describe_confirmation(done["block"], done["sun"], is_unknown=done.get("fee_unknown", False))
    console.say(f"Confirmed{final}. Transaction {done['txid']}")
    console.result(done)
    return DONE


def _cost(quote: TronOrderResult) -> Iterator[str]:
    spared = quote["full"] - quote["sun"]
    covered = (
        f"; another {format_amount(spared)} TRX is covered by the account's stake or its free daily allowance"
        if spared
        else ""
    )
    yield (
        f"This costs {format_amount(quote['sun'])} TRX, for {quote['energy']} energy and {quote['bytes']} "
        f"bytes{covered}."
    )
    if (worst := quote.get("worst_sun", 0)) > quote["sun"]:
        yield f"If the call exceeds TRON's CPU limit, it fails and costs up to {format_amount(worst)} TRX."
    if quote["alone"]:
        yield SINGLE_NODE_WARNING


def _add_order_options(parser: CommandParser) -> None:
    parser.add_argument(
        "--from",
        metavar="TRON-ACCOUNT",
        dest="account",
        help=(
            "use a former account that `keys rotate --account` replaced, as `wallet` shows it (default: "
            "the current account)"
        ),
    )
    add_yes(parser)


def define_withdraw(parser: CommandParser) -> None:
    """Define `lucid-node withdraw`."""
    parser.describe(
        logged(withdraw),
        "Shows the fee and asks for confirmation. Fees are paid in TRX; if the account has too little, "
        "the command shows how much to send and where.",
        examples=[
            "lucid-node withdraw 12.50 --to TJRabPrwbZy45sbavfcjinPJC18kjpRTv8",
            "lucid-node withdraw all trx --to TJRabPrwbZy45sbavfcjinPJC18kjpRTv8",
        ],
    )
    parser.add_argument(
        "amount",
        metavar="AMOUNT|all",
        nargs="+",
        help="the amount of USDT, such as 12.50, or `all`; add the word TRX to send TRX instead",
    )
    parser.add_argument("--to", metavar="ADDRESS", required=True, help="the recipient's TRON address (T…)")
    _add_order_options(parser)


def define_wallet(parser: CommandParser) -> None:
    """Define `lucid-node wallet`."""
    parser.describe(
        not_logged(wallet),
        "Without a subcommand, shows the account's balances and the current fee for sending USDT.",
        examples=["lucid-node wallet"],
    )
    parser.add_command("stake", "stake TRX for energy, which pays transaction fees", _define_stake)
    parser.add_command("unstake", "unstake TRX, which can be claimed 14 days later", _define_unstake)
    parser.add_command("claim", "claim unstaked TRX after the waiting period", _define_claim)
    parser.add_command("lend", "delegate the energy of staked TRX to another account", _define_lend)
    add_commands(parser)
    wallet_multisig.add_commands(parser)


def _define_stake(parser: CommandParser) -> None:
    parser.describe(
        logged(stake),
        "Shows how much the stake saves and asks for confirmation.",
        examples=["lucid-node wallet stake 500"],
    )
    parser.add_argument(
        "amount", metavar="TRX", type=partial(value_parsers.dollars, unit="trx"), help="the amount to stake"
    )
    _add_order_options(parser)


def _define_unstake(parser: CommandParser) -> None:
    parser.describe(logged(unstake), examples=["lucid-node wallet unstake all"])
    parser.add_argument(
        "amount",
        metavar="TRX",
        type=partial(value_parsers.dollars_or_all, unit="trx"),
        help="the amount to unstake, or `all`",
    )
    _add_order_options(parser)


def _define_claim(parser: CommandParser) -> None:
    parser.describe(logged(claim), examples=["lucid-node wallet claim"])
    _add_order_options(parser)


def _define_lend(parser: CommandParser) -> None:
    parser.describe(logged(lend), examples=["lucid-node wallet lend 100 --to TJRabPrwbZy45sbavfcjinPJC18kjpRTv8"])
    parser.add_argument(
        "amount", metavar="TRX", type=partial(value_parsers.dollars, unit="trx"), help="the amount of staked TRX"
    )
    parser.add_argument("--to", metavar="ADDRESS", required=True, help="the other account's TRON address (T…)")
    parser.add_argument("--back", action="store_true", help="end the delegation")
    _add_order_options(parser)
