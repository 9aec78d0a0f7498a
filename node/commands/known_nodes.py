"""Finds a member or a guest by the first digits of its ID."""

from collections.abc import Iterable, Iterator
from contextlib import suppress

from node.control.client import ask
from node.exits import CommandError, UsageError
from node.home.data_directory import Home
from node.home.peer_names import PeerNames
from node.network_spec.calls import MEMBERS
from node.sharing.calls import DESKS
from node.sharing.reconnecting.agreements import Agreements
from pipeline.clock import wall_ms


def find_node(home: Home, prefix: str, also_known: Iterable[str] = ()) -> str:
    """Return the whole ID for a prefix. Raises UsageError."""
    if len(prefix) == 64:
        return prefix
    matches = {node for node in (*also_known, *_known_nodes(home)) if node.startswith(prefix)}
    if not matches:
        raise UsageError(f"no known node or connected guest has the ID {prefix}: give all 64 digits")
    if len(matches) > 1:
        raise UsageError(f"{len(matches)} nodes have an ID that starts with {prefix}: give more digits")
    return matches.pop()


def _known_nodes(home: Home) -> Iterator[str]:
    """Yield the nodes that have a name or a grant and, if the daemon is running, its members and guests."""
    yield from PeerNames(home.names).all()
    for grant in Agreements(home.agreements).list_valid(wall_ms()):
        yield from (grant.agreement.host.hex(), grant.agreement.guest.hex())
    with suppress(CommandError):
        yield from (guest["node"] for desktop in ask(home.path, DESKS)["desks"] for guest in desktop.get("guests", ()))
    with suppress(CommandError):
        yield from (member["node"] for member in ask(home.path, MEMBERS)["members"])
