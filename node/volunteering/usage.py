"""How much each owner stores on this node, from its daemon or, if that is not running, from its data directory."""

from collections.abc import Mapping
from contextlib import suppress

from consensus.ids import NodeId
from node.control.client import DaemonStartingError, DaemonUnresponsiveError, NoDaemonError, ask
from node.home.data_directory import Home
from node.overlay.replicas.custody_index import HOLDINGS, read_owner_bytes
from node.overlay.replicas.excess import Excess
from node.sessions.read_home import open_for_reading
from node.store.reading import has_store
from node.volunteering.calls import OWNERS, OwnerList, OwnerRow
from node.volunteering.limits import owner_limits


def list_owners(home: Home) -> OwnerList:
    """Return the owners that store replicas here or have a limit. Raises CommandError."""
    home.check()
    if home.network.exists():
        with suppress(NoDaemonError, DaemonUnresponsiveError, DaemonStartingError):
            return ask(home.path, OWNERS)
    return owners_on_disk(home)


def owners_on_disk(home: Home) -> OwnerList:
    """Return the owners as the daemon last recorded them. Raises CommandError."""
    held = {}
    if has_store(home.store):
        with open_for_reading(home.records) as reader:
            held = read_owner_bytes(reader.scan(HOLDINGS, ("owner",)))
    config = home.config()
    limits = owner_limits(config)
    offered = 0 if home.leaving.exists() else config.replicas_gb * 10**9
    excess = Excess(sum(held.values()) - offered, held, limits).size
    return {
        "owners": owner_rows(held, limits),
        "handover": {"bytes": excess, "reasons": ["stopped"] if excess else []},
        "shared_allowance": None,
    }


def owner_rows(held: Mapping[NodeId, int], limits: Mapping[NodeId, int]) -> list[OwnerRow]:
    """Return a row for each owner, largest first, without the fields that need the chain."""
    return [
        OwnerRow(node=owner.hex(), bytes=held.get(owner, 0), limit=limits.get(owner), standing=None, lapsed=None)
        for owner in sorted({*held, *limits}, key=lambda owner: (-held.get(owner, 0), owner))
    ]
