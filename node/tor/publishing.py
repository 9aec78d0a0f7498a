"""Publishing an onion service: ADD_ONION, then waiting until enough HSDirs have its descriptor.

Concurrency is limited. About twenty parallel publications make tor distrust its guards ("failing an extremely large
amount of circuits"), and nothing is published for minutes. Ten at a time publish fifty services in eleven seconds.

One upload is not enough: a third of subsequent dials query another HSDir and find nothing. Four are not enough either,
because a service has two descriptors (for this time period and an adjacent one) whose uploads finish in any order. tor
announces all uploads of a descriptor before the first completes, so we wait for the result of each.
"""

from collections.abc import Mapping
from typing import Final

import trio

from consensus.errors import LucidError
from node.net.endpoints import Endpoint
from node.tor.control import COLLISION, TorClosedError, TorCommandError, TorControl
from node.tor.interface import OnionService, TorLimits
from node.tor.onion import Onion, onion_of
from node.tor.wire import TorEvent

_COLLISION_S: Final = 0.5
"""Retry delay after a collision. A closed control connection keeps its onion service for a moment."""
_COLLISIONS: Final = 20


class NotPublishedError(LucidError):
    """No HSDir accepted the descriptor in time. The message includes tor's reason."""


async def publish(control: TorControl, service: OnionService, limits: TorLimits, *, reader: str | None) -> Onion:
    """Publish an onion service and return once clients can find it. It lasts as long as the control connection.

    `reader` is our own client key, which is added to a restricted service so that we can probe it. An earlier
    publication of the same seed on this connection is removed first.

    Raises NotPublishedError, TorCommandError, or any error of the control connection.
    """
    onion = onion_of(service.seed)
    readers = (*service.readers, reader) if service.readers and reader else service.readers
    async with control.events("HS_DESC") as events:
        await _add(control, onion, service, readers)
        uploads = 0
        pending = 0
        why = "no onion service directory responded"
        with trio.move_on_after(limits.publish_s) as patience:
            async for event in events:
                match event.words[:2]:
                    case ["UPLOAD", about] if about == onion:
                        pending += 1
                    case ["UPLOADED", about] if about == onion:
                        uploads = uploads + 1
                        pending = pending - 1
                        patience.deadline = min(patience.deadline, trio.current_time() + limits.settle_s)
                    case ["FAILED", about] if about == onion:
                        why = _reason(event)
                        pending = pending - 1
                    case _:
                        continue
                if uploads >= limits.uploads and pending <= 0:
                    return onion
            raise TorClosedError(await control.wait_closed())
    if uploads:
        return onion
    raise NotPublishedError(f"{onion[:8]}….onion was not published within {limits.publish_s:g} s: {why}")


async def _add(control: TorControl, onion: Onion, service: OnionService, readers: tuple[str, ...]) -> None:
    ports: Mapping[int, Endpoint] = service.ports
    for attempt in range(_COLLISIONS):
        try:
            await control.add_onion(service.seed, ports, readers=readers, streams_max=service.streams_max)
        except TorCommandError as refusal:
            if refusal.code != COLLISION or attempt == _COLLISIONS - 1:
                raise
            if onion in (await control.info("onions/current")).split():
                await control.del_onion(onion)
            else:
                await trio.sleep(_COLLISION_S)
        else:
            return


def _reason(event: TorEvent) -> str:
    return f"an onion service directory rejected it ({event.pairs.get('REASON', 'no reason given')})"
