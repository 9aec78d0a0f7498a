"""Learns from one TRON node what became of transactions.

    walletsolidity/gettransactioninfobyid     the whole receipt, once it is final; a lite node closes it by default
    eth_getTransactionReceipt                 open on a lite node, but without the fee and the reason for a failure
    gettransactionbyid, eth_getTransactionByHash      the transaction itself, also if the node keeps no receipts

`outcomes` alone decides this, from blocks and receipts. The response to a broadcast never does: a node refuses a
transaction that has taken effect if it has expired since, or if it has taken its own signers' rights away.

A missing receipt proves nothing: with `transHistory.switch = "off"` every receipt is missing. A transaction has expired
only if the node has every block that could contain it, and its index of transactions does not list it.

Source: java-tron 4.8.0 (LiteFnQueryHttpFilter.java, TransactionRetStore.java, TransactionStore.java,
TronJsonRpcImpl.java).
"""

from collections.abc import Sequence
from contextlib import suppress
from functools import partial
from typing import Any, Final

from consensus.ids import Digest, Millis
from node.exits import UnavailableError
from node.runtime.nursery import run_concurrently
from node.tron import responses
from node.tron.nodes.chain_reader import BlocksPrunedError, ChainReader
from node.tron.nodes.connection import ApiClosedError, TronConnection
from node.tron.responses import BlockAt, Outcome, OutcomeState, Whereabouts, as_object
from node.tron.transactions import EXPIRES_MS_MAX

PENDING: Final = Outcome(OutcomeState.WAITING)
DOUBT_AFTER: Final = 5
"""Until a node has shown a receipt, one in this many missing receipts is checked against its index of transactions."""


class ReceiptReader:
    """Reads outcomes by the best means that one node offers. Every method can raise UnavailableError."""

    def __init__(self, connection: TronConnection, chain: ChainReader) -> None:
        self._connection = connection
        self._chain = chain
        self._is_closed = False
        """Whether the node has refused `gettransactioninfobyid`."""
        self._keeps_receipts: bool | None = None
        self._misses = 0
        self._final: dict[Digest, Outcome] = {}
        """The final outcomes that wait for another node's, so that they are requested only once."""

    async def outcomes(self, asked: Sequence[tuple[Digest, int]], *, locate: bool = False) -> list[Outcome]:
        """Return the outcomes of transactions, given by ID and expiry. Call `forget` once one has been used.

        An outcome that the node cannot prove is WAITING and has a reason. `locate` adds the whereabouts of those that
        are waiting, for a further request each.
        """
        outcomes = await self._final_outcomes(asked)
        if not locate:
            return outcomes
        pairs = zip(asked, outcomes, strict=True)
        return await run_concurrently(*[partial(self._locate, name, outcome) for (name, _), outcome in pairs])

    async def _final_outcomes(self, asked: Sequence[tuple[Digest, int]]) -> list[Outcome]:
        lookups = await run_concurrently(*[partial(self._lookup, name) for name, _ in asked])
        if all(lookups):
            return lookups
        solid = await self._chain.solid()  # before the searches: what has expired by now and is absent stays absent
        return [
            outcome or await self._explain_absence(name, expires_ms, solid)
            for outcome, (name, expires_ms) in zip(lookups, asked, strict=True)
        ]

    async def _locate(self, name: Digest, outcome: Outcome) -> Outcome:
        if outcome.state is not OutcomeState.WAITING:
            return outcome
        try:
            number = await self._block_number(name)
        except UnavailableError:  # JSON-RPC may be off
            body = {"value": name.hex()}
            if not await self._connection.ask("wallet/gettransactionbyid", body, as_object):
                return outcome
            receipt = await self._connection.ask("wallet/gettransactioninfobyid", body, as_object)
            number = 1 if receipt else 0
        if number is None:
            return outcome
        return outcome._replace(whereabouts=Whereabouts.BLOCK if number else Whereabouts.POOL)

    async def _block_number(self, name: Digest) -> int | None:
        return await self._connection.call("eth_getTransactionByHash", ["0x" + name.hex()], responses.block_number_in)

    def forget(self, name: Digest) -> None:
        """Drop a cached outcome."""
        self._final.pop(name, None)

    async def _lookup(self, name: Digest) -> Outcome | None:
        receipt = self._final.get(name) or await self.receipt(name)
        if receipt is not None and receipt.state is not OutcomeState.WAITING:
            self._final[name] = receipt
            self._keeps_receipts = self._keeps_receipts is not False
        return receipt

    async def receipt(self, name: Digest) -> Outcome | None:
        """Return the outcome that a transaction's receipt states, WAITING if it is not final yet, or None."""
        if not self._is_closed:
            try:
                return await self._connection.ask(
                    "walletsolidity/gettransactioninfobyid",
                    {"value": name.hex()},
                    lambda response: responses.outcome_in(response, name) if as_object(response) else None,
                )
            except ApiClosedError:
                self._is_closed = True
        try:
            return await self._receipt_by_jsonrpc(name)
        except UnavailableError as error:
            self._is_closed = False  # the operator may open either API
            raise UnavailableError(
                f"the TRON node {self._connection.name} cannot report the outcome of a transaction, because it refuses "
                f"gettransactioninfobyid (see node.openHistoryQueryWhenLiteFN in java-tron) and {error}"
            ) from error

    async def _receipt_by_jsonrpc(self, name: Digest) -> Outcome | None:
        """JSON-RPC also reports blocks that a fork can undo, so a receipt counts only if its block was solid before."""
        while True:
            solid = self._chain.solid_number
            response = await self._connection.call(
                "eth_getTransactionReceipt",
                ["0x" + name.hex()],
                lambda result: None if result is None else responses.receipt_in(result, name),
            )
            if response is None or response.block <= solid:
                return response
            if response.block > self._chain.solid_number and response.block > (await self._chain.solid()).ref.number:
                return PENDING

    async def _explain_absence(self, name: Digest, expires_ms: int, solid: BlockAt) -> Outcome:
        """Return the outcome of a transaction that has no receipt."""
        self._misses += 1
        is_overdue = solid.time > expires_ms
        is_doubted = self._keeps_receipts is False or (not self._keeps_receipts and self._misses % DOUBT_AFTER == 0)
        if not is_overdue and not is_doubted:
            return PENDING
        transaction = await self.find_transaction(name, solid)
        if transaction is PENDING:
            return PENDING
        if (transaction is not None or is_overdue) and (late := await self._lookup(name)) is not None:
            return late  # it became final after the first request
        if transaction is not None:
            self._keeps_receipts = False
            self._final[name] = transaction
            return transaction
        if not is_overdue:
            return PENDING
        try:
            await self._chain.first_since(Millis(expires_ms - EXPIRES_MS_MAX), solid)
        except BlocksPrunedError as error:
            return Outcome(OutcomeState.WAITING, reason=f"the transaction may have been executed, but {error}")
        return Outcome(OutcomeState.EXPIRED)

    async def find_transaction(self, name: Digest, solid: BlockAt) -> Outcome | None:
        """Return the result that a transaction's block records, PENDING if that is not final, or None."""
        if not self._is_closed:

            def read(response: Any) -> Outcome | None:
                return responses.transaction_in(response, name).outcome() if as_object(response) else None

            with suppress(ApiClosedError):
                return await self._connection.ask("walletsolidity/gettransactionbyid", {"value": name.hex()}, read)
        number = await self._block_number(name)
        if number is None:
            return None
        if not 0 < number <= solid.ref.number:
            return PENDING
        for transaction in await self._chain.transactions(number):
            if transaction.txid == name:
                return transaction.outcome(number)
        raise UnavailableError(
            f"the TRON node {self._connection.name} places a transaction in block {number}, which does not contain "
            "it: use another node"
        )
