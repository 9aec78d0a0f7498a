"""What a TRON transaction does, in sentences made from its bytes alone: its signer reads them before he signs."""

from collections.abc import Callable, Mapping, Sequence
from typing import Any, Final, NamedTuple

from eth_abi.abi import decode, encode
from eth_abi.exceptions import DecodingError

from consensus.ids import Address, keccak256
from node.console import moment
from node.tron.addresses import written
from node.tron.transactions import (
    CancelUnfreezes,
    ContractCall,
    Delegate,
    Deploy,
    FreezeTrx,
    Operation,
    TronPermission,
    TrxTransfer,
    Undelegate,
    UnfreezeTrx,
    UpdatePermissions,
    WithdrawUnfrozen,
    operations_of,
    read,
)

USDT: Final = "USDT"
"""What the token's contract is called among the names that `meaning` is given."""
_PAID: Final = "what is paid cannot be called back: compare the address with what its owner told you himself"


class Meaning(NamedTuple):
    """What is signed."""

    does: str
    terms: tuple[str, ...]
    """Whose word it takes, what it costs at the most, and until when it counts."""
    dangers: tuple[str, ...]
    """What may go wrong."""


def meaning(raw: bytes, names: Mapping[Address, str]) -> Meaning:
    """The meaning of raw data, in which accounts and contracts that are known have their names; raises Malformed."""
    said, words = read(raw), _Words(names)
    does, danger = _operation(said.operation, words)
    terms = [f"counts until {moment(said.expires_ms)}"]
    if said.permission:
        terms.append(f"takes the signatures that permission {said.permission} of the account asks for")
    if said.memo:
        terms.append(f"says to everybody: {said.memo.decode(errors='replace')}")
    dangers = [danger] if danger else []
    if isinstance(said.operation, (ContractCall, Deploy)):
        terms.append(f"costs {words.trx(said.fee_limit)} for its energy at the most")
        dangers.append("if the contract refuses, the fee is lost all the same")
    if isinstance(said.operation, ContractCall) and said.operation.contract not in names:
        dangers.append(f"nothing here says whose contract {written(said.operation.contract)} is: anybody can write one")
    return Meaning(does, tuple(terms), tuple(dangers))


class _Words:
    """How accounts and amounts are told."""

    def __init__(self, names: Mapping[Address, str]) -> None:
        self._names = names

    def who(self, address: Address) -> str:
        name = self._names.get(address)
        return written(address) if name is None else f"{name} ({written(address)})"

    def trx(self, sun: int) -> str:
        return f"{_millions(sun)} TRX"

    def token(self, contract: Address, amount: int) -> str:
        if self._names.get(contract) == USDT:
            return f"{_millions(amount)} USDT"
        return f"{amount:,} units of the token {self.who(contract)}"

    def permission(self, one: TronPermission) -> str:
        """Whose word it takes."""
        keys = ", ".join(self.who(key) + (f" (counts {weight})" if weight != 1 else "") for key, weight in one.keys)
        return f"{one.threshold} of {keys}"


def _millions(amount: int) -> str:
    whole, rest = divmod(amount, 10**6)
    return f"{whole:,}.{rest:06}".rstrip("0").rstrip(".")


def _operation(one: Operation, words: _Words) -> tuple[str, str]:
    """What it does, and its danger if it has one."""
    owner = words.who(one.owner)
    match one:
        case TrxTransfer():
            return f"{owner} pays {words.trx(one.sun)} to {words.who(one.to)}", _PAID
        case ContractCall():
            does, danger = _call(one, words)
            return does + (f", with {words.trx(one.value)}" if one.value else ""), danger
        case Deploy():
            return (
                f"{owner} creates a contract from {len(one.code):,} bytes",
                "what the contract does is in its code alone",
            )
        case FreezeTrx():
            return (
                f"{owner} stakes {words.trx(one.sun)} for {one.resource.name.lower()}",
                "they come back 14 days after the stake is ended",
            )
        case UnfreezeTrx():
            return f"{owner} ends a stake of {words.trx(one.sun)}; they can be withdrawn after 14 days", ""
        case WithdrawUnfrozen():
            return f"{owner} takes back the TRX of stakes that have ended", ""
        case CancelUnfreezes():
            return f"{owner} stakes again what it was about to take back", ""
        case Delegate():
            return f"{owner} lends {words.who(one.to)} the {one.resource.name.lower()} of {words.trx(one.sun)}", ""
        case Undelegate():
            return (
                f"{owner} takes the {one.resource.name.lower()} of {words.trx(one.sun)} back from {words.who(one.to)}",
                "",
            )
        case UpdatePermissions():
            uses = "".join(f"; {_allowed(use)} takes {words.permission(use)}" for use in one.actives)
            danger = "whoever is not named here gets at nothing any more, and with a wrong key nobody does: compare each letter"
            return f"{owner} is ruled anew: everything takes {words.permission(one.owner_permission)}{uses}", danger


_DOING: Final[Mapping[type[Operation], str]] = {
    TrxTransfer: "paying TRX",
    ContractCall: "calling contracts",
    Deploy: "creating contracts",
    FreezeTrx: "staking",
    UnfreezeTrx: "ending stakes",
    WithdrawUnfrozen: "taking ended stakes back",
    CancelUnfreezes: "staking them again",
    Delegate: "lending energy",
    Undelegate: "ending loans",
    UpdatePermissions: "changing all of this",
}


def _allowed(use: TronPermission) -> str:
    """What a permission is for."""
    bits = int.from_bytes(use.operations, "little")
    known = {name: int.from_bytes(operations_of(kind), "little") for kind, name in _DOING.items()}
    found = [name for name, bit in known.items() if bits & bit]
    if more := (bits & ~sum(known.values())).bit_count():
        found.append(f"{more} kinds of transaction that are not known here")
    return ", ".join(found) or "nothing"


def _call(one: ContractCall, words: _Words) -> tuple[str, str]:
    owner, contract = words.who(one.owner), words.who(one.contract)
    for function, tell in _CALLS.items():
        types = [kind for kind in function.partition("(")[2][:-1].split(",") if kind]
        if one.data[:4] != keccak256(function.encode())[:4]:
            continue
        try:
            said = decode(types, one.data[4:])
        except DecodingError:
            break
        if encode(types, said) == one.data[4:]:
            return tell(words, one, said)
    does = f"{owner} calls a function that is not known here ({one.data[:4].hex()}) of the contract {contract}"
    return does, "nobody can tell from this what it does, and it may take all that the account has there: refuse it"


def _address(text: str) -> Address:
    return Address(bytes.fromhex(text[2:]))


def _pays(words: _Words, one: ContractCall, to: str, amount: int) -> str:
    return f"{words.who(one.owner)} pays {words.token(one.contract, amount)} to {words.who(_address(to))}"


def _routes(words: _Words, one: ContractCall, said: Sequence[Any]) -> tuple[str, str]:
    name, to, amount = said[:3]
    does = f"{words.who(one.owner)} has the router {words.who(one.contract)} pay {_millions(amount)} USDT to {words.who(_address(to))}"
    return (
        f"{does} (payment {name.hex()[:12]})",
        "a router pays no payment twice, and what is paid cannot be called back",
    )


_CALLS: Final[Mapping[str, Callable[[_Words, ContractCall, Sequence[Any]], tuple[str, str]]]] = {
    "transfer(address,uint256)": lambda words, one, said: (_pays(words, one, *said), _PAID),
    "approve(address,uint256)": lambda words, one, said: (
        f"{words.who(one.owner)} lets {words.who(_address(said[0]))} take {words.token(one.contract, said[1])}",
        "he can take them at any time from now on",
    ),
    "disburse(bytes32,address,uint256,uint16)": _routes,
    "disburseKYC(bytes32,address,uint256,uint16,bytes32,uint64,uint8,bytes32,bytes32)": _routes,
    "reclaim(uint256)": lambda words, one, said: (
        f"{words.who(one.owner)} takes {_millions(said[0])} USDT back from the router {words.who(one.contract)}",
        "",
    ),
    "pause()": lambda words, one, _: (
        f"{words.who(one.owner)} stops the router {words.who(one.contract)}",
        "nobody is paid until it goes on",
    ),
    "unpause()": lambda words, one, _: (
        f"{words.who(one.owner)} lets the router {words.who(one.contract)} pay again",
        "",
    ),
}
