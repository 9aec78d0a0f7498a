"""The handler that starts, cancels or reports a node's permanent departure from the network."""

from collections.abc import Callable

from node.control.server import ControlServer, Request
from node.exits import UnavailableError
from node.network_spec import calls
from node.sessions.replicas.quota import StorageAdvertiser
from node.sessions.replicas.review import SessionReview


class LeaveApi:
    """The handler of `leave`."""

    def __init__(
        self, offering: StorageAdvertiser, review: SessionReview, handover: Callable[[], calls.VoteHandover | None]
    ) -> None:
        self._handover = handover
        self._offering = offering
        self._review = review

    def register(self, control: ControlServer) -> None:
        control.register(calls.LEAVE, self._leave)

    async def _leave(self, request: Request[calls.LeaveArguments]) -> calls.LeaveResult:
        """Start leaving if `for_good` is true, or cancel if it is false. Always return the progress."""
        wanted = request.args.get("for_good")

        if wanted is not None:
            try:
                await self._offering.leave(for_good=wanted)
            except OSError as error:
                raise UnavailableError(f"cannot record that this node is leaving: {error}") from error
        totals = await self._review.totals()
        vote = self._handover()
        replicas = self._offering.departure()
        return {
            **replicas,
            "done": replicas["done"] and (vote is None or vote["state"] == "free"),
            "vote": vote,
            "waits": self._offering.waits(),
            "chunks_owed": totals["chunks_owed"],
            "replicas_owed": totals["replicas_owed"],
            "owed_since": totals["owed_since"],
        }
