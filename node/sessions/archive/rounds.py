"""What a round of delivery and a round of collection have in common: the lock, the drop, and the stored outcome."""

from collections.abc import Callable
from contextlib import ExitStack
from dataclasses import replace
from typing import Final, NamedTuple

from consensus.encoding import MalformedError
from consensus.ids import Millis, SessionId
from node.exits import CommandError, explain_os_errors
from node.files.file_lock import file_lock
from node.home.data_directory import Home
from node.home.trial_restore import refuse_in_trial
from node.objectstore.backends import ObjectStore, bare_mount_point
from node.objectstore.versions import has_versioning
from node.sessions.archive.drop import REPORT, DropAccess, DropReport, is_separate, open_store
from node.sessions.archive.links import ArchiveLinks, Counterpart, Round, Side
from node.sessions.local import LocalSessions
from node.sessions.local_fallback import NodeCaller
from node.sessions.read_home import open_for_reading
from node.store import Key
from node.store.reading import has_store
from node.text.ordinary_text import clean_line

NEWER_RELEASE: Final = "the other node runs a newer release of Lucid: update this one"
_NAMED_PROBLEMS: Final = 3


class RoundResult(NamedTuple):
    """What a round did with one link."""

    name: str
    done: tuple[SessionId, ...] = ()
    """The recordings that were delivered, or added to the library."""
    waiting: int = 0
    """The closed recordings that are not delivered yet, or the parcels that have not arrived completely."""
    problem: str = ""
    repaired: tuple[SessionId, ...] = ()
    """The recordings whose damaged or missing chunks were replaced."""


def join_problems(problems: list[str]) -> str:
    """Return the first few distinct problems as one message."""
    distinct = [*dict.fromkeys(problems)]
    more = [f"and {len(distinct) - _NAMED_PROBLEMS} more"] if len(distinct) > _NAMED_PROBLEMS else []
    return "; ".join(distinct[:_NAMED_PROBLEMS] + more)


def stored_row(local: LocalSessions, table: str, key: Key) -> bytes | None:
    """Return a row of a store that may not exist yet. Raises CommandError."""
    if not has_store(local.records.store):
        return None
    with open_for_reading(local.records) as reader:
        return reader.get(table, key)


def run_rounds(
    caller: NodeCaller,
    side: Side,
    now: Callable[[], Millis],
    work: Callable[[Counterpart, DropAccess], RoundResult],
    only: str | None = None,
) -> list[RoundResult]:
    """Work on each link of a side, or on `only` one. A failure does not stop the others. Raises CommandError."""
    home = caller.home
    links = ArchiveLinks(home.archive)
    if not links.keys(side):
        return []
    identity = caller.unlock().identity
    results = []
    with explain_os_errors(f"{home.archive} cannot be written"), file_lock(home.archive / side), ExitStack() as stack:
        stores = dict[tuple[str, str], ObjectStore]()
        for key in (key for key in links.keys(side) if only in (None, key)):
            result, heard = RoundResult(key[:12]), None
            try:
                link = links.load(side, key)
                result = RoundResult(link.name)
                refuse_in_trial(home.backups)  # the original may still be using the drop
                if (access := (link.location, link.keys_file)) not in stores:
                    stores[access] = stack.enter_context(open_store(home, link))
                drop = DropAccess(stores[access], identity, side, bytes.fromhex(key))
                links.save_round(
                    side, key, _checked_place(home, links.last_round(side, key), stores[access], drop), now()
                )
                drop.repair()
                heard = drop.record(DropReport, REPORT)
                result = work(link, drop)
                if has_versioning(stores[access]):  # some servers show it only in the answer to a removal
                    links.note_versioning(link)
            except CommandError as error:
                result = result._replace(problem=str(error))
            except MalformedError:
                result = result._replace(problem=NEWER_RELEASE)
            links.save_round(side, key, _ended(links.last_round(side, key), result, heard, now()), now())
            results.append(result)
    return sorted(results, key=lambda result: result.name.casefold())


def _checked_place(home: Home, last: Round, store: ObjectStore, drop: DropAccess) -> Round:
    """Return what is known about a drop's place. Raises UnavailableError if its disk or share is absent."""
    is_empty, is_separate_now = not (drop.ours or drop.theirs), is_separate(home, store)
    if is_empty and last.is_separate and not is_separate_now:
        raise bare_mount_point(store, "disk or share", "mount it; if the drop has moved, name its place again")
    return replace(last, prefix=drop.prefix, is_separate=is_separate_now)


def _ended(last: Round, result: RoundResult, report: DropReport | None, now: int) -> Round:
    ended = replace(last, problem=result.problem, heard=now if result.done else min(last.heard, now))
    if report is None or (report.at, clean_line(report.problem)) == (last.their_report, last.their_problem):
        return ended
    return replace(ended, heard=now, their_report=report.at, their_problem=clean_line(report.problem))
