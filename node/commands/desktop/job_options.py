"""Adds the options that the web UI also offers (node/jobs/options.py) to a command's parser."""

from node.commands.options import CommandParser, SingleValue
from node.jobs.options import options_of


def add_job_options(parser: CommandParser, command: str) -> None:
    """Add a command's declared options. Those that choose the area to capture exclude each other."""
    options = options_of(command)
    area = parser if all(option.description for option in options) else parser.add_mutually_exclusive_group()
    for option in options:
        add = parser.add_argument if option.description else area.add_argument
        if option.parse is None:
            add(option.flag, action="store_true", help=option.help[command])
            continue
        add(
            option.flag,
            action=SingleValue if option.is_single else "store",
            nargs=None if option.bare is None else "?",
            const=option.bare,
            type=option.parse,
            choices=option.choices,
            metavar=option.metavar,
            help=option.help[command],
        )
