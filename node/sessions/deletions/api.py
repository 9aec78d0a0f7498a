"""Handlers that delete sessions: `deletion_plan` previews a deletion, and `delete` and `delete_sessions` make it.

Commands run them directly when no daemon is running.
"""

from collections import deque
from collections.abc import Callable, Sequence
from typing import Final

import trio

from consensus.encoding import MalformedError
from consensus.ids import SessionId
from node.control.server import ControlServer, Request
from node.exits import ErrorId, UnavailableError, UsageError
from node.sessions import calls
from node.sessions.deletions.deletion import DeletionPlan, SessionDeleter
from node.sessions.id_prefix import is_id_prefix, resolve_prefix
from node.sessions.library import reclaim
from node.sessions.recording.spool import has_spool
from node.sessions.records import held_sessions
from node.sessions.storage.orphans import orphans_json
from node.text.ordinary_text import is_ordinary_line, normalise_text
from pipeline.proofs.deletion import REASON_MAX, Cause, deletion_to_json
from pipeline.stores import NoSpaceError

BURST: Final = 10
BURST_S: Final = 60.0
"""In a longer burst of `delete` calls, the worker erases the old copies of annotations for all of them at once."""


class DeletionApi:
    """The handlers of the deletion calls. `freed` is called when replicas on other nodes should be released."""

    def __init__(self, deletions: SessionDeleter, freed: Callable[[], None] = lambda: None) -> None:
        self._deletions = deletions
        self._freed = freed
        self._recent = deque[float](maxlen=BURST)

    def register(self, control: ControlServer) -> None:
        control.register(calls.DELETION_PLAN, self._plan)
        control.register(calls.DELETE, self._delete)
        control.register(calls.DELETE_SESSIONS, self._delete_sessions)
        control.register(calls.DELETE_UNKNOWN, self._delete_unknown)
        control.register(calls.APPLY_DELETION, self._apply_deletion)

    async def _plan(self, request: Request[calls.DeletionPlanArguments]) -> calls.PlannedDeletions:
        """Return the deletion plan of each given session. Fail at the first session that cannot be deleted."""
        named = request.args["sessions"]
        if not all(is_id_prefix(prefix) for prefix in named):
            raise UsageError("sessions must be given by ID or ID prefix: run `lucid-node sessions` to list them")
        wanted = dict.fromkeys(
            [resolve_prefix(prefix, await self._deletions.annotations.find_by_prefix(prefix)) for prefix in named]
        )
        unheard = await self._deletions.unheard_devices()
        plans = [await self._deletions.plan(session) for session in wanted]
        links = self._deletions.library.links
        return {"sessions": [_format_plan(plan, links.waiting_for(plan.session)) for plan in plans], "unheard": unheard}

    async def _delete(self, request: Request[calls.DeleteArguments]) -> calls.DeleteResult:
        """Delete one session, given by its full ID."""
        is_burst = len(self._recent) == BURST and trio.current_time() - self._recent[0] < BURST_S
        self._recent.append(trio.current_time())
        args = request.args
        (done,) = await self._delete_all([args["session"]], args.get("reason", ""), old_copies=not is_burst)
        return done

    async def _delete_sessions(self, request: Request[calls.DeleteSessionsArguments]) -> calls.DeleteResults:
        args = request.args
        return {"sessions": await self._delete_all(args["sessions"], args.get("reason", ""), old_copies=True)}

    async def _delete_all(self, named: Sequence[str], reason: str, *, old_copies: bool) -> list[calls.DeleteResult]:
        reason = normalise_text(reason)
        if len(reason) > REASON_MAX or not is_ordinary_line(reason):
            raise UsageError(
                f"the reason must be one line of at most {REASON_MAX} characters",
                ErrorId.REASON_NOT_ONE_LINE,
                count=REASON_MAX,
            )
        try:
            sessions = [SessionId(bytes.fromhex(name)) for name in named]
            unheard = await self._deletions.unheard_devices()
            for session in sessions[1:]:  # a hold that was placed since the preview stops all of them
                await self._deletions.plan(session)
            done = [await self._commit(session, reason) for session in sessions]
        except ValueError:
            raise UsageError("a session ID must be 64 hex digits") from None
        except (NoSpaceError, OSError) as error:
            raise UnavailableError(str(error)) from error
        try:
            await self._deletions.finish(old_copies=old_copies)
        except (NoSpaceError, OSError) as error:
            raise UnavailableError(f"the deletion is unfinished ({error}): correct that and delete again") from error
        finally:
            self._freed()
        return [{**result, "unheard": unheard} for result in done]

    async def _commit(self, session: SessionId, reason: str) -> calls.DeleteResult:
        try:
            deletion = await self._deletions.commit(session, Cause.OWNER, reason)
        except NoSpaceError:
            await self._deletions.finish(old_copies=False)  # frees the chunks of the sessions before this one
            deletion = await self._deletions.commit(session, Cause.OWNER, reason)
        return {"session": session.hex(), "deletion": deletion_to_json(deletion)}

    async def _apply_deletion(self, request: Request[calls.ApplyDeletionArguments]) -> calls.ApplyDeletionResult:
        try:
            is_deleted = await self._deletions.apply_again(bytes.fromhex(request.args["deletion"]))
        except (ValueError, MalformedError):
            raise UsageError("the argument deletion must be a signed deletion record in hex") from None
        except (NoSpaceError, OSError) as error:
            raise UnavailableError(str(error)) from error
        self._freed()
        return {"deleted": is_deleted}

    async def _delete_unknown(self, request: Request[calls.DeleteUnknownArguments]) -> calls.DeleteUnknownResult:
        """Delete the sealed files that no record refers to. With `look`, only report them.

        `confirmed` is the report that the user agreed to. Nothing is deleted if the files have changed since.
        """
        library = self._deletions.library
        _, orphans = await reclaim(library)
        spared = await held_sessions(library.store)
        for session in {orphan.session for orphan in orphans if orphan.session is not None}:
            # These files get their records when the interrupted session is closed or its queued records are stored.
            is_open = library.store.peek("sessions", (session,)) and not library.store.peek("manifests", (session,))
            if is_open or has_spool(library.journals.of(session)):
                spared.add(session)
        free = [orphan for orphan in orphans if orphan.session not in spared]
        summary = orphans_json(free)
        if not request.args.get("look"):
            if request.args.get("confirmed", summary) != summary:
                raise UnavailableError(
                    "the files without a record have changed since you confirmed, so nothing was deleted: try again"
                )
            for orphan in free:
                library.chunks.delete(orphan.file)
            await reclaim(library)
        return {**summary, "kept": len(orphans) - len(free)}


def _format_plan(plan: DeletionPlan, undelivered: list[str]) -> calls.PlannedDeletion:
    return {
        "session": plan.session.hex(),
        "started": plan.started,
        "label": plan.label,
        "chunks": plan.chunks,
        "size": plan.size,
        "deletion": None if plan.deletion is None else deletion_to_json(plan.deletion),
        "undelivered": undelivered if plan.deletion is None else [],
    }
