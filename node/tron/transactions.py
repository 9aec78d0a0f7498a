"""TRON's transactions: written here, byte for byte, named by their hash, and read back before anybody signs them.

    raw = protobuf(block referred to, expiry, one operation, time, fee limit)        txid = SHA-256(raw)

No node is asked what to sign: one that hands out a transaction, or its name, can have money sent to itself. What is read has
the one spelling that `draft` would give it, so that what a signer is shown is all that he signs.
Source: tronprotocol/protocol, core/Tron.proto; tronprotocol/tips, TIP-16 (permissions), TIP-467 (staking).
"""

from collections.abc import Callable, Sequence
from enum import IntEnum
from hashlib import sha256
from typing import Any, Final, NamedTuple

from consensus.encoding import MalformedError
from consensus.ids import Address, Digest, keccak256
from node.secp256k1 import signer_of_digest
from node.tron.addresses import PREFIX
from node.tron.messages import RAW, TRANSACTION, UNREADABLE, message

RAW_BYTES_MAX: Final = 500_000
"""TRON takes no longer transaction."""
EXPIRES_MS_MAX: Final = 24 * 3_600_000
"""Of a transaction, after the newest block; TRON takes no later expiry."""
_URL: Final = b"type.googleapis.com/protocol."
_MOST: Final = (1 << 63) - 1


class Staked(IntEnum):
    """What frozen TRX give."""

    BANDWIDTH = 0
    ENERGY = 1


class BlockRef(NamedTuple):
    """The block that a transaction refers to: on a branch without it the transaction does not count."""

    number: int
    id: Digest


class TrxTransfer(NamedTuple):
    """TRX to an account, which it brings to life."""

    owner: Address
    to: Address
    sun: int


class ContractCall(NamedTuple):
    """A contract's function."""

    owner: Address
    contract: Address
    data: bytes
    value: int = 0
    """Sun that go with it."""


class Deploy(NamedTuple):
    """A contract of one's own. Its address follows from the transaction: `deployed_at`."""

    owner: Address
    code: bytes
    name: str = ""
    value: int = 0
    caller_percent: int = 100
    """What callers pay of its energy."""
    owner_energy: int = 10_000_000
    """The most that its owner pays of one call."""


class FreezeTrx(NamedTuple):
    """Stake TRX for a resource."""

    owner: Address
    sun: int
    resource: Staked


class UnfreezeTrx(NamedTuple):
    """End a stake. Its TRX can be withdrawn after 14 days."""

    owner: Address
    sun: int
    resource: Staked


class WithdrawUnfrozen(NamedTuple):
    """Take back what has been unfrozen for long enough."""

    owner: Address


class CancelUnfreezes(NamedTuple):
    """Stake again what is being unfrozen."""

    owner: Address


class Delegate(NamedTuple):
    """Lend an account the resource of some staked TRX."""

    owner: Address
    resource: Staked
    sun: int
    to: Address


class Undelegate(NamedTuple):
    """Take a resource back."""

    owner: Address
    resource: Staked
    sun: int
    to: Address


class TronPermission(NamedTuple):
    """Who may act for an account: keys whose weights come to the threshold together."""

    name: str
    threshold: int
    keys: tuple[tuple[Address, int], ...]
    operations: bytes = b""
    """Of an active one: a bit for each kind of operation (`operations_of`)."""


class UpdatePermissions(NamedTuple):
    """Who may change an account (permission 0), and who may use it (2, 3, …)."""

    owner: Address
    owner_permission: TronPermission
    actives: tuple[TronPermission, ...]


Operation = (
    TrxTransfer
    | ContractCall
    | Deploy
    | FreezeTrx
    | UnfreezeTrx
    | WithdrawUnfrozen
    | CancelUnfreezes
    | Delegate
    | Undelegate
    | UpdatePermissions
)


class Draft(NamedTuple):
    """All that a transaction says."""

    operation: Operation
    ref: bytes
    """Of the block referred to: the last two bytes of its number, and eight of its id (`ref_of`)."""
    now_ms: int
    expires_ms: int
    fee_limit: int = 0
    """Sun that energy may cost at the most, staked energy counted like burned."""
    permission: int = 0
    memo: bytes = b""


class SignedTransaction(NamedTuple):
    """What is broadcast."""

    raw: bytes
    signatures: tuple[bytes, ...]
    """65 bytes each over the txid: r ‖ s ‖ v, s low, v 0 or 1."""

    @property
    def wire(self) -> bytes:
        """As nodes take it, and as it counts for bandwidth."""
        return bytes(TRANSACTION(raw=self.raw, signatures=self.signatures).SerializeToString())


def ref_of(block: BlockRef) -> bytes:
    """What a transaction says of the block that it refers to."""
    return block.number.to_bytes(8, "big")[6:] + block.id[8:16]


def draft(
    operation: Operation,
    ref: BlockRef,
    now_ms: int,
    expires_ms: int,
    fee_limit: int = 0,
    permission: int = 0,
    memo: bytes = b"",
) -> bytes:
    """The bytes whose hash is signed."""
    return _bytes_of(Draft(operation, ref_of(ref), now_ms, expires_ms, fee_limit, permission, memo))


def txid(raw: bytes) -> Digest:
    """A transaction's name, and what is signed of it."""
    return Digest(sha256(raw).digest())


def signer_of(raw: bytes, signature: bytes) -> Address:
    """Who signed; raises Malformed for a signature that is not in its one form."""
    return signer_of_digest(txid(raw), signature)


def deployed_at(raw: bytes, owner: Address) -> Address:
    """Where the contract of a `Deploy` will be."""
    return Address(keccak256(txid(raw) + PREFIX + owner)[12:])


def operations_of(*kinds: type[Operation]) -> bytes:
    """The operations that a permission is for."""
    bits = sum(1 << _FORMS[kind].number for kind in kinds)
    return bits.to_bytes(32, "little")


def read(raw: bytes) -> Draft:
    """What a transaction says; raises Malformed for every spelling that `draft` would not make."""
    if len(raw) > RAW_BYTES_MAX:
        raise MalformedError(f"a transaction of {len(raw)} bytes: TRON takes {RAW_BYTES_MAX} at most")
    try:
        said = RAW.FromString(raw)
        (contract,) = said.contracts
        kind, form = next((kind, form) for kind, form in _FORMS.items() if form.number == contract.type)
        operation = form.read(message(form.name).FromString(contract.parameter.value))
        found = Draft(
            operation,
            said.ref_number + said.ref_hash,
            said.now_ms,
            said.expires_ms,
            said.fee_limit,
            contract.permission,
            said.memo,
        )
        is_ours = isinstance(operation, kind) and len(found.ref) == 10 and _bytes_of(found) == raw
    except (UNREADABLE, ValueError, StopIteration) as error:
        raise MalformedError("these bytes are no transaction of a kind that is known here") from error
    if not is_ours:
        raise MalformedError("this transaction says something that would not be shown: it is not in its one spelling")
    return found


class _Form(NamedTuple):
    """How an operation is written."""

    number: int
    name: str
    write: Callable[[Any], dict[str, Any]]
    read: Callable[[Any], Operation]


def _bytes_of(said: Draft) -> bytes:
    form = _FORMS[type(said.operation)]
    numbers = [number for number in _numbers(said) if not 0 <= number <= _MOST]
    if numbers:
        raise ValueError(f"{numbers[0]} is no number that a transaction can hold")
    inner = message(form.name)(owner=PREFIX + said.operation.owner, **form.write(said.operation))
    parameter = {"type": _URL + form.name.encode(), "value": inner.SerializeToString()}
    written = RAW(
        ref_number=said.ref[:2],
        ref_hash=said.ref[2:],
        expires_ms=said.expires_ms,
        memo=said.memo,
        contracts=[{"type": form.number, "parameter": parameter, "permission": said.permission}],
        now_ms=said.now_ms,
        fee_limit=said.fee_limit,
    )
    return bytes(written.SerializeToString())


def _numbers(said: Sequence[Any]) -> list[int]:
    """All numbers of a record, and of those within."""
    return [
        number
        for part in said
        for number in ([part] if isinstance(part, int) else _numbers(part) if isinstance(part, tuple) else [])
    ]


def _address(data: bytes) -> Address:
    if len(data) != 21 or data[:1] != PREFIX:
        raise ValueError("an address has 21 bytes, and begins with 41")
    return Address(data[1:])


def _write_permission(one: TronPermission, kind: int) -> dict[str, Any]:
    keys = [{"address": PREFIX + address, "weight": weight} for address, weight in one.keys]
    named = {"type": kind, "name": one.name.encode(), "threshold": one.threshold}
    return {**named, "operations": one.operations, "keys": keys}


def _read_permission(said: Any) -> TronPermission:
    keys = tuple([(_address(key.address), key.weight) for key in said.keys])
    return TronPermission(said.name.decode(), said.threshold, keys, said.operations)


def _staked(kind: type[FreezeTrx | UnfreezeTrx], number: int, name: str) -> _Form:
    return _Form(
        number,
        name,
        lambda one: {"sun": one.sun, "resource": one.resource},
        lambda said: kind(_address(said.owner), said.sun, Staked(said.resource)),
    )


def _lent(kind: type[Delegate | Undelegate], number: int, name: str) -> _Form:
    return _Form(
        number,
        name,
        lambda one: {"resource": one.resource, "sun": one.sun, "to": PREFIX + one.to},
        lambda said: kind(_address(said.owner), Staked(said.resource), said.sun, _address(said.to)),
    )


def _deployed(one: Deploy) -> dict[str, Any]:
    contract = {
        "owner": PREFIX + one.owner,
        "abi": {},
        "code": one.code,
        "value": one.value,
        "caller_percent": one.caller_percent,
        "name": one.name.encode(),
        "owner_energy": one.owner_energy,
    }
    return {"contract": contract}


def _read_deployed(said: Any) -> Deploy:
    new = said.contract
    owner, name = _address(said.owner), new.name.decode()
    return Deploy(owner, new.code, name, new.value, new.caller_percent, new.owner_energy)


_FORMS: Final[dict[type[Operation], _Form]] = {
    TrxTransfer: _Form(
        1,
        "TransferContract",
        lambda one: {"to": PREFIX + one.to, "sun": one.sun},
        lambda said: TrxTransfer(_address(said.owner), _address(said.to), said.sun),
    ),
    Deploy: _Form(30, "CreateSmartContract", _deployed, _read_deployed),
    ContractCall: _Form(
        31,
        "TriggerSmartContract",
        lambda one: {"contract": PREFIX + one.contract, "value": one.value, "data": one.data},
        lambda said: ContractCall(_address(said.owner), _address(said.contract), said.data, said.value),
    ),
    UpdatePermissions: _Form(
        46,
        "AccountPermissionUpdateContract",
        lambda one: {
            "holder": _write_permission(one.owner_permission, 0),
            "actives": [_write_permission(active, 2) for active in one.actives],
        },
        lambda said: UpdatePermissions(
            _address(said.owner), _read_permission(said.holder), tuple(map(_read_permission, said.actives))
        ),
    ),
    FreezeTrx: _staked(FreezeTrx, 54, "FreezeBalanceV2Contract"),
    UnfreezeTrx: _staked(UnfreezeTrx, 55, "UnfreezeBalanceV2Contract"),
    WithdrawUnfrozen: _Form(
        56, "WithdrawExpireUnfreezeContract", lambda _: {}, lambda said: WithdrawUnfrozen(_address(said.owner))
    ),
    Delegate: _lent(Delegate, 57, "DelegateResourceContract"),
    Undelegate: _lent(Undelegate, 58, "UnDelegateResourceContract"),
    CancelUnfreezes: _Form(
        59, "CancelAllUnfreezeV2Contract", lambda _: {}, lambda said: CancelUnfreezes(_address(said.owner))
    ),
}
"""Each operation's number and message."""
