"""Opens WebSockets with trio-websocket, corrected for a ping that arrives while the connection is closing.

The library answers such a ping, which its protocol layer refuses with an exception. A stalled circuit that is closed
just as it recovers would then end every other circuit of its session.
"""

from typing import Any

from trio_websocket import WebSocketConnection, wrap_client_stream, wrap_server_stream

__all__ = ["wrap_client_stream", "wrap_server_stream"]

_answer_ping = WebSocketConnection._handle_ping_event


async def _answer_ping_unless_closing(self: WebSocketConnection, event: Any) -> None:
    if self.closed is None:
        await _answer_ping(self, event)


WebSocketConnection._handle_ping_event = _answer_ping_unless_closing  # type: ignore[method-assign]
