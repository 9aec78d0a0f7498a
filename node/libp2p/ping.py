"""The asking side of libp2p's ping protocol.

Source: libp2p/specs, ping/ping.md.
"""

import secrets
from contextlib import aclosing
from typing import Final

import trio

from consensus.ids import NodeId
from node.libp2p.swarm import PING
from node.net.swarm import PeerRejectedError, PeerUnreachableError, Swarm

_PING_BYTES: Final = 32
_ECHO_S: Final = 20


async def ping(swarm: Swarm, peer: NodeId) -> float:
    """Return one round trip in seconds, dialling despite any backoff. Raises the errors of `open_stream`."""
    swarm.allow_dial(peer)
    async with aclosing(await swarm.open_stream(peer, PING)) as stream:
        sent, echo = secrets.token_bytes(_PING_BYTES), b""
        began = trio.current_time()
        with trio.move_on_after(_ECHO_S) as timer:
            await stream.write(sent)
            while len(echo) < len(sent) and (part := await stream.read(len(sent) - len(echo))):
                echo += part
        if timer.cancelled_caught:
            raise PeerUnreachableError(f"the peer did not answer within {_ECHO_S} s")
        if echo != sent:
            raise PeerRejectedError("the peer did not echo the ping")
        return trio.current_time() - began
