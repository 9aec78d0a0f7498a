"""The protocol in which peers exchange checkpoint files and final blocks.

    request     CBOR of SyncRequest, then the end of the stream
    response    CBOR of a record, then the end of the stream; nothing if the peer declines

Source: docs/internals/formats.md, "Checkpoint transfer".
"""

from dataclasses import dataclass
from enum import IntEnum
from typing import Annotated, ClassVar, Final, TypeVar

import trio

from consensus.blocks.block import BLOCK_BYTES_MAX, BlockHeader
from consensus.encoding import MalformedError
from consensus.history.trusted_block import TrustedBlock
from consensus.ids import NodeId
from consensus.records import Most, Size, pack, unpack
from node.net.swarm import PeerRejectedError, PeerStream, PeerUnreachableError, Swarm

PROTOCOL: Final = "/lucid/sync/1"
PIECE_BYTES: Final = 1 << 20
PAGE_HEADERS: Final = 2_048
PAGE_BLOCKS: Final = 256
RESPONSE_BYTES: Final = 8 << 20
"""Enough for a piece's worth of blocks, and for one more with the largest receipts."""
EXCHANGE_S: Final = 120


class Wanted(IntEnum):
    """The kinds of request."""

    POSITION = 1
    OFFER = 2
    PIECE = 3
    HEADERS = 4
    BLOCKS = 5


@dataclass(frozen=True, slots=True)
class SyncRequest:
    """A request. Headers and blocks are sent from the height `start` downwards, and a piece from that offset."""

    VERSION: ClassVar = 1
    wanted: Wanted
    start: int = 0
    count: int = 0
    digest: Annotated[bytes, Most(32)] = b""


@dataclass(frozen=True, slots=True)
class CheckpointOffer:
    """The description of a peer's checkpoint file."""

    VERSION: ClassVar = 1
    epoch: int
    height: int
    size: int
    digest: Annotated[bytes, Size(32)]


@dataclass(frozen=True, slots=True)
class CheckpointPiece:
    """A part of a checkpoint file."""

    VERSION: ClassVar = 1
    data: Annotated[bytes, Most(PIECE_BYTES)]


@dataclass(frozen=True, slots=True)
class HeaderPage:
    """Headers of final blocks, newest first."""

    VERSION: ClassVar = 1
    headers: Annotated[tuple[BlockHeader, ...], Most(PAGE_HEADERS)]


@dataclass(frozen=True, slots=True)
class HistoryPage:
    """Final blocks, newest first, and the receipts of each."""

    VERSION: ClassVar = 1
    blocks: Annotated[tuple[Annotated[bytes, Most(BLOCK_BYTES_MAX)], ...], Most(PAGE_BLOCKS)]
    receipts: Annotated[tuple[Annotated[bytes, Most(RESPONSE_BYTES)], ...], Most(PAGE_BLOCKS)]


Response = TypeVar("Response", TrustedBlock, CheckpointOffer, CheckpointPiece, HeaderPage, HistoryPage)


async def ask_peer(swarm: Swarm, peer: NodeId, request: SyncRequest, kind: type[Response]) -> Response | None:
    """Return a peer's response, or None if it declines, fails or runs a release without this protocol."""
    try:
        with trio.fail_after(EXCHANGE_S):
            stream = await swarm.open_stream(peer, PROTOCOL)
            try:
                await stream.write(pack(request))
                await stream.close_writing()
                return unpack(kind, await read_to_end(stream, RESPONSE_BYTES))
            finally:
                await stream.aclose()
    except (PeerUnreachableError, PeerRejectedError, MalformedError, trio.TooSlowError):
        return None


async def read_to_end(stream: PeerStream, most: int) -> bytes:
    """Read `most` bytes, or fewer if the stream ends."""
    data = bytearray()
    while len(data) < most and (more := await stream.read(most - len(data))):
        data += more
    return bytes(data)
