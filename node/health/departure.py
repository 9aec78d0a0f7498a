"""What a leaving node waits for, and the remedy. `leave`, `status` and the web UI all show this answer."""

from collections.abc import Callable, Iterator

from node.health.voter_changes import describe_handover
from node.home.peer_names import ID_DIGITS
from node.joining.leaving import is_refused
from node.network_spec.calls import DepartureProgress, DepartureWait, LeaveResult, VoteHandover
from node.overlay.replicas.excess import HandoverConditions, HandoverState
from node.text.console import format_count


def waits_of(result: LeaveResult) -> list[DepartureWait]:
    """Return the waits of a daemon's result. For a daemon of an earlier release, derive them from its numbers."""
    return result.get("waits") or departure_waits(result, result.get("vote"), HandoverConditions(), None)


def departure_waits(
    progress: DepartureProgress,
    vote: VoteHandover | None,
    conditions: HandoverConditions,
    disk_problem: str | None,
    title: Callable[[str], str] = lambda node: node[:ID_DIGITS],
) -> list[DepartureWait]:
    """Return everything that a node waits for. The list is empty only if it may be switched off, or stays."""
    if not progress["leaving"]:
        return []
    waits: list[DepartureWait] = []
    if vote is not None and vote["state"] != "free":
        waits.append({"code": "vote", "needs_action": is_refused(vote), "message": describe_handover(vote)})
    if progress["done"]:
        return waits
    if disk_problem is not None:  # it ends with the remedy for that state of the disk
        message = f"the replicas cannot be handed over or deleted, because {disk_problem}"
        return [*waits, {"code": "disk", "needs_action": True, "message": message}]
    is_moving = HandoverState.TRANSFERRING in conditions.states
    obstacles: list[DepartureWait] = [
        {"code": code, "needs_action": True, "message": message}
        for code, message in (_obstacles(progress, conditions, title) if progress["replicas"] and not is_moving else ())
    ]
    return waits + (obstacles or [_next_step(progress, is_moving=is_moving)])


def _next_step(progress: DepartureProgress, *, is_moving: bool) -> DepartureWait:
    if is_moving:
        code, message = "transferring", "other members are fetching the replicas"
    elif progress["replicas"]:
        code = "confirming"
        message = "other members must prove that they store the replicas, which takes a few epochs (hours on mainnet)"
    else:
        code, message = "deleting", "the node is ending its last transfers and deleting its replica files"
    return {"code": code, "needs_action": False, "message": message}


def _obstacles(
    progress: DepartureProgress, conditions: HandoverConditions, title: Callable[[str], str]
) -> Iterator[tuple[str, str]]:
    untaken = format_count(progress["untaken"], "replica")
    if not progress.get("has_successors", True):
        cause = "apart from their owners, no member that may store them offers disk space"
        yield "no_successor", f"no node accepts {untaken}, because {cause}: ask a member to set store.replicas_gb"
        return
    if not conditions.is_connected:
        yield "isolated", "this node is connected to no member: check it with `lucid-node doctor`, or ask them to start"
        return
    if conditions.silent_holders:
        nodes = ", ".join(title(node.hex()) for node in conditions.silent_holders)
        yield "holders_offline", f"the other copies are on members that do not answer: ask {nodes} to come online"
    if HandoverState.REBUILT in conditions.states:
        cause = "some replicas were recovered from their files, and may belong to deleted recordings"
        yield "owners_absent", f"{cause}: ask the owners that `lucid-node store owners` lists to come online"
    if progress["untaken"] and (HandoverState.NOT_ACCEPTED in conditions.states or not conditions.states):
        cause = "the members that could store them are offline, full or refuse their owners"
        yield "not_accepted", f"no node accepts {untaken}, because {cause}: ask them to come online or offer more space"
