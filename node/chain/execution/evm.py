"""Building and executing payloads with py-evm at the Prague fork. Each block's changes are committed atomically.

    parent hash, attributes, transactions ── `build` ──→ payload
    payload ── `execute` ──→ Executed, or InvalidPayloadError           hash ── `at` ──→ accounts, calls

A payload is an Ethereum block in RLP, and its "name" is its header hash. Every header is kept with its resulting state,
so switching the head just means reading at another hash. Execution depends only on the block and its parent, never on
the clock or on peers.

py-evm's chain class is not used: it would make its own fork choice, and its miner omits Prague's pre- and post-block
processing. This module also fixes py-evm bugs found by fuzzing against EELS: the EIP-3860 limit was checked too late,
EIP-7623 receipts understated the gas paid, and some invalid transactions were accepted (`_check_possible`).

Source: docs/internals/architecture.md; the Engine API's payload attributes.
"""

from collections.abc import Callable, Iterable, Mapping
from typing import Any, Final, NamedTuple

import rlp
from eth.db.atomic import AtomicDB
from eth.db.chain import ChainDB
from eth.exceptions import OutOfGas, PyEVMError
from eth.rlp.headers import BlockHeader as OldHeader
from eth.vm.chain_context import ChainContext
from eth.vm.forks.cancun.constants import BEACON_ROOTS_ADDRESS, BEACON_ROOTS_CONTRACT_CODE
from eth.vm.forks.prague import PragueVM
from eth.vm.forks.prague.blocks import PragueBlock, PragueBlockHeader
from eth.vm.forks.prague.constants import HISTORY_STORAGE_ADDRESS, HISTORY_STORAGE_CONTRACT_CODE
from eth.vm.forks.prague.state import PragueTransactionExecutor
from eth.vm.forks.shanghai.constants import MAX_INITCODE_SIZE
from eth.vm.forks.shanghai.logic import Create2EIP3860, CreateEIP3860
from eth.vm.forks.shanghai.withdrawals import Withdrawal
from eth.vm.interrupt import EVMMissingData
from eth_keys.exceptions import BadSignature
from eth_utils.exceptions import ValidationError
from rlp.exceptions import RLPException
from trie.exceptions import MissingTrieNode

from consensus.encoding import MalformedError
from consensus.errors import LucidError
from consensus.ids import Address, Digest
from node.chain.execution import index
from node.chain.execution.accounts import NO_NODES
from node.chain.execution.checked_rows import CheckedRows
from node.chain.execution.genesis import BASE_FEE, GAS_LIMIT, PRECOMPILES, ChainSpec, GenesisAccount, allocation
from node.chain.execution.index import EmittedLog, TransactionLocation, TransactionReceipt
from node.chain.execution.receipts import on_branch
from node.chain.execution.rlp_limits import check_depth, decode_rlp
from node.chain.execution.rows import ChainRows, UncommittedRows
from node.chain.execution.sender_recovery import speed_up_recovery
from node.chain.execution.view import StateView

TYPES: Final = frozenset({0, 1, 2})
"""Allowed transaction types: legacy, access list and dynamic fee. Blob and set-code transactions are excluded."""
ZEROS: Final = bytes(32)
_DECODE_ERRORS: Final = (RLPException, MalformedError, ValueError, TypeError, KeyError, IndexError)
"""The exceptions raised when decoding invalid bytes."""
MISSING_STATE: Final = (EVMMissingData, MissingTrieNode)
"""The exceptions for account state that this node lacks. They say nothing about a block or a transaction."""


class InvalidPayloadError(LucidError):
    """A payload is invalid. The message names the first rule it breaks."""


class Grant(NamedTuple):
    """Coins credited by a block, in gwei: an EIP-4895 withdrawal computed by the consensus."""

    to: Address
    gwei: int


class Attributes(NamedTuple):
    """The block fields that the consensus prescribes and the builder cannot choose."""

    timestamp: int
    randao: Digest
    """The slot's seed."""
    fee_recipient: Address
    beacon_root: Digest
    """The parent consensus block, for EIP-4788."""
    grants: tuple[Grant, ...] = ()


class Executed(NamedTuple):
    """The result of executing a block's transactions."""

    name: Digest
    number: int
    gas_used: int
    receipts: tuple[TransactionReceipt, ...]
    transactions: tuple[bytes, ...]
    """The transaction hashes, in the same order as the receipts."""
    senders: tuple[Address, ...]


def _pass(_executed: Executed) -> None:
    """Accept any execution result."""


class _Vm(PragueVM):
    """The Prague VM, with receipt gas corrected for EIP-7623."""

    @classmethod
    def finalize_gas_used(cls, transaction: Any, computation: Any) -> int:
        """Return the gas paid. The refund is computed from the gas used before the calldata floor is applied."""
        used = transaction.gas - computation.get_gas_remaining()
        refund = cls.calculate_net_gas_refund(used, computation.get_gas_refund())
        paid: int = used - refund + computation.data_floor_gas
        return paid


class Evm:
    """The EVM with all stored blocks, including forks. Payloads may be added in any order if parents come first."""

    def __init__(self, rows: ChainRows, spec: ChainSpec) -> None:
        self._rows = CheckedRows(rows)
        self._context = ChainContext(spec.chain_id)
        self.genesis = self._begin(spec)
        self.history_start = int.from_bytes(rows.get(index.HISTORY) or b"", "big")
        """After starting from a checkpoint, the block number from which no payload is missing. Otherwise 0."""
        self._built: dict[bytes, tuple[Executed, UncommittedRows]] = {}
        """The last block built here, cached so that it need not be executed twice."""

    def _begin(self, spec: ChainSpec) -> Digest:
        """Create the genesis block, store it if it is new, and return its hash."""
        layer = UncommittedRows(self._rows)
        state = _Vm.build_state(AtomicDB(layer), _before(), self._context)
        for address, account in self._accounts(spec).items():
            state.set_balance(address, account.balance)  # type: ignore[arg-type]
            state.set_nonce(address, account.nonce)  # type: ignore[arg-type]
            state.set_code(address, account.code)  # type: ignore[arg-type]
        state.persist()
        header = _Vm.create_genesis_header(
            difficulty=0,
            gas_limit=GAS_LIMIT,
            timestamp=spec.began_s,
            base_fee_per_gas=BASE_FEE,
            parent_beacon_block_root=ZEROS,
            state_root=state.state_root,
        )
        layer[header.hash] = rlp.encode(header)
        if self._rows.get(header.hash) is None:
            self._rows.commit(layer.changes.items())
        return Digest(header.hash)

    def _accounts(self, spec: ChainSpec) -> Mapping[Address, GenesisAccount]:
        """Return all genesis accounts, including Prague's system contracts."""
        system = {
            Address(BEACON_ROOTS_ADDRESS): BEACON_ROOTS_CONTRACT_CODE,
            Address(HISTORY_STORAGE_ADDRESS): HISTORY_STORAGE_CONTRACT_CODE,
        }
        return allocation(spec, system)

    # ------------------------------------------------------------------ blocks

    def __contains__(self, name: Digest) -> bool:
        return self._rows.get(name) is not None

    def build(self, parent: Digest, attributes: Attributes, transactions: Iterable[bytes]) -> tuple[Digest, bytes]:
        """Build a payload and return its hash and bytes. Transactions keep their order, and invalid ones are skipped.

        Each transaction is executed before the next is taken from the iterable. The payload is not stored until it is
        passed to `execute`. Raises KeyError for an unknown parent.
        """
        layer = UncommittedRows(self._rows)
        vm = self._vm(layer, parent, attributes)
        block = vm.get_block().copy(withdrawals=_withdrawals(attributes))
        vm._block = block  # as in `import_block`: the following steps read its header
        vm.block_preprocessing(block)
        header = block.header.copy(gas_used=0)
        taken = []
        receipts = []
        for data in transactions:
            try:
                check_depth(data[1:] if data[:1] < b"\x7f" else data)
                transaction = vm.get_transaction_builder().decode(data)
                self._check(transaction)
                self._check_possible(transaction)
                receipt, _ = vm.apply_transaction(header, transaction)
            except MISSING_STATE:
                raise
            except (
                InvalidPayloadError,
                ValidationError,
                RLPException,
                PyEVMError,
                MalformedError,
                ValueError,
                TypeError,
            ):
                continue
            header = vm.increment_blob_gas_used(vm.add_receipt_to_header(header, receipt), transaction)
            taken.append(transaction)
            receipts.append(receipt)
        vm.apply_all_withdrawals(block.withdrawals)
        filled = vm.set_block_transactions_and_withdrawals(
            block, header, taken, receipts, withdrawals=block.withdrawals
        )
        made = vm.mine_block(vm.block_postprocessing(filled)).block
        name = Digest(made.header.hash)
        self._built = {name: (_to_executed(made, receipts), layer)}
        return name, rlp.encode(made)

    def get_built(self, name: Digest) -> Executed:
        """Return the result of the most recently built block. Raises KeyError for any other."""
        return self._built[name][0]

    def execute(
        self,
        parent: Digest,
        attributes: Attributes,
        payload: bytes,
        named: Digest | None = None,
        judge: Callable[[Executed], None] = _pass,
    ) -> Executed:
        """Validate and execute a payload, then commit the block and its state.

        `named` is the expected hash, if any. `judge` may reject the result by raising InvalidPayloadError. Raises
        InvalidPayloadError, changing nothing, or KeyError for an unknown parent.
        """
        block = self._read(payload)
        name = Digest(block.header.hash)
        if named not in (None, name):
            raise InvalidPayloadError("the payload's hash differs from the one in its consensus block header")
        self._check_header(block, parent, attributes)
        known = self._built.pop(name) if name in self._built else self._import(block, parent, attributes)
        executed, layer = known
        judge(executed)
        layer[name] = rlp.encode(block.header)
        layer[index.payload_key(name)] = payload
        for key, row in index.rows_of(name, executed.receipts, executed.transactions, self._rows.get):
            layer[key] = row
        self._rows.commit(layer.changes.items())
        return executed

    def attributes_of(self, payload: bytes) -> tuple[Digest, Attributes]:
        """Return a payload's parent and attributes, which suffice to re-execute an already validated payload."""
        block = self._read(payload)
        header = block.header
        grants = tuple(Grant(Address(withdrawal.address), withdrawal.amount) for withdrawal in block.withdrawals)
        attributes = Attributes(
            header.timestamp,
            Digest(header.mix_hash),
            Address(header.coinbase),
            Digest(header.parent_beacon_block_root),
            grants,
        )
        return Digest(header.parent_hash), attributes

    def transaction(self, encoded: bytes) -> Any:
        """Decode a pending transaction."""
        return _Vm.get_transaction_builder().decode(encoded)

    def rerun_transaction(self, name: Digest, at: int, watch: Callable[[Any], None] | None = None) -> Any:
        """Re-execute transaction `at` of a payload and return py-evm's computation, with subcalls as its children.

        All earlier transactions in the payload are executed too. `watch` receives the state just before this one runs.
        Raises KeyError for an unknown payload.
        """
        block = self.block(name)
        if block is None:
            raise KeyError(name)
        parent, attributes = self.attributes_of(rlp.encode(block))
        vm = self._vm(UncommittedRows(self._rows), parent, attributes)
        vm._block = vm.get_block().copy(withdrawals=block.withdrawals)
        vm.block_preprocessing(vm.get_block())
        header = vm.get_block().header.copy(gas_used=0)
        computation = None
        for position, transaction in enumerate(block.transactions[: at + 1]):
            if position == at and watch is not None:
                watch(vm.state)
            receipt, computation = vm.apply_transaction(header, transaction)
            header = vm.add_receipt_to_header(header, receipt)
        return computation

    @property
    def head(self) -> Digest:
        """The head of the canonical branch, which is the one indexed by number."""
        return Digest(self._rows.get(index.HEAD) or self.genesis)

    def follow(self, name: Digest) -> None:
        """Make a payload the canonical head. Raises KeyError if it is unknown."""
        header = self.header(name)
        if name != self._rows.get(index.HEAD):
            parents = lambda block: Digest(self.header(block).parent_hash)  # noqa: E731
            number = header.block_number
            rows = index.numbers_to(name, number, parents, self._rows.get)
            if number < int.from_bytes(self._rows.get(index.ACCOUNTS) or b"", "big"):  # the store has lost its chain
                self.history_start = min(self.history_start, number + 1)
                rows += [
                    (index.ACCOUNTS, number.to_bytes(8, "big")),
                    (index.HISTORY, self.history_start.to_bytes(8, "big")),
                ]
            self._rows.commit(rows)

    def canonical_hash(self, number: int) -> Digest | None:
        """Return the hash of the block at this height on the current chain, or None."""
        if 0 < number < self.history_start - 1:  # a search must not take the blocks below a gap for a complete range
            return None
        name = self.genesis if number == 0 else self._rows.get(index.number_key(number))
        return None if name is None else Digest(name)

    def header(self, name: Digest) -> Any:
        """Return a payload's header. Raises KeyError if it is unknown."""
        row = self._rows.get(name)
        if row is None:
            raise KeyError(name)
        return rlp.decode(row, PragueBlockHeader)

    def receipts(self, name: Digest) -> tuple[TransactionReceipt, ...]:
        """Return a payload's receipts. The genesis has none."""
        row = self._rows.get(index.receipts_key(name))
        return () if row is None else index.read_receipts(row)

    def block(self, name: Digest) -> Any:
        """Return an executed payload as a decoded block, or None for the genesis or an unknown hash."""
        block = self.payload(name)
        return None if block is None else rlp.decode(block, PragueBlock)

    def node(self, name: bytes) -> bytes | None:
        """Return a raw row, or None."""
        return self._rows.get(name)

    def trie_node(self, name: bytes) -> bytes:
        """Return a trie node. A missing one raises one of MISSING_STATE: it must not pass for an empty subtree."""
        node: bytes | None = rlp.encode(b"") if name == NO_NODES else self._rows.get(name)
        if node is None:
            raise EVMMissingData(name)
        return node

    def has_anchors(self, name: Digest) -> bool:
        """Return whether a payload opened, advanced or closed any session."""
        return self._rows.get(index.anchors_key(name)) is not None

    def locate(self, transaction: bytes) -> TransactionLocation | None:
        """Return the block and index of a transaction on the current chain, or None."""
        return next((position for position, _ in on_branch(transaction, self._rows.get)), None)

    def payload(self, name: Digest) -> bytes | None:
        """Return the bytes of an executed payload, or None."""
        return self._rows.get(index.payload_key(name))

    def _read(self, payload: bytes) -> Any:
        try:
            for transaction in decode_rlp(payload)[1]:
                if isinstance(transaction, bytes):
                    check_depth(transaction[1:])  # a typed transaction wraps more RLP
            block = rlp.decode(payload, PragueBlock)
            if rlp.encode(block) != payload:
                raise InvalidPayloadError("the payload is not canonically encoded")
        except (*_DECODE_ERRORS, ValidationError, AttributeError) as error:
            raise InvalidPayloadError(f"the payload is not a valid block: {type(error).__name__}") from error
        return block

    def _check_header(self, block: Any, parent: Digest, attributes: Attributes) -> None:
        """Check a block against the consensus attributes and the chain's constants."""
        header = block.header
        if header.parent_hash != parent:
            raise InvalidPayloadError("the payload has the wrong parent")
        wanted = {
            "timestamp": attributes.timestamp,
            "mix_hash": attributes.randao,
            "coinbase": attributes.fee_recipient,
            "parent_beacon_block_root": attributes.beacon_root,
            "gas_limit": GAS_LIMIT,
            "extra_data": b"",
            "blob_gas_used": 0,
        }
        for field, value in wanted.items():
            if getattr(header, field) != value:
                raise InvalidPayloadError(f"the payload's {field} differs from the consensus")
        if tuple(block.withdrawals) != _withdrawals(attributes):
            raise InvalidPayloadError("the payload's coin grants differ from the consensus")
        for transaction in block.transactions:
            self._check(transaction)
            self._check_possible(transaction)

    def _check(self, transaction: Any) -> None:
        """Enforce the rules that restrict the chain to its built-in contracts."""
        if (getattr(transaction, "type_id", 0) or 0) not in TYPES:
            raise InvalidPayloadError("the transaction type is not supported on this chain")
        if len(transaction.to) != 20:
            raise InvalidPayloadError("a transaction may not create a contract on this chain")
        if int.from_bytes(transaction.to, "big") <= PRECOMPILES:
            raise InvalidPayloadError("a transaction may not call a precompile on this chain")

    def _check_possible(self, transaction: Any) -> None:
        """Apply the Ethereum validity checks that py-evm omits, or runs only after consuming the nonce and fee."""
        if transaction.chain_id not in {None, self._context.chain_id}:
            raise InvalidPayloadError("the transaction is for another chain")  # EIP-155; None predates it
        if transaction.gas < max(
            transaction.intrinsic_gas, PragueTransactionExecutor.calc_data_floor_gas(transaction, 0, 0)
        ):
            raise InvalidPayloadError("the transaction's gas limit is below its intrinsic gas")  # including EIP-7623
        if transaction.max_priority_fee_per_gas > transaction.max_fee_per_gas:
            raise InvalidPayloadError("the transaction's priority fee exceeds its maximum fee")  # EIP-1559
        try:
            _ = transaction.sender
        except BadSignature as error:
            raise InvalidPayloadError("the transaction's signature is invalid") from error

    def _import(self, block: Any, parent: Digest, attributes: Attributes) -> tuple[Executed, UncommittedRows]:
        layer = UncommittedRows(self._rows)
        vm = self._vm(layer, parent, attributes)
        try:
            made = vm.import_block(block).block
        except MISSING_STATE:
            raise
        except (ValidationError, PyEVMError) as error:
            raise InvalidPayloadError(f"the payload cannot be executed: {error}") from error
        for field in ("state_root", "transaction_root", "receipt_root", "bloom", "gas_used", "base_fee_per_gas"):
            if getattr(made.header, field) != getattr(block.header, field):
                raise InvalidPayloadError(f"the payload's {field} does not match the result of execution")
        if made.header.hash != block.header.hash:
            raise InvalidPayloadError("the payload's header does not match the result of execution")
        return _to_executed(made, made.get_receipts(vm.chaindb)), layer

    def _vm(self, layer: UncommittedRows, parent: Digest, attributes: Attributes) -> Any:
        return self._child_vm(
            layer,
            parent,
            timestamp=attributes.timestamp,
            mix_hash=attributes.randao,
            coinbase=attributes.fee_recipient,
            parent_beacon_block_root=attributes.beacon_root,
        )

    def _child_vm(self, layer: UncommittedRows, parent: Digest, **header_fields: Any) -> Any:
        """Return a VM for a child of `parent` with these `header_fields`. Raises KeyError for an unknown parent."""
        if parent not in self:
            raise KeyError(parent)
        chaindb = ChainDB(AtomicDB(layer))
        before: Any = chaindb.get_block_header_by_hash(parent)  # type: ignore[arg-type]
        header_fields = {
            "timestamp": before.timestamp + 1,
            "gas_limit": GAS_LIMIT,
            **header_fields,
        }  # py-evm would use the clock
        header = _Vm.create_header_from_parent(before, **header_fields)
        return _Vm(header, chaindb, self._context, None)  # type: ignore[arg-type]

    # ------------------------------------------------------------------ state queries

    def at(self, name: Digest) -> StateView:
        """Return a view of the state after a block. Raises KeyError if the block is unknown."""
        return StateView(self._child_vm(UncommittedRows(self._rows), name))

    def vm_at(self, name: Digest, **header_fields: Any) -> Any:
        """Return a VM with a block's header and resulting state, overriding the header fields `header_fields`.

        Raises KeyError if the block is unknown.
        """
        chaindb = ChainDB(AtomicDB(UncommittedRows(self._rows)))
        return _Vm(self.header(name).copy(**header_fields), chaindb, self._context, None)  # type: ignore[arg-type]


def _before() -> Any:
    return OldHeader(difficulty=0, block_number=-1, gas_limit=0)


def _withdrawals(attributes: Attributes) -> tuple[Any, ...]:
    made: Any = Withdrawal  # py-evm has its own type for a 20-byte address
    return tuple(made(at, 0, grant.to, grant.gwei) for at, grant in enumerate(attributes.grants))


def _to_executed(block: Any, receipts: Iterable[Any]) -> Executed:
    before = 0
    made = []
    for receipt in receipts:
        logs = tuple(
            EmittedLog(Address(log.address), tuple(topic.to_bytes(32, "big") for topic in log.topics), bytes(log.data))
            for log in receipt.logs
        )
        made.append(TransactionReceipt(receipt.state_root == b"\1", receipt.gas_used - before, logs))
        before = receipt.gas_used
    header = block.header
    sent = block.transactions
    hashes = tuple(bytes(transaction.hash) for transaction in sent)
    senders = tuple(Address(transaction.sender) for transaction in sent)
    return Executed(Digest(header.hash), header.block_number, header.gas_used, tuple(made), hashes, senders)


def _patch_init_code_limit() -> None:
    """Patch py-evm so that oversized init code aborts the frame before any other check (EIP-3860)."""
    for kind in (CreateEIP3860, Create2EIP3860):

        def get_gas_cost(self: Any, data: Any, _usual: Any = kind.get_gas_cost) -> int:
            if data.memory_length > MAX_INITCODE_SIZE:
                raise OutOfGas("EIP-3860: init code size limit exceeded")
            cost: int = _usual(self, data)
            return cost

        kind.get_gas_cost = get_gas_cost  # type: ignore[method-assign]


_patch_init_code_limit()
speed_up_recovery()
