"""The diagnosis of a node that reaches no other member, which cannot judge the rest of its network."""

from collections.abc import Collection
from typing import Final

from node.exits import CommandError
from node.health.calls import DaemonStatus
from node.home.data_directory import Home
from node.home.peer_names import ID_DIGITS
from node.net.contacts import read_contacts
from node.network_spec.membership import joined_network

ISOLATED: Final = (
    "this node reaches no other member: check that they are running and that this machine is online; if so, their "
    "addresses may have changed, so get a fresh invitation from one of them and run `lucid-node network join LINK`"
)
_CAUSES_FOLLOW: Final = "; dialling failed for "
_CAUSES_NAMED: Final = 3


def with_dial_errors(message: str, status: DaemonStatus, nodes: Collection[str] | None = None) -> str:
    """Add why some members, or all, cannot be dialled. Alerts leave the machine, so it gives no whole address."""
    causes = [
        f"{node[:ID_DIGITS]} ({reason})"
        for node, reason in status.get("dial_errors", {}).items()
        if nodes is None or node in nodes
    ]
    if not causes:
        return message
    return f"{message}{_CAUSES_FOLLOW}{', '.join(causes[:_CAUSES_NAMED])}: see `lucid-node network peers`"


def without_dial_errors(message: str) -> str:
    """Return a message without these causes, for a view that shows them beside each member."""
    return message.partition(_CAUSES_FOLLOW)[0]


def reaches_no_member(home: Home, status: DaemonStatus) -> bool:
    """Return whether a running node has no peer, although its network has other members."""
    if status["peers"]:
        return False
    if status["directory"] > 1 or read_contacts(home.contacts) or read_contacts(home.invited):
        return True
    try:
        terms = joined_network(home)
    except CommandError:  # the check of the network file reports it
        return False
    return terms is not None and any(one.node.hex() != status["node"] for one in terms.bootstrap_nodes)
