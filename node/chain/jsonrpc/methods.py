"""The read-only Ethereum JSON-RPC methods on a payload tree. Installed filters are their only state.

    method, params ──→ the value of "result", or RpcError: code, message, data

The tags "latest" and "pending" mean the head, and "safe" and "finalized" come from the consensus. Quantities are hex
without leading zeros, and data is hex in whole bytes.

Source: the Ethereum execution APIs; EIP-1474, EIP-1186.
"""

import inspect
from bisect import bisect_left
from collections.abc import Callable, Mapping, Sequence
from typing import Any, Final

import rlp
from eth.vm.forks.london.headers import calculate_expected_base_fee_per_gas
from eth.vm.interrupt import EVMMissingData
from eth_utils.address import to_checksum_address
from trie.hexary import HexaryTrie

from consensus.ids import Address, Digest, keccak256
from node.chain.execution.accounts import NO_CODE, NO_NODES
from node.chain.execution.evm import Evm
from node.chain.execution.index import ACCOUNTS, Get, TransactionLocation
from node.chain.execution.receipts import encode_receipts
from node.chain.jsonrpc.calls import SimulatedCall, Simulation, header_of, read_call
from node.chain.jsonrpc.logs import NO_HISTORY, PRUNED, ChainLogs, has_body, read_filter
from node.chain.jsonrpc.traces import StepTracer, TraceOptions, frame_of, read_tracer
from node.chain.jsonrpc.views import (
    RpcError,
    access_of,
    as_address,
    as_bytes,
    as_hash,
    as_quantity,
    block_of,
    data,
    head_of,
    quantity,
    raw_block,
    receipt_of,
    rewards_of,
    transaction_of,
)

HISTORY_MAX: Final = 1_024
INVALID = -32602
REFUSED = -32000
TOO_MUCH = -32005
NOT_FOUND = -32601
NO_ACCOUNTS: Final = (
    'missing trie node: this node has pruned the state of that block; use a node with `keep = ""` under [chain]'
)
TIP_WEI: Final = 1
HASH_LETTERS: Final = 66


class EthereumMethods:
    """The JSON-RPC methods for one block tree. `tags` holds the safe and finalized payloads."""

    def __init__(self, evm: Evm, chain_id: int, version: str) -> None:
        self._evm = evm
        self._chain_id = chain_id
        self.tags: Mapping[str, Digest] = {}
        self._logs = logs = ChainLogs(evm, self._require_block)
        self._methods: Mapping[str, Callable[..., Any]] = {
            "web3_clientVersion": lambda: version,
            "web3_sha3": lambda given: data(keccak256(as_bytes(given))),
            "net_version": lambda: str(chain_id),
            "net_listening": lambda: True,
            "eth_chainId": lambda: quantity(chain_id),
            "eth_accounts": list,
            "eth_syncing": lambda: False,
            "eth_capabilities": self._capabilities,
            "eth_blockNumber": lambda: quantity(self._header("latest").block_number),
            **self._of_fees(),
            **self._of_blocks(),
            **self._of_accounts(),
            "eth_getLogs": logs.get_logs,
            "eth_newFilter": lambda wanted: logs.new_filter(dict(wanted)),
            "eth_newBlockFilter": lambda: logs.new_filter(None),
            "eth_getFilterChanges": logs.changes,
            "eth_getFilterLogs": logs.get_filter_logs,
            "eth_uninstallFilter": logs.forget,
            "lucid_since": self._since,
        }

    def _of_fees(self) -> dict[str, Callable[..., Any]]:
        return {
            "eth_gasPrice": lambda: quantity(self._header("latest").base_fee_per_gas + TIP_WEI),
            "eth_maxPriorityFeePerGas": lambda: quantity(TIP_WEI),
            "eth_baseFee": lambda: quantity(calculate_expected_base_fee_per_gas(self._header("latest"))),
            "eth_blobBaseFee": lambda: quantity(1),
            "eth_feeHistory": self._fee_history,
        }

    def _of_blocks(self) -> dict[str, Callable[..., Any]]:
        """Return the methods for blocks, transactions, receipts and traces."""

        def by_hash(name: Any) -> Digest | None:
            return self._known(as_hash(name))

        return {
            "eth_getBlockByNumber": lambda at, whole=False: self._block(self._resolve_block(at), whole=whole),
            "eth_getBlockByHash": lambda name, whole=False: self._block(by_hash(name), whole=whole),
            "eth_getBlockTransactionCountByNumber": lambda at: self._count(self._resolve_block(at)),
            "eth_getBlockTransactionCountByHash": lambda name: self._count(by_hash(name)),
            "eth_getUncleCountByBlockNumber": lambda at: None if self._resolve_block(at) is None else "0x0",
            "eth_getUncleCountByBlockHash": lambda name: None if by_hash(name) is None else "0x0",
            "eth_getTransactionByHash": self._transaction,
            "eth_getTransactionByBlockNumberAndIndex": lambda at, index: self._transaction_at(
                self._resolve_block(at), index
            ),
            "eth_getTransactionByBlockHashAndIndex": lambda name, index: self._transaction_at(by_hash(name), index),
            "eth_getTransactionReceipt": self._receipt,
            "eth_getBlockReceipts": self._receipts,
            "debug_traceTransaction": self._trace,
            "debug_traceBlockByNumber": lambda at, tracer_options=None: self._traces(
                self._require_block(at), tracer_options
            ),
            "debug_traceBlockByHash": lambda name, tracer_options=None: self._traces(
                self._require_block(data(as_hash(name))), tracer_options
            ),
            "debug_getRawHeader": lambda at: data(rlp.encode(self._header(at))),
            "debug_getRawBlock": lambda at: data(raw_block(self._header(at), self._body(self._require_block(at)))),
            "debug_getRawReceipts": self._raw_receipts,
            "debug_getRawTransaction": self._raw_transaction,
        }

    def _of_accounts(self) -> dict[str, Callable[..., Any]]:
        """Return the methods for account state and call simulation."""

        def word(who: Any, slot: Any, at: Any = "latest") -> str:
            return data(self._view(at).storage(as_address(who), as_quantity(slot)).to_bytes(32, "big"))

        return {
            "eth_getBalance": lambda who, at="latest": quantity(self._view(at).balance(as_address(who))),
            "eth_getTransactionCount": lambda who, at="latest": quantity(self._view(at).nonce(as_address(who))),
            "eth_getCode": lambda who, at="latest": data(self._view(at).code(as_address(who))),
            "eth_getStorageAt": word,
            "eth_getStorageValues": self._words,
            "txpool_content": self._format_txpool,
            "txpool_contentFrom": lambda ready, queued, who: {
                kind: of.get(to_checksum_address(as_address(who)), {})
                for kind, of in self._format_txpool(ready, queued).items()
            },
            "eth_getProof": self._proof,
            "eth_call": self._call,
            "eth_estimateGas": self._estimate,
            "eth_createAccessList": self._access_list,
        }

    def answer(self, method: str, params: Sequence[Any]) -> Any:
        """Run a method and return its result. Raises RpcError."""
        call = self._methods.get(method)
        if call is None:
            signs = method.startswith(("eth_send", "eth_sign", "personal_"))
            hint = (
                ": this node does not sign transactions; sign in your wallet and use eth_sendRawTransaction"
                if signs
                else ""
            )
            raise RpcError(NOT_FOUND, f"the method {method[:60]} does not exist/is not available{hint}")
        try:
            return call(*params)
        except RpcError:
            raise
        except EVMMissingData as error:
            raise RpcError(REFUSED, NO_ACCOUNTS) from error
        except (TypeError, ValueError, AttributeError, KeyError, IndexError, OverflowError) as error:
            raise RpcError(INVALID, _describe_bad_params(call, params, error)) from error

    # ------------------------------------------------------------------ blocks

    def _capabilities(self) -> Any:
        """Return the oldest available block per kind of data. There is none before a node's starting checkpoint."""
        head = self._evm.head
        last = int(self._evm.header(head).block_number)
        first = bisect_left(
            range(last + 1), True, lo=1, key=lambda at: has_body(self._evm, self._evm.canonical_hash(at))
        )
        oldest = 0 if first == 1 else first
        accounts = max(oldest, int.from_bytes(self._evm.node(ACCOUNTS) or b"", "big"))
        began = dict.fromkeys(("tx", "logs", "receipts", "blocks"), oldest) | dict.fromkeys(
            ("state", "stateproofs"), accounts
        )
        has = {part: {"disabled": False, "oldestBlock": quantity(number)} for part, number in began.items()}
        return {"head": {"number": quantity(last), "hash": data(head)}, **has}

    def _known(self, name: Digest) -> Digest | None:
        return name if name in self._evm else None

    def _resolve_block(self, at: Any) -> Digest | None:
        """Resolve a tag, a canonical block number, a hash or an EIP-1898 object to a payload hash."""
        if isinstance(at, dict):
            if ("blockHash" in at) == ("blockNumber" in at):
                raise RpcError(INVALID, "specify exactly one of blockHash and blockNumber")
            name = self._resolve_block(at.get("blockHash", at.get("blockNumber")))
            if name is not None and at.get("requireCanonical") and name != self._numbered_as(name):
                raise RpcError(REFUSED, "hash is not currently canonical")
            return name
        match at:
            case "latest" | "pending" | None:
                return self._evm.head
            case "earliest":
                return self._evm.genesis
            case "safe" | "finalized":
                return self.tags.get(at, self._evm.genesis)
            case str() if len(at) == HASH_LETTERS:
                return self._known(as_hash(at))
            case _:
                return self._evm.canonical_hash(as_quantity(at))

    def _numbered_as(self, name: Digest) -> Digest | None:
        """Return the canonical payload with the same number as `name`."""
        return self._evm.canonical_hash(self._evm.header(name).block_number)

    def _require_block(self, at: Any) -> Digest:
        name = self._resolve_block(at)
        if name is None:
            raise RpcError(REFUSED, "header not found: there is no such block")
        return name

    def _header(self, at: Any) -> Any:
        return self._evm.header(self._require_block(at))

    def _view(self, at: Any) -> Any:
        return self._evm.at(self._require_block(at))

    def _block(self, name: Digest | None, *, whole: bool) -> Any:
        if name is None or not has_body(self._evm, name):
            return None
        return block_of(name, self._evm.header(name), self._evm.block(name), whole=bool(whole))

    def _count(self, name: Digest | None) -> str | None:
        return None if name is None else quantity(len(self._transactions_in(name)))

    def _body(self, name: Digest) -> Any:
        if not has_body(self._evm, name):
            raise RpcError(PRUNED, NO_HISTORY)
        return self._evm.block(name)

    def _transactions_in(self, name: Digest) -> Sequence[Any]:
        block = self._body(name)
        return () if block is None else block.transactions

    def _since(self, before: Any, wanted: Any = None) -> Any:
        """Return subscription results since the head `before`: new heads, or logs if a filter is given."""
        if before is None:
            _ = None if wanted is None else read_filter(wanted)  # report an invalid filter immediately
            return {"head": data(self._evm.head), "results": []}
        logs, come = self._logs.since(as_hash(before), wanted)
        results = [head_of(name, self._evm.header(name)) for name in come] if wanted is None else logs
        return {"head": data(self._evm.head), "results": results}

    # ------------------------------------------------------------------ transactions

    def _transaction(self, wanted: Any, waiting: Any = None) -> Any:
        """Return an included transaction, or else the pending one whose bytes the caller passed as `waiting`."""
        name = as_hash(wanted)
        location = self._evm.locate(name)
        if location is not None:
            return self._transaction_at(location.name, quantity(location.at))
        return None if waiting is None else transaction_of(self._evm.transaction(as_bytes(waiting)))

    def _transaction_at(self, name: Digest | None, index: Any) -> Any:
        at = as_quantity(index)
        taken = () if name is None else self._transactions_in(name)
        return None if name is None or at >= len(taken) else transaction_of(taken[at], name, self._evm.header(name), at)

    def _raw_transaction(self, wanted: Any) -> str | None:
        location = self._evm.locate(as_hash(wanted))
        return None if location is None else data(self._transactions_in(location.name)[location.at].encode())

    def _raw_receipts(self, at: Any) -> list[str]:
        name = self._require_block(at)
        kinds = [getattr(transaction, "type_id", 0) or 0 for transaction in self._transactions_in(name)]
        return [*map(data, encode_receipts(self._evm.receipts(name), kinds))]

    def _receipt(self, wanted: Any) -> Any:
        location = self._evm.locate(as_hash(wanted))
        return None if location is None else self._all_receipts(location.name)[location.at]

    def _receipts(self, at: Any) -> Any:
        name = self._resolve_block(at)
        return None if name is None else self._all_receipts(name)

    def _all_receipts(self, name: Digest) -> list[Any]:
        return receipt_of(name, self._evm.header(name), self._transactions_in(name), self._evm.receipts(name))

    def _trace(self, wanted: Any, tracer_options: Any = None) -> Any:
        options = read_tracer(tracer_options or {})
        location = self._evm.locate(as_hash(wanted))
        if location is None:
            raise RpcError(REFUSED, "transaction not found")
        return self._trace_at(location, options)

    def _traces(self, name: Digest, tracer_options: Any) -> list[Any]:
        if name == self._evm.genesis:
            raise RpcError(REFUSED, "genesis is not traceable")
        options = read_tracer(tracer_options or {})
        return [
            {"txHash": data(transaction.hash), "result": self._trace_at(TransactionLocation(name, at), options)}
            for at, transaction in enumerate(self._transactions_in(name))
        ]

    def _trace_at(self, location: TransactionLocation, options: TraceOptions) -> Any:
        receipt = self._evm.receipts(location.name)[location.at]
        if options.calls:
            ran = self._evm.rerun_transaction(location.name, location.at)
            return frame_of(
                ran, self._transactions_in(location.name)[location.at].gas, receipt.gas_used, whole=not options.is_top
            )
        steps = StepTracer(options)
        return steps.to_json(self._evm.rerun_transaction(location.name, location.at, steps.watch), receipt.gas_used)

    def _format_txpool(self, ready: Sequence[Any], queued: Sequence[Any]) -> dict[str, dict[str, dict[str, object]]]:
        """Format the pending transactions that the caller passed as bytes, by sender and nonce."""
        pool: dict[str, dict[str, dict[str, object]]] = {"pending": {}, "queued": {}}
        for kind, some in zip(pool, (ready, queued), strict=True):
            for transaction in (self._evm.transaction(as_bytes(raw)) for raw in some):
                pool[kind].setdefault(to_checksum_address(transaction.sender), {})[str(transaction.nonce)] = (
                    transaction_of(transaction)
                )
        return pool

    # ------------------------------------------------------------------ accounts and calls

    def _words(self, wanted: Mapping[Any, Any], at: Any = "latest") -> Any:
        """Return storage words of several accounts."""
        if not 0 < sum(len(slots) for slots in wanted.values()) <= HISTORY_MAX:
            raise RpcError(INVALID, f"empty request, or one with more than {HISTORY_MAX} slots")
        view = self._view(at)
        return {
            who: [data(view.storage(as_address(who), as_quantity(slot)).to_bytes(32, "big")) for slot in slots]
            for who, slots in wanted.items()
        }

    def _proof(self, who: Any, slots: Sequence[Any], at: Any = "latest") -> Any:
        if len(slots) > HISTORY_MAX:
            raise RpcError(TOO_MUCH, f"at most {HISTORY_MAX} slots at a time")
        root = self._header(at).state_root
        return _prove_account(self._evm.node, root, as_address(who), [as_quantity(slot) for slot in slots])

    def _call(self, call: Any, at: Any = "latest", accounts: Any = None, block: Any = None) -> str:
        asked = read_call(call)
        return data(self._simulation(asked, at, accounts, block).call(asked))

    def _estimate(self, call: Any, at: Any = "latest", accounts: Any = None, block: Any = None) -> str:
        asked = read_call(call)
        return quantity(self._simulation(asked, at, accounts, block).estimate(asked))

    def _simulation(self, asked: SimulatedCall, at: Any, accounts: Any, block: Any) -> Simulation:
        """Create a simulation in block `at`, or in a child of the head for "pending".

        The base fee is zero if the call specifies no gas price.
        """
        name = self._require_block(at)
        header_fields = ({} if asked.price else {"base_fee_per_gas": 0}) | header_of(block)
        if at == "pending":
            header = self._evm.header(name)
            header_fields = {"block_number": header.block_number + 1, "timestamp": header.timestamp + 1} | header_fields
        return Simulation(self._evm.vm_at(name, **header_fields), accounts)

    def _access_list(self, call: Any, at: Any = "latest", accounts: Any = None) -> Any:
        asked = read_call(call)
        accesses, ran = self._simulation(asked, at, accounts, None).create_access_list(asked)
        made = {"accessList": access_of(accesses), "gasUsed": quantity(ran.gas_used)}
        return made if ran.fault is None else made | {"error": ran.fault.message}

    def _fee_history(self, count: Any, newest: Any, percentiles: Sequence[Any] | None = None) -> Any:
        last = self._header(newest).block_number
        first = max(0, last - min(as_quantity(count) if isinstance(count, str) else int(count), HISTORY_MAX) + 1)
        names = [self._require_block(quantity(number)) for number in range(first, last + 1)]
        headers = [self._evm.header(name) for name in names]
        wanted = [float(percentile) for percentile in percentiles or ()]
        if wanted != sorted(wanted) or any(not 0 <= percentile <= 100 for percentile in wanted):
            raise RpcError(REFUSED, "invalid reward percentile: the values must be ascending, from 0 to 100")
        fees = [*(header.base_fee_per_gas for header in headers), calculate_expected_base_fee_per_gas(headers[-1])]
        rewards = [
            rewards_of(header, self._transactions_in(name), self._evm.receipts(name), wanted)
            for name, header in zip(names, headers, strict=True)
            if wanted
        ]
        return {
            "oldestBlock": quantity(first),
            "baseFeePerGas": [*map(quantity, fees)],
            "gasUsedRatio": [header.gas_used / header.gas_limit for header in headers],
            "baseFeePerBlobGas": [quantity(1)] * (len(headers) + 1),
            "blobGasUsedRatio": [0.0] * len(headers),
            **({"reward": rewards} if wanted else {}),
        }


def _describe_bad_params(call: Callable[..., Any], params: Sequence[Any], error: Exception) -> str:
    """Describe why a call's parameters are invalid."""
    wants = [*inspect.signature(call).parameters.values()] if call is not list else []
    needed = sum(want.default is inspect.Parameter.empty for want in wants)
    if len(params) < needed:
        return f"missing value for required argument {len(params)}"
    if len(params) > len(wants):
        return f"too many arguments, want at most {len(wants)}"
    return f"invalid argument: {error}"[:300]


class _TrieNodes(dict[bytes, bytes]):
    """A mapping that loads trie nodes on demand."""

    def __init__(self, get: Get) -> None:
        super().__init__()
        self._get = get

    def __missing__(self, name: bytes) -> bytes:
        node = self._get(name)
        if node is None:
            raise KeyError(name)
        return node

    def __contains__(self, name: object) -> bool:
        return isinstance(name, bytes) and self._get(name) is not None


def _prove_key(get: Get, root: bytes, key: bytes) -> tuple[bytes, list[str]]:
    """Return a key's value (empty if absent) and the nodes that prove its presence or absence."""
    if root == NO_NODES:
        return b"", []
    made: Any = HexaryTrie(_TrieNodes(get), root)
    hashed = keccak256(key)
    return bytes(made.get(hashed)), [data(rlp.encode(node)) for node in made.get_proof(hashed)]


def _prove_account(get: Get, root: bytes, address: Address, slots: Sequence[int]) -> dict[str, object]:
    """Return an account and some of its storage slots, each with its Merkle proof (EIP-1186)."""
    account, nodes = _prove_key(get, root, address)
    nonce, balance, storage, code = rlp.decode(account) if account else (b"", b"", NO_NODES, NO_CODE)
    words = []
    for slot in slots:
        value, way = _prove_key(get, storage, slot.to_bytes(32, "big"))
        word = int.from_bytes(rlp.decode(value), "big") if value else 0
        words.append({"key": quantity(slot), "value": quantity(word), "proof": way})
    return {
        "address": data(address),
        "accountProof": nodes,
        "balance": quantity(int.from_bytes(balance, "big")),
        "nonce": quantity(int.from_bytes(nonce, "big")),
        "codeHash": data(code),
        "storageHash": data(storage),
        "storageProof": words,
    }
