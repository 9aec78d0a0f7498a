"""The `payout` commands: pay a payroll from the 2-of-3 multisig treasury. Each signer recalculates what it signs."""

import argparse
from collections.abc import Iterator, Mapping, Sequence
from pathlib import Path
from typing import Any

from consensus.ids import Address
from consensus.records import pack
from node.accounts.account_names import format_account, member_names
from node.commands.confirming import add_yes, confirm_irreversible, explain_interruption
from node.commands.money import payout_stages
from node.commands.money.payout_batches import BATCH_HELP, SHOWN, distribute_batch, store_batch
from node.commands.money.payout_kyc import define_attest, define_check
from node.commands.money.payout_requests import define_requests, define_set_address, define_set_fee_share
from node.commands.money.payout_setup import define_setup
from node.commands.money.signing import add_signing_options, ask_and_sign, print_signatures
from node.commands.options import CommandParser, logged
from node.control.client import ask, memory_file
from node.exits import DONE, NO, UsageError
from node.files.input_files import read_input
from node.home.data_directory import Home
from node.payouts.batches.batch import BatchFile, PayrollBatch, PayrollOrder, is_ready, net
from node.payouts.batches.batch_files import (
    add_approval,
    join_batches,
    load_batch,
    prepare_batch,
    review_batch,
)
from node.payouts.batches.inbox import BatchStep
from node.payouts.batches.paid_elsewhere import PaidBy
from node.payouts.calls import (
    PAUSE_PAYOUTS,
    SEND_BATCH,
    BatchTransaction,
    PausePayoutsArguments,
    PrepareBatchArguments,
    PrepareBatchResult,
    SendBatchArguments,
    SendBatchResult,
)
from node.payouts.multisig.signing import next_step
from node.text import value_parsers
from node.text.amounts import format_amount
from node.text.console import Console, Progress, format_count, format_time, shell_word
from node.tron.addresses import format_address
from node.tron.transactions import txid
from node.wallet.signers import parse_signer


class SendingDisplay:
    """Shows how many transactions are finished, and prints each new problem at once, also without a terminal."""

    def __init__(self, console: Console, progress: Progress) -> None:
        self._console = console
        self._progress = progress
        self._shown = ""
        progress.show("checking the batch on TRON")

    def update(self, update: Mapping[str, Any]) -> None:
        """Display a progress event of the daemon."""
        _count, _, reason = update.get("problem", "").partition(": ")
        if reason and reason != self._shown:
            self._shown = reason
            self._progress.end()
            self._console.warn(update["problem"])
        self._progress.show(f"{update['done']} of {update['of']} transactions finished")


def prepare(args: argparse.Namespace, home: Home, console: Console) -> int:
    """Write a payout period's payments to a batch file, which the treasury's signers then sign."""
    home.check()
    wishes = [read_input(one, 1_000, "payout address override").hex() for one in args.elsewhere or ()]
    asked = PrepareBatchArguments(month=args.month, trx_price=args.trx_price, elsewhere=wishes, skip=args.skip)
    out = args.out or f"payouts-{args.month}.batch"
    if args.out is None and Path(out).exists():
        raise UsageError(f"{out} already exists: to prepare this period again, name another file with --out")
    file, made = prepare_batch(home, asked, out)
    batch = file.batch
    workers = sum(not is_ready(payment) for payment in batch.payments)
    console.say(
        f"Wrote {out}: {format_count(len(batch.payments), 'payment')} for payout period {args.month}, "
        f"to be sent by {format_time(batch.expires)}."
    )
    _print_prepared(made, batch, console)
    result = {"file": out, "month": args.month, "payments": len(batch.payments), "to_attest": workers, "fee": batch.fee}
    result |= {name: fact for name, fact in made.items() if name != "batch"}
    has_gone = False
    if distributes := args.distribute or _offer(console, "Distribute it to the signers now?", "it was not distributed"):
        result["nodes"] = nodes = distribute_batch(file, home, console)["nodes"]
        has_gone = any(node["problem"] is None for node in nodes)
    named = "" if has_gone else shell_word(out)
    if workers:
        console.say(
            f"The compliance key must first attest {format_count(workers, 'payment')} to node operators: "
            f"`{f'lucid-node payout attest --template FILE {named}'.rstrip()}` writes the list to fill in."
        )
    console.say(f"Then two of the three signers run `{f'lucid-node payout sign {named}'.rstrip()}`")
    console.result(result)
    return NO if distributes and not has_gone else DONE


def _print_prepared(made: PrepareBatchResult, batch: PayrollBatch, console: Console) -> None:
    """Print what a new batch costs, and whom it leaves out."""
    console.say(_describe_cost(made["sun"], made["worst_sun"]))
    console.say(f"  For that, {format_amount(batch.fee)} USDT is deducted from each payment.")
    for account in made["frozen"]:
        console.say(f"  {_tron(account)} is left out: USDT has frozen its payout address, so it must set another one.")
    for held in made["held"][:SHOWN]:
        console.say(f"  {held['account']} is left for later, because {held['reason']}.")
    if len(made["held"]) > SHOWN:
        console.say(f"  and {len(made['held']) - SHOWN} more: --json lists all")
    if made["later"]:
        console.say(
            f"  {made['later']} more exceed today's limit or do not cover the fee: prepare this period again tomorrow."
        )
    for account in made["too_large"]:
        console.say(
            f"  {_tron(account)} is due more than a router's limit for one payment: "
            f"pay it with `lucid-node treasury pay {batch.month} {_tron(account)}`"
        )


def _offer(console: Console, question: str, undone: str) -> bool:
    """Ask a person at a terminal whether to go on with the next step. A script is not asked, and does not go on."""
    return console.is_interactive and console.confirm(question, undone, yes=False)


def sign(args: argparse.Namespace, home: Home, console: Console) -> int:
    """Recalculate a payment batch on this node, show its payments, and sign it after confirmation."""
    loaded = load_batch(home, args.file, BatchStep.SIGN)
    reviewed = review_batch(home, loaded)
    file, orders, signing = reviewed.file, reviewed.orders, reviewed.signing
    console.say(f"This node calculates the same payments for payout period {file.batch.month}:")
    for line in _format_orders(file, orders, signing.names):
        console.say(f"  {line}")
    if reviewed.waiting:
        console.say(f"  Not in this batch: {format_count(reviewed.waiting, 'payment')} waiting for KYC attestation.")
    print_signatures(signing, console)
    if reviewed.is_replaced:
        console.warn(
            "Warning: this period was prepared again later, perhaps to leave someone out. Ask before you sign."
        )
    for rival in reviewed.rivals:
        signers = " and ".join(format_account(approval.signer, signing.names) for approval in rival.approvals)
        console.warn(
            f"Warning: {signers} signed another batch with some of these payments, which can be sent until "
            f"{format_time(rival.batch.expires)}. Nobody is paid twice, but sending both can fund a router twice."
        )
    if parse_signer(args.by)[0] == "ledger-blind":
        for order in orders:
            console.say(f"  {txid(order.raw).hex().upper()}  {_format_payment(order.to, order.amount)}")
    if (approval := ask_and_sign(signing, args, home, console, may_repeat=True)) is None:
        return NO
    whole = add_approval(home, reviewed, approval)
    name = store_batch(args.file, whole, home, console, signing.rule)
    signer = format_account(approval.signer, signing.names)
    console.say(f"Signed {format_count(len(orders), 'transaction')} with {signer}.")
    result = {"file": name, "signer": approval.signer, "signatures": len(whole.approvals), "transactions": len(orders)}
    if signing.rule.is_met(whole.approvals) and (
        args.send
        or (not args.yes and _offer(console, "Send the payments now? They cannot be undone.", "nothing was sent"))
    ):
        sent = _send_batch(whole, home, console)
        console.result({**result, "sent": sent})
        return _exit_code(sent)
    named = "" if args.file is None else f" {shell_word(name)}"
    console.say(next_step(signing, whole.approvals, f"lucid-node payout sign{named}", f"lucid-node payout send{named}"))
    console.result(result)
    return DONE


def distribute(args: argparse.Namespace, home: Home, console: Console) -> int:
    """Send a payment batch to the nodes that attest and sign it. Exit with 1 if it reached none."""
    result = distribute_batch(load_batch(home, args.file).file, home, console)
    has_gone = any(node["problem"] is None for node in result["nodes"])
    if has_gone:
        console.say("On those nodes, `lucid-node payout sign` finds the batch without a file name.")
    console.result(result)
    return DONE if has_gone else NO


def send(args: argparse.Namespace, home: Home, console: Console) -> int:
    """Broadcast a signed payment batch and wait until it is final. Exit with 1 if some payments were not made."""
    whole = join_batches(home, args.file or [None])
    lines = _describe_sending(whole, home, with_cost=console.is_interactive and not args.yes)
    if not confirm_irreversible(console, lines, "Send them?", "nothing was sent", yes=args.yes):
        return NO
    result = _send_batch(whole, home, console)
    console.result(result)
    return _exit_code(result)


def _exit_code(sent: SendBatchResult) -> int:
    return DONE if all(transaction["done"] for transaction in sent["transactions"]) else NO


def _send_batch(whole: BatchFile, home: Home, console: Console) -> SendBatchResult:
    """Send a batch through the daemon, and print what the chain says about each payment."""
    progress = console.progress("Sending", "")
    advice = "the node sends the rest; `lucid-node payout send` shows the result"
    with memory_file(pack(whole)) as fd, explain_interruption(advice):
        result = ask(home.path, SEND_BATCH, fd=fd, progress=SendingDisplay(console, progress).update)
    progress.end()
    payments = [transaction for transaction in result["transactions"] if transaction["account"] is not None]
    names = {account.hex(): f"  {name}" for account, name in member_names(home).items()}
    for one in sorted(payments, key=lambda one: one["done"])[:SHOWN] if len(payments) > SHOWN else payments:
        amount, member = format_amount(one["amount"], fixed=True), names.get(one["account"] or "", "")
        console.say(f"  {_tron(one['to'])}{amount:>16} USDT  {_outcome(one)}{member}")
    if len(payments) > SHOWN:
        console.say(f"  and {len(payments) - SHOWN} more: --json lists all")
    paid = sum(payment["done"] for payment in payments)
    rest = "" if paid == len(payments) else " The unpaid amounts will be in the next batch for this period."
    console.say(f"{paid} of {len(payments)} payments are final.{rest}")
    if waiting := sum(not is_ready(payment) for payment in whole.batch.payments):
        console.say(f"Still due: {format_count(waiting, 'payment')} without a KYC attestation.")
    for left in result.get("left", ()):
        console.say(
            f"{format_amount(left['amount'])} USDT stay in the router {left['router']}. The next batch uses them, "
            f"or `lucid-node treasury reclaim {left['router']}` returns them."
        )
    return result


def _outcome(payment: BatchTransaction) -> str:
    if not payment["done"]:
        return f"{payment['txid']}  not paid: {payment['reason']}"
    if payment["paid_by"] == PaidBy.BATCH:
        return f"paid by {PaidBy.BATCH}"
    return payment["txid"] + (f"  paid by {payment['paid_by']}" if payment["paid_by"] else "")


def pause(args: argparse.Namespace, home: Home, console: Console) -> int:
    """Pause or resume all payouts."""
    home.check()
    result = ask(home.path, PAUSE_PAYOUTS, PausePayoutsArguments(pause=not args.end))
    state = "active" if args.end else "paused until you run `lucid-node payout pause --resume`"
    console.say(f"The routers are {'now' if result['changed'] else 'already'} {state}.")
    console.result(result)
    return DONE


def _format_orders(file: BatchFile, orders: Sequence[PayrollOrder], names: Mapping[Address, str]) -> Iterator[str]:
    """Describe the transactions that are about to be signed."""
    batch = file.batch
    payments = [order.payment for order in orders if order.payment is not None]
    for order in orders:
        if order.payment is None:
            yield f"{_format_payment(order.to, order.amount)}  from the treasury to {names[order.to]}"
    for payment in payments[:SHOWN]:
        member = names.get(payment.account, "")
        if payment.elsewhere is not None:
            member = f"as requested by {format_account(payment.account, names)}"
        yield f"{_format_payment(payment.to, net(batch, payment))}  {member}".rstrip()
    if len(payments) > SHOWN:
        yield f"and {len(payments) - SHOWN} more"
    total = sum(net(batch, payment) for payment in payments)
    yield (
        f"{format_count(len(payments), 'payment')} totalling {format_amount(total)} USDT; "
        f"{format_amount(batch.fee)} USDT was deducted from each for the TRON fee"
    )


def _format_payment(to: Address, amount: int) -> str:
    return f"{format_address(to)}{format_amount(amount, fixed=True):>16} USDT"


def _describe_sending(file: BatchFile, home: Home, *, with_cost: bool) -> Iterator[str]:
    """Describe a batch that is about to be sent. Finding its cost repeats all of the checks on TRON."""
    amounts = [net(file.batch, payment) for payment in file.batch.payments if is_ready(payment)]
    yield (
        f"Payout period {file.batch.month}: {format_count(len(amounts), 'payment')} "
        f"totalling {format_amount(sum(amounts))} USDT. They cannot be undone."
    )
    if with_cost:
        with memory_file(pack(file)) as fd:
            cost = ask(home.path, SEND_BATCH, SendBatchArguments(look=True), fd=fd)
        yield _describe_cost(cost["sun"], cost["worst_sun"])


def _describe_cost(sun: int, worst_sun: int) -> str:
    return (
        f"  Sending them burns up to {format_amount(sun)} of the treasury's TRX at today's prices, "
        f"and up to {format_amount(worst_sun)} if the calls exceed TRON's CPU limit."
    )


def _tron(account: str) -> str:
    return format_address(Address(bytes.fromhex(account)))


def define_payout(parser: CommandParser) -> None:
    """Define `lucid-node payout`."""
    parser.describe(
        None,
        "The network's author runs `setup` once. For each payout period, one node runs `prepare --distribute`, "
        "the holder of the compliance key runs `attest`, and two of the three signers run `sign --send`. "
        "The second signature makes the payments.",
    )
    parser.add_command(
        "setup", "create the network's treasury and payout routers on TRON", define_setup, aliases=["found"]
    )
    parser.add_command("prepare", "write a period's payments to a batch file for signing", _define_prepare)
    parser.add_command(
        "distribute", "send a batch to the nodes that attest and sign it", _define_distribute, aliases=["pass"]
    )
    parser.add_command("attest", "attest recipients' KYC status with the compliance key", define_attest)
    parser.add_command("check-kyc", "compare a KYC hash on TRON with your reference", define_check)
    parser.add_command("sign", "recalculate a batch on this node, review it and sign it", _define_sign)
    parser.add_command("send", "broadcast a batch with two signatures and wait until it is final", _define_send)
    parser.add_command(
        "set-address",
        "request that this node's USDT go to another TRON address",
        define_set_address,
        aliases=["elsewhere"],
    )
    parser.add_command("set-fee-share", "choose how much of a payment fees may take", define_set_fee_share)
    parser.add_command("requests", "show payout addresses and fee shares", define_requests)
    parser.add_command("pause", "stop all payouts immediately", _define_pause)
    payout_stages.add_commands(parser)


def _define_prepare(parser: CommandParser) -> None:
    parser.describe(logged(prepare), examples=["lucid-node payout prepare 3 --trx-price 0.30"])
    parser.add_argument(
        "month", metavar="PERIOD", type=value_parsers.payout_period, help="the number of the payout period"
    )
    parser.add_argument(
        "--trx-price",
        metavar="USDT",
        type=value_parsers.dollars,
        required=True,
        help="the price of one TRX, used to deduct the transaction fee from each payment",
    )
    parser.add_argument(
        "--address-file",
        "--elsewhere",
        metavar="FILE",
        dest="elsewhere",
        nargs="+",
        help="requests from `payout set-address` that are not on the chain; the node stores them for later batches",
    )
    parser.add_argument("--skip", metavar="TRON-ACCOUNT", nargs="+", help="accounts to leave for a later batch")
    parser.add_argument("--out", metavar="FILE", help="the file to write (default: payouts-PERIOD.batch)")
    parser.add_argument(
        "--distribute",
        action="store_true",
        help="also send it to the nodes that attest and sign it, and exit with 1 if it reaches none",
    )


def _define_distribute(parser: CommandParser) -> None:
    parser.describe(
        logged(distribute),
        "No other node receives the batch. Exits with 1 if it reached none of them.",
        examples=["lucid-node payout distribute payouts-3.batch"],
    )
    parser.add_argument("file", metavar="FILE", help="the batch file")


def _define_sign(parser: CommandParser) -> None:
    parser.describe(
        logged(sign), examples=["lucid-node payout sign", "lucid-node payout sign payouts-3.batch --by ledger"]
    )
    parser.add_argument("file", metavar="FILE", nargs="?", help=BATCH_HELP)
    parser.add_argument("--send", action="store_true", help="if yours is the second signature, also make the payments")
    add_signing_options(parser)


def _define_send(parser: CommandParser) -> None:
    parser.describe(
        logged(send),
        "Exits with 1 if some payments were not made.",
        examples=["lucid-node payout send payouts-3.batch"],
    )
    parser.add_argument(
        "file", metavar="FILE", nargs="*", help=f"{BATCH_HELP}; copies with one signature each are merged"
    )
    add_yes(parser)


def _define_pause(parser: CommandParser) -> None:
    parser.describe(
        logged(pause),
        "Only the routers' pauser can do this: the network's author, unless the treasury has named another.",
        examples=["lucid-node payout pause", "lucid-node payout pause --resume"],
    )
    parser.add_argument("--resume", "--end", dest="end", action="store_true", help="resume payouts")
