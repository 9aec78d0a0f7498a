"""The handler that starts, cancels or reports a node's permanent departure from the network."""

from collections.abc import Mapping
from typing import Any

from node.control.server import Control, Request
from node.exits import UnavailableError, UsageError
from node.sessions.replicas.quota import Offering
from node.sessions.review import SessionReview


class Leaving:
    """The handler of `leave`."""

    def __init__(self, offering: Offering, review: SessionReview) -> None:
        self._offering, self._review = offering, review

    def offer(self, control: Control) -> None:
        """Register the handler."""
        control.add("leave", self._leave)

    async def _leave(self, request: Request) -> Mapping[str, Any]:
        """Start leaving if `for_good` is true, or cancel if it is false. Always return the progress."""
        wanted = request.args.get("for_good")
        if not isinstance(wanted, bool | None):
            raise UsageError("the argument for_good must be true or false")
        if wanted is not None:
            try:
                await self._offering.leave(for_good=wanted)
            except OSError as error:
                raise UnavailableError(f"cannot record that this node is leaving: {error}") from error
        totals = await self._review.totals()
        return {
            **self._offering.departure(),
            **{name: totals[name] for name in ("chunks_owed", "replicas_owed", "owed_since")},
        }
