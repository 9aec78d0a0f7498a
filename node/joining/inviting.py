"""Creating an invitation to the network of which this node is a member."""

from node.exits import UsageError
from node.home.data_directory import Home
from node.joining.link import MEMBERS_MAX, NETWORK_BYTES, JoinLink, is_usable
from node.joining.sync.trusted_block import read_trusted_block
from node.net.contacts import read_contacts, with_invited
from node.net.multiaddrs import encode_multiaddr
from node.network_spec.membership import carrier_of
from node.network_spec.network_file import Carrier, NetworkTerms
from node.transport.setup import own_address


def create_invitation(
    home: Home, terms: NetworkTerms, addresses: list[str], peers: list[str]
) -> tuple[JoinLink, list[str]]:
    """Return an invitation, and the IDs of the other members that it names. Raises UsageError.

    `addresses` and `peers` are those of the daemon's status, and empty if it is not running.
    """
    carrier = carrier_of(home, terms)
    own = encode_multiaddr(addresses[0] if addresses else _stopped_address(home, carrier))
    others = _other_members(home, carrier, own, peers)
    final = read_trusted_block(home, terms.network)
    return JoinLink(terms.network[:NETWORK_BYTES], carrier, (own, *others.values()), final), list(others)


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
