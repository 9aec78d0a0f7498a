"""The recipient check (recipients.py) for a finished transaction, which any program may have written."""

from enum import Enum, auto
from typing import Final

from consensus.ids import Address, keccak256
from node.network_spec.payout_config import Payouts
from node.payouts.recipients import code_at, contract_problem, known_accounts, recipient_problem, usdt_problem
from node.tron.addresses import format_address
from node.tron.reader import TronSimulator
from node.tron.transactions import ContractCall, Delegate, Operation, TrxTransfer, UpdatePermissions, read

_TRANSFER: Final = keccak256(b"transfer(address,uint256)")[:4]
_RECIPIENT_ARGUMENT: Final = {
    _TRANSFER: 0,
    keccak256(b"transferFrom(address,address,uint256)")[:4]: 1,
    keccak256(b"disburse(bytes32,address,uint256,uint16)")[:4]: 1,
    keccak256(b"disburseKYC(bytes32,address,uint256,uint16,bytes32,uint64,uint8,bytes32,bytes32)")[:4]: 1,
}
"""The position of the recipient among the arguments of each function that pays."""


class _Receives(Enum):
    """What an address in a transaction receives."""

    TOKENS = auto()
    TRX = auto()
    ENERGY = auto()
    CONTROL = auto()


def transaction_problem(payouts: Payouts | None, raw: bytes) -> str | None:
    """Return why a transaction must not be signed, judged without asking TRON, or None. Raises MalformedError."""
    known = known_accounts(payouts)
    for to, receives in _addresses(payouts, read(raw).operation):
        if (problem := recipient_problem(to, known)) is not None:
            return _sentence(to, receives, problem)
    return None


async def transaction_problem_on_tron(tron: TronSimulator, payouts: Payouts | None, raw: bytes) -> str | None:
    """Return why a transaction must not be signed or sent, or None. Raises MalformedError or UnavailableError."""
    if (problem := transaction_problem(payouts, raw)) is not None:
        return problem
    operation = read(raw).operation
    for to, receives in _addresses(payouts, operation):
        if receives is _Receives.TOKENS and payouts is not None:
            problem = await usdt_problem(tron, payouts.usdt, to)
        elif receives in {_Receives.TOKENS, _Receives.TRX}:
            problem = await contract_problem(tron, operation.owner, to)
        elif await code_at(tron, to, operation.owner):
            problem = "it is a contract"
        if problem is not None:
            return _sentence(to, receives, problem)
    return None


def _addresses(payouts: Payouts | None, operation: Operation) -> list[tuple[Address, _Receives]]:
    """Return the addresses to check. Funding the treasury, and a router from the treasury, is in order."""
    funded = set() if payouts is None else {payouts.treasury}
    match operation:
        case TrxTransfer():
            recipients = [(operation.to, _Receives.TRX)]
        case Delegate():
            recipients = [(operation.to, _Receives.ENERGY)]
        case UpdatePermissions():
            keys = {key for rule in (operation.owner_permission, *operation.actives) for key, _ in rule.keys}
            return [(key, _Receives.CONTROL) for key in sorted(keys)]
        case ContractCall() if (position := _RECIPIENT_ARGUMENT.get(operation.data[:4])) is not None:
            word = operation.data[4 + 32 * position :][:32].ljust(32, b"\0")
            recipients = [(Address(word[12:]), _Receives.TOKENS)]
            call = operation.owner, operation.contract, operation.data[:4]
            if payouts is not None and call == (payouts.treasury, payouts.usdt, _TRANSFER):
                funded |= {payouts.router, payouts.kyc_router}
        case _:
            recipients = []
    return [(to, receives) for to, receives in recipients if to not in funded]


def _sentence(to: Address, receives: _Receives, problem: str) -> str:
    role = "key" if receives is _Receives.CONTROL else "recipient"
    return f"its {role} {format_address(to)} is unusable, because {problem}"
