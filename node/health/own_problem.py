"""The faults with which a node misjudges its network. Every report states them before anything about the voters."""

from node.health.calls import ChainStatus
from node.health.check_system import DISK_FULL_BYTES
from node.health.clock_status import describe_clock, is_clock_suspect
from node.network_spec.calls import OwnProblem
from node.text.console import format_time, size


def own_problem(
    chain: ChainStatus, disk_free: int | None, *, behind_since: int | None, sync: OwnProblem | None = None
) -> OwnProblem | None:
    """Return the first cause: a full disk or a wrong clock also leaves a node behind."""
    if disk_free is not None and disk_free < DISK_FULL_BYTES:
        return {
            "cause": "disk",
            "message": f"this node's disk is full ({size(disk_free)} free), so it may fall behind: free at least 1 GB",
        }
    if is_clock_suspect(chain):
        return {"cause": "clock", "message": describe_clock(chain)}
    if sync is None and behind_since is not None:
        return {
            "cause": "behind",
            "message": f"this node is behind, and is catching up from {format_time(behind_since)}: keep it running",
        }
    return sync
