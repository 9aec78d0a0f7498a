"""Handlers that delete sessions: `deletion_plan` previews a deletion, and `delete` deletes one session.

Commands run them directly when no daemon is running.
"""

from collections.abc import Callable, Mapping
from typing import Any

from consensus.ids import SessionId
from node.control.server import Call, Control, Request
from node.exits import UnavailableError, UsageError
from node.sessions.deletions.deletion import DeletionPlan, Deletions
from node.sessions.id_prefix import begun_by, is_beginning
from node.sessions.open_home import reclaim
from node.sessions.orphans import told
from node.sessions.records import held_sessions
from node.sessions.spool import is_waiting
from pipeline.proofs.deletion import REASON_MAX, Cause, told_deletion
from pipeline.stores import NoSpaceError


class Deleting:
    """The handlers of the deletion calls. `freed` is called when replicas on other nodes should be released."""

    def __init__(self, deletions: Deletions, freed: Callable[[], None] = lambda: None) -> None:
        self._deletions, self._freed = deletions, freed
        self.calls: Mapping[str, Call] = {
            "deletion_plan": self._plan,
            "delete": self._delete,
            "delete_unknown": self._delete_unknown,
        }

    def offer(self, control: Control) -> None:
        """Register the handlers."""
        for name, call in self.calls.items():
            control.add(name, call)

    async def _plan(self, request: Request) -> Mapping[str, Any]:
        """Return the deletion plan of each given session. Fail at the first session that cannot be deleted."""
        named = request.args.get("sessions")
        if not isinstance(named, list) or not all(isinstance(one, str) and is_beginning(one) for one in named):
            raise UsageError("sessions must be given by ID or ID prefix: run `lucid-node sessions` to list them")
        wanted = dict.fromkeys([begun_by(one, await self._deletions.annotations.matching(one)) for one in named])
        return {"sessions": [_told(await self._deletions.plan(session)) for session in wanted]}

    async def _delete(self, request: Request) -> Mapping[str, Any]:
        """Delete one session, given by its full ID."""
        reason = request.text("reason", "")
        if len(reason) > REASON_MAX or not reason.isprintable():
            raise UsageError(f"the reason must be one line of at most {REASON_MAX} characters")
        try:
            session = SessionId(bytes.fromhex(request.text("session")))
            done = await self._deletions.delete(session, Cause.OWNER, reason)
        except ValueError:
            raise UsageError("a session ID must be 64 hex digits") from None
        except (NoSpaceError, OSError) as error:
            raise UnavailableError(str(error)) from error
        self._freed()
        return {"session": session.hex(), "deletion": told_deletion(done)}

    async def _delete_unknown(self, request: Request) -> Mapping[str, Any]:
        """Delete the sealed files that no record refers to. With `look`, only report them.

        `confirmed` is the report that the user agreed to. Nothing is deleted if the files have changed since.
        """
        desk = self._deletions.desk
        _, found = await reclaim(desk)
        spared = await held_sessions(desk.store)
        for session in {one.session for one in found if one.session is not None}:
            # These files get their records when the interrupted session is closed or its queued records are stored.
            is_open = desk.store.peek("sessions", (session,)) and not desk.store.peek("manifests", (session,))
            if is_open or is_waiting(desk.home.journals(session)):
                spared.add(session)
        free = [one for one in found if one.session not in spared]
        if not request.args.get("look"):
            if request.args.get("confirmed", told(free)) != told(free):
                raise UnavailableError(
                    "the files without a record have changed since you confirmed, so nothing was deleted: try again"
                )
            for one in free:
                desk.chunks.delete(one.file)
            await reclaim(desk)
        return {**told(free), "kept": len(found) - len(free)}


def _told(plan: DeletionPlan) -> Mapping[str, Any]:
    done = None if plan.deletion is None else told_deletion(plan.deletion)
    return {**plan._asdict(), "session": plan.session.hex(), "deletion": done}
