"""payout found, prepare, pass, attest, sign, send: a MONTH's payroll paid, with two of three signatures and nobody's bytes taken on trust."""

import argparse
import time
from base64 import b64decode
from collections.abc import Iterator, Sequence
from contextlib import suppress
from functools import partial
from pathlib import Path
from typing import Any, Final

from consensus.encoding import MalformedError
from consensus.ids import Address, Millis
from consensus.records import pack, unpack
from consensus.rewards.revenue import USDT
from node import value_parsers
from node.commands.keys import put
from node.commands.network import write_terms
from node.commands.options import CommandParser
from node.config import Home
from node.console import Console, moment, shell_word
from node.control.client import ask, in_memory
from node.exits import DONE, NO, CheckFailedError, CommandError, UsageError
from node.input_files import contents
from node.network_spec.membership import joined, network_of
from node.network_spec.network_file import PayingTerms, payouts_of
from node.network_spec.payout_config import Payouts
from node.payouts.batch import (
    BATCH_BYTES_MAX,
    Approval,
    BatchFile,
    PayoutAddress,
    PayrollOrder,
    check_payable,
    is_ready,
    merged,
    net,
    read_batch,
    transactions,
    wish,
)
from node.payouts.inbox import waiting
from node.payouts.kyc import people, vouched
from node.secp256k1 import sign_digest
from node.tron.addresses import parse, written
from node.tron.transactions import txid
from node.value_parsers import decoded
from node.wallet.passphrases import unlock
from node.wallet.signers import sign_all, signer
from pipeline import durable

_BATCH_HELP: Final = "the batch file (default: the next batch that was distributed to this node)"

SHOWN: Final = 40
APPROVED_BYTES_MAX: Final = 4 << 20


def found(args: argparse.Namespace, home: Home, console: Console) -> int:
    """`lucid-node payout found`."""
    home.check()
    terms = joined(home)
    if terms is None or terms.genesis.author != unlock(home, args.passphrase_file).identity.public:
        raise CheckFailedError("the author of a network's file founds its payouts, and this home is not his")
    if payouts_of(terms) is not None:
        raise CheckFailedError("this network pays already: `lucid-node network show FILE` says by which accounts")
    asked = {
        "usdt": args.usdt,
        "signers": args.signer,
        "compliance": args.compliance,
        "caps": [args.most_payment, args.most_day],
        "first_month": args.first_month,
    }
    progress = console.progress("Founding")
    made = ask(home.path, "found_payouts", asked, progress=lambda said: progress.tell(said["doing"]))
    progress.end()
    payouts = unpack(Payouts, bytes.fromhex(made["payouts"]))
    now = Millis(time.time_ns() // 1_000_000)
    later = PayingTerms(terms.genesis, terms.sequence + 1, now, terms.bootstrap, payouts)
    console.say(f"The treasury is {written(payouts.treasury)}: what comes there in USDT is this network's income.")
    return write_terms(later, args, home, console)


def prepare(args: argparse.Namespace, home: Home, console: Console) -> int:
    """`lucid-node payout prepare`."""
    home.check()
    wishes = [contents(one, 1_000, "wish to be paid elsewhere").hex() for one in args.elsewhere or ()]
    asked = {"month": args.month, "trx_price": args.trx_price, "elsewhere": wishes}
    made = ask(home.path, "prepare_batch", asked)
    file = read_batch(b64decode(made["batch"]))
    batch, out = file.batch, args.out or f"payouts-{args.month}.batch"
    put(Path(out), pack(file))
    workers = sum(not is_ready(one) for one in batch.payments)
    console.say(
        f"Wrote {out}: {len(batch.payments)} payments of MONTH {args.month}, to be sent by {moment(batch.expires)}."
    )
    if made["later"]:
        console.say(
            f"  {made['later']} more are above what the routers still pay today: prepare this MONTH again tomorrow."
        )
    for account in made["too_large"]:
        console.say(f"  {_tron(account)} is due more than a router pays at once, ever: two signers pay him by hand.")
    if workers:
        console.say(
            f"  {workers} go to people whose nodes work: `lucid-node payout attest {shell_word(out)} --approved FILE` by the compliance key comes first."
        )
    console.say(f"  Then two of the three signers: `lucid-node payout sign {shell_word(out)}`")
    facts = {"file": out, "month": args.month, "payments": len(batch.payments), "to_attest": workers, "fee": batch.fee}
    console.result(facts | {name: made[name] for name in ("later", "too_large")})
    return DONE


def attest(args: argparse.Namespace, home: Home, console: Console) -> int:
    """`lucid-node payout attest`."""
    name = _next(args.file, home)
    file, payouts = _opened(name, home)
    try:
        seen = people(decoded(contents(args.approved, APPROVED_BYTES_MAX, "list of people")), args.approved)
    except ValueError as error:
        raise UsageError(f"{args.approved} is no list of people: {error}") from error
    expires_s = int(time.time()) + args.days * 86_400
    secrets = unlock(home, args.passphrase_file)
    key = secrets.accounts.get(payouts.compliance)  # also that of an account which was replaced: routers know no other
    if key is None:
        raise CheckFailedError(
            f"the account of this home is {written(secrets.address)}, and the compliance key {written(payouts.compliance)}"
        )
    made = vouched(file, payouts, seen, key, expires_s)
    name = _settle(args.file, made, home, console)
    lacking = [one.account for one in made.batch.payments if not is_ready(one)]
    count = sum(one.is_worker and one.account in seen for one in made.batch.payments)
    console.say(f"Attested {count} payments in {name}.")
    for account in lacking[:SHOWN]:
        console.say(
            f"  {written(account)} is not in {args.approved}, and is not paid by this batch. Nothing of it is lost."
        )
    if len(lacking) > SHOWN:
        console.say(f"  and {len(lacking) - SHOWN} more: --json lists all")
    console.result({"file": name, "attested": count, "waiting": lacking})
    return DONE


def sign(args: argparse.Namespace, home: Home, console: Console) -> int:
    """`lucid-node payout sign`."""
    name = _next(args.file, home)
    file, payouts = _opened(name, home)
    with in_memory(pack(file)) as fd:  # what is signed, and not what lies there by then
        found = ask(home.path, "review_batch", fd=fd)
    check_payable(file.batch)
    orders = transactions(file.network, payouts, file.batch)
    console.say(f"This node comes to the same payments of MONTH {file.batch.month}:")
    for said in _shown(payouts, file, orders):
        console.say(f"  {said}")
    if found["waiting"]:
        console.say(f"  {len(found['waiting'])} more wait for the compliance key's word, and are not paid by this.")
    if args.by.startswith("ledger-blind"):
        console.say("The Ledger shows each by its number alone. Compare them:")
        for one in orders:
            console.say(f"  {txid(one.raw).hex().upper()}  {written(one.to)}{one.amount / USDT:>16,.6f} USDT")
    if not console.agrees("Sign this?", "nothing was signed", yes=args.yes):
        return NO
    signing = [Address(bytes.fromhex(one)) for one in found["signers"]]
    with signer(home, args.by, args.passphrase_file, signing) as key:
        if key.address not in signing:
            raise CheckFailedError(
                f"{written(key.address)} is none of the three signers: {', '.join(map(written, signing))}"
            )
        progress = console.progress("Signing", "", len(orders))
        signatures = sign_all(key, [one.raw for one in orders], progress.update)
        progress.end()
        made = Approval(key.address, signatures)
    whole = merged([file, BatchFile(file.network, file.batch, (made,))])
    name = _settle(args.file, whole, home, console)
    signed = len(whole.approvals)
    mend = f"`lucid-node payout send {shell_word(name)}` pays." if signed > 1 else "One more signer is needed."
    console.say(f"Signed {len(orders)} transactions by {written(made.signer)}. {mend}")
    console.result({"file": name, "signer": made.signer, "signatures": signed, "transactions": len(orders)})
    return DONE


def pass_on(args: argparse.Namespace, home: Home, console: Console) -> int:
    """`lucid-node payout pass`."""
    found = _passed(_opened(args.file, home)[0], home, console)
    has_gone = any(one["problem"] is None for one in found["nodes"])
    if has_gone:
        console.say("There `lucid-node payout sign` is enough: it takes the newest that has come.")
    console.result(found)
    return DONE if has_gone else NO


def send(args: argparse.Namespace, home: Home, console: Console) -> int:
    """`lucid-node payout send`."""
    home.check()
    try:
        whole = merged([_opened(one, home)[0] for one in args.file or [_next(None, home)]])
    except MalformedError as error:
        raise UsageError(str(error)) from error
    progress = console.progress("Sending", "")
    with in_memory(pack(whole)) as fd:
        tell = lambda said: progress.tell(f"{said['done']} of {said['of']} transactions are over")  # noqa: E731
        found = ask(home.path, "send_batch", fd=fd, progress=tell)
    progress.end()
    payments = [one for one in found["transactions"] if one["account"] is not None]
    for one in sorted(payments, key=lambda one: one["done"])[:SHOWN] if len(payments) > SHOWN else payments:
        end = "" if one["done"] else f"  not paid: {one['reason']}"
        console.say(f"  {_tron(one['to'])}{one['amount'] / USDT:>16,.6f} USDT  {one['txid']}{end}")
    if len(payments) > SHOWN:
        console.say(f"  and {len(payments) - SHOWN} more: --json lists all")
    paid = sum(one["done"] for one in payments)
    mend = "" if paid == len(payments) else " What is not paid is in the next batch of this MONTH."
    console.say(f"{paid} of {len(payments)} payments are made, for good.{mend}")
    console.result(found)
    return DONE if paid == len(payments) else NO


def elsewhere(args: argparse.Namespace, home: Home, console: Console) -> int:
    """`lucid-node payout elsewhere`."""
    home.check()
    secrets, network, now = unlock(home, args.passphrase_file), network_of(home), Millis(time.time_ns() // 1_000_000)
    to = parse(args.account)
    wanted = sign_digest(secrets.account_key, wish(network, secrets.address, to, now))
    put(Path(args.out), pack(PayoutAddress(secrets.address, to, now, wanted)))
    console.say(
        f"Wrote {args.out}: give it to whoever prepares the payouts. This node's USDT then go to {written(to)}."
    )
    console.result({"file": args.out, "account": secrets.address, "to": to})
    return DONE


def pause(args: argparse.Namespace, home: Home, console: Console) -> int:
    """`lucid-node payout pause`."""
    home.check()
    found = ask(home.path, "pause_payouts", {"pause": not args.end})
    state = "pay again" if args.end else "pay nobody until `lucid-node payout pause --end`"
    console.say(f"The routers {state}{'' if found['changed'] else ', as they did'}.")
    console.result(found)
    return DONE


# ------------------------------------------------------------------ files


def _opened(name: str, home: Home) -> tuple[BatchFile, Payouts]:
    """A batch of this home's network, and what the network says of payouts."""
    home.check()
    terms = joined(home)
    payouts = None if terms is None else payouts_of(terms)
    if terms is None or payouts is None:
        raise UsageError(
            f"the network of {home.path} pays nothing out: `lucid-node payout found --help` shows how its author sets that up"
        )
    try:
        file = read_batch(contents(name, BATCH_BYTES_MAX, "batch of payments"))
    except MalformedError as error:
        raise UsageError(
            f"{name} is no batch of payments, or was changed on its way ({error}): have it sent again as it is, as in a ZIP archive"
        ) from error
    if file.network != terms.network:
        raise UsageError(f"{name} is of another network than this home")
    return file, payouts


def _next(name: str | None, home: Home) -> str:
    """The file that was named, or of what others have passed here the batch that is next."""
    home.check()
    if name is not None:
        return name
    found = waiting(home.inbox)
    if not found:
        raise UsageError(
            "no payments wait here: name their FILE, or have whoever prepared them pass them: `lucid-node payout pass FILE`"
        )
    return str(found[0].place)


def _settle(name: str | None, file: BatchFile, home: Home, console: Console) -> str:
    """Put a batch where it came from: into the file that was named, or to everybody who signs; its file."""
    if name is None:
        return str(_passed(file, home, console)["file"])
    with suppress(MalformedError, CommandError):  # another signer may have signed the same file meanwhile
        file = merged([file, read_batch(contents(name, BATCH_BYTES_MAX, "batch of payments"))])
    durable.replace(Path(name), pack(file), 0o600)
    return name


def _passed(file: BatchFile, home: Home, console: Console) -> dict[str, Any]:
    """Have the daemon pass a batch to the nodes of all who sign, and say which have it."""
    progress = console.progress("Passing")
    with in_memory(pack(file)) as fd:
        tell = lambda said: progress.tell(f"Passed to {said['done']} of {said['of']} nodes")  # noqa: E731
        found = ask(home.path, "pass_batch", fd=fd, progress=tell)
    progress.end()
    problems = [one for one in found["nodes"] if one["problem"] is not None]
    console.say(f"Passed to {len(found['nodes']) - len(problems)} of {len(found['nodes'])} nodes that take part.")
    for one in problems:
        console.say(f"  node {one['node'][:12]}: {one['problem']}")
    if not found["nodes"]:
        console.say(
            "  No node of another signer is known: name them in config.toml, as partners under [payouts], or send the file."
        )
    return found


# ------------------------------------------------------------------ words


def _shown(payouts: Payouts, file: BatchFile, orders: Sequence[PayrollOrder]) -> Iterator[str]:
    """What the transactions do, by their own bytes."""
    batch, payments = file.batch, [one for one in orders if one.payment is not None]
    for one in orders:
        if one.payment is None:
            yield f"{written(one.to)}{one.amount / USDT:>16,.6f} USDT  from the treasury to {'the KYC ' if one.to == payouts.kyc_router else 'the '}router"
    for one in payments[:SHOWN]:
        elsewhere = (
            ""
            if one.payment is None or one.payment.elsewhere is None
            else f", as 0x{one.payment.account.hex()} wants it"
        )
        yield f"{written(one.to)}{one.amount / USDT:>16,.6f} USDT{elsewhere}"
    if len(payments) > SHOWN:
        yield f"and {len(payments) - SHOWN} more"
    total = sum(net(batch, one.payment) for one in payments if one.payment is not None)
    yield f"{len(payments)} payments of {total / USDT:,.6f} USDT; each had {batch.fee / USDT:.2f} USDT taken out for TRON's fee"


def _tron(account: str) -> str:
    return written(Address(bytes.fromhex(account)))


def define_payout(parser: CommandParser) -> None:
    """Define `lucid-node payout`."""
    parser.describe(
        None,
        "The network's author runs `setup` once. For each payout period, one node runs `prepare` and `distribute`, the holder of the compliance key runs `attest`, and two of the three signers run `sign`. `send` then makes the payments.",
    )
    parser.add_command(
        "setup", "create the network's treasury and payout routers on TRON", _define_setup, aliases=["found"]
    )
    parser.add_command("prepare", "write a period's payments to a batch file for signing", _define_prepare)
    parser.add_command(
        "distribute", "send a batch to the nodes that attest and sign it", _define_distribute, aliases=["pass"]
    )
    parser.add_command("attest", "attest recipients' KYC status with the compliance key", _define_attest)
    parser.add_command("sign", "recalculate a batch on this node, review it and sign it", _define_sign)
    parser.add_command("send", "broadcast a batch with two signatures and wait until it is final", _define_send)
    parser.add_command(
        "set-address",
        "request that this node's USDT go to another TRON address",
        _define_set_address,
        aliases=["elsewhere"],
    )
    parser.add_command("pause", "stop all payouts immediately", _define_pause)


def _define_setup(parser: CommandParser) -> None:
    parser.describe(
        found,
        "Only the network's author can do this. It writes a new revision of the network file that names these accounts.",
        examples=[
            "lucid-node payout setup --usdt USDT_CONTRACT --signer SIGNER_1 SIGNER_2 SIGNER_3 --compliance KYC_ACCOUNT"
        ],
    )
    parser.add_argument("--usdt", metavar="TRON-ACCOUNT", required=True, help="the address of the USDT contract")
    parser.add_argument(
        "--signer",
        metavar="TRON-ACCOUNT",
        nargs=3,
        required=True,
        help="the three signers of the 2-of-3 multisig, until a vote replaces them",
    )
    parser.add_argument(
        "--compliance",
        metavar="TRON-ACCOUNT",
        required=True,
        help="the account that attests the identity (KYC) checks of node operators",
    )
    parser.add_argument(
        "--max-payment",
        "--most-payment",
        metavar="USDT",
        dest="most_payment",
        type=value_parsers.dollars,
        default=100_000 * USDT,
        help="a router's permanent limit for one payment (default: 100,000)",
    )
    parser.add_argument(
        "--max-daily",
        "--most-day",
        metavar="USDT",
        dest="most_day",
        type=value_parsers.dollars,
        default=1_000_000 * USDT,
        help="a router's permanent limit for one day (default: 1,000,000)",
    )
    parser.add_argument(
        "--first-period",
        "--first-month",
        metavar="PERIOD",
        dest="first_month",
        type=value_parsers.payout_period,
        default=0,
        help="the first payout period whose income is shared (default: 0)",
    )
    parser.add_argument("--out", metavar="FILE", help="the network file to write (default: NAME.network)")


def _define_prepare(parser: CommandParser) -> None:
    parser.describe(prepare, examples=["lucid-node payout prepare 3 --trx-price 0.30"])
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
        help="payout address overrides that recipients wrote with `payout set-address`",
    )
    parser.add_argument("--out", metavar="FILE", help="the file to write (default: payouts-PERIOD.batch)")


def _define_distribute(parser: CommandParser) -> None:
    parser.describe(
        pass_on,
        "No other node receives the batch. Exits with 1 if it reached none of them.",
        examples=["lucid-node payout distribute payouts-3.batch"],
    )
    parser.add_argument("file", metavar="FILE", help="the batch file")


def _define_attest(parser: CommandParser) -> None:
    parser.describe(
        attest, "Do this before anyone signs the batch.", examples=["lucid-node payout attest --approved approved.txt"]
    )
    parser.add_argument("file", metavar="FILE", nargs="?", help=_BATCH_HELP)
    parser.add_argument(
        "--approved",
        metavar="FILE",
        required=True,
        help="a file with one line per person: the account, and your reference for the identity documents",
    )
    parser.add_argument(
        "--days",
        metavar="N",
        type=partial(value_parsers.whole, low=1, high=365, what="a number of days"),
        default=30,
        help="how many days the attestation is valid (default: 30)",
    )


def _define_sign(parser: CommandParser) -> None:
    parser.describe(sign, examples=["lucid-node payout sign", "lucid-node payout sign payouts-3.batch --by ledger"])
    parser.add_argument("file", metavar="FILE", nargs="?", help=_BATCH_HELP)
    parser.add_argument(
        "--by",
        metavar="SIGNER",
        default="vault",
        help="the key to sign with: vault, pkcs11:TOKEN/KEY or ledger (default: vault)",
    )
    parser.add_argument("--yes", action="store_true", help="do not ask for confirmation")


def _define_send(parser: CommandParser) -> None:
    parser.describe(
        send, "Exits with 1 if some payments were not made.", examples=["lucid-node payout send payouts-3.batch"]
    )
    parser.add_argument(
        "file", metavar="FILE", nargs="*", help=f"{_BATCH_HELP}; copies with one signature each are merged"
    )


def _define_set_address(parser: CommandParser) -> None:
    parser.describe(
        elsewhere,
        "Writes a signed payout address override, for example for an account at an exchange. Give the file to the person who prepares the payouts.",
        examples=["lucid-node payout set-address TJRabPrwbZy45sbavfcjinPJC18kjpRTv8"],
    )
    parser.add_argument(
        "account",
        metavar="TRON-ACCOUNT",
        help="the address to pay (T…); the node's own address cancels an earlier override",
    )
    parser.add_argument(
        "--out", metavar="FILE", default="elsewhere.wish", help="the file to write (default: elsewhere.wish)"
    )


def _define_pause(parser: CommandParser) -> None:
    parser.describe(
        pause,
        "Only the network's author can do this.",
        examples=["lucid-node payout pause", "lucid-node payout pause --resume"],
    )
    parser.add_argument("--resume", "--end", dest="end", action="store_true", help="resume payouts")
