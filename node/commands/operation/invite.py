"""The `network invite` command: print a link with which another node joins this node's network."""

import argparse
from typing import Final

from consensus.params import RULES_4
from node.commands.options import CommandParser, logged
from node.commands.qr import render_qr
from node.control.client import NoDaemonError, ask
from node.exits import DONE, UsageError
from node.health.calls import STATUS
from node.home.data_directory import Home
from node.home.peer_names import ID_DIGITS
from node.joining.inviting import create_invitation
from node.net.multiaddrs import format_multiaddr
from node.network_spec.membership import joined_network
from node.network_spec.storage_terms import explain_storage, storage_fields
from node.text.console import Console

_LIFETIME: Final = "It works while any of them is running, until 14 days after that node rotates its onion address."


def invite(_args: argparse.Namespace, home: Home, console: Console) -> int:
    """Print an invitation that names this node and up to two other members."""
    home.check()
    terms = joined_network(home)
    if terms is None:
        raise UsageError(
            f"{home.path} has not joined a network: create one with `lucid-node network create NAME --mode mainnet`"
        )
    try:
        status = ask(home.path, STATUS)
    except NoDaemonError:
        status = None
    own, peers = (status["addresses"], status["peers"]) if status else ([], [])
    invitation, others = create_invitation(home, terms, own, peers)
    link = invitation.text()
    console.say(f"Send this invitation to the person who should join {terms.genesis.name}. The new member runs:")
    console.say(f"  lucid-node network join {link}")
    console.draw(lambda columns: render_qr(link.upper(), columns))  # capitals make a smaller code
    if others:
        console.say(f"It names this node and {' and '.join(node[:ID_DIGITS] for node in others)}.")
        console.say(_LIFETIME)
    else:
        console.say("It names only this node, which must be running when the invitation is used.")
        console.say("It works until 14 days after this node rotates its onion address.")
    console.say("Anyone who has it can join. It does not make them a voter.")
    if terms.newest_rules < RULES_4:
        console.say(f"Under rules {terms.newest_rules}, though, a member that stays online can become one unasked.")
    for line in explain_storage(terms):
        console.say(line)
    if terms.newest_rules >= RULES_4:
        console.say("The new member needs release 0.8.0 or later.")
    elif terms.stated_storage:
        console.say("The new member needs a release later than 0.4.0.")
    if status is None:
        console.say("This node is not running: start it with `lucid-node run`.")
    console.result(
        {
            "invitation": link,
            "network": terms.network,
            "name": terms.genesis.name,
            "addresses": [format_multiaddr(address) for address in invitation.addresses],
            "members": list(others),
            "running": status is not None,
            **storage_fields(terms),
        }
    )
    return DONE


def define_invite(parser: CommandParser) -> None:
    """Define `lucid-node network invite`."""
    parser.describe(
        logged(invite),
        "Any member can invite. The link names this node and up to two other members, and the new node fetches the "
        f"network file from them over Tor. {_LIFETIME} A terminal also shows the link as a QR code.",
        examples=["lucid-node network invite"],
    )
