"""Money: what a MONTH pays to whom, keys that payouts are signed with, and this node's own account on TRON."""

from argparse import ArgumentParser, ArgumentTypeError
from functools import partial

from node.value_parsers import dollars, dollars_or_all, whole
from node.words import Add

USDT = 1_000_000
"""As TRON counts them."""


def _month(text: str) -> int:
    """The number of a MONTH; people also know it by a date."""
    try:
        return whole(text, 0, 10**9, "the number of a MONTH")
    except ArgumentTypeError as error:
        mend = (
            "MONTHs are counted from the network's beginning, and `lucid-node payroll show` tells when the last one was"
        )
        raise ArgumentTypeError(f"{error}. {mend}") from None


def payrolls(add: Add) -> None:
    """`payroll …`."""
    made = add(
        "show", "close a MONTH that is over: its income, who is due what, and who waits for more", "payroll:show"
    )
    shown = made
    made = add("export", "write a MONTH's payroll to a file, for others to check", "payroll:export")
    for one in (shown, made):
        one.add_argument("month", metavar="MONTH", nargs="?", type=_month, help="its number (the last that is over)")
    shown.add_argument("--csv", metavar="FILE", help="write every account to a new file for spreadsheets, a line each")
    made.add_argument("--out", metavar="FILE", help="the new file (NETWORK-MONTH.payroll)")
    does = "work out the MONTH of another's payroll, and name the first difference; exit 1 if there is one"
    add("check", does, "payroll:check").add_argument("file", metavar="FILE", help="the payroll")


def withdrawing(add: Add) -> None:
    """`withdraw`."""
    made = add("withdraw", "send USDT that came to this node's account on TRON to an address of yours", "tron:withdraw")
    does = "how many USDT: 12.50, or all. With the word TRX behind it, TRX are sent"
    made.add_argument("amount", metavar="AMOUNT|all", nargs="+", help=does)
    _from(made)
    _to(made, "where: an address of TRON, T…")


def _from(made: ArgumentParser) -> None:
    does = "an account that `keys rotate --account` replaced, as `wallet` shows it (the one of now)"
    made.add_argument("--from", dest="account", metavar="TRON-ACCOUNT", help=does)


def _to(made: ArgumentParser, does: str) -> None:
    made.add_argument("--to", metavar="ADDRESS", required=True, help=does)
    made.add_argument("--yes", action="store_true", help="do not ask: for scripts")


def stakes(add: Add) -> None:
    """`wallet stake` and what undoes it."""
    made = add("stake", "stake TRX for energy, which then pays for payments, and say what that saves", "tron:stake")
    undone = add("unstake", "end a stake; its TRX can be claimed after 14 days", "tron:unstake")
    claimed = add("claim", "take TRX back whose stake has ended", "tron:claim")
    trx, trx_or_all = partial(dollars, unit="trx"), partial(dollars_or_all, unit="trx")
    made.add_argument("amount", metavar="TRX", type=trx, help="how many")
    undone.add_argument("amount", metavar="TRX", type=trx_or_all, help="how many, or all")
    for one in (made, undone, claimed):
        one.add_argument("--yes", action="store_true", help="do not ask: for scripts")
    lent = add("lend", "let another account use the energy of staked TRX, or take it back", "tron:lend")
    lent.add_argument("amount", metavar="TRX", type=trx, help="of how many")
    lent.add_argument("--back", action="store_true", help="take it back")
    for one in (made, undone, claimed, lent):
        _from(one)
    _to(lent, "whom: an address of TRON, T…")


def payouts(add: Add) -> None:
    """`payout …`."""
    made = add("found", "make a network's treasury and routers on TRON, and name them in its file", "payout:found")
    made.add_argument("--usdt", metavar="TRON-ACCOUNT", required=True, help="the token's contract")
    signers = "who signs payouts, two of three; until a vote names others"
    made.add_argument("--signer", metavar="TRON-ACCOUNT", nargs=3, required=True, help=signers)
    made.add_argument(
        "--compliance", metavar="TRON-ACCOUNT", required=True, help="who has seen the papers of those who work"
    )
    for name, usual, of in (("payment", 100_000, "at once"), ("day", 1_000_000, "in a day")):
        does = f"USDT that a router pays {of} at the most, for ever ({usual:,})"
        made.add_argument(f"--most-{name}", metavar="USDT", type=dollars, default=usual * USDT, help=does)
    made.add_argument(
        "--first-month", metavar="MONTH", type=_month, default=0, help="whose income is the first to be shared (0)"
    )
    made.add_argument("--out", metavar="FILE", help="the network's newer file (NAME.network)")
    made = add("prepare", "write a MONTH's payments to a file, for signers", "payout:prepare")
    made.add_argument("month", metavar="MONTH", type=_month, help="its number")
    price = "what a TRX costs: the fee of each payment is taken out of it"
    made.add_argument("--trx-price", metavar="USDT", type=dollars, required=True, help=price)
    made.add_argument("--elsewhere", metavar="FILE", nargs="+", help="wishes to be paid at other accounts")
    made.add_argument("--out", metavar="FILE", help="the new file (payouts-MONTH.batch)")
    made = add("pass", "give payments to the nodes of all who attest and sign, and to nobody else", "payout:pass_on")
    made.add_argument("file", metavar="FILE", help="the payments")
    passed = "the payments (the newest that was passed here)"
    made = add("attest", "say as the compliance key whose papers were seen; before anybody signs", "payout:attest")
    made.add_argument("file", metavar="FILE", nargs="?", help=passed)
    listed = "a line for each person: the account, and what you call the papers"
    made.add_argument("--approved", metavar="FILE", required=True, help=listed)
    made.add_argument(
        "--days",
        metavar="N",
        type=partial(whole, low=1, high=365, what="a number of days"),
        default=30,
        help="how long that holds (30)",
    )
    made = add("sign", "work a file's payments out on this node, show them, and sign", "payout:sign")
    made.add_argument("file", metavar="FILE", nargs="?", help=passed)
    made.add_argument("--by", metavar="SIGNER", default="vault", help="vault, pkcs11:TOKEN/KEY or ledger (vault)")
    made.add_argument("--yes", action="store_true", help="sign what is shown without being asked")
    made = add(
        "send", "pay: send what two signers have signed, and follow it until it is there for good", "payout:send"
    )
    made.add_argument("file", metavar="FILE", nargs="*", help=f"{passed}; several files with a signature each will do")
    does = "write a wish to have this node's USDT paid to another account on TRON, as one at an exchange"
    made = add("elsewhere", does, "payout:elsewhere")
    made.add_argument("account", metavar="TRON-ACCOUNT", help="where: T…; the node's own takes an earlier wish back")
    made.add_argument("--out", metavar="FILE", default="elsewhere.wish", help="the new file (elsewhere.wish)")
    made = add("pause", "stop all payouts at once, as the network's author", "payout:pause")
    made.add_argument("--end", action="store_true", help="let them go on")


def wallet(add: Add) -> ArgumentParser:
    """`wallet …`; what `wallet keys` takes more words behind."""
    shown = add("read", "say in words what a TRON transaction does, before you sign it anywhere", "signing:explain")
    signed = add("sign", "add your signature to a TRON transaction, once you have read what it does", "signing:sign")
    signed.add_argument("--by", metavar="SIGNER", default="vault", help="who signs, as `wallet keys` names him (vault)")
    signed.add_argument("--yes", action="store_true", help="you have read it, and are not asked")
    sent = add(
        "send", "send a TRON transaction that enough people have signed, and wait until it counts", "signing:send"
    )
    for one in (shown, signed, sent):
        one.add_argument(
            "file", metavar="FILE", help="its raw data, in bytes or hex, or the JSON that tronweb has of it"
        )
    does = "compare who opens the treasury with whom the nodes voted for; exit 1 if they differ"
    made = add("signers", does, "signing:signers")
    made.add_argument("--out", metavar="FILE", help="write the change that two of the present signers have to sign")
    return add("keys", "show who can sign on this machine: vault, tokens, Ledger, each with its account", "wallet:show")


def tokens(add: Add) -> None:
    """`wallet keys …`."""
    made = add("new", "make a key in a PKCS#11 token, which it never leaves", "wallet:new")
    made.add_argument("--in", dest="place", metavar="pkcs11:TOKEN/KEY", required=True, help="which token; KEY: lucid")
