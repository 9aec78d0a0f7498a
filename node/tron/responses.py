"""What TRON says of accounts, contracts and transactions, read out of the JSON of its nodes.

Whoever runs such a node is not trusted: what has another form than it should have raises Odd, and what is zero may be missing.
Source: tronprotocol/documentation, "HTTP API"; java-tron's `Util.printTransactionInfo`.
"""

from collections.abc import Mapping, Sequence
from enum import IntEnum
from typing import Any, Final, NamedTuple

from consensus.errors import LucidError
from consensus.ids import Address, Digest, Millis
from node.tron.addresses import PREFIX
from node.tron.transactions import BlockRef, Staked, TronPermission

_MOST: Final = 1 << 63
_ERROR: Final = bytes.fromhex("08c379a0")
"""Before the words of a contract that refuses a call by `revert("words")`."""


class BadTronResponseError(LucidError):
    """What a node said has another form than TRON's answers have."""


class BlockAt(NamedTuple):
    """A block, and when it was made."""

    ref: BlockRef
    time: Millis


class TronAccount(NamedTuple):
    """What an account has, and who may act for it."""

    exists: bool
    """An account comes to life when it first gets TRX."""
    sun: int
    energy: int
    """What is left of it now, of what was staked or lent."""
    bandwidth: int
    """Likewise, in bytes."""
    free_bandwidth: int
    """What is left of the bytes that each account has a day."""
    staked: tuple[int, int]
    """Sun for bandwidth and for energy (`Staked`)."""
    lent: tuple[int, int]
    """Of one's own stakes, what others use."""
    unfreezing: tuple[tuple[int, int], ...]
    """Sun, and when it can be withdrawn, Unix ms."""
    total_energy: int
    """What all stakes for energy share a day."""
    total_staked: int
    """TRX that are staked for energy by everybody."""
    owner_permission: TronPermission | None
    actives: tuple[TronPermission, ...]

    @property
    def energy_a_trx(self) -> float:
        """What one TRX gives a day that is staked for energy."""
        return self.total_energy / self.total_staked if self.total_staked else 0.0


class Viewed(NamedTuple):
    """What would come of a call."""

    output: bytes
    energy: int
    refusal: str | None
    """Why the contract refuses; its own reason is in the output."""


class TronLog(NamedTuple):
    """An event of a contract."""

    contract: Address
    topics: tuple[bytes, ...]
    data: bytes
    txid: Digest
    block: int
    place: int
    """Within its transaction or its block, in order."""


class Prices(NamedTuple):
    """What TRON takes, in sun."""

    energy: int
    """For one."""
    byte: int
    """Of bandwidth."""
    multisig: int
    """For a transaction with more than one signature."""
    memo: int
    activation: int
    """For bringing an account to life."""
    permissions: int
    """For changing those of an account."""
    unfreeze_days: int


class OutcomeState(IntEnum):
    """How far a transaction is."""

    WAITING = 0
    SOLID = 1
    """It has happened, for good."""
    FAILED = 2
    """It is there for good, has cost its fee, and changed nothing."""
    EXPIRED = 3
    """It never happened, and never can: a solid block is later than its expiry."""


class Outcome(NamedTuple):
    """What has become of a transaction."""

    state: OutcomeState
    block: int = 0
    energy: int = 0
    fee: int = 0
    """Sun that were burned."""
    output: bytes = b""
    logs: tuple[TronLog, ...] = ()
    reason: str = ""


def whole(said: Any) -> dict[str, Any]:
    """An object."""
    if not isinstance(said, dict):
        raise BadTronResponseError(f"{str(said)[:40]!r} is no object")
    return said


def number(said: Any, key: str) -> int:
    """A number that is not below zero; one that is missing is zero."""
    found = whole(said).get(key, 0)
    if type(found) is not int or not 0 <= found < _MOST:
        raise BadTronResponseError(f"{key} is {str(found)[:40]!r}, and should be a number")
    return found


def part(said: Any, key: str) -> dict[str, Any]:
    """An object within; one that is missing is empty."""
    return whole(whole(said).get(key, {}))


def rows(said: Any, key: str) -> list[Any]:
    """A list within; one that is missing is empty."""
    found = whole(said).get(key, [])
    if not isinstance(found, list):
        raise BadTronResponseError(f"{key} is no list")
    return found


def octets(text: Any, size: int | None = None) -> bytes:
    """Hex digits, with 0x before them or not."""
    try:
        found = bytes.fromhex(text.removeprefix("0x"))
    except (AttributeError, ValueError) as error:
        raise BadTronResponseError(f"{str(text)[:40]!r} is no hex") from error
    if size is not None and len(found) != size:
        raise BadTronResponseError(f"{len(found)} bytes where {size} belong")
    return found


def _address(text: Any) -> Address:
    found = octets(text)
    if len(found) == 21 and found[:1] == PREFIX:
        return Address(found[1:])
    if len(found) != 20:
        raise BadTronResponseError(f"{str(text)[:50]!r} is no address")
    return Address(found)


def block_in(said: Any) -> BlockAt:
    """A block's name and time."""
    head = part(part(said, "block_header"), "raw_data")
    name, at = octets(said.get("blockID"), 32), number(head, "number")
    if name[:8] != at.to_bytes(8, "big"):
        raise BadTronResponseError("a block's id does not begin with its number")
    return BlockAt(BlockRef(at, Digest(name)), Millis(number(head, "timestamp")))


def account_in(said: Any, resources: Any) -> TronAccount:
    """An account, from what `getaccount` and `getaccountresource` say."""
    more = part(said, "account_resource")
    staked = [0, 0]
    for row in rows(said, "frozenV2"):
        if (kind := str(whole(row).get("type", "BANDWIDTH"))) in Staked.__members__:
            staked[Staked[kind]] += number(row, "amount")
    unfreezing = [
        (number(row, "unfreeze_amount"), number(row, "unfreeze_expire_time")) for row in rows(said, "unfrozenV2")
    ]
    owner = part(said, "owner_permission")
    return TronAccount(
        bool(said),
        number(said, "balance"),
        max(0, number(resources, "EnergyLimit") - number(resources, "EnergyUsed")),
        max(0, number(resources, "NetLimit") - number(resources, "NetUsed")),
        max(0, number(resources, "freeNetLimit") - number(resources, "freeNetUsed")),
        (staked[0], staked[1]),
        (
            number(said, "delegated_frozenV2_balance_for_bandwidth"),
            number(more, "delegated_frozenV2_balance_for_energy"),
        ),
        tuple(unfreezing),
        number(resources, "TotalEnergyLimit"),
        number(resources, "TotalEnergyWeight"),
        _permission_in(owner) if owner else None,
        tuple(map(_permission_in, rows(said, "active_permission"))),
    )


def _permission_in(said: Any) -> TronPermission:
    keys = tuple([(_address(whole(key).get("address")), number(key, "weight")) for key in rows(said, "keys")])
    name = str(whole(said).get("permission_name", ""))
    return TronPermission(name, number(said, "threshold"), keys, octets(said.get("operations", "")))


def prices_in(said: Any) -> Prices:
    """What `getchainparameters` says of fees."""
    known = {str(whole(row).get("key")): number(row, "value") for row in rows(said, "chainParameter")}
    if not known.get("getEnergyFee") or not known.get("getTransactionFee"):
        raise BadTronResponseError("there is no price of energy, or none of bandwidth")
    return Prices(
        known["getEnergyFee"],
        known["getTransactionFee"],
        known.get("getMultiSignFee", 0),
        known.get("getMemoFee", 0),
        known.get("getCreateNewAccountFeeInSystemContract", 0) + known.get("getCreateAccountFee", 0),
        known.get("getUpdateAccountPermissionFee", 0),
        known.get("getUnfreezeDelayDays", 0),
    )


def view_in(said: Any) -> Viewed:
    """What `triggerconstantcontract` says; energy has what a busy contract takes on top in it."""
    result = part(said, "result")
    if not result.get("result"):
        raise BadTronResponseError(f"it does not try the call: {words(result.get('message')) or result.get('code')}")
    output = b"".join(map(octets, rows(said, "constant_result")[:1]))
    message = words(result.get("message"))
    refusal = (reason_in(output) or message or "it refuses") if message else None
    return Viewed(output, number(said, "energy_used"), refusal)


def outcome_in(said: Any, name: Digest) -> Outcome:
    """What `gettransactioninfobyid` says of a transaction that is in a block."""
    if octets(whole(said).get("id"), 32) != name:
        raise BadTronResponseError("it tells of another transaction than it was asked for")
    receipt, block = part(said, "receipt"), number(said, "blockNumber")
    result = str(receipt.get("result", "SUCCESS"))
    is_done = said.get("result") != "FAILED" and result in {"SUCCESS", "DEFAULT"}
    output = b"".join(map(octets, rows(said, "contractResult")[:1]))
    logs = [
        TronLog(_address(row.get("address")), _topics(row), octets(row.get("data", "")), name, block, place)
        for place, row in enumerate(map(whole, rows(said, "log")))
    ]
    reason = "" if is_done else f"{result}: {reason_in(output) or words(said.get('resMessage'))}".rstrip(": ")
    state = OutcomeState.SOLID if is_done else OutcomeState.FAILED
    return Outcome(
        state, block, number(receipt, "energy_usage_total"), number(said, "fee"), output, tuple(logs), reason
    )


def logs_in(said: Any) -> list[TronLog]:
    """What `eth_getLogs` says, in the order of the chain."""
    found = []
    for row in map(whole, rows({"events": said}, "events")):
        at, place = (int.from_bytes(octets(_even(row.get(key)))) for key in ("blockNumber", "logIndex"))
        name = Digest(octets(row.get("transactionHash"), 32))
        found.append(TronLog(_address(row.get("address")), _topics(row), octets(row.get("data", "")), name, at, place))
    return sorted(found, key=lambda one: (one.block, one.place))


def _even(text: Any) -> str:
    digits = str(text).removeprefix("0x")
    return digits.zfill(len(digits) + len(digits) % 2)


def _topics(row: Mapping[str, Any]) -> tuple[bytes, ...]:
    return tuple([octets(topic, 32) for topic in rows(row, "topics")])


def words(message: Any) -> str:
    """What a node says to people, which it writes as hex; nothing that could steer a terminal."""
    try:
        text = bytes.fromhex(str(message or "")).decode(errors="replace")
    except ValueError:
        text = str(message)
    return "".join([letter if letter.isprintable() else " " for letter in text[:200]]).strip()


def reason_in(output: bytes) -> str:
    """The words with which a contract refused, if it said any."""
    if output[:4] != _ERROR or len(output) < 68:
        return ""
    size = int.from_bytes(output[36:68])
    return words(output[68 : 68 + min(size, 200)].hex())


def permission_from(said: Sequence[Any] | None) -> TronPermission | None:
    """One that came from another process."""
    if said is None:
        return None
    name, threshold, keys, operations = said
    return TronPermission(name, threshold, tuple([(Address(key), weight) for key, weight in keys]), operations)
