"""The response for a body that is sent while it is being made."""

from collections.abc import AsyncGenerator

import trio
from fastapi.responses import StreamingResponse
from starlette.types import Send


class StreamedBody(StreamingResponse):
    """A streaming response that closes its generator, also if the client leaves halfway, as a seeking player does.

    Starlette leaves that to the garbage collector, so the generator's files and connections would stay open until then.
    """

    async def stream_response(self, send: Send) -> None:
        """Send the head and the body."""
        try:
            await super().stream_response(send)
        finally:
            if isinstance(self.body_iterator, AsyncGenerator):
                with trio.CancelScope(shield=True):
                    await self.body_iterator.aclose()
