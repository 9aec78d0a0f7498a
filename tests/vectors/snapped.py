"""Generators for `snapshot_v4.json` (a node's restart rows in a three-founder network) and `checkpoint_v3.json` (a
checkpoint file for other nodes).
"""

from dataclasses import replace
from typing import Any

from consensus.blocks.checkpoint import checkpoint_digest
from consensus.blocks.state import at_slot, state_digest
from consensus.history.checkpoint_sync import encode_sections, sections
from consensus.history.snapshot import credits_row, rows_of
from consensus.params import DEVNET
from tests.consensus.clusters import Cluster
from tests.consensus.worlds import FULL, NETWORK
from tests.vectors.paying import ACCOUNTS, stored

FOUNDERS = 3
PARAMS = replace(DEVNET, hour_slots=4, era_hours=7, month_hours=70)


def snapshot_v4() -> dict[str, Any]:
    """Return the state at the start of the last finalised epoch, with reports, in an era for which all nodes
    re-registered.

    Stored sessions, a paid session and paid, eligible accounts are added because the simulated network has none.
    """
    cluster = Cluster(FOUNDERS, PARAMS, work=FULL)
    cluster.run(18 * PARAMS.hour_slots + 2)
    participant = cluster.up[0].participant
    state = at_slot(
        cluster.spec, participant.tree.parent(participant.tree.root), participant.final.hour * PARAMS.hour_slots
    )
    at = state.checkpoint
    voters = {ACCOUNTS[0]: True, ACCOUNTS[1]: False}
    at = replace(at, electorate=replace(at.electorate, paid=frozenset(ACCOUNTS[:3]), voters=voters))
    state = replace(state, recent=(*state.recent[:-1], at), storage=stored())
    state = replace(state, names=(*state.names[:-1], checkpoint_digest(cluster.spec, at)))
    state = replace(state, state=state_digest(cluster.spec, state))
    rows = rows_of(state)
    return {
        "origin": "Rows of version 4 as first released, made by snapped.py from a town of three founders.",
        "network": NETWORK.hex(),
        "founders": [node.hex() for node in cluster.builder.nodes],
        "window_hours": PARAMS.window_hours,
        "state": {
            "id": state.id.hex(),
            "checkpoint": state.state.hex(),
            "slot": state.slot,
            "height": state.height,
            "seed": state.seed.hex(),
            "era": state.checkpoint.registry.era,
            "weights": [[entity.hex(), weight] for entity, weight in state.checkpoint.weights.items()],
        },
        "final": [participant.final.hour, participant.final.block.hex()],
        "snapshot": rows.snapshot.hex(),
        "credits": {name.hex(): credits_row(epoch).hex() for name, epoch in rows.epochs.items()},
    }


def checkpoint_v3() -> dict[str, Any]:
    """Return the checkpoint file that the node serves in the second era: one handover, a snapshot and its credits."""
    cluster = Cluster(FOUNDERS, PARAMS, work=FULL)
    cluster.run(16 * PARAMS.hour_slots + 2)
    parts, point = sections(cluster.up[0].stored), cluster.up[0].participant.finalised.snapshots.point
    assert parts is not None
    assert point is not None
    return {
        "origin": (
            "A checkpoint file of version 3, without what an execution layer adds, as first released, "
            "made by snapped.py from a town of three founders."
        ),
        "network": NETWORK.hex(),
        "founders": [node.hex() for node in cluster.builder.nodes],
        "window_hours": PARAMS.window_hours,
        "file": b"".join(encode_sections(parts)).hex(),
        "point": [point.hour, point.block.hex()],
    }
