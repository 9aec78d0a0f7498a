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
from eth.exceptions import (
    InsufficientFunds,
    InsufficientStack,
    InvalidJumpDestination,
    OutOfGas,
    Revert,
    VMError,
)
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
from eth.vm.logic import call, context, memory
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
MEMORY_ACCESS = 1
FACTOR_UNIT: Final = 10_000
"""The surcharge factor at which a contract's energy cost doubles."""
MEMORY_BYTES_MAX: Final = 3 << 20
STEPS_PER_MS: Final = 10_000
"""The default speed of a node. It is an assumption: real nodes differ, and are slower when they wait for their disk."""
STEPS: Final = 80 * STEPS_PER_MS
"""What such a node does within the mainnet's CPU limit."""
_PRECOMPILES: Final[Mapping[Any, Any]] = {at: does for at, does in FRONTIER_PRECOMPILES.items() if at[-1] != 3}
_ECRECOVER: Final = (1).to_bytes(20)


class CodeRun(NamedTuple):
    """The result of running code."""

    result: str
    """SUCCESS, or TRON's name for the failure."""
    energy: int
    penalty: int
    """The part of `energy` that is a surcharge for heavily used contracts."""
    output: bytes
    logs: tuple[tuple[bytes, tuple[int, ...], bytes], ...]
    message: str = ""
    """Why it failed, in java-tron's words."""


class _OutOfTimeError(Exception):
    """The run has no steps left. It is not one of py-evm's errors, which would end only the innermost call."""


class _OutOfMemoryError(VMError):
    """The run needs more memory than TRON allows."""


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


def _recover(computation: Any) -> Any:
    """Run ecrecover, whose result has the prefix of TRON's addresses."""
    _PRECOMPILES[_ECRECOVER](computation)
    if computation.output:
        computation.output = bytes(11) + b"\x41" + computation.output[12:]
    return computation


def _opcodes(rules: int) -> dict[int, Any]:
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
    if rules > 1:
        own[named.MLOAD] = ("MLOAD", memory.mload, MEMORY_ACCESS)
        own[named.MSTORE] = ("MSTORE", memory.mstore, MEMORY_ACCESS)
        own[named.MSTORE8] = ("MSTORE8", memory.mstore8, MEMORY_ACCESS)
        own[named.CALLDATACOPY] = ("CALLDATACOPY", context.calldatacopy, 0)
        own[named.CODECOPY] = ("CODECOPY", context.codecopy, 0)
        own[named.RETURNDATACOPY] = ("RETURNDATACOPY", context.returndatacopy, 0)
    for code, (name, does, energy) in own.items():
        made[code] = as_opcode(logic_fn=does, mnemonic=name, gas_cost=energy)
    return made


class _Computation(CancunComputation):
    opcodes = _opcodes(2)
    _precompiles = {**_PRECOMPILES, _ECRECOVER: _recover}  # noqa: RUF012
    rounds_once = True
    _charged = (-1, 0)
    """The position of the instruction that was charged last, and its cost so far."""

    def consume_gas(self, amount: int, reason: str) -> None:
        state: Any = self.state
        state.steps_left -= 1
        if state.steps_left < 0:
            raise _OutOfTimeError
        meter: Any = self._gas_meter
        penalty = self._penalty(amount) if self._factor and not self.is_error else 0  # an error uses up the rest
        if amount + penalty > meter.gas_remaining:
            state.penalty -= penalty
            costs = f"curOpEnergy[{amount}], " + f"penaltyEnergy[{penalty}], " * bool(penalty)
            raise OutOfGas(
                f"Not enough energy for '{reason}' operation executing: curInvokeEnergyLimit[{meter.start_gas}], "
                f"{costs}usedEnergy[{meter.start_gas - meter.gas_remaining}]"
            )
        meter.consume_gas(amount + penalty, reason)

    @cached_property
    def _factor(self) -> int:
        state: Any = self.state
        return int(state.factors.get(self.msg.code_address or self.msg.storage_address, 0))

    def _penalty(self, amount: int) -> int:
        """Return the surcharge on a part of an instruction's cost. TRON rounds it once for the whole instruction."""
        state: Any = self.state
        counter, before = self._charged
        if counter != self.code.program_counter or not self.rounds_once:
            before = 0
        self._charged = self.code.program_counter, before + amount
        penalty = (before + amount) * self._factor // FACTOR_UNIT - before * self._factor // FACTOR_UNIT
        state.penalty += penalty
        return penalty

    def lend(self, amount: int) -> None:
        """Forward energy to a nested call without this contract's surcharge; the callee applies its own."""
        super().consume_gas(amount, "a call")

    def extend_memory(self, start_position: int, size: int) -> None:
        if size and start_position + size > MEMORY_BYTES_MAX:
            raise _OutOfMemoryError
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


class _ComputationOfRules1(_Computation):
    opcodes = _opcodes(1)
    _precompiles = dict(_PRECOMPILES)  # noqa: RUF012
    rounds_once = False


class _StateOfRules1(_State):
    computation_class = _ComputationOfRules1  # type: ignore[mutable-override]


def state_at(
    db: AtomicDB, root: bytes, number: int, ms: int, witness: bytes, chain: int, price: int, *, rules: int
) -> Any:
    """Return the EVM state with the given state root, in the context of a block with the given number and time."""
    block = ExecutionContext(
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
    return (_State if rules > 1 else _StateOfRules1)(db, block, root)  # type: ignore[arg-type]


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
    origin = CancunTransactionContext(gas_price=0, origin=sender)  # type: ignore[arg-type]
    state.penalty = 0
    state.steps_left = steps
    before = state.snapshot()
    try:
        if code is None:
            message = Message(energy, to, sender, value, data, state.get_code(to))  # type: ignore[arg-type]
            done: Any = state.computation_class.apply_message(state, message, origin)
        else:
            made = {"create_address": to}
            message = Message(energy, CREATE_CONTRACT_ADDRESS, sender, value, b"", code, **made)  # type: ignore[arg-type]
            done = state.computation_class.apply_create_message(state, message, origin)
    except _OutOfTimeError:
        state.revert(before)
        return CodeRun("OUT_OF_TIME", energy, 0, b"", (), "CPU timeout for 'JUMP' operation executing")
    except InsufficientFunds:
        return CodeRun("TRANSFER_FAILED", 0, 0, b"", (), "transfer trx failed: balance is not sufficient")
    if not done.is_error:
        return CodeRun("SUCCESS", done.get_gas_used(), state.penalty, done.output, tuple(done.get_log_entries()))
    if isinstance(done.error, Revert):
        return CodeRun("REVERT", done.get_gas_used(), state.penalty, done.output, (), "REVERT opcode executed")
    result, why = _failure(done)
    return CodeRun(result, energy, 0, b"", (), why)


def _failure(done: Any) -> tuple[str, str]:
    """Return TRON's name and message for an error that has used up all energy."""
    counter = done.code.program_counter
    last = done.msg.code[counter - 1 : counter]
    match done.error:
        case OutOfGas():
            return "OUT_OF_ENERGY", str(done.error)
        case InvalidJumpDestination():
            return "BAD_JUMP_DESTINATION", f"Operation with pc isn't 'JUMPDEST': PC[{counter}];"
        case InsufficientStack():
            return "STACK_TOO_SMALL", "Expected stack size 1 but actual 0;"
        case _OutOfMemoryError():
            return "OUT_OF_MEMORY", f"Out of Memory when '{done.opcodes[last[0]].mnemonic}' operation executing"
        case _:
            return "ILLEGAL_OPERATION", f"Invalid operation code: opCode[{last.hex()}];"
