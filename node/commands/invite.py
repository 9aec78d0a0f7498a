"""The `network invite` command: print a link with which another node joins this node's network."""

import argparse
from typing import Final

from node.commands.options import CommandParser
from node.commands.qr import render_qr
from node.config import Home
from node.console import Console
from node.control.client import NoDaemonError, ask
from node.exits import DONE, UsageError
from node.health.calls import STATUS
from node.health.finality import ID_DIGITS
from node.joining.link import MEMBERS_MAX, NETWORK_BYTES, JoinLink, is_usable
from node.net.contacts import read_contacts, with_invited
from node.net.multiaddrs import encode_multiaddr, format_multiaddr
from node.network_spec.membership import carrier_of, joined_network
from node.network_spec.network_file import Carrier
from node.transport_setup import own_address

_LIFETIME: Final = "It works while any of them is running, until 14 days after that node rotates its onion address."


def invite(_args: argparse.Namespace, home: Home, console: Console) -> int:
    """Print an invitation that names this node and up to two other members."""
    home.check()
    terms = joined_network(home)
    if terms is None:
        raise UsageError(
            f"{home.path} has not joined a network: create one with `lucid-node network create NAME --mode mainnet`"
        )
    carrier = carrier_of(home, terms)
    try:
        status = ask(home.path, STATUS)
    except NoDaemonError:
        status = None
    own = status["addresses"][0] if status and status["addresses"] else _stopped_address(home, carrier)
    others = _other_members(home, carrier, encode_multiaddr(own), status["peers"] if status else [])
    addresses = (encode_multiaddr(own), *others.values())
    link = JoinLink(terms.network[:NETWORK_BYTES], carrier, addresses).text()
    console.say(f"Send this invitation to {terms.genesis.name}. The new member runs:")
    console.say(f"  lucid-node network join {link}")
    console.draw(lambda columns: render_qr(link.upper(), columns))  # capitals make a smaller code
    if others:
        console.say(f"It names this node and {' and '.join(node[:ID_DIGITS] for node in others)}.")
        console.say(_LIFETIME)
    else:
        console.say("It names only this node, which must be running when the invitation is used.")
        console.say("It works until 14 days after this node rotates its onion address.")
    console.say("Anyone who has it can join. It does not make them a voter.")
    if status is None:
        console.say("This node is not running: start it with `lucid-node run`.")
    console.result(
        {
            "invitation": link,
            "network": terms.network,
            "name": terms.genesis.name,
            "addresses": [format_multiaddr(address) for address in addresses],
            "members": list(others),
            "running": status is not None,
        }
    )
    return DONE


def _stopped_address(home: Home, carrier: Carrier) -> str:
    """Return the address that the daemon will have. Raises UsageError if it is not known yet."""
    if carrier is Carrier.LOOPBACK and home.config().listen.endswith(":0"):
        raise UsageError("this node has no fixed loopback port: start it with `lucid-node run`, then invite again")
    return own_address(home, carrier)


def _other_members(home: Home, carrier: Carrier, own: bytes, peers: list[str]) -> dict[str, bytes]:
    """Return the addresses of connected members by node ID or, if there are none, of those last connected."""
    contacts = with_invited(read_contacts(home.contacts), read_contacts(home.invited))
    known = {
        contact.node.hex(): address
        for contact in contacts
        for address in (contact.signed or contact.invited)[:1]
        if address != own and is_usable(address, carrier)
    }
    chosen = [node for node in peers if node in known] or list(known)
    return {node: known[node] for node in chosen[: MEMBERS_MAX - 1]}


def define_invite(parser: CommandParser) -> None:
    """Define `lucid-node network invite`."""
    parser.describe(
        invite,
        "Any member can invite. The link names this node and up to two other members, and the new node fetches the "
        f"network file from them over Tor. {_LIFETIME} A terminal also shows the link as a QR code.",
        examples=["lucid-node network invite"],
    )
