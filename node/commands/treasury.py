"""The `treasury` group of commands: everything that the 2-of-3 multisig treasury does apart from paying a payroll."""

from node.commands.options import CommandParser
from node.commands.statement import define_statement


def define_treasury(parser: CommandParser) -> None:
    """Define `lucid-node treasury`."""
    parser.describe(None, "Two of the treasury's three signers must approve anything that changes it.")
    parser.add_command("statement", "explain the treasury's balance to the last unit", define_statement)
