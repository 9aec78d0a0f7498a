"""The TRON virtual machine: py-evm with TRON's energy costs.

Omitted, because payouts do not need them: contracts that create contracts or exceed 24 KB, CALLCODE, ISCONTRACT, TRC-10
tokens, staking from a contract, and all precompiles except ecrecover, SHA-256 and identity.

Energy is close to Ethereum's first gas table, with no base cost per transaction, no cold accesses and no refunds. A
heavily used contract has a factor that multiplies the cost of everything in its call frames.

TRON ends a run after `getMaxCpuTimeOfOneTx` ms. No caller can catch that, and the run uses up all the energy that it
was allowed. Time is counted here in steps, about one per instruction, so that a run has the same result on any machine.

Source: java-tron, EnergyCost and VM; for the CPU limit, VMActuator.execute and Program.checkCPUTimeLimit.
"""

from collections.abc import Mapping
from functools import cached_property
from typing import Any, Final, NamedTuple

from eth.constants import CREATE_CONTRACT_ADDRESS
from eth.db.atomic import AtomicDB
from eth.exceptions import InsufficientFunds, OutOfGas, Revert
from eth.vm import opcode_values as named
from eth.vm.execution_context import ExecutionContext
from eth.vm.forks.byzantium.opcodes import ensure_no_static
from eth.vm.forks.cancun.computation import CancunComputation
from eth.vm.forks.cancun.opcodes import CANCUN_OPCODES
from eth.vm.forks.cancun.state import CancunState
from eth.vm.forks.cancun.transaction_context import CancunTransactionContext
from eth.vm.forks.constantinople.opcodes import CONSTANTINOPLE_OPCODES
from eth.vm.forks.frontier.computation import FRONTIER_PRECOMPILES
from eth.vm.forks.frontier.opcodes import FRONTIER_OPCODES
from eth.vm.logic import call
from eth.vm.message import Message
from eth.vm.opcode import as_opcode

from node.chain.execution.recursion import limit_recursion

limit_recursion()

CALL = 40
CALL_WITH_VALUE = 9_000
CALL_NEW_ACCOUNT = 25_000
STIPEND = 2_300
STORE_NEW = 20_000
STORE = 5_000
FACTOR_UNIT: Final = 10_000
"""The surcharge factor at which a contract's energy cost doubles."""
MEMORY_BYTES_MAX: Final = 3 << 20
STEPS_PER_MS: Final = 10_000
"""The default speed of a node. It is an assumption: real nodes differ, and are slower when they wait for their disk."""
STEPS: Final = 80 * STEPS_PER_MS
"""What such a node does within the mainnet's CPU limit."""


class CodeRun(NamedTuple):
    """The result of running code."""

    result: str
    """SUCCESS, or TRON's name for the failure."""
    energy: int
    penalty: int
    """The part of `energy` that is a surcharge for heavily used contracts."""
    output: bytes
    logs: tuple[tuple[bytes, tuple[int, ...], bytes], ...]


class _OutOfTimeError(Exception):
    """The run has no steps left. It is not one of py-evm's errors, which would end only the innermost call."""


class _Priced:
    """Prices a call. Sending value costs extra, more so to a new account; 63/64 of the energy can be forwarded."""

    has_value = False
    """Whether this kind of call can send value."""
    mnemonic: str

    def compute_msg_gas(self, computation: Any, gas: int, to: Any, value: int) -> tuple[int, int]:
        if value and self.has_value:
            is_new = not computation.state.account_exists(to)
            computation.consume_gas(CALL_WITH_VALUE + CALL_NEW_ACCOUNT * is_new, reason=self.mnemonic)
        left = computation.get_gas_remaining()
        lent = min(gas, left - left // 64)
        computation.lend(lent)
        return lent + (STIPEND if value and self.has_value else 0), 0


class _Call(_Priced, call.CallByzantium):
    has_value = True


class _DelegateCall(_Priced, call.DelegateCall):
    pass


class _StaticCall(_Priced, call.StaticCall):
    pass


def _store(computation: Any) -> None:
    slot, value = computation.stack_pop_ints(2)
    address = computation.msg.storage_address
    is_new = value and not computation.state.get_storage(address=address, slot=slot)
    computation.consume_gas(STORE_NEW if is_new else STORE, reason="SSTORE")
    computation.state.set_storage(address=address, slot=slot, value=value)


def _zero(computation: Any) -> None:
    computation.stack_push_int(0)


def _opcodes() -> dict[int, Any]:
    made: dict[int, Any] = {**CANCUN_OPCODES}
    for old in (named.BALANCE, named.EXTCODESIZE, named.EXTCODECOPY, named.SLOAD, named.EXP):
        made[old] = FRONTIER_OPCODES[old]
    made[named.EXTCODEHASH] = CONSTANTINOPLE_OPCODES[named.EXTCODEHASH]
    del made[named.CREATE], made[named.CREATE2], made[named.CALLCODE]
    calls = {"CALL": _Call, "DELEGATECALL": _DelegateCall, "STATICCALL": _StaticCall}
    for name, kind in calls.items():
        made[getattr(named, name)] = kind.configure(__name__=f"op{name}", mnemonic=name, gas_cost=CALL)()
    own = {
        named.SSTORE: ("SSTORE", ensure_no_static(_store), 0),
        named.DIFFICULTY: ("DIFFICULTY", _zero, 2),
        named.GASLIMIT: ("GASLIMIT", _zero, 2),
        0xD2: ("CALLTOKENVALUE", _zero, 2),  # TRON's compiler adds this check to every function
        0xD3: ("CALLTOKENID", _zero, 2),
    }
    for code, (name, does, energy) in own.items():
        made[code] = as_opcode(logic_fn=does, mnemonic=name, gas_cost=energy)
    return made


class _Computation(CancunComputation):
    opcodes = _opcodes()
    _precompiles = {address: does for address, does in FRONTIER_PRECOMPILES.items() if address[-1] != 3}  # noqa: RUF012

    def consume_gas(self, amount: int, reason: str) -> None:
        state: Any = self.state
        state.steps_left -= 1
        if state.steps_left < 0:
            raise _OutOfTimeError
        self._gas_meter.consume_gas(amount + self._penalty(amount) if self._factor else amount, reason)

    @cached_property
    def _factor(self) -> int:
        state: Any = self.state
        return int(state.factors.get(self.msg.code_address or self.msg.storage_address, 0))

    def _penalty(self, amount: int) -> int:
        state: Any = self.state
        penalty = amount * self._factor // FACTOR_UNIT
        state.penalty += penalty
        return penalty

    def lend(self, amount: int) -> None:
        """Forward energy to a nested call without this contract's surcharge; the callee applies its own."""
        super().consume_gas(amount, "a call")

    def extend_memory(self, start_position: int, size: int) -> None:
        if size and start_position + size > MEMORY_BYTES_MAX:
            raise OutOfGas("TRON's memory limit is exceeded")
        before = self.get_gas_remaining()
        super().extend_memory(start_position, size)
        super().consume_gas(self._penalty(before - self.get_gas_remaining()), "memory")

    @classmethod
    def consume_initcode_gas_cost(cls, computation: Any) -> None:
        """Charge nothing for the size of deployment code: TRON has no such fee."""


class _State(CancunState):
    computation_class = _Computation  # type: ignore[mutable-override]
    factors: Mapping[bytes, int] = {}
    penalty = 0
    steps_left = 0


def state_at(db: AtomicDB, root: bytes, number: int, ms: int, witness: bytes, chain: int, price: int) -> Any:
    """Return the EVM state with the given state root, in the context of a block with the given number and time."""
    context = ExecutionContext(
        coinbase=witness,  # type: ignore[arg-type]
        timestamp=ms // 1000,
        block_number=number,  # type: ignore[arg-type]
        difficulty=0,
        mix_hash=bytes(32),  # type: ignore[arg-type]
        gas_limit=0,
        prev_hashes=(),
        chain_id=chain,
        base_fee_per_gas=price,
        excess_blob_gas=0,
    )
    return _State(db, context, root)  # type: ignore[arg-type]


def run(
    state: Any,
    sender: bytes,
    to: bytes,
    data: bytes,
    value: int,
    energy: int,
    code: bytes | None = None,
    *,
    steps: int = STEPS,
) -> CodeRun:
    """Call the contract at address `to`, or deploy `code` there, using at most `energy` and `steps`."""
    context = CancunTransactionContext(gas_price=0, origin=sender)  # type: ignore[arg-type]
    state.penalty = 0
    state.steps_left = steps
    before = state.snapshot()
    try:
        if code is None:
            message = Message(energy, to, sender, value, data, state.get_code(to))  # type: ignore[arg-type]
            done: Any = _Computation.apply_message(state, message, context)
        else:
            made = {"create_address": to}
            message = Message(energy, CREATE_CONTRACT_ADDRESS, sender, value, b"", code, **made)  # type: ignore[arg-type]
            done = _Computation.apply_create_message(state, message, context)
    except _OutOfTimeError:
        state.revert(before)
        return CodeRun("OUT_OF_TIME", energy, 0, b"", ())
    except InsufficientFunds:
        return CodeRun("TRANSFER_FAILED", 0, 0, b"", ())
    if not done.is_error:
        return CodeRun("SUCCESS", done.get_gas_used(), state.penalty, done.output, tuple(done.get_log_entries()))
    if isinstance(done.error, Revert):
        return CodeRun("REVERT", done.get_gas_used(), state.penalty, done.output, ())
    return CodeRun("OUT_OF_ENERGY" if isinstance(done.error, OutOfGas) else "ILLEGAL_OPERATION", energy, 0, b"", ())
