"""Serving local clients with one task per connection. An error in one affects neither the others nor the server.

Running out of file descriptors, or a client that disconnects before it is accepted, only delays the next accept.
"""

from collections.abc import Awaitable, Callable
from typing import Final

import trio

from node.runtime.log import EventLog, error_location

BACKLOG: Final = 64
HANG_UPS: Final = (trio.BrokenResourceError, BrokenPipeError, ConnectionResetError)
"""The errors of a stream or socket whose other end has gone."""


class ConnectionServer:
    """Handles up to `most` connections concurrently. `failures` counts unexpected errors, but no hang-ups."""

    def __init__(self, log: EventLog, most: int) -> None:
        self._log = log
        self._most = most
        self.failures = 0

    def report_failure(self, what: str, error: Exception) -> str:
        """Log and count an unexpected error, and return the message for the client."""
        self.failures += 1
        self._log.error("request.failed", what=what, error=repr(error), where=error_location(error))
        return (
            f"the request failed with an internal error ({type(error).__name__}), but the node is still running: "
            "see its log"
        )

    async def run(
        self,
        listener: trio.abc.Listener[trio.SocketStream],
        answer: Callable[[trio.SocketStream], Awaitable[None]],
        *,
        task_status: trio.TaskStatus[None] = trio.TASK_STATUS_IGNORED,
    ) -> None:
        """Serve until cancelled."""
        room = trio.CapacityLimiter(self._most)

        async def one(stream: trio.SocketStream) -> None:
            async with room:
                try:
                    try:
                        await answer(stream)
                    except* HANG_UPS:
                        pass
                except Exception as error:
                    self.report_failure("a connection", error)

        async with trio.open_nursery() as nursery:
            await nursery.start(trio.serve_listeners, one, [listener])
            task_status.started()
