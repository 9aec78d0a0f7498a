"""The `treasury` group of commands: everything that the 2-of-3 multisig treasury does apart from paying a payroll."""

from node.commands import treasury_orders
from node.commands.options import CommandParser
from node.commands.statement import define_statement


def define_treasury(parser: CommandParser) -> None:
    """Define `lucid-node treasury`."""
    parser.describe(
        None,
        "The commands from `move` to `cancel` write an order to a file. Two of the treasury's three signers run "
        "`sign` on it, and `send` then carries it out.",
    )
    parser.add_command("statement", "explain the treasury's balance to the last unit", define_statement)
    treasury_orders.add_commands(parser)
