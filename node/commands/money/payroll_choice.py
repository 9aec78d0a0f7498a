"""What `payout setup` and `payout go-live` say about the split of income, and their choice of a payroll version."""

from collections.abc import Iterator

from consensus.rewards.revenue import USDT
from node.commands.options import CommandParser
from node.exits import UsageError
from node.payouts.stages.income_example import PAYROLL_2_RELEASE, REFERENCE_FEE, income_example
from node.text.amounts import format_amount
from node.text.console import Console


def choose_reference_fee(console: Console, version: int | None, current: int, *, yes: bool) -> int:
    """Show the split, and return a new treasury's reference fee, which is 0 for payroll version 1. Raises UsageError.

    `current` is the network's fee so far. Without a `version`, a person is asked, and a script keeps that fee.
    """
    if current and version == 1:
        raise UsageError("this network has adopted payroll version 2, which is final: leave out `--payroll 1`")
    console.say(*_describe_split())
    fee = current or (REFERENCE_FEE if version == 2 else 0)
    console.say(_describe_version(fee))
    if fee:
        return fee
    console.say(_describe_version(REFERENCE_FEE))
    if version is None and console.is_interactive and not yes:
        answer = console.choose("Use payroll version 2, as recommended?", ("yes", "no"))
        return REFERENCE_FEE if answer == "yes" else 0
    console.say("This uses version 1. Version 2 is recommended: pass `--payroll 2`, or run `payout upgrade` later.")
    return 0


def _describe_split() -> Iterator[str]:
    example = income_example(0)
    parts = example.parts
    yield f"Of every {format_amount(example.income)} USDT that the treasury receives:"
    for amount, use in (
        (parts.distributable, "are shared among the LUCID holders, such as volunteers"),
        (
            parts.vault,
            f"go to the vault, which releases nothing until it holds {example.goal // USDT // 1_000_000} million USDT",
        ),
        (parts.tax, "are set aside for taxes"),
        (parts.management, "are set aside for management"),
    ):
        yield f"  {format_amount(amount):>3} USDT {use}"
    yield "This split cannot be changed. Two signers can move the last three parts with `treasury move`."


def _describe_version(reference_fee: int) -> str:
    example = income_example(reference_fee)
    effect = (
        f"carries a member's amount over until it reaches {format_amount(example.smallest)} USDT, of which a TRON fee "
        f"of {format_amount(example.fee)} USDT takes {example.fee_percent} %"
    )
    if not reference_fee:
        return f"Payroll version 1 {effect}."
    return (
        f"Payroll version 2 {effect}. Each member can choose to be paid sooner. "
        f"Every member needs Lucid {PAYROLL_2_RELEASE} or later for it."
    )


def add_payroll_option(parser: CommandParser, default: str) -> None:
    """Add the option that chooses the payroll version."""
    parser.add_argument(
        "--payroll",
        type=int,
        choices=(1, 2),
        help="the payroll version; 2 is recommended, because it carries small amounts over to save fees "
        f"(default: ask at a terminal, otherwise {default})",
    )
    parser.keep_abbreviations("--passphrase-file", "--period")
