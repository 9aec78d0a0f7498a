"""The daemon's reports on the owners that it stores for, and on the members that deny it space."""

from collections.abc import Callable

from consensus.ids import NodeId
from node.control.declaration import NoFields
from node.control.server import ControlServer, Request
from node.overlay.replica_protocol.host_messages import StoragePolicy
from node.overlay.replicas.replicate import Replicator
from node.volunteering.calls import OWNERS, OwnerList, ReplicaHandover, StalledRepair
from node.volunteering.owners import owner_rows


class OwnersApi:
    """The handler of `owners`. `update_policy` applies the current settings and returns the resulting policy."""

    def __init__(self, replicator: Replicator, update_policy: Callable[[], StoragePolicy]) -> None:
        self._replicator = replicator
        self._update_policy = update_policy

    def register(self, control: ControlServer) -> None:
        """Register the handler."""
        control.register(OWNERS, self._list)

    async def _list(self, _request: Request[NoFields]) -> OwnerList:
        policy = self._update_policy()
        inventory = self._replicator.inventory
        rows = owner_rows(inventory.owner_bytes(), policy.owner_limits)
        for row in rows:
            owner = NodeId(bytes.fromhex(row["node"]))
            row["standing"] = _standing(policy, owner)
            row["lapsed"] = self._replicator.leases.is_lapsed(owner)
        used, size = inventory.shared_allowance()
        return {
            "owners": rows,
            "handover": handover_status(self._replicator),
            "shared_allowance": None if policy.contributors is None else {"used": used, "size": size},
        }


def _standing(policy: StoragePolicy, owner: NodeId) -> str:
    if owner in policy.excluded:
        return "excluded"
    if owner in policy.admitted:
        return "admitted"
    return "contributing" if policy.is_established(owner) else "other"


def handover_status(replicator: Replicator) -> ReplicaHandover:
    """Return how much this node wants to hand over, and why it is still here."""
    size, states = replicator.handover()
    return {"bytes": size, "reasons": [state.value for state in states]}


def refusal_status(replicator: Replicator) -> dict[str, str]:
    """Return the reason of each storage node that denies space to this node's recordings."""
    inventory = replicator.inventory
    return {
        node.hex(): "leaving" if inventory.is_leaving(node) else answer.name.lower()  # it answers that it is full
        for node, answer in sorted(inventory.refusals().items())
    }


def stalled_repairs(replicator: Replicator) -> list[StalledRepair]:
    """Return the repairs that this node refuses or is refused for lack of allowance. A lapsed lease earns none."""
    return [
        {"owner": owner.hex(), "node": node.hex()}
        for owner, node in sorted(replicator.inventory.stalled_repairs())
        if not replicator.leases.has_run_out(owner)
    ]
