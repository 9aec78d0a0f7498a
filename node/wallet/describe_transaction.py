"""Readable descriptions of TRON transactions, derived only from their bytes, for review before signing."""

from collections.abc import Callable, Mapping, Sequence
from typing import Any, Final, NamedTuple

from consensus.ids import Address, keccak256
from node.ethereum.abi import AbiError, decode, encode
from node.text.amounts import format_amount
from node.text.console import format_time
from node.tron import transactions
from node.tron.addresses import PREFIX, format_address
from node.tron.routers import APPLY_CHANGE, PROPOSE_CHANGE, UNLIMITED, PayoutReason

USDT: Final = "USDT"
"""The name that identifies the token's contract in the `names` mapping."""
_PAID: Final = "a payment cannot be reversed: confirm the address directly with its owner"

_NEW_KEYS: Final = "these keys decide who is paid, and can stop payouts: confirm them directly with their owners"


class TransactionDescription(NamedTuple):
    """The description of a transaction that is to be signed."""

    does: str
    terms: tuple[str, ...]
    """Its conditions: the required signatures, the maximum fee, and the expiry."""
    dangers: tuple[str, ...]
    """Its risks."""


def describe_transaction(raw: bytes, names: Mapping[Address, str]) -> TransactionDescription:
    """Describe a transaction's raw data, using `names` for known accounts and contracts. Raises MalformedError."""
    decoded = transactions.read(raw)
    words = _Formatter(names)
    does, danger = _operation(decoded.operation, words)
    terms = [f"is valid until {format_time(decoded.expires_ms)}"]
    if decoded.permission:
        terms.append(f"requires the signatures of the account's permission {decoded.permission}")
    if decoded.memo:
        terms.append(f"has the public memo: {decoded.memo.decode(errors='replace')}")
    dangers = [danger] if danger else []
    if isinstance(decoded.operation, (transactions.ContractCall, transactions.Deploy)):
        terms.append(f"costs at most {words.trx(decoded.fee_limit)} for energy")
        dangers.append("if the contract call fails, the fee is still charged")
    if isinstance(decoded.operation, transactions.ContractCall) and decoded.operation.contract not in names:
        dangers.append(
            f"the contract {format_address(decoded.operation.contract)} is unknown: anyone can deploy a contract"
        )
    return TransactionDescription(does, tuple(terms), tuple(dangers))


class _Formatter:
    """A formatter for accounts and amounts."""

    def __init__(self, names: Mapping[Address, str]) -> None:
        self._names = names

    def who(self, address: Address) -> str:
        name = self._names.get(address)
        return format_address(address) if name is None else f"{name} ({format_address(address)})"

    def router(self, address: Address) -> str:
        return self.who(address) if address in self._names else f"the router {format_address(address)}"

    def trx(self, sun: int) -> str:
        return f"{format_amount(sun)} TRX"

    def token(self, contract: Address, amount: int) -> str:
        if self._names.get(contract) == USDT:
            return f"{format_amount(amount)} USDT"
        return f"{amount:,} units of the token {self.who(contract)}"

    def permission(self, one: transactions.TronPermission) -> str:
        """Format a TRON account permission: its keys, and the signature threshold that they must reach."""
        keys = ", ".join(self.who(key) + (f" (weight {weight})" if weight != 1 else "") for key, weight in one.keys)
        return f"{one.threshold} of {keys}"


def _operation(operation: transactions.Operation, words: _Formatter) -> tuple[str, str]:
    """Return the description of an operation, and its risk (empty if it has none)."""
    owner = words.who(operation.owner)
    match operation:
        case transactions.TrxTransfer():
            return f"{owner} pays {words.trx(operation.sun)} to {words.who(operation.to)}", _PAID
        case transactions.ContractCall():
            does, danger = _call(operation, words)
            return does + (f", with {words.trx(operation.value)}" if operation.value else ""), danger
        case transactions.Deploy():
            return (
                f"{owner} creates a contract from {len(operation.code):,} bytes",
                "only the contract's code shows what it does",
            )
        case transactions.FreezeTrx():
            return (
                f"{owner} stakes {words.trx(operation.sun)} for {operation.resource.name.lower()}",
                "the TRX become available 14 days after unstaking",
            )
        case transactions.UnfreezeTrx():
            return f"{owner} unstakes {words.trx(operation.sun)}; they can be withdrawn after 14 days", ""
        case transactions.WithdrawUnfrozen():
            return f"{owner} withdraws its unstaked TRX", ""
        case transactions.CancelUnfreezes():
            return f"{owner} cancels its pending unstaking and stakes the TRX again", ""
        case transactions.Delegate():
            resource = operation.resource.name.lower()
            return f"{owner} delegates the {resource} of {words.trx(operation.sun)} to {words.who(operation.to)}", ""
        case transactions.Undelegate():
            resource = operation.resource.name.lower()
            return f"{owner} reclaims the {resource} of {words.trx(operation.sun)} from {words.who(operation.to)}", ""
        case transactions.UpdatePermissions():
            uses = "".join(f"; {_allowed(use)} requires {words.permission(use)}" for use in operation.actives)
            danger = (
                "any key that is not listed here loses access, and a wrong key can lock everyone out: "
                "compare every character"
            )
            control = words.permission(operation.owner_permission)
            return f"{owner} gets new permissions: full control requires {control}{uses}", danger


_OPERATION_NAMES: Final[Mapping[type[transactions.Operation], str]] = {
    transactions.TrxTransfer: "paying TRX",
    transactions.ContractCall: "calling contracts",
    transactions.Deploy: "creating contracts",
    transactions.FreezeTrx: "staking",
    transactions.UnfreezeTrx: "unstaking",
    transactions.WithdrawUnfrozen: "withdrawing unstaked TRX",
    transactions.CancelUnfreezes: "cancelling unstaking",
    transactions.Delegate: "delegating resources",
    transactions.Undelegate: "reclaiming resources",
    transactions.UpdatePermissions: "changing permissions",
}


def _allowed(use: transactions.TronPermission) -> str:
    """List the kinds of transaction that a TRON account permission allows."""
    bits = int.from_bytes(use.operations, "little")
    known = {
        name: int.from_bytes(transactions.operations_of(kind), "little") for kind, name in _OPERATION_NAMES.items()
    }
    names = [name for name, bit in known.items() if bits & bit]
    if more := (bits & ~sum(known.values())).bit_count():
        names.append(f"{more} unknown transaction types")
    return ", ".join(names) or "nothing"


def _call(call: transactions.ContractCall, words: _Formatter) -> tuple[str, str]:
    owner = words.who(call.owner)
    contract = words.who(call.contract)
    for function, describe in _CALLS.items():
        types = [kind for kind in function.partition("(")[2][:-1].split(",") if kind]
        if call.data[:4] != keccak256(function.encode())[:4]:
            continue
        arguments = _without_prefixes(types, call.data[4:])
        try:
            decoded = decode(types, arguments)
        except AbiError:
            break
        if encode(types, decoded) == arguments:
            return describe(words, call, decoded)
    does = f"{owner} calls an unknown function ({call.data[:4].hex()}) of the contract {contract}"
    return (
        does,
        (
            "its effect cannot be determined, and it may take everything that the account holds in that contract: "
            "do not sign it"
        ),
    )


def _without_prefixes(types: Sequence[str], data: bytes) -> bytes:
    """Clear TRON's prefix 41, which some wallets leave in an address argument and TRON's contracts ignore."""
    cleared = bytearray(data)
    for start in (32 * at for at, kind in enumerate(types) if kind == "address"):
        if cleared[start : start + 12] == PREFIX.rjust(12, b"\0"):
            cleared[start + 11] = 0
    return bytes(cleared)


def _address(text: str) -> Address:
    return Address(bytes.fromhex(text[2:]))


def _pays(words: _Formatter, call: transactions.ContractCall, to: str, amount: int) -> str:
    return f"{words.who(call.owner)} pays {words.token(call.contract, amount)} to {words.who(_address(to))}"


_REASONS: Final[Mapping[int, str]] = {
    reason: f", reason: {reason.name.lower()}" for reason in PayoutReason if reason is not PayoutReason.PAYROLL
}


def _routes(words: _Formatter, call: transactions.ContractCall, decoded: Sequence[Any]) -> tuple[str, str]:
    name, to, amount, reason = decoded[:4]
    purpose = _REASONS.get(reason, "")
    does = (
        f"{words.who(call.owner)} instructs {words.router(call.contract)} to pay {format_amount(amount)} USDT to "
        f"{words.who(_address(to))}"
    )
    return (
        f"{does} (payment {name.hex()[:12]}{purpose})",
        "a router never makes the same payment twice, and a payment cannot be reversed",
    )


def _changes(words: _Formatter, call: transactions.ContractCall, verb: str, decoded: Sequence[Any]) -> str:
    compliance, pauser, payment, day, recipient = decoded
    each = "" if recipient == UNLIMITED else f", {format_amount(recipient)} USDT per recipient and day"
    return (
        f"{words.who(call.owner)} {verb} these settings for {words.router(call.contract)} and its KYC router: "
        f"compliance key {format_address(_address(compliance))}, pauser {format_address(_address(pauser))}, "
        f"at most {format_amount(payment)} USDT per payment, {format_amount(day)} USDT per day{each}"
    )


_CALLS: Final[Mapping[str, Callable[[_Formatter, transactions.ContractCall, Sequence[Any]], tuple[str, str]]]] = {
    "transfer(address,uint256)": lambda words, call, decoded: (_pays(words, call, *decoded), _PAID),
    "approve(address,uint256)": lambda words, call, decoded: (
        (
            f"{words.who(call.owner)} allows {words.who(_address(decoded[0]))} to spend "
            f"{words.token(call.contract, decoded[1])}"
        ),
        "the spender can take that amount at any time from now on",
    ),
    "disburse(bytes32,address,uint256,uint16)": _routes,
    "disburseKYC(bytes32,address,uint256,uint16,bytes32,uint64,uint8,bytes32,bytes32)": _routes,
    "reclaim(uint256)": lambda words, call, decoded: (
        f"{words.who(call.owner)} takes {format_amount(decoded[0])} USDT back from {words.router(call.contract)}",
        "",
    ),
    PROPOSE_CHANGE: lambda words, call, decoded: (_changes(words, call, "proposes", decoded), _NEW_KEYS),
    APPLY_CHANGE: lambda words, call, decoded: (_changes(words, call, "applies", decoded), _NEW_KEYS),
    "cancelChange()": lambda words, call, _: (
        f"{words.who(call.owner)} cancels the pending change of {words.router(call.contract)}",
        "",
    ),
    "pause()": lambda words, call, _: (
        f"{words.who(call.owner)} pauses {words.router(call.contract)}",
        "no one is paid until it is unpaused",
    ),
    "unpause()": lambda words, call, _: (
        f"{words.who(call.owner)} unpauses {words.router(call.contract)}",
        "",
    ),
}
