"""An in-memory py-evm (Prague) chain with the genesis contracts, test accounts and manual block advancement."""

from collections.abc import Mapping, Sequence
from functools import cache
from typing import Any, Final, NamedTuple

from eth.chains.base import MiningChain
from eth.db.atomic import AtomicDB
from eth.vm.forks.cancun.constants import BEACON_ROOTS_ADDRESS, BEACON_ROOTS_CONTRACT_CODE
from eth.vm.forks.prague import PragueVM
from eth.vm.forks.prague.transactions import PragueTransactionBuilder
from eth_abi.abi import decode, encode
from eth_keys.datatypes import PrivateKey

from consensus.ids import Address, keccak256
from consensus.rewards.facts import Facts, facts_root
from node.chain.execution.genesis import ADDRESSES, GAS_LIMIT, ChainSpec, allocation, artefact

SLOT_S: Final = 120
CALL_GAS: Final = 10_000_000
"""The gas limit of a call, which leaves room because py-evm by default adjusts the block gas limit slightly."""
BEGAN: Final = 1_800_000_000


class Reverted(Exception):
    """A reverted call, with the name and arguments of its error."""

    def __init__(self, name: str, said: tuple[Any, ...]) -> None:
        super().__init__(f"{name}{said}")
        self.name, self.said = name, said


class ContractEvent(NamedTuple):
    """A decoded event: its name and its arguments by name."""

    name: str
    said: Mapping[str, Any]


class CallResult(NamedTuple):
    """The result of a transaction: gas used, return values and events."""

    gas: int
    returned: tuple[Any, ...]
    events: tuple[ContractEvent, ...]


def abi_of(contract: str) -> Sequence[Mapping[str, Any]]:
    """Return a contract's committed ABI, which is empty if the contract has not been built."""
    artifact = artefact(contract)
    return () if artifact is None else artifact["abi"]


def _types(of: list[Mapping[str, Any]]) -> list[str]:
    return [
        f"({','.join(_types(one['components']))}){one['type'][5:]}" if one["type"].startswith("tuple") else one["type"]
        for one in of
    ]


def _signature(one: Mapping[str, Any]) -> bytes:
    return keccak256(f"{one['name']}({','.join(_types(one['inputs']))})".encode())


class Account:
    """A test account with its private key."""

    def __init__(self, number: int) -> None:
        self.key = PrivateKey(keccak256(b"account %d" % number))
        self.address = self.key.public_key.to_canonical_address()


ACCOUNTS: Final = [Account(number) for number in range(8)]


SPEC: Final = ChainSpec(1_280, BEGAN, tuple(Address(one.address) for one in ACCOUNTS))


def signed(who: Account, nonce: int, to: bytes, data: bytes = b"", gas: int = CALL_GAS) -> Any:
    """Return a signed py-evm transaction from an account."""
    unsigned = PragueTransactionBuilder.new_unsigned_dynamic_fee_transaction(
        chain_id=SPEC.chain_id,
        nonce=nonce,
        max_priority_fee_per_gas=0,
        max_fee_per_gas=1_000,
        gas=gas,
        to=to,  # type: ignore[arg-type]
        value=0,
        data=data,
        access_list=(),
    )
    return unsigned.as_signed_transaction(who.key)


@cache
def _genesis() -> Any:  # py-evm's annotations are narrower than what it accepts
    kind: Any = MiningChain.configure("Lucid", vm_configuration=((0, PragueVM),), chain_id=SPEC.chain_id)
    system = {Address(BEACON_ROOTS_ADDRESS): BEACON_ROOTS_CONTRACT_CODE}
    accounts: Any = {address: one._asdict() | {"storage": {}} for address, one in allocation(SPEC, system).items()}
    params = {"difficulty": 0, "gas_limit": GAS_LIMIT, "timestamp": BEGAN, "base_fee_per_gas": 7}
    return kind.from_genesis(AtomicDB(), params, accounts)


class World:
    """An isolated chain state that starts at the genesis."""

    def __init__(self) -> None:
        chain = _genesis()
        self._chain = chain
        self._vm: Any = chain.get_vm()

    @property
    def block(self) -> int:
        """The current block number."""
        number: int = self._vm.get_header().block_number
        return number

    @property
    def time(self) -> int:
        """The current block's timestamp in seconds."""
        at: int = self._vm.get_header().timestamp
        return at

    def pass_blocks(self, count: int = 1, beacon_root: bytes = bytes(32)) -> None:
        """Advance `count` blocks and set the new block's beacon root. The blocks in between are not created."""
        vm, header = self._vm, self._vm.get_header()
        root = vm.state.make_state_root()
        vm.state.persist()
        later = header.copy(
            block_number=header.block_number + count,
            timestamp=header.timestamp + count * SLOT_S,
            state_root=root,
            gas_used=0,
            parent_beacon_block_root=beacon_root,
        )
        self._vm = PragueVM(later, self._chain.chaindb, self._chain, self._chain.consensus_context)
        self._vm.block_preprocessing(self._vm.get_block())

    def start_block_with(self, summary: Facts) -> int:
        """Start a block whose beacon root commits to `summary`; return its timestamp, which proofs refer to."""
        self.pass_blocks(1, facts_root(summary))
        return self.time

    def send(self, who: Account, contract: str, function: str, *said: Any) -> CallResult:
        """Send a transaction in the current block. On failure raise Reverted; only the nonce and balance change."""
        entry, data = _call(contract, function, said)
        nonce = self._vm.state.get_nonce(who.address)
        transaction = signed(who, nonce, ADDRESSES[contract], data)
        header = self._vm.get_header().copy(gas_used=0)
        receipt, computation = self._vm.apply_transaction(header, transaction)
        if computation.is_error:
            raise _reverted(contract, computation.output)
        return CallResult(receipt.gas_used, _returned(entry, computation.output), _receipt_events(receipt.logs))

    def refusal(self, who: Account, contract: str, function: str, *said: Any) -> tuple[str, tuple[Any, ...]]:
        """Send a transaction that must revert, and return the error's name and arguments."""
        try:
            self.send(who, contract, function, *said)
        except Reverted as refused:
            return refused.name, refused.said
        raise AssertionError(f"{contract}.{function} was not refused")

    def act(self, contract: str, by: str, function: str, *said: Any) -> CallResult:
        """Call a contract with the genesis contract `by` as the sender."""
        entry, data = _call(contract, function, said)
        computation = self._run(ADDRESSES[by], ADDRESSES[contract], data)
        if computation.is_error:
            raise _reverted(contract, computation.output)
        logs = computation.get_log_entries()
        return CallResult(computation.get_gas_used(), _returned(entry, computation.output), _decode_events(logs))

    def ask(self, contract: str, function: str, *said: Any) -> Any:
        """Call a view and return its single value, or a tuple of several."""
        entry, data = _call(contract, function, said)
        computation = self._run(ACCOUNTS[-1].address, ADDRESSES[contract], data)
        if computation.is_error:
            raise _reverted(contract, computation.output)
        answered = _returned(entry, computation.output)
        return answered[0] if len(answered) == 1 else answered

    def _run(self, sender: bytes, to: bytes, data: bytes) -> Any:
        state = self._vm.state
        return self._vm.execute_bytecode(
            origin=sender, gas_price=7, gas=CALL_GAS, to=to, sender=sender, value=0, data=data, code=state.get_code(to)
        )


def encoded(contract: str, function: str, *said: Any) -> bytes:
    """Return the ABI-encoded call data."""
    return _call(contract, function, said)[1]


def _call(contract: str, function: str, said: tuple[Any, ...]) -> tuple[Mapping[str, Any], bytes]:
    entry: Mapping[str, Any] = next(
        one for one in abi_of(contract) if one["type"] == "function" and one["name"] == function
    )
    return entry, _signature(entry)[:4] + encode(_types(entry["inputs"]), said)


def _returned(function: Mapping[str, Any], output: bytes) -> tuple[Any, ...]:
    answered: tuple[Any, ...] = decode(_types(function["outputs"]), output)
    return answered


def _reverted(contract: str, output: bytes) -> Reverted:
    """Decode an error of the contract or of any contract it called. Others, such as a panic, are named "unknown"."""
    for name in (contract, *ADDRESSES):
        for one in abi_of(name):
            if one["type"] == "error" and _signature(one)[:4] == output[:4]:
                return Reverted(one["name"], decode(_types(one["inputs"]), output[4:]))
    return Reverted("unknown", (output,))


def _receipt_events(logs: Any) -> tuple[ContractEvent, ...]:
    return _decode_events((log.address, log.topics, log.data) for log in logs)


def _decode_events(logs: Any) -> tuple[ContractEvent, ...]:
    made = []
    names = {address: name for name, address in ADDRESSES.items()}
    for address, topics, data in logs:
        abi = abi_of(names[address])
        one = next(one for one in abi if one["type"] == "event" and _signature(one) == topics[0].to_bytes(32, "big"))
        indexed = [part for part in one["inputs"] if part["indexed"]]
        plain = [part for part in one["inputs"] if not part["indexed"]]
        values = {
            part["name"]: decode(_types([part]), topic.to_bytes(32, "big"))[0]
            for part, topic in zip(indexed, topics[1:], strict=True)
        }
        decoded = decode(_types(plain), data)
        made.append(
            ContractEvent(
                one["name"], values | {part["name"]: value for part, value in zip(plain, decoded, strict=True)}
            )
        )
    return tuple(made)
