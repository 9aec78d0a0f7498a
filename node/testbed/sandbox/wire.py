"""TRON transactions as a TRON node sees them: protobuf from any client, and java-tron's JSON form of it.

This is written independently of `node/tron`, whose output it checks, and supports fields that Lucid never sends. With
`visible`, addresses are in base58, otherwise in hex.

Source: tronprotocol/protocol, core/Tron.proto and core/contract/*.proto.
"""

import hashlib
from collections.abc import Mapping
from typing import Any, Final, TypeVar, cast

from consensus.ids import Address, Digest
from node.overlay.protobufs import message_classes
from node.tron.addresses import format_address, parse

TYPES: Final = {
    1: "TransferContract",
    30: "CreateSmartContract",
    31: "TriggerSmartContract",
    46: "AccountPermissionUpdateContract",
    54: "FreezeBalanceV2Contract",
    55: "UnfreezeBalanceV2Contract",
    56: "WithdrawExpireUnfreezeContract",
    57: "DelegateResourceContract",
    58: "UnDelegateResourceContract",
    59: "CancelAllUnfreezeV2Contract",
}
"""The transaction types that the sandbox supports. TRON has more."""
_Fields = TypeVar("_Fields", bound=Mapping[str, object])
_NUMBERS: Final = {name: number for number, name in TYPES.items()}

_class: Final = message_classes(
    "protocol",
    {
        "TransferContract": "1 bytes owner_address, 2 bytes to_address, 3 i64 amount",
        "TriggerSmartContract": "1 bytes owner_address, 2 bytes contract_address, 3 i64 call_value, 4 bytes data, "
        "5 i64 call_token_value, 6 i64 token_id",
        "Param": "1 bool indexed, 2 text name, 3 text type",
        "Entry": "1 bool anonymous, 2 bool constant, 3 text name, 4* Param inputs, 5* Param outputs, 6 i32 type, "
        "7 bool payable, 8 i32 stateMutability",
        "Abi": "1* Entry entrys",
        "SmartContract": "1 bytes origin_address, 2 bytes contract_address, 3 Abi abi, 4 bytes bytecode, "
        "5 i64 call_value, 6 i64 consume_user_resource_percent, 7 text name, 8 i64 origin_energy_limit, "
        "9 bytes code_hash, 10 bytes trx_hash, 11 i32 version",
        "CreateSmartContract": "1 bytes owner_address, 2 SmartContract new_contract, 3 i64 call_token_value, "
        "4 i64 token_id",
        "Key": "1 bytes address, 2 i64 weight",
        "Permission": "1 i32 type, 2 i32 id, 3 text permission_name, 4 i64 threshold, 5 i32 parent_id, "
        "6 bytes operations, 7* Key keys",
        "AccountPermissionUpdateContract": "1 bytes owner_address, 2 Permission owner, 3 Permission witness, "
        "4* Permission actives",
        "FreezeBalanceV2Contract": "1 bytes owner_address, 2 i64 frozen_balance, 3 i32 resource",
        "UnfreezeBalanceV2Contract": "1 bytes owner_address, 2 i64 unfreeze_balance, 3 i32 resource",
        "WithdrawExpireUnfreezeContract": "1 bytes owner_address",
        "DelegateResourceContract": "1 bytes owner_address, 2 i32 resource, 3 i64 balance, 4 bytes receiver_address, "
        "5 bool lock, 6 i64 lock_period",
        "UnDelegateResourceContract": "1 bytes owner_address, 2 i32 resource, 3 i64 balance, 4 bytes receiver_address",
        "CancelAllUnfreezeV2Contract": "1 bytes owner_address",
        "Any": "1 text type_url, 2 bytes value",
        "Contract": "1 i32 type, 2 Any parameter, 3 bytes provider, 4 bytes ContractName, 5 i32 Permission_id",
        "Raw": "1 bytes ref_block_bytes, 3 i64 ref_block_num, 4 bytes ref_block_hash, 8 i64 expiration, 10 bytes data, "
        "11* Contract contract, 12 bytes scripts, 14 i64 timestamp, 18 i64 fee_limit",
        "Transaction": "1 Raw raw_data, 2* bytes signature",
        "Header": "1 i64 timestamp, 2 bytes txTrieRoot, 3 bytes parentHash, 7 i64 number, 8 i64 witness_id, "
        "9 bytes witness_address, 10 i32 version, 11 bytes accountStateRoot",
    },
    "proto3",
)
RAW: Final = _class("Raw")
TRANSACTION: Final = _class("Transaction")
HEADER: Final = _class("Header")
PERMISSION: Final = _class("Permission")

_ENUMS: Final = {
    "resource": ("BANDWIDTH", "ENERGY", "TRON_POWER"),
    "Permission.type": ("Owner", "Witness", "Active"),
    "Entry.type": ("UnknownEntryType", "Constructor", "Function", "Event", "Fallback", "Receive", "Error"),
    "stateMutability": ("UnknownMutabilityType", "Pure", "View", "Nonpayable", "Payable"),
}


def long(address: bytes) -> bytes:
    """Return an address in TRON's 21-byte form."""
    return b"\x41" + address


def sha256(data: bytes) -> Digest:
    """Return the hash that TRON uses for transactions and blocks."""
    return Digest(hashlib.sha256(data).digest())


def without_zeros(fields: _Fields) -> _Fields:
    """Return the fields that java-tron prints: those that are neither zero nor empty."""
    return cast(_Fields, {name: value for name, value in fields.items() if value})


def operation(contract: Any) -> Any:
    """Decode a transaction's operation. Raises KeyError for an unsupported type."""
    return _class(TYPES[contract.type]).FromString(contract.parameter.value)


def to_json(message: Any, *, visible: bool = False) -> dict[str, object]:
    """Format a message as java-tron does, omitting zero and empty fields."""
    kind = message.DESCRIPTOR.name
    fields = dict[str, object]()
    for field, value in message.ListFields():

        def plain(item: Any, name: str = field.name) -> Any:
            match item:
                case bytes() if visible and name.endswith("address") and len(item) == 21:
                    return format_address(Address(item[1:]))
                case bytes():
                    return item.hex()
                case int() if 0 <= item < len(names := _names(kind, name)):
                    return names[item]
                case bool() | int() | str():
                    return item
                case _:
                    return to_json(item, visible=visible)

        fields[field.name] = [plain(item) for item in value] if _is_list(value) else plain(value)
    return fields


def from_json(message: Any, fields: Mapping[str, Any]) -> Any:
    """Fill a message from JSON. Raises ValueError or TypeError for invalid values."""
    kind = message.DESCRIPTOR.name
    for field in message.DESCRIPTOR.fields:
        name = field.name
        value = fields.get(field.name)
        if value is None:
            continue
        held = getattr(message, name)
        if _is_list(held):
            for item in value:
                if field.message_type:
                    from_json(held.add(), item)
                else:
                    held.append(bytes.fromhex(item))
        elif field.message_type:
            held.SetInParent()
            from_json(held, value)
        else:
            setattr(message, name, _value(held, kind, name, value))
    return message


def _names(kind: str, field: str) -> tuple[str, ...]:
    """Return the names of an enum field's values; empty for a plain number."""
    return _ENUMS.get(field) or _ENUMS.get(f"{kind}.{field}", ())


def _is_list(value: Any) -> bool:
    return hasattr(value, "append")


def _value(held: Any, kind: str, name: str, value: Any) -> Any:
    """Convert a field's JSON value. `held` is the field's default, which gives its type."""
    match held:
        case bytes() if name.endswith("address"):
            return long(parse(value)) if value else b""
        case bytes():
            return bytes.fromhex(value.removeprefix("0x"))
        case str():
            return str(value)
        case bool():
            return bool(value)
        case _ if isinstance(value, str) and (names := _names(kind, name)):
            return [name.lower() for name in names].index(value.lower())
        case _:
            return int(value)


def raw_to_json(raw: Any, *, visible: bool = False) -> dict[str, object]:
    """Format a transaction's raw_data, with its operation decoded."""
    fields = to_json(raw)
    fields["contract"] = [
        {
            "parameter": {
                "value": to_json(operation(contract), visible=visible),
                "type_url": contract.parameter.type_url,
            },
            "type": TYPES[contract.type],
            **({"Permission_id": contract.Permission_id} if contract.Permission_id else {}),
        }
        for contract in raw.contract
    ]
    return fields


def raw_from_json(fields: Mapping[str, Any]) -> Any:
    """Re-encode raw_data from JSON, as java-tron does. Raises ValueError, TypeError or KeyError."""
    raw = from_json(RAW(), {name: value for name, value in fields.items() if name != "contract"})
    for contract in fields["contract"]:
        kind = contract["type"]
        value = from_json(_class(kind)(), contract["parameter"]["value"])
        made = raw.contract.add(type=_NUMBERS[kind], Permission_id=contract.get("Permission_id") or 0)
        made.parameter.type_url = f"type.googleapis.com/protocol.{kind}"
        made.parameter.value = value.SerializeToString()
    return raw
