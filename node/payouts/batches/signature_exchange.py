"""The exchange of payout batches between the signers' nodes, until every node has all signatures.

    distribute, attest, sign ──→ inbox ══ /lucid/payouts/1 ══→ inbox of another signer's node

1. The sender proves its account (65 bytes).
2. The receiver accepts, or gives a reason for refusing.
3. The sender sends the batch.
4. The receiver returns the batch with all the signatures it has.

A node is admitted if it proves that its account is a signer or the compliance key, or if it is listed in
`payouts.partners`. Recipients are taken from the registry, where any node can claim any account. That is harmless,
because a batch contains only what every node can compute.
"""

from collections.abc import Awaitable, Callable, Collection, Mapping, Sequence
from contextlib import suppress
from typing import Final, NamedTuple

import trio

from consensus.encoding import MalformedError
from consensus.ids import Address, Digest, Network, NodeId
from consensus.records import pack
from consensus.signing import digest
from node.control.server import ControlServer, Request
from node.ethereum.secp256k1 import SIGNATURE_BYTES, sign_digest, signer_of_digest
from node.exits import CommandError
from node.net.swarm import PeerRejectedError, PeerStream, PeerUnreachableError, Swarm
from node.payouts import calls
from node.payouts.batches.batch import BATCH_BYTES_MAX, BatchFile, read_batch
from node.payouts.batches.batch_api import read_batch_fd
from node.payouts.batches.inbox import BatchInbox, WaitingBatch
from node.payouts.calls import StoredBatch, WaitArguments
from node.runtime.log import EventLog
from node.wallet.signers import select_account

PROTOCOL: Final = "/lucid/payouts/1"
NODES_MAX: Final = 16
"""The maximum number of recipients of a batch. Nodes that registered earliest come first."""
STREAMS_A_PEER: Final = 4
"""The maximum number of concurrent streams per peer. Only one incoming batch is read at a time."""
RETRY_S: Final = 300.0
"""The retry interval for nodes that were offline."""
EXCHANGE_S: Final = 600.0
REASON_CHARS_MAX: Final = 300
YES = b"\1"
NO = b"\0"
"""The first byte of a response. NO is followed by the reason."""
NOT_ADMITTED: Final = (
    "this node only accepts batches from the nodes of payout signers and from those under payouts.partners in "
    "config.toml"
)


class BatchPassed(NamedTuple):
    """The outcome of sending a batch to one node."""

    node: NodeId
    problem: str | None
    """The reason the node did not accept the batch, or None."""


class SignatureExchange:
    """The service that exchanges payout batches and their signatures with the other signers' nodes.

    `registered` returns the network's nodes with their accounts, and `may` returns the accounts allowed to take part.
    """

    def __init__(
        self,
        me: NodeId,
        keys: Mapping[Address, bytes],
        network: Network,
        swarm: Swarm,
        inbox: BatchInbox,
        registered: Callable[[], Sequence[tuple[NodeId, Address]]],
        may: Callable[[], Awaitable[Collection[Address]]],
        partners: Collection[NodeId],
        log: EventLog,
    ) -> None:
        self._me = me
        self._keys = keys
        self._network = network
        self._swarm = swarm
        self._inbox = inbox
        self._registered = registered
        self._may = may
        self._partners = partners
        self._log = log
        self._known_signers = dict[tuple[NodeId, str], tuple[Address, ...]]()
        """The signers whose signatures both sides have, by node and batch file name."""
        self._stirred = trio.Event()
        self._room = trio.CapacityLimiter(1)
        swarm.serve_streams(PROTOCOL, self._serve_peer, STREAMS_A_PEER)

    def register(self, control: ControlServer) -> None:
        control.register(calls.PASS_BATCH, self._handle_pass)

    async def _handle_pass(self, request: Request[WaitArguments]) -> StoredBatch:
        """Store a batch and distribute it to all signers."""
        file = await trio.to_thread.run_sync(read_batch_fd, request.take_fd())
        if request.args.get("wait") is False:
            return await self.submit(file)
        kept = await self._inbox.take(file)
        passed = await self._distribute(kept, request)
        return {**_stored(kept), "nodes": [{"node": result.node.hex(), "problem": result.problem} for result in passed]}

    async def submit(self, file: BatchFile) -> StoredBatch:
        """Store a batch and distribute it in the background. Raises CheckFailedError or UnavailableError."""
        kept = await self._inbox.take(file)
        self._stirred.set()
        return _stored(kept)

    async def run(self) -> None:
        """Distribute new batches and retry offline nodes, until cancelled."""
        while True:
            self._stirred = trio.Event()
            batches = await self._inbox.batches()
            names = {batch.path.name for batch in batches}
            self._known_signers = {key: signers for key, signers in self._known_signers.items() if key[1] in names}
            for batch in batches:
                await self._distribute(batch)
            with trio.move_on_after(RETRY_S):
                await self._stirred.wait()

    # ------------------------------------------------------------------ sending

    async def _distribute(self, kept: WaitingBatch, request: Request[WaitArguments] | None = None) -> list[BatchPassed]:
        """Send a batch to every participating node that may be missing signatures, reporting progress to `request`."""
        may = await self._may()
        problems = dict[NodeId, str | None]()
        over = list[NodeId]()
        nodes = [*self._partners, *(node for node, account in self._registered() if account in may)]

        async def bring(node: NodeId) -> None:
            if self._known_signers.get((node, kept.path.name)) != _signers(kept.file):
                problems[node] = await self._exchange(node, kept)
            over.append(node)
            if request is not None:
                await request.progress({"done": len(over), "of": len(problems)})

        async with trio.open_nursery() as nursery:
            for node in list(dict.fromkeys(node for node in nodes if node != self._me))[:NODES_MAX]:
                problems[node] = None
                nursery.start_soon(bring, node)
        return [BatchPassed(*item) for item in problems.items()]

    async def _exchange(self, node: NodeId, kept: WaitingBatch) -> str | None:
        """Exchange a batch with one node. Return None, or the reason it failed."""
        with trio.move_on_after(EXCHANGE_S):
            secret = self._keys[select_account(self._keys, await self._may())]
            try:
                stream = await self._swarm.open_stream(node, PROTOCOL)
                try:
                    await stream.write(sign_digest(secret, _proof(self._network, self._me, node)))
                    if (reply := await _read(stream, 1)) == YES:
                        await stream.write(pack(kept.file))
                        await stream.close_writing()
                        reply = await _read(stream, 1)
                    rest = await _read(stream, BATCH_BYTES_MAX + 1)
                finally:
                    with trio.CancelScope(shield=True), trio.move_on_after(1):
                        await stream.aclose()
            except PeerRejectedError as error:
                return f"the node cannot take the batch, usually because it has no TRON nodes of its own: {error}"
            except PeerUnreachableError as error:
                return f"the node is unreachable and will be retried: {error}"
            if reply != YES:
                words = rest[: 4 * REASON_CHARS_MAX].decode(errors="replace")
                return "".join(filter(str.isprintable, words))[:REASON_CHARS_MAX] or "the node closed the connection"
            _, problem = await self._merge(node, rest)
            return problem
        return "the exchange timed out and will be retried"

    # ------------------------------------------------------------------ receiving

    async def _serve_peer(self, stream: PeerStream) -> None:
        """Serve a peer that sends a batch."""
        with suppress(PeerUnreachableError), trio.move_on_after(EXCHANGE_S):
            if await self._is_admitted(stream.peer, await _read(stream, SIGNATURE_BYTES)):
                await stream.write(YES)
                async with self._room:
                    kept, problem = await self._merge(stream.peer, await _read(stream, BATCH_BYTES_MAX + 1))
                    if kept is None:
                        await stream.write(NO + str(problem).encode())
                    else:
                        await stream.write(YES + pack(kept.file))
                        self._known_signers[stream.peer, kept.path.name] = _signers(kept.file)
            else:
                await stream.write(NO + NOT_ADMITTED.encode())
        await stream.aclose()

    async def _is_admitted(self, peer: NodeId, proof: bytes) -> bool:
        if peer in self._partners:
            return True
        try:
            return signer_of_digest(_proof(self._network, peer, self._me), proof) in await self._may()
        except MalformedError:
            return False

    async def _merge(self, peer: NodeId, data: bytes) -> tuple[WaitingBatch | None, str | None]:
        """Merge a peer's copy of a batch into the inbox. Return the stored batch, or the reason it was rejected."""
        try:
            theirs = await trio.to_thread.run_sync(read_batch, data)
            kept = await self._inbox.take(theirs)
        except (MalformedError, CommandError) as error:
            return None, str(error)
        self._known_signers[peer, kept.path.name] = _signers(theirs)
        if kept.is_news:
            self._log.info("payout.batch", node=peer, month=theirs.batch.month, signatures=len(kept.file.approvals))
            self._stirred.set()
        return kept, None


def _stored(kept: WaitingBatch) -> StoredBatch:
    return {"file": str(kept.path), "signers": [signer.hex() for signer in _signers(kept.file)]}


def _signers(file: BatchFile) -> tuple[Address, ...]:
    return tuple(approval.signer for approval in file.approvals)


def _proof(network: Network, passes: NodeId, takes: NodeId) -> Digest:
    """Return the digest that node `passes` signs with its account's key so that node `takes` accepts its batches."""
    return digest("payout node", network, passes + takes)


async def _read(stream: PeerStream, most: int) -> bytes:
    """Read `most` bytes, or fewer if the stream ends."""
    data = bytearray()
    while len(data) < most and (part := await stream.read(min(most - len(data), 1 << 16))):
        data += part
    return bytes(data)
