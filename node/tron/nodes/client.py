"""The client for one TRON node, which is not trusted: every response is validated.

Requests go through tor's SOCKS port to an https or onion URL, or over loopback to a node on this machine.

Source: tronprotocol/documentation, "HTTP API" and "JSON-RPC API"; java-tron 4.8.0, Wallet.java.
"""

from collections.abc import AsyncIterator, Callable
from contextlib import ExitStack, asynccontextmanager, closing, suppress
from functools import partial
from pathlib import Path
from typing import Any, Final
from urllib.parse import urlsplit

from consensus.ids import Address, Digest
from node.exits import UnavailableError
from node.net.endpoints import Endpoint
from node.runtime.nursery import run_concurrently
from node.tor.http import HttpClient
from node.tron import responses
from node.tron.addresses import PREFIX
from node.tron.node_settings import is_loopback, parse_node
from node.tron.nodes.chain_reader import ChainReader
from node.tron.nodes.connection import ANSWER_S, TronConnection
from node.tron.nodes.event_reader import EventReader
from node.tron.nodes.receipts import ReceiptReader
from node.tron.responses import (
    BUSY,
    BadTronResponseError,
    OutOfTimeError,
    Prices,
    SimulationResult,
    SolidView,
    TronAccount,
    as_object,
)
from node.tron.transactions import SignedTransaction, txid

REFUSALS_MAX: Final = 20_000
"""How many refusals are remembered, which is enough for two batches."""
SLOW_TRIES: Final = 3
SILENCE_S: Final = ANSWER_S + 1
"""The sockets' timeout. It only ends the thread of a request that has timed out already."""
IDLE_S: Final = 5.0
"""How long an unused connection is kept. A circuit can die unnoticed, which would cost a request its timeout."""


class TronNode:
    """The client for the node that an entry of `tron.nodes` describes.

    Every method raises UnavailableError, with the node's name, if it gets no valid response.
    """

    def __init__(self, entry: str, client_for: Callable[[str], HttpClient], directory: Path | None = None) -> None:
        self.settings = parse_node(entry)
        self.name = self.settings.name
        self.connection = TronConnection(self.settings, client_for, directory)
        self.chain = ChainReader(self.connection)
        self.receipts = ReceiptReader(self.connection, self.chain)
        self.events = EventReader(self.connection, self.chain, self.receipts)
        self._refusals: dict[Digest, str] = {}

    async def account(self, address: Address) -> TronAccount:
        """Return a TRON account's balance, resources and permissions."""
        body = {"address": _hex(address), "visible": False}
        replies = await run_concurrently(
            partial(self.connection.ask, "wallet/getaccount", body, as_object),
            partial(self.connection.ask, "wallet/getaccountresource", body, as_object),
        )
        try:
            return responses.account_in(*replies)
        except BadTronResponseError as error:
            why = self.connection.quote(str(error))
            raise UnavailableError(
                f"the TRON node {self.name} sent an invalid account ({why}): use another node"
            ) from error

    async def view(self, contract: Address | None, data: bytes, caller: Address, value: int = 0) -> SimulationResult:
        """Simulate a contract call without sending a transaction, or a deployment if `contract` is None."""
        body = _call(contract, data, caller, value)
        return await self._simulate("wallet/triggerconstantcontract", body)

    async def _simulate(self, path: str, body: dict[str, Any]) -> SimulationResult:
        """Request a simulation. One that runs out of time is repeated, because the node has then cached its data."""
        for _ in range(SLOW_TRIES):
            with suppress(OutOfTimeError):
                return await self.connection.ask(path, body, responses.view_in)
        raise OutOfTimeError(
            f"the TRON node {self.name} cannot simulate a contract call within TRON's CPU limit (OUT_OF_TIME): "
            "try again later, or use a faster node"
        )

    async def solid_view(self, contract: Address | None, data: bytes, caller: Address) -> SolidView:
        """Simulate a contract call on the final state, and return its output with the solid blocks before and after."""
        first = await self.chain.solid()
        body = _call(contract, data, caller, 0)
        response = await self._simulate("walletsolidity/triggerconstantcontract", body)
        if response.refusal is not None:
            raise UnavailableError(
                f"a contract call failed on the TRON node {self.name} ({response.refusal}): try again later"
            )
        return SolidView(response.output, first, await self.chain.solid())

    async def prices(self) -> Prices:
        """Return TRON's current fee rates, such as the prices of energy and bandwidth."""
        return await self.connection.ask("wallet/getchainparameters", {}, responses.prices_in)

    async def send(self, signed: SignedTransaction) -> str | None:
        """Broadcast a transaction; return why it was rejected, or None.

        With `trxCacheEnable`, java-tron remembers an ID for an hour before it validates the transaction, and then
        calls even a refused one a duplicate. Only "Dup transaction." means that it really has the transaction.
        """
        name = txid(signed.raw)

        def read(response: Any) -> str | None:
            if (refusal := responses.broadcast_in(response)) is None or refusal[1] == "Dup transaction.":
                return None
            code, message = refusal
            if code in BUSY or not code:
                raise BadTronResponseError(f"{code} {message}".strip() or "it has neither a result nor a code")
            if code == "DUP_TRANSACTION_ERROR":
                return self._refusals.get(name)
            return self.connection.quote(f"{code}: {message}")

        why = await self.connection.ask("wallet/broadcasthex", {"transaction": signed.wire.hex()}, read, is_urgent=True)
        self._refusals.pop(name, None)
        if why is not None:
            self._refusals[name] = why
            if len(self._refusals) > REFUSALS_MAX:
                del self._refusals[next(iter(self._refusals))]
        return why


def _call(contract: Address | None, data: bytes, caller: Address, value: int) -> dict[str, object]:
    body: dict[str, object] = {"owner_address": _hex(caller), "data": data.hex(), "call_value": value, "visible": False}
    return body if contract is None else body | {"contract_address": _hex(contract)}


def _hex(address: Address) -> str:
    return (PREFIX + address).hex()


@asynccontextmanager
async def open_node(entry: str, socks: Endpoint | None, directory: Path | None = None) -> AsyncIterator[TronNode]:
    """Open a client for an entry of `tron.nodes`. Every URL that is not on loopback goes through tor's SOCKS port."""
    settings = parse_node(entry)
    if settings.needs_tor and socks is None:
        raise ValueError("a TRON node on another machine needs tor")
    clients = dict[str, HttpClient]()
    with ExitStack() as stack:
        for url in set(settings.urls):
            isolation = f"tron {urlsplit(url).hostname}"[:255]
            client = HttpClient(None if is_loopback(url) else socks, isolation, SILENCE_S, IDLE_S)
            clients[url] = stack.enter_context(closing(client))
        yield TronNode(entry, clients.__getitem__, directory)
