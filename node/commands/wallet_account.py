"""wallet, its stakes, and withdraw: this node's account on TRON; what it costs is told before anything is sent."""

import argparse
import os
from collections.abc import Iterator, Mapping
from typing import Any, Final

from node.config import Home
from node.console import Console, moment
from node.control.client import ask
from node.exits import DONE, NO, UsageError
from node.tron.addresses import parse, written
from node.value_parsers import withdrawn

MICRO: Final = 1_000_000
ALONE: Final = (
    "One node of TRON alone was asked, and nobody contradicts it: name a second one under [tron] in config.toml."
)


def wallet(_args: argparse.Namespace, home: Home, console: Console) -> int:
    """`lucid-node wallet`."""
    home.check()
    facts = ask(home.path, "tron_account")
    for line in _shown(facts):
        console.say(line)
    console.result(facts)
    return DONE


def _shown(facts: Mapping[str, Any]) -> Iterator[str]:
    bandwidth, energy = facts["staked"]
    yield f"This node's account on TRON is {facts['address']}."
    yield f"  USDT       {_plain(facts['usdt'])}"
    yield f"  TRX        {_plain(facts['sun'])}, and {_plain(energy + bandwidth)} staked, {_plain(sum(facts['lent']))} lent"
    yield f"  energy     {facts['energy']} left now"
    yield f"  bandwidth  {facts['bandwidth'] + facts['free_bandwidth']} bytes left today"
    for sun, at in facts["unfreezing"]:
        yield f"  {_plain(sun)} TRX can be claimed from {moment(at)} on"
    for name in facts["waiting"]:
        yield f"  transaction {name} is on its way"
    holder, stranger = facts["payment"]["holder"], facts["payment"]["stranger"]
    if holder is not None and stranger is not None:
        yield f"Sending USDT costs {_plain(holder['sun'])} TRX now, and {_plain(stranger['sun'])} to who has none yet."
    for one in facts["former"]:
        has = f"{_plain(one['usdt'])} USDT, {_plain(one['sun'])} TRX and {_plain(one['staked'])} staked"
        yield f"The former account {one['address']} still has {has}: `lucid-node withdraw all --from {one['address']} --to ADDRESS`"
    if not facts["exists"]:
        yield "It begins when it first gets TRX: send it some to be able to pay."
    if facts["alone"]:
        yield ALONE


def withdraw(args: argparse.Namespace, home: Home, console: Console) -> int:
    """`lucid-node withdraw`: exit 1 when the answer is no."""
    to = written(parse(args.to))
    try:
        coin, args.amount = withdrawn(" ".join(args.amount))
    except argparse.ArgumentTypeError as error:
        raise UsageError(str(error)) from None
    does = "send_trx" if coin == "trx" else "withdraw"
    return _ordered(args, home, console, does, f"{{amount}} {coin.upper()} go to {to}.", to=to)


def stake(args: argparse.Namespace, home: Home, console: Console) -> int:
    """`lucid-node wallet stake`."""
    gives = "{amount} TRX give {energy_a_day} energy a day, which is worth {saves} TRX a day if it is used."
    return _ordered(
        args, home, console, "stake", f"{gives} They can be had back {{unfreeze_days}} days after `wallet unstake`."
    )


def unstake(args: argparse.Namespace, home: Home, console: Console) -> int:
    """`lucid-node wallet unstake`."""
    says = "{amount} TRX give no energy any more, and can be claimed in {unfreeze_days} days."
    return _ordered(args, home, console, "unstake", says)


def claim(args: argparse.Namespace, home: Home, console: Console) -> int:
    """`lucid-node wallet claim`."""
    args.amount = None
    return _ordered(args, home, console, "claim", "{amount} TRX come back.")


def lend(args: argparse.Namespace, home: Home, console: Console) -> int:
    """`lucid-node wallet lend`."""
    to = written(parse(args.to))
    does, says = ("take_back", "comes back from") if args.back else ("lend", "is lent to")
    return _ordered(args, home, console, does, f"The energy of {{amount}} TRX {says} {to}.", to=to)


def _ordered(args: argparse.Namespace, home: Home, console: Console, does: str, says: str, **more: str) -> int:
    """Say what something does and costs, ask, have it done, and wait until it is for good."""
    home.check()
    if args.account is not None:
        more["from"] = written(parse(args.account))
    order = {"do": does, "amount": args.amount, **more}
    told = ask(home.path, "tron_order", {**order, "look": True})
    a_day = told["energy_a_trx"] * told["amount"] / MICRO
    saves = _plain(told["energy_price"] * a_day)
    console.say(says.format(**{**told, "amount": _plain(told["amount"])}, energy_a_day=round(a_day), saves=saves))
    for line in _cost(told):
        console.say(line)
    for name in told["waiting"]:
        console.say(f"Mind: transaction {name}, which you asked for before, is still on its way.")
    if not console.agrees("Do it?", "nothing was sent", yes=args.yes):
        return NO
    progress = console.progress("waiting for TRON")

    def tell(facts: Mapping[str, Any]) -> None:
        refused = f", which TRON does not take yet ({facts['refused']})" if facts["refused"] else ""
        progress.tell(f"Waiting until transaction {facts['txid'][:12]}… is in a block that stays{refused}")

    agreed = {**order, "amount": told["amount"], "name": os.urandom(16).hex(), "most": told["sun"] + told["sun"] // 10}
    try:
        done = ask(home.path, "tron_order", agreed, progress=tell)
    finally:
        progress.end()
    console.say(f"Done, in block {done['block']}, for {_plain(done['sun'])} TRX. Transaction {done['txid']}")
    console.result(done)
    return DONE


def _cost(told: Mapping[str, Any]) -> Iterator[str]:
    spared = told["full"] - told["sun"]
    covered = (
        f"; {_plain(spared)} more are covered by what the account has staked or is given each day" if spared else ""
    )
    yield f"This costs {_plain(told['sun'])} TRX, for {told['energy']} energy and {told['bytes']} bytes{covered}."
    if told["alone"]:
        yield ALONE


def _plain(micro: float) -> str:
    """Millionths as people write them: 12.5."""
    whole, rest = divmod(round(micro), MICRO)
    return f"{whole}.{rest:06}".rstrip("0").rstrip(".")
