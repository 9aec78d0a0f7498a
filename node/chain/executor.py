"""The daemon's client for the execution worker, a child process that is restarted if it dies.

    request ── frame ──→ worker ── response ──→ caller          worker dies ──→ a new one gets the unanswered requests

Executing a payload twice gives the same result, so a crash during an import costs only the time of that import.
"""

from collections.abc import Callable, Sequence
from pathlib import Path
from typing import Any, Final, NamedTuple, ParamSpec, TypeVar, cast

import trio

from consensus.blocks.payload import PayloadAttributes
from consensus.errors import LucidError
from consensus.ids import Address, Digest, SessionId
from node.chain.contract_calls import calldata
from node.chain.execution.genesis import ADDRESSES, ChainSpec
from node.chain.execution.index import TransactionReceipt, read_receipts
from node.chain.execution.transactions import Transaction, read
from node.chain.execution.view import ContractCallResult
from node.chain.execution.worker_protocol import Verb, Verbs, encode_terms, number_of
from node.chain.outbox_rows import CLOSE
from node.exits import UnavailableError
from node.runtime.worker_frames import VerbFault, WorkerReply
from node.runtime.worker_rpc import WorkerClient
from node.store.damage_reports import report_damage

FULL_S: Final = 5.0
"""The retry interval when the disk is full."""
OLD_S: Final = 300
"""A block of this age is one of many, so the worker may store it together with the following ones."""

_Arguments = ParamSpec("_Arguments")
_Result = TypeVar("_Result")


class PayloadRefusedError(LucidError):
    """The worker rejected a payload. The message names the rule it breaks."""


class WorkerCrashedError(UnavailableError):
    """The worker kept dying during a request, for example for lack of memory. The request may be valid."""


class ChainAccount(NamedTuple):
    """An account's nonce and balance."""

    nonce: int
    wei: int


class TransactionAt(NamedTuple):
    """A transaction's block on the canonical branch."""

    name: Digest
    number: int
    time_s: int
    ok: bool
    """Whether the transaction succeeded."""


class PayloadAt(NamedTuple):
    """The block number and timestamp of a payload on the current chain."""

    number: int
    time_s: int


class AnchoredSession(NamedTuple):
    """A session of any owner, as recorded on the chain."""

    session: SessionId
    owner: Address
    opened: PayloadAt
    seen: PayloadAt
    """The payload with its latest head, or else its opening."""
    closed: PayloadAt | None


class SessionCall(NamedTuple):
    """A successful contract call for a session."""

    kind: str
    number: int
    transaction: Transaction
    chunks: Sequence[Digest]
    """The chunks that it commits to."""


class Executor(WorkerClient):
    """Runs one execution worker at a time on the chain database in `folder`.

    If that is damaged, `run` raises DatabaseDamagedError, and the open requests get no response.
    """

    now_ms: Callable[[], int] | None = None
    """The clock by which blocks count as old. Set it only if their payloads can be replayed after a worker's crash."""

    def __init__(self, folder: Path, spec: ChainSpec) -> None:
        words = [folder, spec.chain_id, spec.began_s, spec.slot_s, spec.contracts]
        hint = f"see the log, and check the owner and the disk of {folder}"
        super().__init__("node.chain.worker", [*map(str, words)], "executes blocks", hint)
        self.spec = spec
        self._folder = folder
        self.on_full: Callable[[str], None] | None = None
        """Called when the disk is full."""

    async def ask(
        self, verb: Verb[_Arguments, _Result], *arguments: _Arguments.args, **_none: _Arguments.kwargs
    ) -> _Result:
        """Send a request and return the result, resending it if the worker dies.

        Raises PayloadRefusedError, WorkerCrashedError, KeyError, or OSError for a disk error. If `on_full` is set, disk
        errors are retried instead until the write succeeds.
        """
        was_reported = False
        while True:
            try:
                return cast("_Result", await self._request_once(str(verb), *arguments))
            except OSError as error:
                if self.on_full is None:
                    raise
                if not was_reported:
                    self.on_full(str(error))
                    was_reported = True
            await trio.sleep(FULL_S)

    def _handle_response(self, reply: WorkerReply) -> None:
        if reply.fault is VerbFault.DAMAGED:
            raise report_damage(self._folder, reply.result)
        super()._handle_response(reply)

    async def _request_once(self, verb: str, *arguments: Any) -> Any:
        fault, result = await self.put(verb, *arguments)
        match fault:
            case VerbFault.NONE:
                return result
            case VerbFault.INVALID:
                raise PayloadRefusedError(result)
            case VerbFault.CRASHED:
                raise WorkerCrashedError(result)
            case VerbFault.UNKNOWN:
                raise KeyError(result)
            case _:
                raise OSError(result)

    # ------------------------------------------------------------------ requests

    async def build(
        self, terms: PayloadAttributes, transactions: Sequence[bytes], optional: Sequence[bytes] = (), limit_ms: int = 0
    ) -> tuple[Digest, bytes]:
        """Build a payload from the valid ones among `transactions`, and then `optional` until `limit_ms` have passed.

        Raises KeyError for an unknown parent.
        """
        name, payload = await self.ask(Verbs.BUILD, encode_terms(terms), list(transactions), list(optional), limit_ms)
        return name, payload

    async def validate(self, terms: PayloadAttributes, name: Digest, payload: bytes) -> None:
        """Validate and execute a payload. Raises PayloadRefusedError, or KeyError for an unknown parent."""
        is_old = self.now_ms is not None and self.spec.time_of(terms.slot) + OLD_S < self.now_ms() // 1000
        await self.ask(Verbs.VALIDATE_OLD if is_old else Verbs.VALIDATE, encode_terms(terms), name, payload)

    async def replay(self, payload: bytes) -> None:
        """Re-execute a payload that was validated earlier."""
        await self.ask(Verbs.REPLAY, payload)

    async def knows(self, name: Digest) -> bool:
        """Return whether the worker has stored the payload with this hash."""
        return await self.ask(Verbs.KNOWN, name)

    async def follow(self, name: Digest) -> None:
        """Make the payload with this hash the head of the current chain."""
        await self.ask(Verbs.FOLLOW, name)

    async def accounts(self, name: Digest, addresses: Sequence[Address]) -> list[ChainAccount]:
        """Return the nonces and balances of accounts after the block with hash `name`, in order, in one request."""
        rows = await self.ask(Verbs.ACCOUNTS, name, list(addresses))
        return [ChainAccount(nonce, number_of(wei)) for nonce, wei in rows]

    async def account(self, name: Digest, address: Address) -> ChainAccount:
        """Return an account's nonce and balance after the block with hash `name`."""
        (account,) = await self.accounts(name, [address])
        return account

    async def simulate(self, name: Digest, to: Address, data: bytes, sender: Address) -> ContractCallResult:
        """Simulate a call on the state after a payload and return the full result."""
        return ContractCallResult(*await self.ask(Verbs.CALL, name, sender, to, data))

    async def call(self, name: Digest, to: Address, data: bytes, sender: Address = Address(bytes(20))) -> bytes | None:  # noqa: B008
        """Simulate a call on the state after a payload. Return its output, or None if it reverts."""
        made = await self.simulate(name, to, data, sender)
        return made.output if made.ok else None

    async def calls(self, name: Digest, to: Address, datas: Sequence[bytes]) -> list[bytes | None]:
        """Simulate several calls from the zero address. Return each output, or None for a call that reverts."""
        return await self.ask(Verbs.CALLS, name, to, list(datas))

    async def lucid(self, name: Digest, address: Address) -> int:
        """Return an account's LUCID balance as of a payload, in base units."""
        output = await self.call(name, ADDRESSES["LucidToken"], calldata("LucidToken", "balanceOf", address))
        return 0 if output is None else number_of(output)

    async def locations(self, transactions: Sequence[bytes]) -> list[TransactionAt | None]:
        """Return each transaction's block on the canonical branch, or None if it is not included."""
        rows = await self.ask(Verbs.LOCATIONS, list(transactions))
        return [None if row is None else TransactionAt(*row) for row in rows]

    async def oldest_block(self) -> int:
        """Return the number from which every block is stored: 0, unless pruning or a checkpoint left some out."""
        *_, first = await self.ask(Verbs.BLOCKS_BETWEEN, 0, 0)
        return first if first > 1 else 0

    async def list_anchored(self, first: int, last: int) -> list[AnchoredSession]:
        """Return the sessions opened in canonical blocks `first` to `last`."""
        return [
            AnchoredSession(
                session, owner, PayloadAt(*opened), PayloadAt(*seen), None if closed is None else PayloadAt(*closed)
            )
            for session, owner, opened, seen, closed in await self.ask(Verbs.ANCHORED, first, last)
        ]

    async def calls_for(self, session: SessionId) -> tuple[list[SessionCall], bool]:
        """Return a session's calls in the locally stored canonical blocks, and whether the session is closed."""
        first, is_closed, chunks = await self.ask(Verbs.SESSION_STATE, session) or (None, False, 0)
        pending = list[SessionCall]()
        has_end = False
        while first is not None and not (has_end and chunks == 0):
            calls, first = await self.ask(Verbs.SESSION_CALLS, session, first)
            for kind, number, sent, files in calls:
                pending.append(SessionCall(kind, number, read(sent, self.spec.chain_id), files))
                has_end = has_end or kind == CLOSE
                chunks = chunks - len(files)
            if is_closed and not pending:  # its opening is not stored here, and nothing can be proven without it
                break
        return pending, is_closed

    async def receipts(self, name: Digest) -> tuple[TransactionReceipt, ...]:
        """Return a payload's receipts."""
        return read_receipts(await self.ask(Verbs.RECEIPTS, name))
