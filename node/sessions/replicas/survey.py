"""The survey, in which an owner asks storage nodes which of its chunks they hold.

This finds every replica, however the network has changed since it was placed.

    owner          [root]
    storage node   [[deposit, signature, receipt, signature], …] for the roots after it, ascending; then [] … null

Each message is a length u32 and canonical CBOR. An empty list means that the storage node is still searching, and null
that it has finished. It lists only the deposits of the requester, who accepts only those with its own signature.

    table      key     value
    surveyed   node    empty: it has listed everything once, and its receipts have kept this store current since
"""

from collections.abc import Callable, Iterable
from contextlib import aclosing, suppress
from typing import Final

import trio

from consensus.encoding import MalformedError, Value, decode, encode
from consensus.ids import Network, NodeId
from consensus.replicas.deposits import read_receipt
from node.net.host import Host
from node.net.presence import Presence
from node.net.swarm import PeerRejectedError, PeerStream, PeerUnreachableError, Swarm
from node.net.transfer import IDLE_S, read_exactly
from node.overlay.replica_protocol.host_messages import AdoptReplicas, SignedCustody
from node.overlay.replica_protocol.replica_frames import SignedReceipt
from node.overlay.replicas.inventory import Inventory
from node.runtime.calendar_waits import Countdown
from node.store import Put, Store

PROTOCOL: Final = "/lucid/holdings/1"
SURVEYED: Final = "surveyed"
BATCH: Final = 128
"""Replicas that the storage node reads in one step."""
MESSAGE_BYTES_MAX: Final = 512 << 10
SEARCHING_S: Final = 10.0
"""The interval after which a storage node that has found nothing reports that it is still searching."""
SEARCHING_MAX: Final = 360
"""The limit on such messages in one list: an hour of searching."""
AT_ONCE: Final = 6
"""Storage nodes that are asked at a time; the swarm dials eight."""
FRESH_S: Final = 3600.0
"""The time for which a storage node that did not list a chunk is assumed not to have it."""


async def _send(stream: PeerStream, value: Value) -> None:
    data = encode(value)
    with trio.move_on_after(IDLE_S):
        return await stream.write(len(data).to_bytes(4, "big") + data)
    raise PeerUnreachableError(f"the peer has read nothing for {IDLE_S} s")


async def _receive(stream: PeerStream) -> Value:
    """Read one message; raises PeerUnreachableError, MalformedError."""
    head = await read_exactly(stream, 4)
    if (length := int.from_bytes(head, "big")) > MESSAGE_BYTES_MAX:
        raise MalformedError("the storage node's list of replicas is too long")
    data = await read_exactly(stream, length)
    if len(head) < 4 or len(data) < length:
        raise PeerUnreachableError("the storage node's list of replicas is truncated")
    return decode(data)


async def serve_holdings(inventory: Inventory, stream: PeerStream) -> None:
    """List the replicas that this node holds for the peer."""
    async with aclosing(stream):
        with suppress(PeerUnreachableError, MalformedError):
            match await _receive(stream):
                case [bytes(after)] if len(after) <= 32:
                    await _list(inventory, stream, after)
                case _:
                    pass


async def _list(inventory: Inventory, stream: PeerStream, after: bytes) -> None:
    custodies: list[SignedCustody] = []
    due = trio.current_time() + SEARCHING_S
    while True:
        listed, after = inventory.held_for(stream.peer, after, BATCH)
        custodies += listed
        if len(custodies) >= BATCH or trio.current_time() >= due or not after:
            await _send(stream, [[replica.deposit, replica.signature, *replica.receipt] for replica in custodies])
            custodies = []
            due = trio.current_time() + SEARCHING_S
        if not after:
            return await _send(stream, None)
        await trio.lowlevel.checkpoint()


class Survey:
    """The client that asks storage nodes which of this owner's replicas they store."""

    def __init__(self, network: Network, host: Host, swarm: Swarm, store: Store, presence: Presence) -> None:
        self._network = network
        self._host = host
        self._swarm = swarm
        self._store = store
        self._presence = presence
        self._positions: dict[NodeId, bytes] = {}
        """The last root of each interrupted list."""
        self._finished: dict[NodeId, Countdown] = {}
        """For how much longer each finished survey is fresh."""
        self._asking: dict[NodeId, trio.Event] = {}
        self._slots = trio.Semaphore(AT_ONCE)
        self.adopted = 0
        """Replicas that storage nodes have listed and this node did not know."""

    def has_listed_recently(self, node: NodeId) -> bool:
        """Return whether a node has just listed everything that it holds for us."""
        return node in self._finished and self._finished[node].left_s() > 0

    def is_pending(self, node: NodeId) -> bool:
        """Return whether a node can list its replicas, and has never done so for this store."""
        return self._presence.is_current(node) and self._store.peek(SURVEYED, (node,)) is None

    def _holders(self) -> list[NodeId]:
        return self._presence.holder_versions()[0]

    def pending(self) -> list[NodeId]:
        """Return the storage nodes that have never listed their replicas to this store."""
        return [node for node in self._holders() if self.is_pending(node)]

    def stale(self) -> list[NodeId]:
        """Return the storage nodes that have not listed their replicas recently."""
        return [node for node in self._holders() if not self.has_listed_recently(node)]

    async def ask(self, nodes: Iterable[NodeId], on_done: Callable[[], None] = lambda: None) -> None:
        """Record the replicas that these nodes hold. One that cannot be reached stays pending."""
        async with trio.open_nursery() as nursery:
            for node in nodes:
                nursery.start_soon(self._ask_once, node, on_done)

    async def _ask_once(self, node: NodeId, on_done: Callable[[], None]) -> None:
        """Ask a node, or wait for the task that is asking it."""
        if (other := self._asking.get(node)) is not None:
            await other.wait()
        else:
            finished = self._asking[node] = trio.Event()
            try:
                async with self._slots:
                    await self._ask(node)
            finally:
                del self._asking[node]
                finished.set()
        on_done()

    async def _ask(self, node: NodeId) -> None:
        while True:
            before = self._positions.get(node)
            try:
                await self._read_list(node)
            except PeerUnreachableError:
                if self._positions.get(node) == before:
                    return
            except (PeerRejectedError, MalformedError):
                return
            else:
                self._positions.pop(node, None)
                await self._store.commit([Put(SURVEYED, (node,), b"")])
                self._finished[node] = Countdown(FRESH_S)
                return

    async def _read_list(self, node: NodeId) -> None:
        searching = 0
        async with aclosing(await self._swarm.open_stream(node, PROTOCOL)) as stream:
            await _send(stream, [self._positions.get(node, b"")])
            while (message := await _receive(stream)) is not None:
                replicas = _replicas(message)
                roots = [read_receipt(replica.receipt.packed, self._network).root for replica in replicas]
                searching += not roots
                # Ascending roots end the list after our last deposit, whatever the storage node does.
                if searching > SEARCHING_MAX or any(
                    a >= b for a, b in zip([self._positions.get(node, b""), *roots], roots, strict=False)
                ):
                    raise MalformedError("the storage node's list of replicas is out of order or makes no progress")
                if roots:
                    adopted = await self._host.request(AdoptReplicas(node, replicas))
                    if adopted is None:
                        raise MalformedError("the storage node's list of replicas includes another owner's chunks")
                    self.adopted += adopted
                    self._positions[node] = roots[-1]


def _replicas(message: Value) -> tuple[SignedCustody, ...]:
    if not isinstance(message, list):
        raise MalformedError("the storage node's response is not a list of replicas")
    replicas = []
    for item in message:
        match item:
            case [bytes(deposit), bytes(signature), bytes(receipt), bytes(signed)] if (
                len(signature) == len(signed) == 64
            ):
                replicas.append(SignedCustody(deposit, signature, SignedReceipt(receipt, signed)))
            case _:
                raise MalformedError("the storage node's response is not a list of replicas")
    return tuple(replicas)
