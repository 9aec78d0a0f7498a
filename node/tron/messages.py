"""The subset of TRON's protobuf messages that our transactions use.

Strings are declared as bytes and enums as numbers, which is the same on the wire.

Source: tronprotocol/protocol, core/Tron.proto and core/contract/*.proto.
"""

from typing import Final

from google.protobuf.message import DecodeError

from node.overlay.protobufs import message_classes

_SPECS: Final = {
    "Any": "1 bytes type, 2 bytes value",
    "Contract": "1 i32 type, 2 Any parameter, 5 i32 permission",
    "Raw": (
        "1 bytes ref_number, 4 bytes ref_hash, 8 i64 expires_ms, 10 bytes memo, 11* Contract contracts, "
        "14 i64 now_ms, 18 i64 fee_limit"
    ),
    "Transaction": "1 bytes raw, 2* bytes signatures",
    "TransferContract": "1 bytes owner, 2 bytes to, 3 i64 sun",
    "TriggerSmartContract": "1 bytes owner, 2 bytes contract, 3 i64 value, 4 bytes data",
    "AbiParameter": "1 bool indexed, 2 bytes name, 3 bytes type",
    "AbiEntry": (
        "1 bool anonymous, 3 bytes name, 4* AbiParameter inputs, 5* AbiParameter outputs, 6 i32 type, 8 i32 mutability"
    ),
    "Abi": "1* bytes entries",
    "SmartContract": (
        "1 bytes owner, 3 Abi abi, 4 bytes code, 5 i64 value, 6 i64 caller_percent, 7 bytes name, 8 i64 owner_energy"
    ),
    "CreateSmartContract": "1 bytes owner, 2 SmartContract contract",
    "FreezeBalanceV2Contract": "1 bytes owner, 2 i64 sun, 3 i32 resource",
    "UnfreezeBalanceV2Contract": "1 bytes owner, 2 i64 sun, 3 i32 resource",
    "WithdrawExpireUnfreezeContract": "1 bytes owner",
    "CancelAllUnfreezeV2Contract": "1 bytes owner",
    "DelegateResourceContract": "1 bytes owner, 2 i32 resource, 3 i64 sun, 4 bytes to, 5 bool locked, 6 i64 blocks",
    "UnDelegateResourceContract": "1 bytes owner, 2 i32 resource, 3 i64 sun, 4 bytes to",
    "Key": "1 bytes address, 2 i64 weight",
    "Permission": "1 i32 type, 2 i32 id, 3 bytes name, 4 i64 threshold, 6 bytes operations, 7* Key keys",
    "AccountPermissionUpdateContract": "1 bytes owner, 2 Permission holder, 4* Permission actives",
}
message: Final = message_classes("lucid.tron", _SPECS, "proto3")
"""A function that returns the protobuf message class with the given name."""
RAW = message("Raw")
TRANSACTION = message("Transaction")
UNREADABLE: Final = DecodeError
"""The exception for bytes that are not a valid message."""
