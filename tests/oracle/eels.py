"""Differential testing: one Evm builds a chain, a second executes it and EELS replays it. All roots must agree in every
block.

EELS (PyPI: ethereum-execution) runs replay.py in a subprocess, using a separate environment that `./lucid` creates in
.venv/oracle.
"""

import json
import subprocess
from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import contextmanager
from pathlib import Path
from typing import Any, Final, NamedTuple

import rlp
from eth.exceptions import PyEVMError
from eth.vm.forks.prague.blocks import PragueBlock
from eth.vm.forks.prague.transactions import PragueTransactionBuilder
from eth_utils.exceptions import ValidationError
from rlp.exceptions import RLPException

from consensus.ids import Address, Digest
from node.chain.execution.evm import Attributes, Evm, Executed, InvalidPayloadError
from node.chain.execution.genesis import BASE_FEE, GAS_LIMIT, ChainSpec, GenesisAccount
from tests.vectors.payloads import Recorded

ROOT: Final = Path(__file__).parent.parent.parent
PYTHON: Final = ROOT / ".venv" / "oracle" / "bin" / "python"
PROGRAM: Final = Path(__file__).with_name("replay.py")
ROOTS: Final = (
    "state_root",
    "transaction_root",
    "receipt_root",
    "withdrawals_root",
    "requests_hash",
    "bloom",
    "gas_used",
)


class Disagreement(AssertionError):
    """Two implementations computed different results; the message gives the location."""


class Oracle:
    """A running EELS process that follows one chain at a time."""

    def __init__(self, process: "subprocess.Popen[str]") -> None:
        assert process.stdin is not None
        assert process.stdout is not None
        self._input, self._output = process.stdin, process.stdout

    def begin(self, spec: ChainSpec, accounts: Mapping[Address, GenesisAccount]) -> Digest:
        """Start a chain with the given accounts and return its genesis hash."""
        said = {
            "chain": spec.chain_id,
            "timestamp": spec.began_s,
            "gas_limit": GAS_LIMIT,
            "base_fee": BASE_FEE,
            "accounts": {address.hex(): [one.balance, one.nonce, one.code.hex()] for address, one in accounts.items()},
        }
        return Digest(bytes.fromhex(self._ask(said)["name"]))

    def execute(self, payload: bytes, left_out: Sequence[tuple[int, bytes]] = ()) -> Mapping[str, Any]:
        """Execute a payload on top of the last block; return the result or the reason for rejection (see replay.py)."""
        return self._ask({"payload": payload.hex(), "left_out": [(index, data.hex()) for index, data in left_out]})

    def agree(self, payload: bytes, left_out: Sequence[tuple[int, bytes]] = ()) -> None:
        """Raise Disagreement if the payload's header differs from the EELS result, or EELS accepts an omitted
        transaction.
        """
        header, result = rlp.decode(payload, PragueBlock).header, self.execute(payload, left_out)
        label = f"block {header.block_number}"
        if "refused" in result:
            raise Disagreement(f"{label} is refused by EELS: {result['refused']}")
        said = {name: getattr(header, name) for name in ROOTS} | {
            "bloom": header.bloom.to_bytes(256, "big"),
            "name": header.hash,
        }
        for name, value in said.items():
            if result[name] != (value.hex() if isinstance(value, bytes) else value):
                raise Disagreement(f"{label} has another {name} in EELS; its receipts there: {result['gas']}")
        if result["taken"]:
            raise Disagreement(f"{label} could have had these in EELS: {result['taken']}")

    def _ask(self, said: Mapping[str, Any]) -> Mapping[str, Any]:
        self._input.write(json.dumps(said) + "\n")
        self._input.flush()
        answer: Mapping[str, Any] = json.loads(self._output.readline())
        return answer


@contextmanager
def running() -> Iterator[Oracle]:
    """Run an oracle for the duration of the context."""
    with subprocess.Popen([PYTHON, "-I", PROGRAM], stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True) as process:
        try:
            yield Oracle(process)
        finally:
            process.kill()


class Tally(NamedTuple):
    """Counts of what was compared without a difference."""

    blocks: int = 0
    transactions: int = 0
    failed: int = 0
    """Included transactions that failed."""
    left_out: int = 0
    """Transactions that were offered but not included."""

    def plus(self, other: "Tally") -> "Tally":
        """Return the sum of two tallies."""
        return Tally(*(mine + theirs for mine, theirs in zip(self, other, strict=True)))

    def __str__(self) -> str:
        return (
            f"{self.blocks:,} blocks, {self.transactions:,} transactions, {self.failed:,} failed; "
            f"{self.left_out:,} left out"
        )


class Comparison:
    """One chain followed by a building Evm, an executing Evm and EELS."""

    def __init__(self, oracle: Oracle, spec: ChainSpec, evm: Callable[[], Evm]) -> None:
        """Create both Evms with `evm`, which must return a fresh one each time. Raise Disagreement if the genesis
        differs.
        """
        self.builder, self._node, self._oracle = evm(), evm(), oracle
        self.head, self.tally = self.builder.genesis, Tally()
        if {self.builder.genesis, self._node.genesis} != {oracle.begin(spec, self.builder._accounts(spec))}:
            raise Disagreement("the genesis is another one in EELS")

    def block(self, attributes: Attributes, offered: Sequence[bytes]) -> Executed:
        """Build and compare the next block from the valid transactions in `offered`. Raise Disagreement on a
        mismatch.
        """
        name, payload = self.builder.build(self.head, attributes, offered)
        done = self.builder.execute(self.head, attributes, payload)
        try:
            if self._node.execute(self.head, attributes, payload) != done:
                raise Disagreement(f"block {done.number} is another one when it is executed than when it is built")
        except InvalidPayloadError as error:
            raise Disagreement(f"block {done.number} cannot be executed as it was built: {error}") from error
        left_out = _left_out(payload, offered)
        self._oracle.agree(payload, [(index, data) for index, data in left_out if not self._is_against_our_rules(data)])
        self.head = name
        failed = sum(not receipt.ok for receipt in done.receipts)
        self.tally = self.tally.plus(Tally(1, len(done.receipts), failed, len(left_out)))
        return done

    def _is_against_our_rules(self, data: bytes) -> bool:
        """Return whether a Lucid-specific rule rejects a transaction."""
        try:
            self.builder._check(PragueTransactionBuilder().decode(data))
        except InvalidPayloadError:
            return True
        except (ValidationError, RLPException, PyEVMError, ValueError, TypeError):
            return False
        return False


def _left_out(payload: bytes, offered: Sequence[bytes]) -> list[tuple[int, bytes]]:
    """Return the offered transactions missing from a payload, each with the number of included ones before it."""
    taken, index, left_out = [one.encode() for one in rlp.decode(payload, PragueBlock).transactions], 0, []
    for data in offered:
        if index < len(taken) and taken[index] == data:
            index += 1
        else:
            left_out.append((index, data))
    if index != len(taken):
        raise Disagreement("a transaction is in a block in another spelling than it was offered in")
    return left_out


def replayed(oracle: Oracle, chain: Recorded) -> Tally:
    """Replay a recorded chain in EELS. Raise Disagreement on a mismatch."""
    if oracle.begin(chain.spec, chain.accounts) != chain.genesis:
        raise Disagreement("the genesis is another one in EELS")
    tally = Tally()
    for _, payload, _, receipts in chain.blocks:
        oracle.agree(payload)
        tally = tally.plus(Tally(1, len(receipts), sum(not ok for ok, _, _ in receipts)))
    return tally
