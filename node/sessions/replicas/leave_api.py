"""The call by which a node leaves for good, stays after all, or tells how far it is."""

from collections.abc import Mapping
from typing import Any

from node.control.server import Control, Request
from node.exits import UnavailableError, UsageError
from node.sessions.replicas.quota import Offering
from node.sessions.review import SessionReview


class Leaving:
    """Answers about one node."""

    def __init__(self, offering: Offering, review: SessionReview) -> None:
        self._offering, self._review = offering, review

    def offer(self, control: Control) -> None:
        """Add the call to the table."""
        control.add("leave", self._leave)

    async def _leave(self, request: Request) -> Mapping[str, Any]:
        """With `for_good` as true or false begin or end it; in any case tell how it stands."""
        wanted = request.args.get("for_good")
        if not isinstance(wanted, bool | None):
            raise UsageError("the argument for_good is true or false, or not there")
        if wanted is not None:
            try:
                await self._offering.leave(for_good=wanted)
            except OSError as error:
                raise UnavailableError(f"it cannot be written down that this node leaves: {error}") from error
        totals = await self._review.totals()
        return {
            **self._offering.departure(),
            **{name: totals[name] for name in ("chunks_owed", "replicas_owed", "owed_since")},
        }
