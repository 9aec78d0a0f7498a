"""The protocol in which a member gives the holder of an invitation the network file and other members' addresses.

    request     the first 20 bytes of the network ID
    response    CBOR of Welcome, then the end of the stream; nothing if the member belongs to another network

The requester uses a throwaway identity, and trusts only the file's signatures and the network ID in its link.
Members also ask each other, to notice a change of the storage terms.
"""

import secrets
from collections.abc import Callable
from contextlib import aclosing
from dataclasses import dataclass
from typing import Annotated, ClassVar, Final

import trio

from consensus.encoding import MalformedError
from consensus.ids import Network, NodeId
from consensus.records import Most, pack, unpack
from consensus.signing import KeyPair
from node.joining.link import NETWORK_BYTES
from node.libp2p.bulk import BulkStream
from node.libp2p.channels import DiscardingListener
from node.libp2p.connection import Connection, NoiseStream, agree_on_yamux
from node.libp2p.secure import Identity
from node.libp2p.yamux import Allowance, YamuxStream
from node.net.contacts import MemberContact
from node.net.limits import SwarmLimits
from node.net.swarm import PeerRejectedError, PeerStream, Swarm
from node.network_spec.network_file import FILE_BYTES_MAX
from node.runtime.nursery import bare_nursery
from pipeline.proofs.manifest import Signed

PROTOCOL: Final = "/lucid/welcome/1"
MEMBERS_MAX: Final = 32
"""The number of members whose addresses a response lists. The peer directory supplies the others."""
RESPONSE_BYTES_MAX: Final = FILE_BYTES_MAX
"""A response has the file without its base32 encoding, which leaves room for the addresses."""
EXCHANGE_S: Final = 45


@dataclass(frozen=True, slots=True)
class Welcome:
    """A member's response."""

    VERSION: ClassVar = 1
    file: Signed
    members: Annotated[tuple[MemberContact, ...], Most(MEMBERS_MAX)]
    """The responding member, followed by those that it was connected to most recently."""


async def serve_welcome(network: Network, welcome: Callable[[], Welcome], stream: PeerStream) -> None:
    """Answer one request."""
    with trio.move_on_after(EXCHANGE_S):
        if await _read(stream, NETWORK_BYTES) == network[:NETWORK_BYTES]:
            await stream.write(pack(welcome()))


async def request_welcome(stream: trio.abc.Stream, network: bytes) -> Welcome:
    """Request the response of the member at the other end of a new connection, without verifying its contents.

    Raises PeerUnreachableError or PeerRejectedError.
    """
    identity = Identity(KeyPair.from_seed(secrets.token_bytes(32)))
    noise = NoiseStream(stream, await identity.secure_outbound(stream, None))
    early = await agree_on_yamux(noise, dialled=True)
    connection = Connection(noise, early, SwarmLimits(), _ignore_stream, lambda _: None, Allowance(), dialled=True)
    async with bare_nursery() as nursery:
        nursery.start_soon(connection.run)
        exchange = BulkStream.outbound(connection.mux, noise.peer, PROTOCOL, linger_s=0)
        try:
            await exchange.wait_for_negotiation()
        except PeerRejectedError:
            raise PeerRejectedError("it runs a release without invitations") from None
        await exchange.write(network)
        data = await _read(exchange, RESPONSE_BYTES_MAX)
        connection.close()
    return _decode(data)


async def request_peer_file(swarm: Swarm, peer: NodeId, network: Network) -> Signed:
    """Return a peer's network file without verifying it. Raises PeerUnreachableError or PeerRejectedError."""
    async with aclosing(await swarm.open_stream(peer, PROTOCOL)) as stream:
        await stream.write(network[:NETWORK_BYTES])
        return _decode(await _read(stream, RESPONSE_BYTES_MAX)).file


def _decode(data: bytes) -> Welcome:
    if not data:
        raise PeerRejectedError("it belongs to another network")
    try:
        return unpack(Welcome, data)
    except MalformedError as error:
        raise PeerRejectedError(f"its response is invalid ({error})") from error


def _ignore_stream(_connection: Connection, stream: YamuxStream) -> None:
    """Discard a stream that the member opens because it takes us for a new peer."""
    stream.listener = DiscardingListener(stream)


async def _read(stream: PeerStream, most: int) -> bytes:
    """Read `most` bytes, or fewer if the stream ends."""
    data = b""
    while len(data) < most and (more := await stream.read(most - len(data))):
        data += more
    return data
