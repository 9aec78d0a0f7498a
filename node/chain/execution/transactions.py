"""Signing and decoding transactions, with sender recovery and stateless validation.

    2 ‖ rlp(chain id, nonce, tip, fee, gas, to, value, data, access list, y, r, s)        EIP-1559, which we sign
    1 ‖ rlp(…)  EIP-2930        rlp(…)  legacy with EIP-155, which others may send

The rules mirror those in `evm`, which are authoritative. Checking them here keeps invalid transactions out of gossip.
"""

from collections.abc import Sequence
from typing import Any, Final, NamedTuple

from consensus.encoding import MalformedError
from consensus.ids import Address, keccak256
from node.chain.execution.genesis import BASE_FEE, GAS_LIMIT, PRECOMPILES
from node.chain.execution.rlp_limits import decode_rlp, encode_rlp
from node.chain.outbox_rows import BYTES_MAX
from node.ethereum.secp256k1 import sign_digest, signer_of_digest

TIP_WEI: Final = 1
"""The priority fee on our transactions."""
FEE_WEI: Final = 1_000 * BASE_FEE
"""The maximum fee per gas that we pay. The base fee needs forty full blocks to rise this far from its usual level."""


class Transaction(NamedTuple):
    """A decoded transaction and its sender."""

    sender: Address
    nonce: int
    tip: int
    fee: int
    """The maximum fee per gas, in wei."""
    gas: int
    to: Address
    value: int
    data: bytes
    hash: bytes
    size: int

    @property
    def cost(self) -> int:
        """The balance that the sender needs, in wei."""
        return self.value + self.gas * self.fee


def sign(
    secret: bytes,
    chain_id: int,
    nonce: int,
    to: Address,
    data: bytes,
    gas: int,
    *,
    value: int = 0,
    tip: int = TIP_WEI,
    fee: int = FEE_WEI,
) -> bytes:
    """Sign an EIP-1559 transaction. Signatures follow RFC 6979, so the same call always gives the same bytes."""
    fields: list[Any] = [chain_id, nonce, tip, fee, gas, to, value, data, []]
    signature = sign_digest(secret, keccak256(b"\2" + encode_rlp(fields)))
    numbers = [signature[64], int.from_bytes(signature[:32], "big"), int.from_bytes(signature[32:64], "big")]
    return b"\2" + encode_rlp([*fields, *numbers])


def hash_of(data: bytes) -> bytes:
    """Return a transaction's hash."""
    return keccak256(data)


def read(data: bytes, chain_id: int) -> Transaction:
    """Decode and validate a transaction, at the cost of one signature recovery (0.1 ms).

    Raises MalformedError for the first rule it breaks.
    """
    if len(data) > BYTES_MAX:
        raise MalformedError(f"oversized data: the limit for a transaction is {BYTES_MAX} bytes")
    try:
        return _read(data, chain_id)
    except (ValueError, TypeError, IndexError, OverflowError) as error:
        raise MalformedError(f"the bytes are not a valid transaction: {type(error).__name__}") from error


def _read(data: bytes, chain_id: int) -> Transaction:
    kind = data[0] if data and data[0] < 0x7F else 0
    fields = decode_rlp(data[1:] if kind else data)
    if not isinstance(fields, list) or encode_rlp(fields) != (data[1:] if kind else data):
        raise MalformedError("the transaction is not canonically encoded")
    match kind, fields:
        case 2, [chain, nonce, tip, fee, gas, to, value, said, access, parity, r, s]:
            signed = b"\2" + encode_rlp(fields[:9])
        case 1, [chain, nonce, fee, gas, to, value, said, access, parity, r, s]:
            tip = fee
            signed = b"\1" + encode_rlp(fields[:8])
        case 0, [nonce, fee, gas, to, value, said, v, r, s]:
            access = []
            tip = fee
            chain, parity, signed = _legacy(fields[:6], _number(v))
        case _:
            raise MalformedError("transaction type not supported: this chain accepts types 0, 1 and 2")
    if not isinstance(to, bytes) or not isinstance(said, bytes):
        raise MalformedError("the transaction has a list where bytes are expected")
    if _number(chain) != chain_id:
        raise MalformedError(
            f"invalid chain id for signer: the transaction is for another chain, have {_number(chain)} want {chain_id}"
        )
    sender = _sender(signed, _number(parity), _number(r), _number(s))
    _check_access(access)
    made = Transaction(
        sender,
        _number(nonce),
        _number(tip),
        _number(fee),
        _number(gas),
        Address(to),
        _number(value),
        said,
        hash_of(data),
        len(data),
    )
    _check(made, access)
    return made


def _legacy(fields: Sequence[Any], v: int) -> tuple[bytes, bytes, bytes]:
    """Return the chain ID, parity and signed bytes of a legacy transaction."""
    if v < 37:
        raise MalformedError("only replay-protected (EIP-155) transactions allowed: this one is not bound to a chain")
    chain, parity = divmod(v - 35, 2)
    return chain.to_bytes(8, "big").lstrip(b"\0"), bytes([parity]).lstrip(b"\0"), encode_rlp([*fields, chain, 0, 0])


def _number(field: Any) -> int:
    if not isinstance(field, bytes) or len(field) > 32 or field[:1] == b"\0":
        raise MalformedError("the transaction has a number that is not canonically encoded")
    return int.from_bytes(field, "big")


def _sender(signed: bytes, parity: int, r: int, s: int) -> Address:
    return signer_of_digest(keccak256(signed), r.to_bytes(32, "big") + s.to_bytes(32, "big") + bytes([min(parity, 2)]))


def _check_access(access: Any) -> None:
    if not isinstance(access, list):
        raise MalformedError("the transaction has an invalid access list")
    for entry in access:
        if not (
            isinstance(entry, list)
            and len(entry) == 2
            and isinstance(entry[0], bytes)
            and len(entry[0]) == 20
            and isinstance(entry[1], list)
        ):
            raise MalformedError("the transaction has an invalid access list")
        if any(not isinstance(slot, bytes) or len(slot) != 32 for slot in entry[1]):
            raise MalformedError("the transaction has an invalid access list")


def _check(transaction: Transaction, access: Sequence[Any]) -> None:
    """Enforce the gas, fee and nonce limits, and the rules that restrict the chain to its built-in contracts."""
    least = intrinsic_gas(transaction.data, access)
    rules = (
        (len(transaction.to) == 20, "a transaction may not create a contract on this chain"),
        (int.from_bytes(transaction.to, "big") > PRECOMPILES, "a transaction may not call a precompile on this chain"),
        (transaction.tip <= transaction.fee, "max priority fee per gas higher than max fee per gas"),
        (
            transaction.fee >= BASE_FEE,
            f"transaction underpriced: max fee per gas {transaction.fee}, minimum needed {BASE_FEE}",
        ),
        (transaction.gas <= GAS_LIMIT, f"exceeds block gas limit: gas {transaction.gas}, limit {GAS_LIMIT}"),
        (transaction.gas >= least, f"intrinsic gas too low: gas {transaction.gas}, minimum needed {least}"),
        (transaction.nonce < (1 << 64) - 1, "nonce has max value: no account can reach it"),
    )
    for holds, rule in rules:
        if not holds:
            raise MalformedError(rule)


def intrinsic_gas(data: bytes, access: Sequence[Any] = ()) -> int:
    """Return the minimum gas limit for a call (EIP-2028, 2930, 7623)."""
    return max(upfront_gas(data, access), floor_gas(data))


def upfront_gas(data: bytes, access: Sequence[Any] = ()) -> int:
    """Return the gas charged before execution, for the calldata and access list (EIP-2028, 2930)."""
    return 21_000 + 4 * _tokens(data) + sum(2_400 + 1_900 * len(entry[1]) for entry in access)


def floor_gas(data: bytes) -> int:
    """Return the minimum gas charged for this calldata, regardless of execution (EIP-7623)."""
    return 21_000 + 10 * _tokens(data)


def _tokens(data: bytes) -> int:
    return 4 * len(data) - 3 * data.count(0)
