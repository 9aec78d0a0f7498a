"""What the commands that join a network share: `init`, `network join` and `network move`."""

from typing import Final

from node.home.data_directory import Home
from node.home.peer_names import ID_DIGITS
from node.joining.enrolment import FetchedNetwork
from node.network_spec.network_file import NetworkTerms
from node.text.console import Console
from node.wallet.passphrases import public_node_id

SOURCE_HELP: Final = "an invitation link, a file that contains one, or a network file"


def open_source(source: str, home: Home, console: Console) -> FetchedNetwork:
    """Read a network file, or fetch it through an invitation. Raise UsageError or UnavailableError."""
    from node.joining.fetch import find_network  # imported here because it loads the network stack

    progress = console.progress("Fetching")
    try:
        return find_network(source, home, progress.show)
    finally:
        progress.end()


def advise_admission(terms: NetworkTerms, home: Home, console: Console) -> None:
    """Print the command with which the voters admit this node, if the network's rules have one."""
    node = public_node_id(home)
    if terms.rules_2_era is None or node in terms.genesis.founders:
        return
    if home.eras.exists():  # its keys were imported or used before, so only the chain knows their role
        console.say(
            "While the node runs, `lucid-node network members` shows its role. Voters admit it, if needed, with:"
        )
    else:
        console.say("This node is not a voter yet. Start it with `lucid-node run`, then ask the voters to run:")
    console.say(f"  lucid-node network admit {'NODE' if node is None else node.hex()[:ID_DIGITS]}")
    console.say("If this computer is often off, they should add --no-vote, which gives it space but no vote.")
    if node is None:
        console.say("NODE is the node ID, which `lucid-node keys show` prints as the identity.")
