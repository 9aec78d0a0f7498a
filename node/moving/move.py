"""Moving a node with its recordings to another network or to standalone use: what is at stake, and the request.

The running daemon, or else this process, then switches the data directory (switching.py).
"""

import time
from collections.abc import Callable, Iterator
from contextlib import suppress
from dataclasses import dataclass, replace
from typing import Final

import trio

from node.control.client import DaemonStartingError, NoDaemonError, ask
from node.exits import CheckFailedError, CommandError, UnavailableError, UsageError, explain_os_errors
from node.files.failures import load_failures
from node.health.finality import is_waiting
from node.health.key_stakes import describe_stakes, key_stakes
from node.health.voter_changes import describe_handover
from node.home.data_directory import Home
from node.home.replica_location import load_location
from node.joining.enrolment import (
    FINISH_MOVE,
    FetchedNetwork,
    describe_joining,
    join_network,
    needs_move,
    remember_final_block,
    remember_members,
)
from node.moving.switching import finish_move, next_network
from node.net.contacts import read_contacts, with_invited, write_contacts
from node.network_spec.calls import LEAVE, RELOAD_NETWORK, LeaveResult
from node.network_spec.membership import carrier_of, former_network_file, joined_network, load
from node.network_spec.network_file import NetworkTerms, combine
from node.sessions import records
from node.sessions.calls import RESTORE, RestoreArguments
from node.sessions.deletions.queries import DELETIONS
from node.sessions.index.catalog_rows import CATALOG
from node.sessions.open_home import open_store
from node.sessions.read_home import open_for_reading
from node.sessions.recording.journal_lock import is_recording
from node.sessions.storage.own_lease import describe_absence
from node.sessions.storage.replica_disk import DISK_FAILURE
from node.sessions.storage.tiers import chunks_of
from node.store import StoreBusyError
from node.store.reading import has_store
from node.text.console import format_count
from pipeline import durable
from pipeline.stores import NoSpaceError

PATIENCE_S: Final = 120
"""How long to wait for the daemon, which continues the move afterwards."""
POLL_S: Final = 0.2


@dataclass(frozen=True, slots=True)
class MoveRequest:
    """The destination of a move, or None for standalone use, and the losses that the owner accepts."""

    network: FetchedNetwork | None
    replicas_gb: int | None = None
    force: bool = False
    """Move although members may need this node, or a recording is running."""
    leave_missing: bool = False
    """Move although some of the owner's sessions cannot be fetched."""


@dataclass(frozen=True, slots=True)
class MovePlan:
    """What a move would mean."""

    old: NetworkTerms | None
    changes: tuple[str, ...] = ()
    """Sentences for the owner. There are none if the node is at its destination or on its way there."""
    obstacles: tuple[str, ...] = ()
    """The reasons against it, which `force` overrides."""
    missing: int = 0
    """The sessions with parts that are not on this node."""


def plan_move(home: Home, request: MoveRequest) -> MovePlan:
    """Check a move without changing anything. Blocks; raises CommandError."""
    home.check()
    home.config()
    old = joined_network(home)
    new = None if request.network is None else request.network.terms
    if new is not None:
        carrier_of(home, new)
    with suppress(FileNotFoundError):
        if not _is_same(next_network(home), new):
            raise UsageError(f"{home.path} is moving to another destination: {FINISH_MOVE}")
        return MovePlan(old)
    if _is_same(old, new):
        return MovePlan(old)
    arrival = tuple(_describe_arrival(home, new, request.replicas_gb))
    if old is None:
        if has_store(home.chain):
            raise UsageError(f"{home.network} is missing: put the old network's file back, so that its proofs are kept")
        return MovePlan(old, arrival)
    departure = None
    with suppress(NoDaemonError):
        departure = ask(home.path, LEAVE)
    if stakes := describe_stakes(key_stakes(home)):
        stakes.insert(0, "The node keeps its keys, but can do the following only before it moves.")
    changes = (*_describe_departure(old, departure), *stakes, *arrival)
    return MovePlan(old, changes, tuple(_obstacles(home, departure)), _count_missing(home))


def check_obstacles(plan: MovePlan, request: MoveRequest) -> None:
    """Raise CheckFailedError if something speaks against a move that is not forced."""
    if plan.obstacles and not request.force:
        raise CheckFailedError(
            f"nothing was changed, because {'; and '.join(plan.obstacles)} (--force makes `network move` go ahead)"
        )


def move_node(
    home: Home, request: MoveRequest, *, wait: bool = True, report: Callable[[str], None] = lambda _line: None
) -> MovePlan:
    """Move the node, or finish the same move, and return the plan that was carried out. Blocks; raises CommandError.

    Without `wait`, return once a running daemon has taken over, as its own child processes must.
    """
    plan = plan_move(home, request)
    check_obstacles(plan, request)
    if plan.missing:
        report(f"Fetching {format_count(plan.missing, 'session')} from the storage nodes …")
        plan = replace(plan, missing=_fetch_missing(home, may_fail=request.leave_missing))
    if request.replicas_gb is not None:
        home.write_settings({"replicas_gb": request.replicas_gb})
    if plan.changes:
        _store_request(home, request.network)
    elif request.network is not None and not home.next_network.exists():
        remember_members(home, request.network.members)
    if request.network is not None:
        remember_final_block(home, request.network)
    _carry_out(home, wait=wait)
    return plan


def join_or_move(home: Home, network: FetchedNetwork, replicas_gb: int | None, *, wait: bool = True) -> None:
    """Join a network, by a move if `needs_move` says so. Blocks; raises CommandError."""
    if needs_move(home, network.terms):
        move_node(home, MoveRequest(network, replicas_gb, leave_missing=True), wait=wait)  # no member has any
    else:
        join_network(home, network, replicas_gb)


def _is_same(one: NetworkTerms | None, other: NetworkTerms | None) -> bool:
    return (one and one.network) == (other and other.network)


def _is_stalled(departure: LeaveResult) -> bool:
    vote = departure.get("vote")
    return vote is not None and is_waiting(vote["finality"]) and "own_problem" not in vote["finality"]


def _obstacles(home: Home, departure: LeaveResult | None) -> Iterator[str]:
    if any(map(is_recording, home.journals.directories())):
        yield "a recording is running: end it first, so that its close is anchored"
    if (problem := load_failures(home.path).get(DISK_FAILURE)) is not None:
        yield problem
    elif load_location(home).other is not None:
        yield "replicas are being moved to another directory: let the running node finish that first"
    if departure is None:
        if read_contacts(home.contacts):
            yield "only a running node knows whether members need its vote or replicas: start it with `lucid-node run`"
        return
    if "vote" not in departure.keys():  # noqa: SIM118 - the type has the field, but an earlier release does not send it
        raise UnavailableError("the running daemon is from an earlier release: restart it, and try again")
    if _is_stalled(departure):
        return
    if (vote := departure["vote"]) is not None and vote["state"] in {"resigning", "handing_over"}:
        yield "finality still counts on this node's vote: hand it over with `lucid-node leave`"
    elif vote is not None and vote["state"] != "free":
        yield describe_handover(vote)
    if departure["replicas"] and not departure["done"]:
        replicas = format_count(departure["replicas"], "replica")
        yield f"this node stores {replicas} for other members: run `lucid-node leave` first"


def _describe_departure(terms: NetworkTerms, departure: LeaveResult | None) -> Iterator[str]:
    name = terms.genesis.name
    yield f"This node leaves {name}. It keeps its recordings and their final anchors, but not its copy of the chain."
    yield "Anchors that are not final yet are lost. Coins, LUCID and standing access do not move."
    yield f"`delete` and `restore` can no longer reach your encrypted replicas in {name}."
    yield describe_absence(terms)
    if departure is None:
        return
    if _is_stalled(departure):
        yield f"Finality waits in {name}, so nothing is handed over. If its voters return, they may need this node."
    if departure["replicas"]:
        yield (
            f"The other members lose access to {format_count(departure['replicas'], 'replica')} on this disk "
            f"(last replicas of their chunks: {departure['last_copies']})."
        )


def _describe_arrival(home: Home, terms: NetworkTerms | None, replicas_gb: int | None) -> Iterator[str]:
    if terms is not None:
        yield from describe_joining(terms, home.config().replicas_gb if replicas_gb is None else replicas_gb)
        return
    yield "Without a network, only backups protect your recordings: run `lucid-node backup` afterwards."
    if home.config().timestamps != "on":
        yield "Only this machine's clock dates new recordings, unless you run `lucid-node timestamps --on`."


def _count_missing(home: Home) -> int:
    if not has_store(home.store) and not home.redo.exists():
        return 0
    chunks = chunks_of(home)
    with open_for_reading(home.records) as reader:
        missing = {key[1] for key, _ in reader.scan(CATALOG, ("unrestored",))}
        missing.update(summary.session for summary in records.newest(reader) if not all(map(chunks.has, summary.files)))
        return sum(reader.get(DELETIONS, (session,)) is None for session in missing)


def _fetch_missing(home: Home, *, may_fail: bool) -> int:
    """Have the daemon fetch the missing sessions, and return how many remain."""
    try:
        reason = ask(home.path, RESTORE, RestoreArguments(all=True))["reason"] or "their storage nodes are offline"
    except CommandError as error:
        reason = str(error)
    if (missing := _count_missing(home)) and not may_fail:
        raise UnavailableError(
            f"the node has not moved, because {format_count(missing, 'session')} could not be fetched ({reason}): "
            "try again, fetch the chunks from a backup with `lucid-node scrub`, or add --leave-missing"
        )
    return missing


def _store_request(home: Home, network: FetchedNetwork | None) -> None:
    with explain_os_errors(f"{home.next_network} cannot be written"):
        if network is None:
            with suppress(FileNotFoundError):
                home.next_is_network.unlink()
                durable.sync(home.former_networks)
        else:
            home.former_networks.mkdir(mode=0o700, exist_ok=True)
            durable.replace(home.next_is_network, b"")
            former = former_network_file(home.former_networks, network.terms.network)
            if network.members:
                former.parent.mkdir(mode=0o700, exist_ok=True)
                write_contacts(former.with_name(home.invited.name), with_invited((), network.members))
            if former.exists():  # it may be the newer revision
                network = FetchedNetwork(*combine([load(former)[0], network.signed]))
        durable.create(home.next_network, b"" if network is None else network.text.encode(), 0o644)


def _carry_out(home: Home, *, wait: bool) -> None:
    until = time.monotonic() + PATIENCE_S
    is_asked = False
    while home.next_network.exists() and (wait or not is_asked):
        if time.monotonic() > until:
            raise UnavailableError(f"the move is not finished yet: check the node's log, and {FINISH_MOVE}")
        if is_asked:
            time.sleep(POLL_S)
            continue
        try:
            ask(home.path, RELOAD_NETWORK)
            is_asked = True
        except (NoDaemonError, DaemonStartingError):
            trio.run(_finish_here, home)


async def _finish_here(home: Home) -> None:
    try:
        async with open_store(home) as store:
            await finish_move(home, store)
    except StoreBusyError:  # a daemon is starting
        await trio.sleep(POLL_S)
    except (NoSpaceError, OSError) as error:
        raise UnavailableError(f"the move was interrupted ({error}): correct that, and {FINISH_MOVE}") from error
