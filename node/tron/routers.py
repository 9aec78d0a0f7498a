"""The router contracts that pay USDT on TRON: calls, events, errors, and the message that the compliance key signs.

    disburse ─────→ the plain router ─┐
    disburse_kyc ─→ the KYC router ───┴─ USDT ──→ recipient; a Paid event, or a revert that changes nothing

Version 1 is PayoutRouterV0 and PayoutRouterKYC. Version 2, PayoutRouter2 and PayoutRouterKYC2, pays through the same
calls, shares one list of paid IDs, and lets the treasury change the keys and caps.

Amounts are in millionths of a USDT. Source: contracts/tron.
"""

import json
from collections.abc import Callable, Mapping, Sequence
from enum import IntEnum
from functools import cache
from importlib.resources import files
from typing import Any, Final, NamedTuple

from consensus.ids import Address, Digest, keccak256
from consensus.time_units import DAY_S, HOUR_S
from node.ethereum.abi import AbiError, decode, encode
from node.text.amounts import format_amount
from node.tron.addresses import format_address
from node.tron.transactions import Deploy, encode_abi, message_digest

UNLIMITED: Final = (1 << 64) - 1
"""The value of a cap that imposes no limit."""
CHANGE_DELAY_S: Final = 2 * DAY_S
"""The time between proposing and applying a change of keys or caps (`changeDelay` in PayoutRouter2.sol)."""
SETTINGS_TYPES: Final = ("address", "address", "uint64", "uint64", "uint64")
_DEPLOYED: Final = ("PayoutRouter2", "PayoutRouterKYC2", "PayoutRouterV0", "PayoutRouterKYC", "TestUSDT")


class PayoutReason(IntEnum):
    """The reason for a payment, as recorded in the routers' events."""

    PAYROLL = 1
    """A share of a payout period's income."""
    CORRECTION = 2
    """A correction of an earlier payment."""
    TRIAL = 3
    """A test of a router."""
    TAXES = 4
    MANAGEMENT = 5
    VAULT = 6
    FEES = 7
    MANUAL = 8
    """A part of a holder's entitlement that is paid outside a batch."""
    OTHER = 9


class Disbursement(NamedTuple):
    """A payment through a router. No router pays an ID twice."""

    id: Digest
    to: Address
    amount: int
    reason: int = PayoutReason.PAYROLL


class Caps(NamedTuple):
    """A router's limits: per payment, per day (UTC), and per recipient and day."""

    payment: int
    day: int
    recipient: int = UNLIMITED


class RouterSettings(NamedTuple):
    """The keys and caps of a pair of routers."""

    compliance: Address
    pauser: Address
    caps: Caps

    @property
    def words(self) -> tuple[Address, Address, int, int, int]:
        """The values in the order of SETTINGS_TYPES."""
        return self.compliance, self.pauser, *self.caps


class Attestation(NamedTuple):
    """The compliance key's statement that it has identified a recipient, with a KYC hash and an expiry in seconds."""

    kyc: Digest
    expires_s: int
    signature: bytes
    """r ‖ s ‖ v over the digest from `attestation`."""


# ------------------------------------------------------------------ creation


def router(usdt: Address, disburser: Address, pauser: Address, caps: Caps, compliance: Address | None = None) -> bytes:
    """Return a router's deployment bytecode: PayoutRouterKYC if there is a compliance key, else PayoutRouterV0.

    `disburser` is the account that may make payments, and `pauser` the account that may suspend them.
    """
    types = ["address", "address", "address", "uint64[3]"]
    arguments = [usdt, disburser, pauser, caps]
    if compliance is None:
        return _creation("PayoutRouterV0") + encode(types, arguments)
    return _creation("PayoutRouterKYC") + encode([*types, "address"], [*arguments, compliance])


def plain_router_2(usdt: Address, disburser: Address, first: RouterSettings, earlier: Sequence[Address] = ()) -> bytes:
    """Return the deployment bytecode of PayoutRouter2, which refuses the IDs that the `earlier` routers have paid."""
    types = ["address", "address", *SETTINGS_TYPES, "address[]"]
    return _creation("PayoutRouter2") + encode(types, [usdt, disburser, *first.words, list(earlier)])


def kyc_router_2(plain: Address) -> bytes:
    """Return the deployment bytecode of PayoutRouterKYC2. The account that deployed `plain` must deploy it, once."""
    return _creation("PayoutRouterKYC2") + encode(["address"], [plain])


def worthless_usdt(supply: int) -> bytes:
    """Return the creation code of a valueless token that behaves like USDT. Its creator gets the whole supply."""
    return _creation("TestUSDT") + encode(["uint256"], [supply])


def multi_reader(reads: bytes) -> bytes:
    """Return the creation code whose simulation makes many read-only calls (reader.py)."""
    return _creation("MultiReader") + encode(["bytes"], [reads])


@cache
def runtime_template(contract: str) -> bytes:
    """Return the code that a contract's constructor deploys, with zeros in place of its immutables."""
    creation = _creation(contract)
    return creation[creation.index(bytes.fromhex("f3fe6080604052")) + 2 :]  # RETURN, INVALID, then solc's prologue


def deployment(owner: Address, code: bytes, name: str) -> Deploy:
    """Return the operation that deploys a router or the test token, with the ABI that other clients need to use it."""
    contract = next(contract for contract in _DEPLOYED if code.startswith(_creation(contract)))
    return Deploy(owner, code, name, abi=encode_abi(_artifact(contract)["abi"]))


@cache
def _creation(contract: str) -> bytes:
    return bytes.fromhex(_artifact(contract)["creation"])


def _artifact(contract: str) -> Any:
    return json.loads(files("contracts").joinpath("tron", "built", f"{contract}.json").read_text(encoding="utf-8"))


# ------------------------------------------------------------------ calls


def call(function: str, *arguments: Any) -> bytes:
    """ABI-encode a contract call. `function` is a signature such as transfer(address,uint256)."""
    return selector(function) + encode(_types(function), arguments)


def selector(function: str) -> bytes:
    """Return the four bytes that start a call of the function with this signature."""
    return keccak256(function.encode())[:4]


def _types(spelled: str) -> list[str]:
    return [argument for argument in spelled.partition("(")[2].rstrip(")").split(",") if argument]


# Selectors without arguments are written out, because computing one would load the Keccak library on import.
PAUSE: Final = bytes.fromhex("8456cb59")
"""The call data that pauses a router. Only its pauser may send it."""
UNPAUSE: Final = bytes.fromhex("3f4ba83a")
CANCEL_CHANGE: Final = bytes.fromhex("d847ea62")
PROPOSE_CHANGE: Final = f"proposeChange({','.join(SETTINGS_TYPES)})"
APPLY_CHANGE: Final = f"applyChange({','.join(SETTINGS_TYPES)})"
"""The signatures of the calls that take `RouterSettings.words`. The treasury sends them to the plain router."""
_DISBURSE: Final = "disburse(bytes32,address,uint256,uint16)"
_DISBURSE_KYC: Final = "disburseKYC(bytes32,address,uint256,uint16,bytes32,uint64,uint8,bytes32,bytes32)"


def disburse(payment: Disbursement) -> bytes:
    """Encode the call that makes a payment through the plain router. Only the disburser (the treasury) may send it."""
    return call(_DISBURSE, *payment)


def disburse_kyc(payment: Disbursement, word: Attestation) -> bytes:
    """Encode the call that makes a payment through the KYC router. Only the disburser (the treasury) may send it."""
    r = word.signature[:32]
    s = word.signature[32:64]
    v = 27 + word.signature[64]
    return call(_DISBURSE_KYC, *payment, word.kyc, word.expires_s, v, r, s)


def reclaim(amount: int) -> bytes:
    """Encode the call that returns a router's USDT to its disburser (the treasury), which alone may send it."""
    return call("reclaim(uint256)", amount)


def chain_id(genesis: Digest) -> int:
    """Return the chain ID that contracts see on the TRON network with this genesis block."""
    return int.from_bytes(genesis[-4:], "big")


def attestation(genesis: Digest, router: Address, payment: Disbursement, kyc: Digest, expires_s: int) -> Digest:
    """Return the digest that the compliance key signs for a payment, in the signed-message format of wallets."""
    return message_digest(attested_message(genesis, router, payment, kyc, expires_s))


def attested_message(genesis: Digest, router: Address, payment: Disbursement, kyc: Digest, expires_s: int) -> bytes:
    """Return the message whose digest is `attestation`. A hardware wallet calculates the digest itself."""
    types = ["uint256", "address", "bytes32", "address", "uint256", "bytes32", "uint64"]
    arguments = [chain_id(genesis), router, payment.id, payment.to, payment.amount, kyc, expires_s]
    return keccak256(encode(types, arguments))


# ------------------------------------------------------------------ results

_PAID: Final = "Paid(bytes32,address,uint256,uint16)"


def parse_paid_event(topics: Sequence[bytes], data: bytes) -> Disbursement | None:
    """Decode a router's Paid event; None for any other event."""
    if len(topics) != 3 or topics[0] != keccak256(_PAID.encode()):
        return None
    amount, reason = decode(["uint256", "uint16"], data)
    return Disbursement(Digest(topics[1]), Address(topics[2][12:]), amount, reason)


def parse_payment_call(data: bytes) -> Disbursement | None:
    """Decode a call that `disburse` or `disburse_kyc` has encoded; None for any other call."""
    if data[:4] not in {selector(_DISBURSE), selector(_DISBURSE_KYC)}:
        return None
    try:
        name, to, amount, reason = decode(_types(_DISBURSE), data[4:132])
    except AbiError:
        return None
    return Disbursement(Digest(name), Address(bytes.fromhex(to[2:])), amount, reason)


def refusal(output: bytes) -> str:
    """Convert a call's revert data to a message with cause and fix."""
    if not output:
        return _SILENT
    refusal = _refusals().get(output[:4])
    try:
        return "the contract rejects this call" if refusal is None else refusal[1](*decode(refusal[0], output[4:]))
    except AbiError:
        return "the contract rejects this call"


def frozen(to: Address) -> str:
    """Return the message for a recipient that the token has frozen."""
    return _REFUSALS["IsFrozen(address)"]("0x" + to.hex())


def _who(address: str) -> str:
    return format_address(Address(bytes.fromhex(address[2:])))


_SILENT: Final = (
    "USDT rejected the transfer: the router's balance is too low, USDT is paused, or the router's account is frozen. "
    "Check the router's balance and send it the rest"
)
_REFUSALS: Final[Mapping[str, Callable[..., str]]] = {
    "BadConstruction()": lambda: (
        "a router needs the token's contract, a disburser, a pauser and, with KYC, a compliance key"
    ),
    "NotDisburser()": lambda: "only the router's disburser can do that: sign with the treasury's account",
    "NotPauser()": lambda: "only the router's pauser can do that: sign with the pauser's account",
    "IsPaused()": lambda: "the router is paused: its pauser can resume it",
    "PaidAlready(bytes32)": lambda name: f"payment {name.hex()[:12]} was already made and is not repeated",
    "NothingToPay()": lambda: "the amount of a payment must not be zero",
    "AbovePaymentCap(uint256,uint256)": lambda amount, cap: (
        f"{format_amount(amount)} USDT is more than the router's cap of {format_amount(cap)} USDT per payment: "
        "split the payment"
    ),
    "AboveDailyCap(uint256,uint256)": lambda amount, left: (
        f"{format_amount(amount)} USDT is more than the {format_amount(left)} USDT left of the router's daily cap: "
        "continue after midnight UTC"
    ),
    "AboveRecipientCap(address,uint256,uint256)": lambda to, amount, left: (
        f"{format_amount(amount)} USDT is more than the {format_amount(left)} USDT left of the daily cap "
        f"for {_who(to)}: "
        "continue after midnight UTC"
    ),
    "IsFrozen(address)": lambda to: (
        f"USDT has frozen {_who(to)}, so a payment there would be unusable: "
        "the recipient must set another payout address"
    ),
    "NotReceived(address,uint256,uint256)": lambda to, amount, received: (
        f"{_who(to)} would receive only {format_amount(received)} USDT of {format_amount(amount)} USDT, "
        "so nothing was paid: "
        "check whether USDT now charges a fee"
    ),
    "AttestationExpired(uint64)": lambda _expiry: (
        "the KYC attestation has expired: ask the compliance officer for a new one"
    ),
    "NotAttested()": lambda: "the compliance key has not attested a payment of this amount to this recipient",
    "BadRecipient(address)": lambda to: (
        f"{_who(to)} is the token's contract, a router or the zero address: the recipient must name a wallet"
    ),
    "BadSettings()": lambda: "routers need a compliance key, a pauser and caps above zero",
    "NotTwin()": lambda: "only the KYC router that was deployed together with this router can do that",
    "IsRetired()": lambda: "newer routers have replaced this one: update the network file and prepare a new batch",
    "ChangePending()": lambda: "another change of the routers is pending: apply or cancel it first",
    "NoSuchChange()": lambda: "this change of the routers is not pending: see `lucid-node treasury routers`",
    "ChangeNotDue(uint64)": lambda _due: (
        f"a change of the routers must wait {CHANGE_DELAY_S // HOUR_S} hours: see `lucid-node treasury routers`"
    ),
}


@cache
def _refusals() -> Mapping[bytes, tuple[list[str], Callable[..., str]]]:
    return {keccak256(error.encode())[:4]: (_types(error), words) for error, words in _REFUSALS.items()}
