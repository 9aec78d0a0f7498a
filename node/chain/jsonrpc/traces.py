"""Transaction traces for debug_traceTransaction: the call tree with `callTracer`, and otherwise every EVM step.

    py-evm's computation ── frame ──→ {type, from, to, gas, gasUsed, input, output, error, calls: [frame …]}
    wrapped opcodes ──→ {gas, failed, returnValue, structLogs: [{pc, op, gas, gasCost, depth, stack, …} …]}

A call made inside a static call is itself static, and is reported as STATICCALL.

Source: go-ethereum's documentation of its built-in tracers; the Ethereum execution APIs.
"""

from collections.abc import Callable, Mapping
from typing import Any, Final, NamedTuple, NotRequired, TypedDict

from node.chain.jsonrpc.views import RpcError, data, quantity

STEPS_MAX: Final = 200_000
"""The step limit for a trace. A transaction that fills a block runs several million steps."""
INVALID = -32602
TOO_MUCH = -32005
_OPTIONS: Final = {"enableMemory", "disableStack", "disableStorage", "enableReturnData", "limit", "tracer", "timeout"}
_STORAGE: Final = {"SLOAD": 1, "SSTORE": 2}
"""The storage opcodes and their number of stack operands."""

_NAMES: Final = {"SHA3": "KECCAK256", "DIFFICULTY": "PREVRANDAO"}
"""Standard names for opcodes that py-evm names differently."""


class TraceOptions(NamedTuple):
    """The options of a trace."""

    calls: bool
    """Trace calls instead of steps."""
    is_top: bool
    memory: bool
    stack: bool
    storage: bool
    returned: bool
    limit: int


def read_tracer(options: Mapping[str, Any]) -> TraceOptions:
    """Parse trace options. Raises RpcError for an unsupported option instead of ignoring it."""
    config = options.get("tracerConfig") or {}
    unsupported = [name for name, value in options.items() if value and name not in {*_OPTIONS, "tracerConfig"}]
    unsupported += [f"tracerConfig.{name}" for name, value in config.items() if value and name != "onlyTopCall"]
    if options.get("tracer") not in (None, "", "callTracer"):
        unsupported.append(f"the tracer {str(options['tracer'])[:40]!r}")
    if unsupported:
        raise RpcError(
            INVALID,
            f"{unsupported[0]} is not supported: use callTracer (optionally with onlyTopCall), "
            "or no tracer to trace steps",
        )
    return TraceOptions(
        bool(options.get("tracer")),
        bool(config.get("onlyTopCall")),
        bool(options.get("enableMemory")),
        not options.get("disableStack"),
        not options.get("disableStorage"),
        bool(options.get("enableReturnData")),
        int(options.get("limit") or 0),
    )


class TraceStep(TypedDict):
    """The state before one opcode: an entry of `structLogs`."""

    pc: int
    op: str
    gas: int
    gasCost: int
    depth: int
    stack: NotRequired[list[str]]
    memory: NotRequired[list[str]]
    returnData: NotRequired[str]
    storage: NotRequired[dict[str, str]]
    error: NotRequired[str]


class StepTracer:
    """A tracer that records the state before each opcode."""

    def __init__(self, options: TraceOptions) -> None:
        self._options = options
        self._taken: list[TraceStep] = []
        self._storage: dict[bytes, dict[str, str]] = {}

    def watch(self, state: Any) -> None:
        """Record all further execution on `state`."""
        usual: Any = state.computation_class
        noted = {code: self._wrap_opcode(run) for code, run in usual.opcodes.items()}

        class _Watched(usual):  # type: ignore[misc]
            opcodes = noted
            returned = 0

            def return_gas(self, amount: int) -> None:
                self.returned += amount
                super().return_gas(amount)

        state.computation_class = _Watched

    def _wrap_opcode(self, run: Any) -> Callable[..., Any]:
        def noted(computation: Any) -> Any:
            if not computation.msg.code:
                return run(computation=computation)  # an account without code
            step = self._step(run.mnemonic, computation)
            computation.returned = 0
            try:
                return run(computation=computation)
            except Exception as error:
                if type(error).__name__ not in {"Halt", "Revert"}:
                    step["error"] = f"{type(error).__name__}: {error}"[:300]
                raise
            finally:
                step["gasCost"] = step["gas"] - computation.get_gas_remaining() + computation.returned

        return noted

    def _step(self, name: str, computation: Any) -> TraceStep:
        options = self._options
        taken = self._taken
        step: TraceStep = {
            "pc": self._counter(name, computation),
            "op": _NAMES.get(name, name),
            "gas": computation.get_gas_remaining(),
            "gasCost": 0,
            "depth": computation.msg.depth + 1,
        }
        if options.limit and len(taken) >= options.limit:
            return step
        if len(taken) >= STEPS_MAX:
            raise RpcError(
                TOO_MUCH,
                f'the trace has more than {STEPS_MAX} steps: pass {{"limit": …}} or {{"tracer": "callTracer"}}',
            )
        words = [
            value if isinstance(value, int) else int.from_bytes(value, "big") for value in computation._stack.values
        ]
        if options.stack:
            step["stack"] = [*map(quantity, words)]
        if options.memory and (held := bytes(computation._memory._bytes)):
            step["memory"] = [data(held[at : at + 32]) for at in range(0, len(held), 32)]
        if options.returned and computation.return_data:
            step["returnData"] = data(computation.return_data)
        if options.storage and len(words) >= (takes := _STORAGE.get(name, len(words) + 1)):
            step["storage"] = self._words_of(computation, words[-1], words[-2] if takes == 2 else None)
        taken.append(step)
        return step

    def _counter(self, name: str, computation: Any) -> int:
        """Return the opcode's offset. py-evm's counter does not advance to the implicit STOP after the code."""
        code = computation.code
        counter = int(computation.code.program_counter) - 1
        is_there = name != "STOP" or (computation.msg.code[counter] == 0 and code.is_valid_opcode(counter))
        return counter + (not is_there)

    def _words_of(self, computation: Any, slot: int, written: int | None) -> dict[str, str]:
        """Return the storage slots that a contract has read or written so far, including this step's."""
        where = computation.msg.storage_address
        word = computation.state.get_storage(where, slot) if written is None else written
        known = self._storage.setdefault(where, {})
        known[data(slot.to_bytes(32, "big"))] = data(word.to_bytes(32, "big"))
        return dict(known)

    def to_json(self, ran: Any, gas_used: int) -> dict[str, object]:
        """Return the trace of the finished transaction."""
        return {
            "gas": gas_used,
            "failed": bool(ran.is_error),
            "returnValue": data(ran.output),
            "structLogs": self._taken,
        }


def frame_of(computation: Any, gas: int, gas_used: int, *, whole: bool = True) -> dict[str, object]:
    """Return the top call frame, with the transaction's own gas figures. Subcalls are included only if `whole`."""
    frame = {**_frame(computation), "gas": quantity(gas), "gasUsed": quantity(gas_used)}
    return frame if whole else {name: value for name, value in frame.items() if name != "calls"}


def _frame(computation: Any) -> dict[str, object]:
    message = computation.msg
    made: dict[str, object] = {
        "type": _type(message),
        "from": data(message.sender),
        "to": data(message.storage_address if message.is_create else message.to),
        "gas": quantity(message.gas),
        "gasUsed": quantity(computation.get_gas_used()),
        "input": data(message.data_as_bytes),
        "output": data(computation.output),
    }
    if not message.is_static:
        made["value"] = quantity(message.value)
    if computation.is_error:
        fault = computation.error
        reverted = type(fault).__name__ == "Revert"
        made["error"] = "execution reverted" if reverted else type(fault).__name__
    calls = [_frame(child) for child in computation.children]
    return {**made, "calls": calls} if calls else made


def _type(message: Any) -> str:
    if message.is_create:
        return "CREATE"
    if message.is_static:
        return "STATICCALL"
    return "DELEGATECALL" if message.code_address != message.to else "CALL"
