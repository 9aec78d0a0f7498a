"""Encodes TRON transactions locally, and decodes them for review before they are signed.

    raw = protobuf(reference block, expiry, one operation, time, fee limit)        txid = SHA-256(raw)

A TRON node is never asked what to sign, because a node that supplies the transaction or its ID could redirect the
money. Decoding accepts only the canonical encoding that `draft` produces, so a signer sees everything that is signed.
The one exception is the ID of a permission, which other wallets copy from the account and TRON ignores.

Source: tronprotocol/protocol, core/Tron.proto; tronprotocol/tips, TIP-16 (permissions), TIP-467 (staking).
"""

from collections.abc import Callable, Mapping, Sequence
from enum import IntEnum
from hashlib import sha256
from typing import Any, Final, NamedTuple

from consensus.encoding import MalformedError
from consensus.ids import Address, Digest, keccak256
from consensus.time_units import DAY_MS
from node.ethereum.secp256k1 import signer_of_digest
from node.tron.addresses import PREFIX
from node.tron.messages import RAW, TRANSACTION, UNREADABLE, message

RAW_BYTES_MAX: Final = 500_000
"""The largest transaction that TRON accepts."""
EXPIRES_MS_MAX: Final = DAY_MS
"""The latest expiry that TRON accepts, counted from its newest block."""
_URL: Final = b"type.googleapis.com/protocol."
_MOST: Final = (1 << 63) - 1
_ENTRY_TYPES: Final = ("", "constructor", "function", "event", "fallback", "receive", "error")
_MUTABILITIES: Final = ("", "pure", "view", "nonpayable", "payable")
"""The enums of SmartContract.ABI.Entry, in core/contract/smart_contract.proto."""


class Staked(IntEnum):
    """The resource that staked TRX provides."""

    BANDWIDTH = 0
    ENERGY = 1


class BlockRef(NamedTuple):
    """The block that a transaction refers to. The transaction is invalid on a branch without that block."""

    number: int
    id: Digest


class TrxTransfer(NamedTuple):
    """The operation that transfers TRX. It also activates the recipient's account if that is new."""

    owner: Address
    to: Address
    sun: int


class ContractCall(NamedTuple):
    """Calls a contract's function."""

    owner: Address
    contract: Address
    data: bytes
    value: int = 0
    """The sun sent with the call."""


class Deploy(NamedTuple):
    """Deploys a contract. `deployed_at` derives its address from the transaction."""

    owner: Address
    code: bytes
    name: str = ""
    value: int = 0
    caller_percent: int = 100
    """The callers' share of the energy cost."""
    owner_energy: int = 10_000_000
    """The most energy that the contract's owner pays for one call."""
    abi: tuple[bytes, ...] = ()
    """The contract's interface (`encode_abi`), which TRON stores for wallets and explorers. It has no other effect."""


class FreezeTrx(NamedTuple):
    """The operation that stakes TRX to obtain energy or bandwidth, the resources that pay for transactions."""

    owner: Address
    sun: int
    resource: Staked


class UnfreezeTrx(NamedTuple):
    """The operation that unstakes TRX. They can be withdrawn after 14 days."""

    owner: Address
    sun: int
    resource: Staked


class WithdrawUnfrozen(NamedTuple):
    """Withdraws unstaked TRX whose waiting period has ended."""

    owner: Address


class CancelUnfreezes(NamedTuple):
    """Cancels all pending unstaking."""

    owner: Address


class Delegate(NamedTuple):
    """The operation that lends another account the energy or bandwidth of some staked TRX."""

    owner: Address
    resource: Staked
    sun: int
    to: Address


class Undelegate(NamedTuple):
    """The operation that takes back energy or bandwidth lent to another account."""

    owner: Address
    resource: Staked
    sun: int
    to: Address


class TronPermission(NamedTuple):
    """A set of weighted keys that may act for an account once their weights reach the threshold."""

    name: str
    threshold: int
    keys: tuple[tuple[Address, int], ...]
    operations: bytes = b""
    """For an active permission, one bit for each allowed kind of operation (`operations_of`)."""


class UpdatePermissions(NamedTuple):
    """The operation that sets the keys that control an account (permission 0) and those that may use it (2, 3, …)."""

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
    """The decoded content of an unsigned TRON transaction."""

    operation: Operation
    ref: bytes
    """The last two bytes of the reference block's number and eight bytes of its ID (`ref_of`)."""
    now_ms: int
    expires_ms: int
    fee_limit: int = 0
    """The maximum energy cost in sun. Staked energy counts as if it were bought."""
    permission: int = 0
    memo: bytes = b""


class SignedTransaction(NamedTuple):
    """A transaction and its signatures."""

    raw: bytes
    signatures: tuple[bytes, ...]
    """65 bytes each over the txid: r ‖ s ‖ v, s low, v 0 or 1."""

    @property
    def wire(self) -> bytes:
        """The signed transaction as it is broadcast. Its size determines the bandwidth fee."""
        return bytes(TRANSACTION(raw=self.raw, signatures=self.signatures).SerializeToString())


def ref_of(block: BlockRef) -> bytes:
    """Return the bytes by which a transaction refers to a block."""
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
    """Encode a transaction. The hash of the result is what gets signed."""
    return _bytes_of(Draft(operation, ref_of(ref), now_ms, expires_ms, fee_limit, permission, memo))


def txid(raw: bytes) -> Digest:
    """Return a transaction's ID, which is also the digest that is signed."""
    return Digest(sha256(raw).digest())


def message_digest(message: bytes) -> Digest:
    """Return the digest that wallets sign for a message. Its prefix keeps it from being a transaction's ID."""
    return Digest(keccak256(b"\x19TRON Signed Message:\n%d" % len(message) + message))


def signer_of(raw: bytes, signature: bytes) -> Address:
    """Return the address that signed a transaction. Raises MalformedError for a non-canonical signature."""
    return signer_of_digest(txid(raw), signature)


def deployed_at(raw: bytes, owner: Address) -> Address:
    """Return the address of the contract that a `Deploy` will create."""
    return Address(keccak256(txid(raw) + PREFIX + owner)[12:])


def encode_abi(entries: Sequence[Mapping[str, Any]]) -> tuple[bytes, ...]:
    """Convert the ABI that solc writes to the entries of a `Deploy`.

    TRON's form has no components, so a struct's type is written out as in a signature.
    """

    def type_of(parameter: Mapping[str, Any]) -> str:
        members = ",".join(map(type_of, parameter.get("components", ())))
        return str(parameter["type"]).replace("tuple", f"({members})")

    def parameters(listed: Sequence[Mapping[str, Any]]) -> list[dict[str, object]]:
        return [
            {"indexed": one.get("indexed", False), "name": one["name"].encode(), "type": type_of(one).encode()}
            for one in listed
        ]

    return tuple(
        message("AbiEntry")(
            anonymous=entry.get("anonymous", False),
            name=entry.get("name", "").encode(),
            inputs=parameters(entry.get("inputs", ())),
            outputs=parameters(entry.get("outputs", ())),
            type=_ENTRY_TYPES.index(entry["type"]),
            mutability=_MUTABILITIES.index(entry.get("stateMutability", "")),
        ).SerializeToString()
        for entry in entries
    )


def operations_of(*kinds: type[Operation]) -> bytes:
    """Return the bit mask that lets a TRON account permission perform the given kinds of operation."""
    bits = sum(1 << _FORMS[kind].number for kind in kinds)
    return bits.to_bytes(32, "little")


def read(raw: bytes) -> Draft:
    """Decode a transaction. Raises MalformedError for any encoding that `draft` would not produce."""
    if len(raw) > RAW_BYTES_MAX:
        raise MalformedError(f"the transaction has {len(raw)} bytes, but TRON accepts at most {RAW_BYTES_MAX}")
    try:
        parsed = RAW.FromString(raw)
        (contract,) = parsed.contracts
        kind, form = next((kind, form) for kind, form in _FORMS.items() if form.number == contract.type)
        operation = form.read(message(form.name).FromString(contract.parameter.value))
        draft = Draft(
            operation,
            parsed.ref_number + parsed.ref_hash,
            parsed.now_ms,
            parsed.expires_ms,
            parsed.fee_limit,
            contract.permission,
            parsed.memo,
        )
        is_ours = isinstance(operation, kind) and len(draft.ref) == 10 and _bytes_of(draft) == _without_ids(raw, kind)
    except (UNREADABLE, ValueError, StopIteration) as error:
        raise MalformedError("these bytes are not a supported kind of transaction") from error
    if not is_ours:
        raise MalformedError(
            "this transaction is not canonically encoded, so it may contain something that would not be shown"
        )
    return draft


def _without_ids(raw: bytes, kind: type[Operation]) -> bytes:
    """Remove the IDs from a change of permissions. An encoding that parsing would alter in any way stays as it is."""
    if kind is not UpdatePermissions:
        return raw
    parsed = RAW.FromString(raw)
    parameter = parsed.contracts[0].parameter
    change = message(_FORMS[kind].name).FromString(parameter.value)
    if (parsed.SerializeToString(), change.SerializeToString()) != (raw, parameter.value):
        return raw
    for permission in (change.holder, *change.actives):
        permission.id = 0
    parameter.value = change.SerializeToString()
    return bytes(parsed.SerializeToString())


class _Form(NamedTuple):
    """The wire format of one kind of operation."""

    number: int
    name: str
    write: Callable[[Any], dict[str, object]]
    read: Callable[[Any], Operation]


def _bytes_of(draft: Draft) -> bytes:
    form = _FORMS[type(draft.operation)]
    numbers = [number for number in _numbers(draft) if not 0 <= number <= _MOST]
    if numbers:
        raise ValueError(f"{numbers[0]} is out of range for a transaction")
    inner = message(form.name)(owner=PREFIX + draft.operation.owner, **form.write(draft.operation))
    parameter = {"type": _URL + form.name.encode(), "value": inner.SerializeToString()}
    written = RAW(
        ref_number=draft.ref[:2],
        ref_hash=draft.ref[2:],
        expires_ms=draft.expires_ms,
        memo=draft.memo,
        contracts=[{"type": form.number, "parameter": parameter, "permission": draft.permission}],
        now_ms=draft.now_ms,
        fee_limit=draft.fee_limit,
    )
    return bytes(written.SerializeToString())


def _numbers(values: Sequence[Any]) -> list[int]:
    """Return all integers in a record, recursively."""
    return [
        number
        for part in values
        for number in ([part] if isinstance(part, int) else _numbers(part) if isinstance(part, tuple) else [])
    ]


def _address(data: bytes) -> Address:
    if len(data) != 21 or data[:1] != PREFIX:
        raise ValueError("an address must have 21 bytes and start with 41")
    return Address(data[1:])


def _write_permission(permission: TronPermission, kind: int) -> dict[str, object]:
    keys = [{"address": PREFIX + address, "weight": weight} for address, weight in permission.keys]
    named = {"type": kind, "name": permission.name.encode(), "threshold": permission.threshold}
    return {**named, "operations": permission.operations, "keys": keys}


def _read_permission(message: Any) -> TronPermission:
    keys = tuple([(_address(key.address), key.weight) for key in message.keys])
    return TronPermission(message.name.decode(), message.threshold, keys, message.operations)


def _staked(kind: type[FreezeTrx | UnfreezeTrx], number: int, name: str) -> _Form:
    return _Form(
        number,
        name,
        lambda operation: {"sun": operation.sun, "resource": operation.resource},
        lambda message: kind(_address(message.owner), message.sun, Staked(message.resource)),
    )


def _lent(kind: type[Delegate | Undelegate], number: int, name: str) -> _Form:
    return _Form(
        number,
        name,
        lambda operation: {"resource": operation.resource, "sun": operation.sun, "to": PREFIX + operation.to},
        lambda message: kind(_address(message.owner), Staked(message.resource), message.sun, _address(message.to)),
    )


def _deployed(operation: Deploy) -> dict[str, object]:
    contract = {
        "owner": PREFIX + operation.owner,
        "abi": {"entries": operation.abi},
        "code": operation.code,
        "value": operation.value,
        "caller_percent": operation.caller_percent,
        "name": operation.name.encode(),
        "owner_energy": operation.owner_energy,
    }
    return {"contract": contract}


def _read_deployed(message: Any) -> Deploy:
    new = message.contract
    owner = _address(message.owner)
    name = new.name.decode()
    return Deploy(owner, new.code, name, new.value, new.caller_percent, new.owner_energy, tuple(new.abi.entries))


_FORMS: Final[dict[type[Operation], _Form]] = {
    TrxTransfer: _Form(
        1,
        "TransferContract",
        lambda operation: {"to": PREFIX + operation.to, "sun": operation.sun},
        lambda said: TrxTransfer(_address(said.owner), _address(said.to), said.sun),
    ),
    Deploy: _Form(30, "CreateSmartContract", _deployed, _read_deployed),
    ContractCall: _Form(
        31,
        "TriggerSmartContract",
        lambda operation: {"contract": PREFIX + operation.contract, "value": operation.value, "data": operation.data},
        lambda said: ContractCall(_address(said.owner), _address(said.contract), said.data, said.value),
    ),
    UpdatePermissions: _Form(
        46,
        "AccountPermissionUpdateContract",
        lambda operation: {
            "holder": _write_permission(operation.owner_permission, 0),
            "actives": [_write_permission(active, 2) for active in operation.actives],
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
"""The wire format of each operation."""
