"""An in-process chain with a JSON-RPC server. The worker's engine builds a block as soon as a transaction is
pending.
"""

from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from typing import Any, Final

import trio

from consensus.blocks.block import GENESIS_PAYLOAD
from consensus.blocks.payload import PayloadAttributes
from consensus.ids import Address, Digest
from node.chain.contract_calls import open_session
from node.chain.engine import Engine
from node.chain.execution.evm import Evm
from node.chain.execution.genesis import ChainSpec
from node.chain.execution.rows import MemoryRows
from node.chain.execution.transactions import Transaction, read, sign
from node.chain.execution.worker_protocol import encode_terms, number_of
from node.chain.jsonrpc.server import RpcServer
from node.chain.mempool import Mempool
from node.ethereum.secp256k1 import address_of
from tests.consensus.worlds import named

SPEC: Final = ChainSpec(1_337_000, 1_800_000_000, (), 5)
SECRETS: Final = [bytes([number]) * 32 for number in range(1, 5)]
ACCOUNTS: Final = [address_of(secret) for secret in SECRETS]
LEADER: Final = Address(b"\x99" * 20)


class Served:
    """The server's chain backend: an engine, and a mempool whose transactions are included immediately."""

    def __init__(self) -> None:
        self.engine = Engine(Evm(MemoryRows(), SPEC), SPEC)
        self.mempool = Mempool()
        self.head, self.slot = GENESIS_PAYLOAD, 0
        self.catching_up: tuple[int, int, int] | None = None
        self._moved = trio.Event()
        self.makes_blocks = True
        self.block(tuple(ACCOUNTS))

    def block(self, grants: tuple[Address, ...] = ()) -> None:
        """Append a block with the pending transactions."""
        self.slot += 1
        terms = PayloadAttributes(self.head, self.slot, named(self.slot), LEADER, named(self.slot), grants, None, ())
        name, payload = self.engine.verbs["build"](encode_terms(terms), self.mempool.best(7))
        self.engine.verbs["judge"](encode_terms(terms), name, payload)
        self.engine.verbs["follow"](name)
        self.head = Digest(name)
        moved, self._moved = self._moved, trio.Event()
        moved.set()
        self.mempool.settle({one: self._account(one) for one in self.mempool.watched})

    def _account(self, address: Address) -> tuple[int, int]:
        ((nonce, wei),) = self.engine.verbs["accounts"](self.head, [address])
        return nonce, number_of(wei)

    async def moved(self) -> None:
        await self._moved.wait()

    async def account_of(self, address: Address) -> tuple[int, int]:
        return self._account(address)

    async def rpc(self, method: str, params: str) -> list[Any]:
        reply: list[Any] = self.engine.verbs["rpc"](method, params, {"finalized": GENESIS_PAYLOAD, "safe": self.head})
        return reply

    async def submit(self, data: bytes) -> Transaction:
        one = read(data, SPEC.chain_id)
        self.mempool.learn(one.sender, *self._account(one.sender))
        self.mempool.add(one, data)
        if self.makes_blocks:
            self.block()
        return one


@asynccontextmanager
async def served(chain: Served, *origins: str) -> AsyncIterator[str]:
    """Run a server during the block, and yield its URL."""
    server = RpcServer(chain, 0, origins=origins)
    async with trio.open_nursery() as nursery:
        await nursery.start(server.run)
        yield f"http://{server.address}"
        nursery.cancel_scope.cancel()


def send_opening(chain: Served, number: int, nonce: int) -> str:
    """Open a session in the next block, and return the transaction hash."""
    order = open_session(bytes([number]) * 16, bytes(32), bytes(32))
    return send_raw(chain, sign(SECRETS[0], SPEC.chain_id, nonce, order.to, order.data, order.gas))


def send_raw(chain: Served, raw: bytes) -> str:
    one = read(raw, SPEC.chain_id)
    chain.mempool.learn(one.sender, *chain._account(one.sender))
    chain.mempool.add(one, raw)
    chain.block()
    return "0x" + one.hash.hex()
