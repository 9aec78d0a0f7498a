"""The warning of each command that gives up a key, or the node that uses it."""

from node.health.key_stakes import KeyStake, describe_stakes, key_stakes
from node.home.data_directory import Home
from node.text.console import Console


def print_key_stakes(
    home: Home, console: Console, printed: list[KeyStake] | None = None, *, with_identity: bool = True
) -> list[KeyStake]:
    """Print and return what depends on the node's keys, unless it equals what was `printed` before."""
    progress = console.progress("Keys")
    progress.show("Checking what depends on this node's keys")
    stakes = key_stakes(home, with_identity=with_identity)
    progress.end()
    if stakes and stakes != printed:
        console.say("This depends on the node's keys:")
        for sentence in describe_stakes(stakes):
            console.say(f"  - {sentence}")
    return stakes
