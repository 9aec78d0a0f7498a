"""The request handlers of the execution worker. They turn consensus inputs into block attributes and run the EVM.

    build(terms, transactions) → hash, payload       judge(terms, hash, payload) → validated block       replay(payload)
    follow(hash) → new head                          account, call, receipts … → state at a hash

A payload starts with a marker byte, which is IDLE if nothing was pending, followed by its session events, if any
(consensus/replicas/session_events).

Source: docs/internals/architecture.md.

A node that has lost its records can search the chain for a session's calls. The contracts record when a session was
opened, whether it is closed and how many chunks are committed, so the search runs from the opening to the last call.
"""

import json
import time
from collections.abc import Iterator, Mapping, Sequence
from importlib.metadata import version
from typing import Any, Final

import rlp

from consensus.blocks.block import GENESIS_PAYLOAD, PAYLOAD_BYTES_MAX
from consensus.blocks.payload import GRANT_GWEI, PayloadAttributes
from consensus.encoding import MalformedError
from consensus.ids import Address, Digest, SessionId
from consensus.params import RULES_1
from consensus.replicas.session_events import (
    BUSY,
    IDLE,
    ChunkNamed,
    ChunksNamed,
    ParameterSet,
    PayloadEvent,
    ReplicasHeld,
    ReplicaShown,
    SessionEnded,
    SessionEvent,
    encode_payload,
    roots_digest,
    split,
)
from consensus.rewards.facts import NOBODY
from node.chain.contract_calls import (
    HeadAnchoredLog,
    Order,
    SessionClosedLog,
    SessionOpenedLog,
    calldata,
    decode_anchor_event,
    mint,
    topic,
)
from node.chain.execution import index
from node.chain.execution.evm import Attributes, Evm, Executed, Grant, InvalidPayloadError
from node.chain.execution.genesis import ADDRESSES, ChainSpec
from node.chain.execution.index import EmittedLog
from node.chain.execution.rlp_limits import decode_rlp
from node.chain.execution.worker_protocol import (
    AnchoredRow,
    CallRow,
    PlainTerms,
    RpcReply,
    Verbs,
    decode_terms,
    encode_uint256,
    number_of,
)
from node.chain.jsonrpc.methods import EthereumMethods
from node.chain.jsonrpc.views import RpcError
from node.chain.outbox_rows import CLOSE, COMMIT, HEAD, OPEN
from node.chain.voting import token_holders

_TO: Final = {0: 3, 1: 4, 2: 5}
"""The index of the recipient field for each transaction type."""
_TRANSACTIONS: Final = 1
"""The index of the transaction list in a block's RLP."""
PAGE_BLOCKS: Final = 2_000
"""The number of blocks scanned per request, so that new blocks are delayed only briefly."""


def session_state(evm: Evm, session: bytes) -> tuple[int, bool, int] | None:
    """Return the first block to search, whether the session is closed, and its chunk count; None if never opened."""
    view = evm.at(evm.head)
    output = view.call(NOBODY, ADDRESSES["LucidAnchors"], calldata("LucidAnchors", "sessionOf", session))
    if not output.ok:
        return None
    chunks = view.call(NOBODY, ADDRESSES["LucidChunkStore"], calldata("LucidChunkStore", "committed", session))
    opened_s = number_of(output.output[32:64])
    return token_holders.blocks_between(evm, opened_s, opened_s)[0], any(output.output[64:]), number_of(chunks.output)


def session_calls(evm: Evm, session: bytes, first: int) -> tuple[list[CallRow], int | None]:
    """Return the session's calls in the next canonical block that has any, and the number to resume at, or None."""
    for number in range(first, first + PAGE_BLOCKS):
        name = evm.canonical_hash(number)
        if name is None:
            return [], None
        if calls := [*_calls_in(evm, name, session)]:
            return calls, number + 1
    return [], first + PAGE_BLOCKS


def _calls_in(evm: Evm, name: Digest, session: bytes) -> Iterator[CallRow]:
    """Yield each call's kind, number, transaction and committed chunks."""
    row = evm.node(index.receipts_key(name)) or b""
    if session not in row:
        return
    for receipt, sent in zip(index.read_receipts(row), decode_rlp(evm.payload(name) or b"")[1], strict=True):
        logs = [log for log in receipt.logs if log.topics[1:2] == (session,)]
        if not logs:
            continue
        transaction = sent if isinstance(sent, bytes) else rlp.encode(sent)
        match decode_anchor_event(logs[0]):
            case SessionOpenedLog():
                yield OPEN, 0, transaction, []
            case HeadAnchoredLog(_, number):
                yield HEAD, number, transaction, []
            case SessionClosedLog():
                yield CLOSE, 0, transaction, []
            case _ if logs[0].topics[0] == topic("LucidChunkStore", "ChunkCommitted"):
                yield COMMIT, number_of(logs[0].data[:32]), transaction, [Digest(log.topics[2]) for log in logs]
            case _:
                pass


def events_of(executed: Executed, rules: int) -> tuple[PayloadEvent, ...]:
    """Return a payload's events under a version of the rules, merging consecutive chunk commitments into one event.

        logs of LucidAnchors.close and LucidChunkStore.commit, hold and probe, in order ──→ SessionEvent
        logs of ParamRegistry.set, under rules 2 ──→ ParameterSet

    Close and commit logs do not name the owner. It is the transaction's sender, because only the owner may make these
    calls and no contract makes them on another's behalf.
    """
    events: list[PayloadEvent] = []
    for receipt, sender in zip(executed.receipts, executed.senders, strict=True):
        for event in _events_in(receipt.logs, sender, rules):
            match events[-1:], event:
                case [ChunksNamed(chunks=chunks) as before], ChunksNamed(chunks=more) if (
                    event.session == before.session and event.first == before.first + len(chunks)
                ):
                    events[-1] = before._replace(chunks=(*chunks, *more))
                case _:
                    events.append(event)
    return tuple(events)


def _events_in(logs: tuple[EmittedLog, ...], sender: Address, rules: int) -> Iterator[PayloadEvent]:
    for log in logs:
        if log.address == ADDRESSES["LucidChunkStore"]:
            event = _decode_store_log(log, sender)
            if event is not None:
                yield event
        elif log.address == ADDRESSES["ParamRegistry"]:
            if rules != RULES_1:  # its only log is ParamSet(key, before, value), for one of its own keys
                yield ParameterSet(log.topics[1].rstrip(b"\0").decode(), int.from_bytes(log.data[32:], "big"))
        elif isinstance(closed := decode_anchor_event(log), SessionClosedLog):
            yield SessionEnded(closed.session, sender)


def _decode_store_log(log: EmittedLog, sender: Address) -> SessionEvent | None:
    """Convert a LucidChunkStore log to an event. A failed challenge gives None."""
    name, session, *topics = log.topics
    words = [log.data[at : at + 32] for at in range(0, len(log.data), 32)]
    numbers = [int.from_bytes(word, "big") for word in words]
    if name == topic("LucidChunkStore", "ChunkCommitted"):
        named = ChunkNamed(Digest(topics[0]), numbers[1], roots_digest(words[2:]))
        return ChunksNamed(SessionId(session), sender, numbers[0], (named,))
    accounts = [Address(topic[12:]) for topic in topics]
    if name == topic("LucidChunkStore", "ChunksHeld"):
        return ReplicasHeld(SessionId(session), accounts[0], *numbers)
    if name == topic("LucidChunkStore", "ChunkProbed") and numbers[2]:
        return ReplicaShown(SessionId(session), numbers[0], numbers[1], *accounts)
    return None


def attributes_of(terms: PayloadAttributes, spec: ChainSpec) -> Attributes:
    """Convert a payload's consensus requirements (`terms`) to Ethereum block fields, using chain parameters `spec`."""
    return Attributes(
        spec.time_of(terms.slot),
        terms.seed,
        terms.recipient,
        terms.root,
        tuple(Grant(grant, GRANT_GWEI) for grant in terms.grants),
    )


def _while_time_remains(transactions: Sequence[bytes], required: int, limit_ms: int) -> Iterator[bytes]:
    """Yield the first `required` transactions, and the others until the caller has spent `limit_ms` on them all."""
    deadline = time.monotonic() + limit_ms / 1000
    for number, transaction in enumerate(transactions):
        if number >= required and time.monotonic() >= deadline:
            return
        yield transaction


def calls_of(block: bytes) -> list[tuple[bytes, bytes]]:
    """Return the recipient and calldata of each transaction in an RLP block. Raises InvalidPayloadError."""
    calls = []
    try:
        for transaction in decode_rlp(block)[_TRANSACTIONS]:
            kind = transaction[0] if isinstance(transaction, bytes) else 0
            fields = decode_rlp(transaction[1:]) if kind else transaction
            to, _, data = fields[_TO[kind] : _TO[kind] + 3]
            calls.append((to, data))
    except (MalformedError, IndexError, TypeError, KeyError, ValueError) as error:
        raise InvalidPayloadError(f"the payload is not a valid block: {type(error).__name__}") from error
    return calls


def _split(payload: bytes) -> tuple[tuple[PayloadEvent, ...], bytes]:
    """Split a payload into its session events and its block. Raises InvalidPayloadError."""
    try:
        return split(payload)
    except MalformedError as error:
        raise InvalidPayloadError(str(error)) from error


def _starts_with_call(calls: Sequence[tuple[bytes, bytes]], wanted: Order | None) -> bool:
    """Return whether a block's first transaction is the contract call `wanted`."""
    return wanted is not None and calls[:1] == [(wanted.to, wanted.data)]


class Engine:
    """The execution worker's request handlers (`verbs`), which operate on one chain database."""

    def __init__(self, evm: Evm, spec: ChainSpec) -> None:
        self._evm = evm
        self._spec = spec
        self._ethereum = EthereumMethods(evm, spec.chain_id, f"lucid-node/{version('lucid-node')}")
        self.verbs = {
            **Verbs.BUILD.handled_by(self._build),
            **Verbs.VALIDATE.handled_by(self.validate),
            **Verbs.REPLAY.handled_by(self._replay),
            **Verbs.KNOWN.handled_by(lambda name: self._name(name) in evm),
            **Verbs.FOLLOW.handled_by(self._follow),
            **Verbs.ACCOUNTS.handled_by(self._accounts),
            **Verbs.CALL.handled_by(self._call),
            **Verbs.CALLS.handled_by(self._calls),
            **Verbs.LOCATIONS.handled_by(lambda transactions: [*map(self._locate, transactions)]),
            **Verbs.RECEIPTS.handled_by(lambda name: index.receipts_row(evm.receipts(self._name(name)))),
            **Verbs.RPC.handled_by(self._rpc),
            **Verbs.ANCHORED.handled_by(self._list_anchored),
            **Verbs.SESSION_STATE.handled_by(lambda session: session_state(evm, session)),
            **Verbs.SESSION_CALLS.handled_by(lambda session, first: session_calls(evm, session, first)),
            **Verbs.BLOCKS_BETWEEN.handled_by(
                lambda begins_s, ends_s: tuple(token_holders.blocks_between(evm, begins_s, ends_s))
            ),
            **Verbs.ACCOUNTS_IN.handled_by(lambda first, last: token_holders.accounts_in(evm, first, last)),
            **Verbs.APPROVALS_IN.handled_by(
                lambda first, last, spender: token_holders.approvals_in(evm, first, last, spender)
            ),
            **Verbs.BALANCES.handled_by(
                lambda name, block, accounts: token_holders.balances(evm, self._name(name), block, accounts)
            ),
            **Verbs.ALLOWANCES.handled_by(lambda name, pairs: token_holders.allowances(evm, self._name(name), pairs)),
        }

    def needs_kept_state(self, verb: str, arguments: Sequence[Any]) -> bool:
        """Return whether a request reads account state that pruning keeps, so that its absence is damage."""
        always = (Verbs.BUILD, Verbs.VALIDATE, Verbs.VALIDATE_OLD, Verbs.REPLAY, Verbs.SESSION_STATE)
        return verb in always or self._evm.head in arguments[:1]

    def _name(self, name: bytes) -> Digest:
        return self._evm.genesis if name == GENESIS_PAYLOAD else Digest(name)

    # ------------------------------------------------------------------ blocks

    def _build(
        self, terms: PlainTerms, required: Sequence[bytes], optional: Sequence[bytes] = (), limit_ms: int = 0
    ) -> tuple[Digest, bytes]:
        """Build a payload from the `required` transactions, and from `optional` ones until `limit_ms` have passed."""
        asked = decode_terms(terms)
        parent = self._name(terms[0])
        transactions = [*required, *optional]
        while True:
            offered = _while_time_remains(transactions, len(required), limit_ms)
            name, block = self._evm.build(parent, attributes_of(asked, self._spec), offered)
            events = events_of(self._evm.get_built(name), asked.rules)
            payload = (
                encode_payload(events, block)
                if events
                else self._kind(asked, calls_of(block), self._mint(asked)) + block
            )
            if len(payload) <= PAYLOAD_BYTES_MAX:
                return name, payload
            transactions = transactions[: len(transactions) // 2]

    def _kind(self, terms: PayloadAttributes, calls: Sequence[tuple[bytes, bytes]], wanted: Order | None) -> bytes:
        """Return BUSY if the block pays out coins or has any transaction besides minting the reward, otherwise IDLE."""
        waiting = len(calls) - _starts_with_call(calls, wanted)
        return BUSY if waiting or terms.grants else IDLE

    def _mint(self, terms: PayloadAttributes) -> Order | None:
        """Return the block reward call that the payload must start with, or None if there is no reward to mint."""
        return None if terms.payout is None else mint(terms.payout, self._spec.time_of(terms.slot), terms.siblings)

    def _can_pay(self, terms: PayloadAttributes, wanted: Order) -> bool:
        """Return whether the proposer can pay the gas for minting. If not, the payload may omit the mint."""
        parent = self._name(terms.parent)
        price = 2 * self._evm.header(parent).base_fee_per_gas
        coins = self._evm.at(parent).balance(terms.recipient)
        return coins >= wanted.gas * int(price)

    def validate(self, terms: PlainTerms, name: bytes, payload: bytes) -> None:
        """Validate and execute a payload. Raises InvalidPayloadError."""
        asked, (events, block) = decode_terms(terms), _split(payload)
        calls = calls_of(block)
        wanted = self._mint(asked)
        if not events and payload[:1] != self._kind(asked, calls, wanted):
            raise InvalidPayloadError("the payload's idle or busy marker does not match its contents")
        owes = wanted is not None and self._can_pay(asked, wanted)
        if owes and not _starts_with_call(calls, wanted):
            raise InvalidPayloadError("the payload does not begin with minting the reward for its parent block")

        def judge(executed: Executed) -> None:
            if owes and not executed.receipts[0].ok:
                raise InvalidPayloadError("the payload's minting call fails")
            if events_of(executed, asked.rules) != events:
                raise InvalidPayloadError("the payload's session events differ from those that its contracts emit")

        attributes = attributes_of(asked, self._spec)
        self._evm.execute(self._name(asked.parent), attributes, block, Digest(name), judge)

    def _replay(self, payload: bytes) -> None:
        """Re-execute a payload that was validated earlier but is missing from the database."""
        _, block = _split(payload)
        parent, attributes = self._evm.attributes_of(block)
        self._evm.execute(parent, attributes, block)

    def _rpc(self, method: str, params: str, tags: Mapping[str, bytes]) -> RpcReply:
        """Run a JSON-RPC method. `tags` gives the payloads that block tags such as `finalized` stand for."""
        self._ethereum.tags = {tag: self._name(name) for tag, name in tags.items()}
        try:
            return 0, json.dumps(self._ethereum.answer(method, json.loads(params))), None
        except RpcError as fault:
            return fault.code, fault.message, fault.data

    def _follow(self, name: bytes) -> None:
        self._evm.follow(self._name(name))

    # ------------------------------------------------------------------ state queries

    def _accounts(self, name: bytes, addresses: Sequence[Address]) -> list[tuple[int, bytes]]:
        view = self._evm.at(self._name(name))
        return [(view.nonce(address), encode_uint256(view.balance(address))) for address in addresses]

    def _call(self, name: bytes, sender: Address, to: Address, data: bytes) -> tuple[bool, bytes, int]:
        made = self._evm.at(self._name(name)).call(sender, to, data)
        return made.ok, made.output, made.gas_used

    def _calls(self, name: bytes, to: Address, datas: Sequence[bytes]) -> list[bytes | None]:
        view = self._evm.at(self._name(name))
        made = [view.call(NOBODY, to, data) for data in datas]
        return [result.output if result.ok else None for result in made]

    def _locate(self, transaction: bytes) -> tuple[Digest, int, int, bool] | None:
        location = self._evm.locate(transaction)
        if location is None:
            return None
        header = self._evm.header(location.name)
        ok = self._evm.receipts(location.name)[location.at].ok
        return location.name, header.block_number, header.timestamp, ok

    def _list_anchored(self, first: int, last: int) -> list[AnchoredRow]:
        """List the sessions opened in canonical blocks `first` to `last`, with their progress in that range."""
        anchored = dict[SessionId, AnchoredRow]()
        for number in range(first, last + 1):
            name = self._evm.canonical_hash(number)
            if name is None:
                break
            if not self._evm.has_anchors(name):
                continue
            at = number, self._evm.header(name).timestamp
            for log in (log for receipt in self._evm.receipts(name) for log in receipt.logs):
                match decode_anchor_event(log):
                    case SessionOpenedLog(session, owner):
                        anchored[session] = session, owner, at, at, None
                    case HeadAnchoredLog(session) if session in anchored:
                        _, owner, opened, _, closed = anchored[session]
                        anchored[session] = session, owner, opened, at, closed
                    case SessionClosedLog(session) if session in anchored:
                        _, owner, opened, seen, _ = anchored[session]
                        anchored[session] = session, owner, opened, seen, at
                    case _:
                        pass
        return [*anchored.values()]
