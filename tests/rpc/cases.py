"""`./lucid audit apis CHECKOUT`: run the ethereum/execution-apis test cases against Lucid's JSON-RPC server.

    genesis.json, chain.rlp ── py-evm, fork by fork ──→ store rows ── `RpcServer` ──→ response to each .io file

The cases run on the chain on which they were recorded. A case passes if the result is identical. One marked `speconly`
needs only the same shape, and an error the same code. That chain passes through all Ethereum forks, while Lucid's
starts at Prague, so cases specific to older blocks, blobs, delegations and contract creation are excluded by name.
Nothing from the checkout is stored in this repository.
"""

import json
import re
import sys
from collections import Counter
from collections.abc import Iterator
from functools import cache
from pathlib import Path
from typing import Any, Final, NamedTuple

import rlp
import trio
from eth.chains.base import Chain
from eth.db.atomic import AtomicDB
from eth.db.backends.memory import MemoryDB
from eth.db.chain import ChainDB
from eth.vm import forks as _forks
from eth.vm.chain_context import ChainContext
from rlp.codec import consume_length_prefix

from consensus.ids import Address, Digest
from node.chain.engine import Engine
from node.chain.execution import index
from node.chain.execution.evm import Evm, _to_executed
from node.chain.execution.genesis import ChainSpec
from node.chain.execution.rows import MemoryRows, UncommittedRows
from node.chain.execution.transactions import Transaction, read
from node.chain.jsonrpc.server import RpcServer
from node.chain.mempool import Mempool

forks: Any = _forks  # the module does not export its classes to type checkers
FORKS: Final = {
    # Keyed by first block number, as in genesis.json, with one block every 10 s. Later forks change nothing that these
    # blocks use.
    0: forks.HomesteadVM.configure(support_dao_fork=False),
    3: forks.TangerineWhistleVM,
    6: forks.SpuriousDragonVM,
    9: forks.ByzantiumVM,
    12: forks.ConstantinopleVM,
    15: forks.PetersburgVM,
    18: forks.IstanbulVM,
    21: forks.MuirGlacierVM,
    24: forks.BerlinVM,
    27: forks.LondonVM,
    30: forks.ArrowGlacierVM,
    33: forks.GrayGlacierVM,
    36: forks.ParisVM,
    39: forks.ShanghaiVM,
    42: forks.CancunVM,
    45: forks.PragueVM,
}


LEFT_OUT: Final = {
    # Maps the reason for an exclusion to a pattern that matches the start of case names.
    "eth_simulateV1 is not here": "eth_simulateV1/",
    "testing_ and eth_config are not here": "testing_|eth_config/",
    "blocks of forks before Prague": r"debug_getRawBlock/get-genesis|debug_getRawReceipts/get-block-n"
    r"|eth_getBlockByHash/get-block-by-hash"
    r"|eth_getBlockByNumber/get-(genesis|block-(cancun|london|merge|shanghai))|eth_getBlockReceipts/get-block-receipts-(by-hash|n)$"
    r"|eth_getTransactionReceipt/get-legacy",
    "transactions that create contracts": "eth_getBlockReceipts/get-block-receipts-latest"
    "|eth_sendRawTransaction/send-dynamic-fee-transaction"
    "|txpool_content/",
    "blobs": ".*(blob-tx|eip4844)",
    "delegations": ".*(setcode-tx|eip7702-delegation|with-eip7702)",
}


def _bytes(text: str) -> bytes:
    return bytes.fromhex(text.removeprefix("0x"))


class ForeignEvm(Evm):
    """Lucid's EVM on an imported chain."""

    def __init__(self, folder: Path) -> None:
        source = json.loads((folder / "genesis.json").read_text())
        self.chain_id = int(source["config"]["chainId"])
        self.history_start = 0
        self._context, self._built = ChainContext(self.chain_id), {}
        db = MemoryDB()
        made = Chain.configure("Recorded", vm_configuration=tuple(FORKS.items()), chain_id=self.chain_id)
        chain: Any = made.from_genesis(AtomicDB(db), _genesis(source), _accounts(source["alloc"]))
        self.genesis = Digest(chain.get_canonical_block_by_number(0).hash)
        rows = self._rows = MemoryRows()
        for raw in _items((folder / "chain.rlp").read_bytes()):
            block = rlp.decode(raw, self._fork(raw).get_block_class())
            done = chain.import_block(block, perform_validation=False).imported_block
            assert done.hash == block.hash, f"block {block.number} is another one once it is executed"
            name, executed = Digest(block.hash), _to_executed(done, done.get_receipts(chain.chaindb))
            rows.rows |= {index.payload_key(name): raw, index.HEAD: name, index.number_key(block.number): name}
            rows.commit(index.rows_of(name, executed.receipts, executed.transactions, rows.get))
        rows.rows |= db.kv_store

    def _fork(self, raw: bytes) -> Any:
        number = int.from_bytes(rlp.decode(raw)[0][8], "big")
        return FORKS[max(first for first in FORKS if first <= number)]

    def header(self, name: Digest) -> Any:
        """Decode a header using the fork of its block number. There was no base fee before London."""
        raw = self._rows.get(name)
        if raw is None:
            raise KeyError(name)
        kind = self._fork(rlp.encode([rlp.decode(raw)])).get_block_class()
        header = kind._meta.fields[0][1]
        return rlp.decode(
            raw, header if "base_fee_per_gas" in header._meta.field_names else _with_zero_base_fee(header)
        )

    def block(self, name: Digest) -> Any:
        """Decode a block using the fork of its number."""
        raw = self.payload(name)
        return None if raw is None else rlp.decode(raw, self._fork(raw).get_block_class())

    def rerun_transaction(self, name: Digest, at: int, watch: Any = None) -> Any:
        """Re-execute a transaction using the fork of its block number."""
        block = self.block(name)
        before, chaindb = self.header(Digest(block.header.parent_hash)), ChainDB(AtomicDB(UncommittedRows(self._rows)))
        header = block.header.copy(gas_used=0, state_root=before.state_root)
        vm = self._fork(rlp.encode(block))(header, chaindb, self._context, None)
        computation = None
        for position, one in enumerate(block.transactions[: at + 1]):
            if position == at and watch is not None:
                watch(vm.state)
            receipt, computation = vm.apply_transaction(header, one)
            header = vm.add_receipt_to_header(header, receipt)
        return computation


@cache
def _with_zero_base_fee(kind: Any) -> Any:
    """Return a subclass of a pre-London header class with a base fee of zero."""
    return type("Free", (kind,), {"base_fee_per_gas": 0})


def _genesis(source: Any) -> Any:
    return {
        "difficulty": int(source["difficulty"], 16),
        "extra_data": _bytes(source["extraData"]),
        "gas_limit": int(source["gasLimit"], 16),
        "timestamp": int(source["timestamp"], 16),
        "nonce": bytes(8),
        "mix_hash": bytes(32),
        "coinbase": bytes(20),
    }


def _accounts(source: Any) -> Any:
    return {
        _bytes(address): {
            "balance": int(one.get("balance", "0x0"), 16),
            "nonce": int(one.get("nonce", "0x0"), 16),
            "code": _bytes(one.get("code", "0x")),
            "storage": {int(slot, 16): int(word, 16) for slot, word in one.get("storage", {}).items()},
        }
        for address, one in source.items()
    }


def _items(data: bytes) -> Iterator[bytes]:
    at = 0
    while at < len(data):
        _, _, size, start = consume_length_prefix(data, at)
        yield data[at : start + size]
        at = start + size


class RecordedChain:
    """The server's chain backend, at the head of the imported chain."""

    def __init__(self, folder: Path) -> None:
        self.evm = ForeignEvm(folder)
        spec = ChainSpec(self.evm.chain_id, 0, (), 10)
        self._engine = Engine(self.evm, spec)
        self.mempool, self.head, self.catching_up = Mempool(), self.evm.head, None
        forkchoice = json.loads((folder / "headfcu.json").read_text())["params"][0]
        self._tags = {
            "safe": _bytes(forkchoice["safeBlockHash"]),
            "finalized": _bytes(forkchoice["finalizedBlockHash"]),
        }

    async def rpc(self, method: str, params: str) -> list[Any]:
        reply: list[Any] = self._engine.verbs["rpc"](method, params, self._tags)
        return reply

    async def moved(self) -> None:
        await trio.sleep_forever()

    async def account_of(self, address: Address) -> tuple[int, int]:
        view = self.evm.at(self.head)
        return view.nonce(address), view.balance(address)

    async def submit(self, data: bytes) -> Transaction:
        one = read(data, self.evm.chain_id)
        self.mempool.learn(one.sender, *await self.account_of(one.sender))
        self.mempool.add(one, data)
        return one


class Case(NamedTuple):
    """A request and its recorded response."""

    name: str
    asked: bytes
    answer: Any
    is_shape: bool


def cases(folder: Path) -> Iterator[Case]:
    """Yield the cases in a checkout's test directory."""
    for file in sorted(folder.glob("*/*.io")):
        text = file.read_text()
        asked, answer = (re.findall(rf"^{mark} (.*)$", text, flags=re.MULTILINE) for mark in (">>", "<<"))
        for question, source in zip(asked, answer, strict=True):
            name = f"{file.parent.name}/{file.stem}"
            yield Case(name, question.encode(), json.loads(source), "speconly" in text)


def agrees(actual: Any, wanted: Any, *, is_shape: bool) -> bool:
    """Return whether a response matches the recorded one, or with `is_shape`, has its shape."""
    if "error" in wanted:
        return "error" in actual and actual["error"]["code"] == wanted["error"]["code"]
    return "result" in actual and _contains(actual["result"], wanted["result"], is_shape=is_shape)


OPTIONAL: Final = {"deleteStrategy"}
"""The fields that the specification lets a node omit, in shape comparisons."""


def _contains(actual: Any, wanted: Any, *, is_shape: bool) -> bool:
    """Return whether everything recorded is present. Extra fields are allowed."""
    if isinstance(wanted, dict) and isinstance(actual, dict):
        names = wanted.keys() - (OPTIONAL if is_shape else set())
        return names <= actual.keys() and all(
            _contains(actual[name], wanted[name], is_shape=is_shape) for name in names
        )
    if isinstance(wanted, list) and isinstance(actual, list) and wanted:
        if is_shape:
            return all(_contains(one, wanted[0], is_shape=True) for one in actual)
        return len(actual) == len(wanted) and all(
            _contains(one, other, is_shape=False) for one, other in zip(actual, wanted, strict=True)
        )
    return {type(actual), type(wanted)} in ({type(actual)}, {int, float}) if is_shape else bool(actual == wanted)


async def run_cases(folder: Path) -> list[tuple[Case, Any]]:
    """Return each case with Lucid's response."""
    server = RpcServer(RecordedChain(folder), 0)
    return [(case, json.loads(await server.answer(case.asked))) for case in cases(folder)]


def reason_of(case: Case) -> str | None:
    """Return why a case is excluded, or None if it applies."""
    return next((reason for reason, names in LEFT_OUT.items() if re.match(names, case.name)), None)


def main(checkout: str) -> int:
    """Print the mismatches and the totals, and return 1 if any case fails."""
    results = trio.run(run_cases, Path(checkout) / "tests")
    fitting = [(case, answer) for case, answer in results if reason_of(case) is None]
    wrong = [one for one in fitting if not agrees(one[1], one[0].answer, is_shape=one[0].is_shape)]
    for case, answer in wrong:
        print(f"{case.name}: {json.dumps(answer)[:300]}\n    recorded {json.dumps(case.answer)[:300]}")
    for reason, count in Counter(reason_of(case) for case, _ in results).items():
        print(f"{count:>4} {'tried' if reason is None else 'left out: ' + reason}")
    print(f"{len(fitting) - len(wrong)} of {len(fitting)} passed")
    return int(bool(wrong))


if __name__ == "__main__":
    sys.exit(main(sys.argv[1]))
