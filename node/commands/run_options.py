"""The options of `lucid-node run`."""

from node.commands.options import CommandParser
from node.commands.run import run
from node.log import LEVELS


def define_run(parser: CommandParser) -> None:
    """Define `lucid-node run`."""
    parser.describe(
        run,
        "Starts the daemon and takes part in the network that this node has joined. "
        "Ctrl-C or SIGTERM saves its state and stops it within seconds.",
        examples=["lucid-node run", "lucid-node run --log-level debug"],
    )
    parser.add_argument(
        "--log-level", choices=LEVELS, default="info", help="the least severe level to log (default: info)"
    )
    parser.add_argument("--log-json", action="store_true", help="log one JSON object per line")
