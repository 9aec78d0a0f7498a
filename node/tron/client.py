"""The HTTP client for one third-party TRON node, with retries and strict validation of responses.

Requests go through tor's SOCKS port to an https or onion URL, or over loopback to a sandbox.

Source: tronprotocol/documentation, "HTTP API" and "JSON-RPC API".
"""

import json
import os
import socket
import struct
from collections.abc import AsyncIterator, Callable, Sequence
from contextlib import asynccontextmanager, suppress
from functools import partial
from typing import Any, Final, TypeVar

import httpx
import trio

from consensus.ids import Address, Digest, Millis
from node.exits import UnavailableError
from node.net.endpoints import Endpoint
from node.net.nursery import run_concurrently
from node.tor.socks import DialFailedError, dial
from node.tron import responses
from node.tron.addresses import PREFIX
from node.tron.responses import (
    BadTronResponseError,
    BlockAt,
    Outcome,
    OutcomeState,
    Prices,
    SimulationResult,
    TronAccount,
    TronLog,
    as_object,
    decode_message,
    part,
)
from node.tron.transactions import SignedTransaction

ANSWER_S: Final = 20.0
"""The timeout of one request. Over Tor a response takes seconds."""
PAUSES_S: Final = (0.5, 1.0, 2.0, 4.0)
"""The delays between retries."""
ANSWER_BYTES_MAX: Final = 32 << 20
LOG_BLOCKS_MAX: Final = 5000
"""The largest block range that TRON nodes accept in one event query."""
BUSY: Final = {"SERVER_BUSY", "NO_CONNECTION", "NOT_ENOUGH_EFFECTIVE_CONNECTION", "BLOCK_UNSOLIDIFIED"}
READ_BYTES: Final = 1 << 16
Found = TypeVar("Found")


class TronNode:
    """The HTTP client for one TRON node.

    Every method raises UnavailableError, with the node's name, if it gets no valid response.
    """

    def __init__(self, url: str, client: httpx.AsyncClient, obstacles: list[str]) -> None:
        self.url = url.rstrip("/")
        self._client = client
        self._obstacles = obstacles
        """`_obstacles` holds the reason if tor could not connect."""

    @property
    def name(self) -> str:
        """The URL without its scheme, for messages."""
        return self.url.partition("://")[2]

    async def _ask(self, path: str, body: Any, read: Callable[[Any], Found]) -> Found:
        """Send a request and parse the response, with retries."""
        why = ""
        for pause_s in (*PAUSES_S, None):
            self._obstacles.clear()
            try:
                with trio.fail_after(ANSWER_S):
                    return read(await self._answer(path, body))
            except trio.TooSlowError:
                why = f"no response within {ANSWER_S:g} s"
            except httpx.HTTPError as error:
                why = "".join(self._obstacles) or _reason(error)
            except BadTronResponseError as error:
                why = f"invalid response: {error}"
            if pause_s is not None:
                await trio.sleep(pause_s)
        tries = len(PAUSES_S) + 1
        raise UnavailableError(
            f"the request for {path} to the TRON node {self.name} failed {tries} times ({why}): try again later"
        )

    async def _answer(self, path: str, body: Any) -> Any:
        async with self._client.stream("POST", f"{self.url}/{path}", json=body) as response:
            if response.status_code != 200:
                raise BadTronResponseError(f"HTTP {response.status_code}")
            data = bytearray()
            async for piece in response.aiter_bytes(READ_BYTES):
                data += piece
                if len(data) > ANSWER_BYTES_MAX:
                    raise BadTronResponseError(f"the body has more than {ANSWER_BYTES_MAX} bytes")
        try:
            document = json.loads(data)
        except (ValueError, RecursionError) as error:
            raise BadTronResponseError("not JSON" if data else "nothing") from error
        if isinstance(document, dict) and isinstance(document.get("Error"), str):
            raise BadTronResponseError(decode_message(document["Error"].encode().hex()))
        return document

    # ------------------------------------------------------------------ blocks

    async def solid(self) -> BlockAt:
        """Return the newest solid (final) block."""
        return await self._ask("walletsolidity/getblock", {"detail": False}, responses.block_in)

    async def block(self, number: int) -> BlockAt:
        """Return the TRON block at the given height."""

        def read(response: Any) -> BlockAt:
            found = responses.block_in(response)
            if found.ref.number != number:
                raise BadTronResponseError(f"got block {found.ref.number} instead of {number}")
            return found

        return await self._ask("wallet/getblock", {"id_or_num": str(number), "detail": False}, read)

    async def first_since(self, time: Millis, solid: BlockAt) -> int:
        """Return the number of the first block at or after a time.

        Raises UnavailableError if the time is later than `solid`, the newest final block.
        """
        if solid.time < time:
            raise UnavailableError(
                f"TRON's blocks are final only up to Unix time {solid.time} ms, but {time} is needed: "
                "try again in a minute"
            )
        low = await self.block(0)
        high = solid
        halve = False
        if low.time >= time:
            return 0
        while high.ref.number - low.ref.number > 1:  # blocks are evenly spaced, except for missed ones
            between = high.ref.number - low.ref.number
            step = between // 2 if halve else between * (time - low.time) // max(1, high.time - low.time)
            found = await self.block(low.ref.number + min(max(step, 1), between - 1))
            halve = not halve
            low, high = (found, high) if found.time < time else (low, found)
        return high.ref.number

    # ------------------------------------------------------------------ accounts and contracts

    async def account(self, address: Address) -> TronAccount:
        """Return a TRON account's balance, resources and permissions."""
        body = {"address": _hex(address), "visible": False}
        found = await run_concurrently(
            partial(self._ask, "wallet/getaccount", body, as_object),
            partial(self._ask, "wallet/getaccountresource", body, as_object),
        )
        return responses.account_in(*found)

    async def view(self, contract: Address | None, data: bytes, caller: Address, value: int = 0) -> SimulationResult:
        """Simulate a contract call without sending a transaction, or a deployment if `contract` is None."""
        body = {"owner_address": _hex(caller), "data": data.hex(), "call_value": value, "visible": False}
        if contract is not None:
            body["contract_address"] = _hex(contract)
        return await self._ask("wallet/triggerconstantcontract", body, responses.view_in)

    async def prices(self) -> Prices:
        """Return TRON's current fee rates, such as the prices of energy and bandwidth."""
        return await self._ask("wallet/getchainparameters", {}, responses.prices_in)

    async def logs(self, contract: Address, topics: Sequence[bytes | None], first: int, last: int) -> list[TronLog]:
        """Return all of a contract's events in a range of blocks."""
        found: list[TronLog] = []
        size = LOG_BLOCKS_MAX
        while first <= last:
            end = min(last, first + size - 1)
            some = await self._logs(contract, topics, first, end)
            if some is None and size == 1:
                raise UnavailableError(
                    f"the TRON node {self.name} does not return the events of block {first}: use another node"
                )
            if some is None:
                size = max(1, size // 4)
                continue
            found += some
            first = end + 1
            size = min(LOG_BLOCKS_MAX, 4 * size)
        return found

    async def _logs(
        self, contract: Address, topics: Sequence[bytes | None], first: int, last: int
    ) -> list[TronLog] | None:
        """Return the events, or None if there are too many for one response."""
        wanted = [None if topic is None else "0x" + topic.hex() for topic in topics]
        asked = {"address": "0x" + contract.hex(), "topics": wanted, "fromBlock": hex(first), "toBlock": hex(last)}
        body = {"jsonrpc": "2.0", "id": 1, "method": "eth_getLogs", "params": [asked]}

        def read(response: Any) -> list[TronLog] | None:
            if part(response, "error"):
                return None
            logs = responses.logs_in(response.get("result"))
            if any(log.contract != contract or not first <= log.block <= last for log in logs):
                raise BadTronResponseError("it contains events that were not requested")
            return logs

        return await self._ask("jsonrpc", body, read)

    # ------------------------------------------------------------------ transactions

    async def send(self, signed: SignedTransaction) -> str | None:
        """Broadcast a transaction; return why it was rejected, or None."""

        def read(response: Any) -> str | None:
            code = str(as_object(response).get("code", ""))
            if code in BUSY:
                raise BadTronResponseError(code)
            if response.get("result") is True or code == "DUP_TRANSACTION_ERROR":
                return None
            return f"{code}: {decode_message(response.get('message'))}"

        return await self._ask("wallet/broadcasthex", {"transaction": signed.wire.hex()}, read)

    async def outcome(self, name: Digest, expires_ms: int) -> Outcome:
        """Return whether the transaction with the ID `name` is pending, has succeeded, has failed or has expired."""
        # query this first: a transaction that is absent afterwards and has expired can never appear
        solid = await self.solid()
        found = await self._ask(
            "walletsolidity/gettransactioninfobyid",
            {"value": name.hex()},
            lambda response: responses.outcome_in(response, name) if as_object(response) else None,
        )
        if found is not None:
            return found
        return Outcome(OutcomeState.EXPIRED if solid.time > expires_ms else OutcomeState.WAITING)


def _reason(error: BaseException) -> str:
    """Return an error's message, or else its cause's. A certificate error is two levels down."""
    cause = error.__cause__ or error.__context__
    return str(error) or (_reason(cause) if cause is not None else type(error).__name__)


def _hex(address: Address) -> str:
    return (PREFIX + address).hex()


@asynccontextmanager
async def open_node(url: str, socks: Endpoint | None) -> AsyncIterator[TronNode]:
    """Open a client for a URL, through tor's SOCKS port, or directly if `socks` is None."""
    options: dict[str, Any] = {"timeout": None, "trust_env": False, "follow_redirects": False}
    headers = {"accept-encoding": "identity", "user-agent": ""}
    if socks is None:
        async with httpx.AsyncClient(**options, headers=headers) as client:
            yield TronNode(url, client, [])
        return
    obstacles: list[str] = []
    async with _tor_forwarder(httpx.URL(url), socks, obstacles) as place:
        transport = httpx.AsyncHTTPTransport(uds=place)
        async with httpx.AsyncClient(transport=transport, **options, headers=headers) as client:
            yield TronNode(url, client, obstacles)


@asynccontextmanager
async def _tor_forwarder(url: httpx.URL, socks: Endpoint, obstacles: list[str]) -> AsyncIterator[str]:
    """Serve a socket, for this process only, that forwards to a host through Tor.

    This also works when tor's SOCKS port is a Unix socket.
    """
    host = url.host
    port = url.port or (443 if url.scheme == "https" else 80)
    unnamed = socket.socket(socket.AF_UNIX)
    unnamed.bind("")  # Linux assigns an abstract address
    with trio.socket.from_stdlib_socket(unnamed) as listening:
        listening.listen()

        async def lead(ours: trio.SocketStream) -> None:
            peer, _, _ = struct.unpack("3i", ours.socket.getsockopt(socket.SOL_SOCKET, socket.SO_PEERCRED, 12))
            async with ours:
                try:
                    if peer == os.getpid():
                        async with await dial(socks, host, port, f"tron {host}"[:255]) as theirs:
                            await _relay(ours, theirs)
                except DialFailedError as error:
                    obstacles[:] = [str(error)]

        async with trio.open_nursery() as nursery:
            nursery.start_soon(trio.serve_listeners, lead, [trio.SocketListener(listening)])
            yield os.fsdecode(listening.getsockname())
            nursery.cancel_scope.cancel()


async def _relay(one: trio.SocketStream, other: trio.SocketStream) -> None:
    """Copy data in both directions until either side closes."""
    async with trio.open_nursery() as nursery:

        async def onwards(source: trio.SocketStream, to: trio.SocketStream) -> None:
            with suppress(trio.BrokenResourceError, trio.ClosedResourceError):
                while data := await source.receive_some(READ_BYTES):
                    await to.send_all(data)
            nursery.cancel_scope.cancel()

        nursery.start_soon(onwards, one, other)
        nursery.start_soon(onwards, other, one)
