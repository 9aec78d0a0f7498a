"""Parses the JSON responses of TRON nodes: accounts, contract calls and transactions.

The nodes are untrusted, so anything of an unexpected shape raises BadTronResponseError. A value of zero may be omitted.

Source: tronprotocol/documentation, "HTTP API"; java-tron's `Util.printTransactionInfo`.
"""

import re
from collections.abc import Mapping, Sequence
from enum import IntEnum
from typing import Any, Final, NamedTuple

from consensus.errors import LucidError
from consensus.ids import Address, Digest, Millis
from node.exits import UnavailableError
from node.tron.addresses import PREFIX
from node.tron.transactions import BlockRef, Staked, TronPermission

BUSY: Final = frozenset({"SERVER_BUSY", "NO_CONNECTION", "NOT_ENOUGH_EFFECTIVE_CONNECTION", "BLOCK_UNSOLIDIFIED"})
"""The codes with which a node refuses a broadcast because of its own state."""
_MOST: Final = 1 << 63
_ERROR: Final = bytes.fromhex("08c379a0")
"""The selector that precedes the message of `revert("message")`."""
_FAILED_SOMEHOW: Final = "the call reverted or ran out of energy or time; a lite node does not say which"
_OUT_OF_TIME: Final = (
    "OUT_OF_TIME: the call exceeded TRON's CPU limit in its block, so it changed nothing and used up its whole fee "
    "limit; a new transaction will probably succeed"
)
"""Replaces the nodes' own messages, which differ: each names the instruction at which its own time ran out."""


class BadTronResponseError(LucidError):
    """A TRON node's response does not have the expected structure."""


class OutOfTimeError(UnavailableError):
    """A simulation exceeded TRON's CPU limit. That says nothing about the contract's answer."""


class BlockAt(NamedTuple):
    """A block and its timestamp."""

    ref: BlockRef
    time: Millis


class TronAccount(NamedTuple):
    """An account's balance, resources and permissions."""

    exists: bool
    """An account is activated when it first receives TRX."""
    sun: int
    energy: int
    """The remaining energy from stakes and loans that a call is granted."""
    bandwidth: int
    """The remaining bandwidth from stakes and loans, in bytes."""
    free_bandwidth: int
    """The remainder of the free daily bandwidth."""
    staked: tuple[int, int]
    """The sun staked for bandwidth and for energy, indexed by `Staked`."""
    lent: tuple[int, int]
    """The part of the stakes that is lent to other accounts."""
    unfreezing: tuple[tuple[int, int], ...]
    """Pairs of an amount in sun and the Unix time in ms at which it can be withdrawn."""
    total_energy: int
    """The daily energy that all stakes on TRON share."""
    total_staked: int
    """The TRX staked for energy on all of TRON."""
    owner_permission: TronPermission | None
    actives: tuple[TronPermission, ...]
    created: int = 0
    """The Unix time in ms at which the account was activated; 0 if the node does not say."""
    last_used: int = 0
    """The time of the block before its newest transaction (java-tron 4.8.0, BandwidthProcessor.java), or 0."""

    @property
    def energy_a_trx(self) -> float:
        """The daily energy that one staked TRX yields."""
        return self.total_energy / self.total_staked if self.total_staked else 0.0


class SimulationResult(NamedTuple):
    """The result of a simulated call."""

    output: bytes
    energy: int
    refusal: str | None
    """Why the call reverted, or None. The contract's own error data is in `output`."""


class SolidView(NamedTuple):
    """The output of a call on one node's final state, which was that of a block from `first` to `last`."""

    output: bytes
    first: BlockAt
    last: BlockAt


class TronLog(NamedTuple):
    """An event that a contract emitted."""

    contract: Address
    topics: tuple[bytes, ...]
    data: bytes
    txid: Digest
    block: int
    position: int
    """The index within its transaction or block."""


class Prices(NamedTuple):
    """TRON's fee rates, in sun (millionths of a TRX)."""

    energy: int
    """The price of one unit of energy, TRON's measure of computation."""
    byte: int
    """The price of one byte of bandwidth."""
    multisig: int
    """The extra fee for a transaction with more than one signature."""
    memo: int
    activation: int
    """The fee for activating a new account."""
    permissions: int
    """The fee for changing an account's permissions."""
    unfreeze_days: int


class OutcomeState(IntEnum):
    """The state of a transaction."""

    WAITING = 0
    SOLID = 1
    """The transaction succeeded and is final."""
    FAILED = 2
    """The transaction is final and cost its fee, but changed nothing."""
    EXPIRED = 3
    """The transaction was never included and never can be: a final block is later than its expiry."""


class Whereabouts(IntEnum):
    """Where the nodes have a transaction that is still waiting."""

    UNSEEN = 0
    """Nowhere, or they were not asked."""
    POOL = 1
    """A node has accepted it for a coming block."""
    BLOCK = 2
    """It is in a block that a fork can still undo."""


class Outcome(NamedTuple):
    """The outcome of a transaction."""

    state: OutcomeState
    block: int = 0
    energy: int = 0
    fee: int = 0
    """The fee paid, in sun (millionths of a TRX)."""
    output: bytes = b""
    logs: tuple[TronLog, ...] = ()
    reason: str = ""
    """Why it failed or, if it is WAITING, why its outcome cannot be proven."""
    is_partial: bool = False
    """Whether the node has no whole receipt to offer. The fee is then unknown, and other fields may be too."""
    whereabouts: Whereabouts = Whereabouts.UNSEEN

    @property
    def is_included(self) -> bool:
        """Whether a block contains the transaction, even one that is not final."""
        return self.state in {OutcomeState.SOLID, OutcomeState.FAILED} or self.whereabouts is Whereabouts.BLOCK

    @property
    def is_accepted(self) -> bool:
        """Whether the transaction is included or pending, so that the nodes' newest state shows its effect."""
        return self.is_included or self.whereabouts is Whereabouts.POOL


class BlockTransaction(NamedTuple):
    """What a block records about a transaction."""

    txid: Digest
    result: str
    """The contract's result, such as SUCCESS or REVERT; empty if the node does not say."""
    callee: Address | None
    """The contract that it calls, if any."""
    selector: bytes

    def outcome(self, block: int = 0) -> Outcome:
        """Return the outcome, provided that the block is final. Only a contract call can fail inside a block."""
        if not self.result and self.callee is not None:
            return Outcome(OutcomeState.WAITING, reason="a TRON node does not report its result: use another node")
        if self.result in {"", "SUCCESS", "DEFAULT"}:
            return Outcome(OutcomeState.SOLID, block, is_partial=True)
        return Outcome(OutcomeState.FAILED, block, reason=_explain_failure(self.result), is_partial=True)


def _explain_failure(result: str, message: str = "") -> str:
    return _OUT_OF_TIME if result == "OUT_OF_TIME" else f"{result}: {message}".rstrip(": ")


def as_object(response: Any) -> dict[str, Any]:
    """Validate that a value is a JSON object."""
    if not isinstance(response, dict):
        raise BadTronResponseError(f"{str(response)[:40]!r} is not a JSON object")
    return response


def number(response: Any, key: str) -> int:
    """Return a non-negative integer field; zero if it is missing."""
    value = as_object(response).get(key, 0)
    if type(value) is not int or not 0 <= value < _MOST:
        raise BadTronResponseError(f"the field {key} is {str(value)[:40]!r}, not a number")
    return value


def quantity(response: Any, key: str) -> int:
    """Return a JSON-RPC field that is a number in hex digits. Zero may be written as `0x` or null."""
    value = as_object(response).get(key, "")
    if value is None:
        return 0
    if not isinstance(value, str) or not re.fullmatch(r"0x[0-9a-fA-F]{0,15}", value):
        raise BadTronResponseError(f"the field {key} is {str(value)[:40]!r}, not a hexadecimal number")
    return int(value[2:] or "0", 16)


def part(response: Any, key: str) -> dict[str, Any]:
    """Return an object field; empty if it is missing."""
    return as_object(as_object(response).get(key, {}))


def rows(response: Any, key: str) -> list[Any]:
    """Return a list field; empty if it is missing."""
    value = as_object(response).get(key, [])
    if not isinstance(value, list):
        raise BadTronResponseError(f"the field {key} is not a list")
    return value


def octets(text: Any, size: int | None = None) -> bytes:
    """Decode hex digits, with or without the prefix 0x."""
    try:
        decoded = bytes.fromhex(text.removeprefix("0x"))
    except (AttributeError, ValueError) as error:
        raise BadTronResponseError(f"{str(text)[:40]!r} is not hexadecimal") from error
    if size is not None and len(decoded) != size:
        raise BadTronResponseError(f"a hexadecimal field has {len(decoded)} bytes instead of {size}")
    return decoded


def _address(text: Any) -> Address:
    decoded = octets(text)
    if len(decoded) == 21 and decoded[:1] == PREFIX:
        return Address(decoded[1:])
    if len(decoded) != 20:
        raise BadTronResponseError(f"{str(text)[:50]!r} is not an address")
    return Address(decoded)


def block_in(response: Any) -> BlockAt:
    """Parse a block's number, ID and timestamp."""
    head = part(part(response, "block_header"), "raw_data")
    name = octets(response.get("blockID"), 32)
    at = number(head, "number")
    if name[:8] != at.to_bytes(8, "big"):
        raise BadTronResponseError("the block's ID does not start with its number")
    return BlockAt(BlockRef(at, Digest(name)), Millis(number(head, "timestamp")))


def transactions_in(response: Any) -> list[BlockTransaction]:
    """Parse the transactions of a block that was requested with details."""
    return [transaction_in(row) for row in rows(response, "transactions")]


def transaction_in(response: Any, name: Digest | None = None) -> BlockTransaction:
    """Parse a transaction, which must have the ID `name` if that is given."""
    actual = Digest(octets(as_object(response).get("txID"), 32))
    if name is not None and actual != name:
        raise BadTronResponseError("it describes a different transaction than the one requested")
    raw = part(response, "raw_data")
    result = "".join([printable(str(as_object(row).get("contractRet", ""))) for row in rows(response, "ret")[:1]])
    callee, selector = None, b""
    for contract in rows(raw, "contract")[:1]:
        if as_object(contract).get("type") == "TriggerSmartContract":
            call = part(part(contract, "parameter"), "value")
            callee, selector = _address(call.get("contract_address")), octets(call.get("data", ""))[:4]
    return BlockTransaction(actual, result, callee, selector)


def account_in(response: Any, resources: Any) -> TronAccount:
    """Parse the responses of `getaccount` and `getaccountresource`."""
    more = part(response, "account_resource")
    staked = [0, 0]
    for row in rows(response, "frozenV2"):
        if (kind := str(as_object(row).get("type", "BANDWIDTH"))) in Staked.__members__:
            staked[Staked[kind]] += number(row, "amount")
    unfreezing = [
        (number(row, "unfreeze_amount"), number(row, "unfreeze_expire_time")) for row in rows(response, "unfrozenV2")
    ]
    owner = part(response, "owner_permission")
    return TronAccount(
        bool(response),
        number(response, "balance"),
        max(0, _granted_energy(resources) - number(resources, "EnergyUsed")),
        max(0, number(resources, "NetLimit") - number(resources, "NetUsed")),
        max(0, number(resources, "freeNetLimit") - number(resources, "freeNetUsed")),
        (staked[0], staked[1]),
        (
            number(response, "delegated_frozenV2_balance_for_bandwidth"),
            number(more, "delegated_frozenV2_balance_for_energy"),
        ),
        tuple(unfreezing),
        number(resources, "TotalEnergyLimit"),
        number(resources, "TotalEnergyWeight"),
        _permission_in(owner) if owner else None,
        tuple(map(_permission_in, rows(response, "active_permission"))),
        number(response, "create_time"),
        number(response, "latest_opration_time"),
    )


def _granted_energy(resources: Any) -> int:
    """Return the daily energy of an account's whole staked TRX. Nodes report that of the fractions too.

    Source: java-tron 4.8.0, RepositoryImpl.calculateGlobalEnergyLimit; tests/vectors/java_tron/fractional_stake.json.
    """
    reported, total, weight = (
        number(resources, key) for key in ("EnergyLimit", "TotalEnergyLimit", "TotalEnergyWeight")
    )
    if not (total and weight):
        return reported
    whole_trx = ((reported + 1) * weight - 1) // total  # the most whose energy does not exceed the report
    return whole_trx * total // weight


def _permission_in(response: Any) -> TronPermission:
    keys = tuple([(_address(as_object(key).get("address")), number(key, "weight")) for key in rows(response, "keys")])
    name = str(as_object(response).get("permission_name", ""))
    return TronPermission(name, number(response, "threshold"), keys, octets(response.get("operations", "")))


def prices_in(response: Any) -> Prices:
    """Parse the prices in the response of `getchainparameters`.

    Other parameters are not looked at: mainnet lists one with the value -1 (java-tron 4.8.0, MaintenanceManager.java).
    """
    listed = {str(row.get("key")): row for row in rows(response, "chainParameter") if isinstance(row, dict)}

    def value(key: str) -> int:
        return number({key: listed.get(key, {}).get("value", 0)}, key)

    if not value("getEnergyFee") or not value("getTransactionFee"):
        raise BadTronResponseError("the price of energy or bandwidth is missing")
    return Prices(
        value("getEnergyFee"),
        value("getTransactionFee"),
        value("getMultiSignFee"),
        value("getMemoFee"),
        value("getCreateNewAccountFeeInSystemContract") + value("getCreateAccountFee"),
        value("getUpdateAccountPermissionFee"),
        value("getUnfreezeDelayDays"),
    )


def view_in(response: Any) -> SimulationResult:
    """Parse the response of `triggerconstantcontract`. The energy includes the surcharge for a busy contract."""
    result = part(response, "result")
    message = decode_message(result.get("message"))
    if "CPU timeout" in message:  # java-tron 4.8.0, Program.Exception.notEnoughTime
        raise OutOfTimeError(message)
    if not result.get("result"):
        raise BadTronResponseError(f"the call was not simulated: {message or result.get('code')}")
    output = b"".join(map(octets, rows(response, "constant_result")[:1]))
    refusal = (reason_in(output) or message or "the call reverted") if message else None
    return SimulationResult(output, number(response, "energy_used"), refusal)


def broadcast_in(response: Any) -> tuple[str, str] | None:
    """Parse the response of `broadcasthex`: the code and the message of a refusal, or None."""
    code, message = str(as_object(response).get("code", "")), decode_message(response.get("message"))
    return None if response.get("result") is True else (code, message)


def block_number_in(result: Any) -> int | None:
    """Parse the result of `eth_getTransactionByHash`: 0 for a pending transaction, and None for an unknown one."""
    return None if result is None else quantity(result, "blockNumber")


def outcome_in(response: Any, name: Digest) -> Outcome:
    """Parse the response of `gettransactioninfobyid` for a transaction that is in a block."""
    if octets(as_object(response).get("id"), 32) != name:
        raise BadTronResponseError("the receipt describes a different transaction than the one requested")
    receipt = part(response, "receipt")
    block = number(response, "blockNumber")
    result = printable(str(receipt.get("result", "SUCCESS")))
    is_done = response.get("result") != "FAILED" and result in {"SUCCESS", "DEFAULT"}
    output = b"".join(map(octets, rows(response, "contractResult")[:1]))
    logs = [
        TronLog(_address(row.get("address")), _topics(row), octets(row.get("data", "")), name, block, index)
        for index, row in enumerate(map(as_object, rows(response, "log")))
    ]
    reason = (
        "" if is_done else _explain_failure(result, reason_in(output) or decode_message(response.get("resMessage")))
    )
    state = OutcomeState.SOLID if is_done else OutcomeState.FAILED
    return Outcome(
        state, block, number(receipt, "energy_usage_total"), number(response, "fee"), output, tuple(logs), reason
    )


def receipt_in(result: Any, name: Digest) -> Outcome:
    """Parse the result of `eth_getTransactionReceipt`, which has neither the fee nor the reason for a failure."""
    if octets(as_object(result).get("transactionHash"), 32) != name:
        raise BadTronResponseError("the receipt describes a different transaction than the one requested")
    block, status = quantity(result, "blockNumber"), result.get("status")
    if not block or status not in ("0x0", "0x1"):
        raise BadTronResponseError("the receipt has no block or no status")
    logs = tuple([log._replace(position=index) for index, log in enumerate(logs_in(result.get("logs") or []))])
    state, reason = (OutcomeState.SOLID, "") if status == "0x1" else (OutcomeState.FAILED, _FAILED_SOMEHOW)
    return Outcome(state, block, quantity(result, "gasUsed"), 0, b"", logs, reason, is_partial=True)


def logs_in(response: Any) -> list[TronLog]:
    """Parse the response of `eth_getLogs`, sorted in chain order."""
    logs = []
    for row in map(as_object, rows({"events": response}, "events")):
        at, index = quantity(row, "blockNumber"), quantity(row, "logIndex")
        name = Digest(octets(row.get("transactionHash"), 32))
        logs.append(TronLog(_address(row.get("address")), _topics(row), octets(row.get("data", "")), name, at, index))
    return sorted(logs, key=lambda log: (log.block, log.position))


def _topics(row: Mapping[str, object]) -> tuple[bytes, ...]:
    return tuple([octets(topic, 32) for topic in rows(row, "topics")])


def decode_message(message: Any) -> str:
    """Decode a node's hex-encoded message, without characters that could control a terminal."""
    try:
        text = bytes.fromhex(str(message or "")).decode(errors="replace")
    except ValueError:
        text = str(message)
    return printable(text)


def printable(text: str) -> str:
    """Shorten a node's words, and remove the characters that could control a terminal."""
    return "".join([letter if letter.isprintable() else " " for letter in text[:200]]).strip()


def reason_in(output: bytes) -> str:
    """Return a contract's revert message, or an empty string."""
    if output[:4] != _ERROR or len(output) < 68:
        return ""
    size = int.from_bytes(output[36:68])
    return decode_message(output[68 : 68 + min(size, 200)].hex())


def log_from(fields: Sequence[Any]) -> TronLog:
    """Rebuild an event from the list that it was encoded as."""
    contract, topics, data, name, block, index = fields
    return TronLog(Address(contract), tuple(topics), data, Digest(name), block, index)


def permission_from(response: Sequence[Any] | None) -> TronPermission | None:
    """Rebuild a TRON account permission (keys and threshold) from the list that the worker process sent."""
    if response is None:
        return None
    name, threshold, keys, operations = response
    return TronPermission(name, threshold, tuple([(Address(key), weight) for key, weight in keys]), operations)
