"""The calls that delete sessions: `deletion_plan` tells what would go, `delete` does it, one session after the other.

A command makes them of itself where no daemon runs. `freed` is called when replicas elsewhere are to be released.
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
    """Answers about one home."""

    def __init__(self, deletions: Deletions, freed: Callable[[], None] = lambda: None) -> None:
        self._deletions, self._freed = deletions, freed
        self.calls: Mapping[str, Call] = {
            "deletion_plan": self._plan,
            "delete": self._delete,
            "delete_unknown": self._delete_unknown,
        }

    def offer(self, control: Control) -> None:
        """Add the calls to the table."""
        for name, call in self.calls.items():
            control.add(name, call)

    async def _plan(self, request: Request) -> Mapping[str, Any]:
        """What would go of each session that is named; raises for the first that cannot be deleted."""
        named = request.args.get("sessions")
        if not isinstance(named, list) or not all(isinstance(one, str) and is_beginning(one) for one in named):
            raise UsageError("a session is named by the first digits of its id: `lucid-node sessions` lists them")
        wanted = dict.fromkeys([begun_by(one, await self._deletions.annotations.matching(one)) for one in named])
        return {"sessions": [_told(await self._deletions.plan(session)) for session in wanted]}

    async def _delete(self, request: Request) -> Mapping[str, Any]:
        """Delete one session, named by its whole id."""
        reason = request.text("reason", "")
        if len(reason) > REASON_MAX or not reason.isprintable():
            raise UsageError(f"a reason is one line of at most {REASON_MAX} characters")
        try:
            session = SessionId(bytes.fromhex(request.text("session")))
            done = await self._deletions.delete(session, Cause.OWNER, reason)
        except ValueError:
            raise UsageError("a session is named by 64 hex digits") from None
        except (NoSpaceError, OSError) as error:
            raise UnavailableError(str(error)) from error
        self._freed()
        return {"session": session.hex(), "deletion": told_deletion(done)}

    async def _delete_unknown(self, request: Request) -> Mapping[str, Any]:
        """Free the room of the sealed files that no record names, or with `look` tell of them alone.

        `confirmed` is the result of the look that the user agreed to. Nothing is deleted if that has changed since.
        """
        desk = self._deletions.desk
        _, found = await reclaim(desk)
        spared = await held_sessions(desk.store)
        for session in {one.session for one in found if one.session is not None}:
            # Closing an interrupted session, or taking in records that wait, gives its files their records.
            is_open = desk.store.peek("sessions", (session,)) and not desk.store.peek("manifests", (session,))
            if is_open or is_waiting(desk.home.journals(session)):
                spared.add(session)
        free = [one for one in found if one.session not in spared]
        if not request.args.get("look"):
            if request.args.get("confirmed", told(free)) != told(free):
                raise UnavailableError(
                    "the files without a record have changed meanwhile, so nothing was deleted: try again"
                )
            for one in free:
                desk.chunks.delete(one.file)
            await reclaim(desk)
        return {**told(free), "kept": len(found) - len(free)}


def _told(plan: DeletionPlan) -> Mapping[str, Any]:
    done = None if plan.deletion is None else told_deletion(plan.deletion)
    return {**plan._asdict(), "session": plan.session.hex(), "deletion": done}
