"""Call simulation for eth_call, eth_estimateGas and eth_createAccessList, with state and block overrides.

    call, overrides ──→ `Simulation` ── charged like a transaction: intrinsic gas, refunds ──→ result

Every override is either applied or rejected, never ignored.

Source: the Ethereum execution APIs; go-ethereum's documentation of eth_call; EIP-2929, 2930, 3529, 7623.
"""

from collections.abc import Mapping, Sequence
from typing import Any, Final, NamedTuple

from eth.exceptions import InsufficientFunds, InvalidInstruction, OutOfGas, Revert
from eth.vm.message import Message

from consensus.ids import Address
from node.chain.execution.genesis import GAS_LIMIT, PRECOMPILES
from node.chain.execution.transactions import floor_gas, intrinsic_gas, upfront_gas
from node.chain.jsonrpc.views import RpcError, as_address, as_bytes, as_hash, as_quantity, data, quantity

REFUSED = -32000
REVERTED = 3
INVALID = -32602
NEW: Final = Address(bytes(19) + b"\xff")
"""The address at which code runs if a call supplies code instead of a recipient."""
REFUND_SHARE: Final = 5
"""The refund is capped at the gas used divided by this (EIP-3529)."""
_HEADER: Final = {
    "number": "block_number",
    "time": "timestamp",
    "feeRecipient": "coinbase",
    "coinbase": "coinbase",
    "prevRandao": "mix_hash",
    "random": "mix_hash",
    "gasLimit": "gas_limit",
    "baseFeePerGas": "base_fee_per_gas",
    "baseFee": "base_fee_per_gas",
}
_READ: Final = {"coinbase": as_address, "mix_hash": as_hash}
_ABSENT: Final = ("blobVersionedHashes", "maxFeePerBlobGas", "blobs", "authorizationList")
_PANICS: Final = {1: "assertion failed", 0x11: "arithmetic underflow or overflow", 0x12: "division or modulo by zero"}

AccessList = Sequence[tuple[Address, Sequence[int]]]


class SimulatedCall(NamedTuple):
    """The fields of a call object."""

    sender: Address
    to: Address | None
    """None if `data` is the code to run."""
    data: bytes
    value: int
    gas: int
    price: int
    """The maximum price per gas, or 0 if none was given."""
    access: AccessList


class SimulatedCallResult(NamedTuple):
    """The outcome of a simulated call."""

    output: bytes
    gas_used: int
    """The gas that a receipt would report."""
    fault: RpcError | None


def read_call(call: Any) -> SimulatedCall:
    """Parse the transaction argument of a method such as `eth_call`. Raises RpcError for unsupported fields."""
    if not isinstance(call, Mapping):
        raise RpcError(INVALID, "a call must be an object with fields such as to and data")
    if absent := [name for name in _ABSENT if call.get(name)]:
        raise RpcError(REFUSED, f"transaction type not supported: this chain has no {absent[0]}")
    calldata = _read_calldata(call)
    if call.get("gasPrice") and call.get("maxFeePerGas"):
        raise RpcError(INVALID, "both gasPrice and maxFeePerGas specified")
    return SimulatedCall(
        as_address(call["from"]) if call.get("from") else Address(bytes(20)),
        as_address(call["to"]) if call.get("to") else None,
        calldata,
        as_quantity(call.get("value") or "0x0"),
        min(as_quantity(call.get("gas") or quantity(GAS_LIMIT)), GAS_LIMIT),
        as_quantity(call.get("gasPrice") or call.get("maxFeePerGas") or "0x0"),
        [
            (as_address(entry["address"]), [int.from_bytes(as_hash(slot), "big") for slot in entry["storageKeys"]])
            for entry in call.get("accessList") or ()
        ],
    )


def _read_calldata(call: Mapping[str, object]) -> bytes:
    given, other = (as_bytes(call[name]) if call.get(name) else None for name in ("input", "data"))
    if given is not None and other not in (None, given):
        raise RpcError(INVALID, 'both "data" and "input" are set and not equal: use "input"')
    return given or other or b""


def header_of(overrides: Mapping[str, object] | None) -> dict[str, object]:
    """Convert block overrides to header fields. Raises RpcError for a field that cannot be overridden."""
    for name in overrides or {}:
        if name not in _HEADER:
            raise RpcError(
                INVALID, f"a block's {name[:40]} cannot be overridden: the supported fields are {', '.join(_HEADER)}"
            )
    return {
        _HEADER[name]: _READ.get(_HEADER[name], as_quantity)(override) for name, override in (overrides or {}).items()
    }


class Simulation:
    """A block's state for simulating calls. Each call starts from the same state."""

    def __init__(self, vm: Any, overrides: Mapping[str, Any] | None = None) -> None:
        self._vm = vm
        self._state = vm.state
        for address, override in (overrides or {}).items():
            self._override(as_address(address), override)
        self._state.lock_changes()  # overrides count as original values when pricing storage writes

    def _override(self, who: Address, override: Mapping[str, Any]) -> None:
        state = self._state
        if "state" in override and "stateDiff" in override:
            raise RpcError(INVALID, f"account {data(who)} has both 'state' and 'stateDiff'")
        for name, value in override.items():
            match name:
                case "balance":
                    state.set_balance(who, as_quantity(value))
                case "nonce":
                    state.set_nonce(who, as_quantity(value))
                case "code":
                    state.set_code(who, as_bytes(value))
                case "state" | "stateDiff":
                    if name == "state":
                        state.delete_storage(who)
                    for slot, word in value.items():
                        state.set_storage(who, as_quantity(slot), int.from_bytes(as_hash(word), "big"))
                case _:
                    raise RpcError(INVALID, f"an account's {name[:40]} cannot be overridden")

    def run(self, asked: SimulatedCall, gas: int) -> SimulatedCallResult:
        """Simulate a call with a gas limit of `gas`."""
        state = self._state
        least = intrinsic_gas(asked.data, asked.access)
        if gas < least:
            return SimulatedCallResult(b"", gas, RpcError(REFUSED, f"intrinsic gas too low: have {gas}, want {least}"))
        cost = asked.value + gas * asked.price
        has = state.get_balance(asked.sender)
        if cost > has:
            what = f"insufficient funds for gas * price + value: address {data(asked.sender)} have {has} want {cost}"
            return SimulatedCallResult(b"", 0, RpcError(REFUSED, what))
        before = state.snapshot()
        try:
            made = self._apply(asked, gas - upfront_gas(asked.data, asked.access))
        finally:
            state.revert(before)
        spent = gas - made.get_gas_remaining()
        used = spent - min(made.get_gas_refund(), spent // REFUND_SHARE)
        return SimulatedCallResult(bytes(made.output), max(used, floor_gas(asked.data)), _fault_of(made))

    def _apply(self, asked: SimulatedCall, gas: int) -> Any:
        state = self._state
        to = asked.to or NEW
        for address, slots in [(asked.sender, ()), (to, ()), *asked.access]:
            state.mark_address_warm(address)
            for slot in slots:
                state.mark_storage_warm(address, slot)
        code, given = (asked.data, b"") if asked.to is None else (state.get_code(to), asked.data)
        # py-evm has its own address type
        message = Message(gas, to, asked.sender, asked.value, given, code)  # type: ignore[arg-type]
        context = state.get_transaction_context_class()(gas_price=asked.price, origin=asked.sender)
        return state.computation_class.apply_message(state, message, context)

    def call(self, asked: SimulatedCall) -> bytes:
        """Return a call's output. Raises RpcError if it fails."""
        ran = self.run(asked, asked.gas)
        if ran.fault is not None:
            raise ran.fault
        return ran.output

    def estimate(self, asked: SimulatedCall) -> int:
        """Find the lowest gas limit at which a call succeeds, in about 15 runs. Raises RpcError if there is none.

        The gas that a call has used is not enough as its limit, because refunds come only at the end and each nested
        call holds back a part. So the limit doubles from there until the call succeeds, and a bisection follows, in
        which `low` always fails and `high` always succeeds. The runs have a price of 0, so that the limit does not
        change the sender's balance.
        """
        if asked.to is None:
            raise RpcError(REFUSED, "this chain does not allow contract creation: specify a recipient")
        most = asked.gas
        free = asked._replace(price=0)
        if asked.price:
            most = min(most, max(0, self._state.get_balance(asked.sender) - asked.value) // asked.price)
        ran = self.run(free, most)
        if ran.fault is not None:
            if most < asked.gas and ran.fault.code != REVERTED:
                raise RpcError(REFUSED, f"gas required exceeds allowance ({most})")
            raise ran.fault
        low = ran.gas_used - 1
        high = min(most, max(ran.gas_used, floor_gas(asked.data)))
        while self.run(free, high).fault is not None:  # refunded gas, and 1/64 per call depth, is needed up front
            low = high
            high = min(most, 2 * high)
        while low + 1 < high:
            middle = (low + high) // 2
            if self.run(free, middle).fault is None:
                high = middle
            else:
                low = middle
        return high

    def create_access_list(self, asked: SimulatedCall) -> tuple[AccessList, SimulatedCallResult]:
        """Return a call's access list, omitting addresses that are always warm, and its outcome with that list."""
        touched: dict[Address, set[int]] = {}
        state = self._state
        mark = state.mark_address_warm
        mark_slot = state.mark_storage_warm

        def note(address: Address) -> None:
            touched.setdefault(address, set())
            mark(address)

        def note_slot(address: Address, slot: int) -> None:
            touched.setdefault(address, set()).add(slot)
            mark_slot(address, slot)

        state.mark_address_warm = note
        state.mark_storage_warm = note_slot
        try:
            self.run(asked, asked.gas)
        finally:
            state.mark_address_warm = mark
            state.mark_storage_warm = mark_slot
        free = {asked.sender, asked.to or NEW, Address(state.coinbase)}
        entries = [
            (address, sorted(slots))
            for address, slots in touched.items()
            if slots or (address not in free and int.from_bytes(address, "big") > PRECOMPILES)
        ]
        return entries, self.run(asked._replace(access=entries), asked.gas)


def _fault_of(made: Any) -> RpcError | None:
    if not made.is_error:
        return None
    match made.error:
        case Revert():
            return revert_error(bytes(made.output))
        case OutOfGas():
            return RpcError(REFUSED, "out of gas")
        case InsufficientFunds():
            return RpcError(REFUSED, "insufficient funds for transfer")
        case InvalidInstruction():
            return RpcError(REFUSED, f"invalid opcode: {made.error}")
        case _:
            return RpcError(REFUSED, f"{type(made.error).__name__}: {made.error}"[:300])


def revert_error(output: bytes) -> RpcError:
    """Return the standard error for a revert, with its data and any decoded reason or panic code."""
    reason = ""
    kind = output[:4].hex()
    rest = output[4:]
    if kind == "08c379a0" and len(rest) >= 64:
        length = int.from_bytes(rest[32:64], "big")
        reason = ": " + rest[64 : 64 + min(length, 300)].decode("utf-8", "replace")
    elif kind == "4e487b71" and len(rest) == 32:
        code = int.from_bytes(rest, "big")
        reason = f": {_PANICS.get(code, 'panic')} ({code:#x})"
    return RpcError(REVERTED, "execution reverted" + reason, data(output))
