"""Estimates a transaction's fee from the prices, the account and the simulated call that TRON's nodes report.

Energy comes from staked or lent energy first, and the rest is bought with sun. The fee limit caps both, so it is
calculated from all of the energy. Bandwidth comes entirely from one source: staked bandwidth, else the free daily
allowance, else sun.

A call that runs out of energy burns all that it has and achieves nothing, so every sender takes its margins from here.
They start from the dearest form of a call: a transfer costs about twice as much if its recipient has just emptied its
account.

Source: developers.tron.network/docs, "Resource Model"; measured figures in contracts/energy.json.
"""

from collections.abc import Sequence
from typing import Final, NamedTuple

from consensus.ids import Address
from node.exits import UnavailableError
from node.text.amounts import TRX, format_amount
from node.tron.addresses import format_address
from node.tron.responses import Prices, TronAccount
from node.tron.transactions import SignedTransaction

SIGNATURE_BYTES: Final = 65
RESULT_BYTES: Final = 64
"""The bytes that TRON adds for the transaction's result in the block."""
LIMIT_TIMES: Final = 2
"""The fee limit as a multiple of the dearest call. A token's energy factor can rise by 20 % every six hours."""
RESERVE_PERCENT: Final = 3
"""The energy that must be available beyond what is used, because a call can keep back 1/64 from the token."""


class TronFee(NamedTuple):
    """The estimated cost of a TRON transaction, in energy (computation), bytes and sun (millionths of a TRX)."""

    energy: int
    bytes: int
    sun: int
    """The sun burned, after staked resources and the free allowance are used."""
    full: int
    """The fee in sun if the account had no staked resources and no free allowance."""


def limit_of(energy: int, prices: Prices) -> int:
    """Return the fee limit, in millionths of a TRX, for a contract call that takes at most `energy` now."""
    return LIMIT_TIMES * energy * prices.energy


def with_reserve(energy: int) -> int:
    """Return the energy that must be available to a call that uses `energy`."""
    return energy * (100 + RESERVE_PERCENT) // 100


def fee_of(
    raw: bytes, account: TronAccount, prices: Prices, *, energy: int = 0, signatures: int = 1, activates: bool = False
) -> TronFee:
    """Estimate a transaction's fee. `activates` is whether it creates an account."""
    size = len(SignedTransaction(raw, (bytes(SIGNATURE_BYTES),) * signatures).wire) + RESULT_BYTES
    bandwidth = prices.activation if activates else size * prices.byte
    is_free = not activates and size <= max(account.bandwidth, account.free_bandwidth)
    fixed = prices.multisig if signatures > 1 else 0
    burned = max(0, energy - account.energy) * prices.energy
    return TronFee(
        energy, size, fixed + burned + (0 if is_free else bandwidth), fixed + energy * prices.energy + bandwidth
    )


def permissions_fee(raw: bytes, account: TronAccount, prices: Prices, signatures: int) -> int:
    """Return the sun that a change of permissions costs, if the free bandwidth is used up by the time it is signed."""
    return prices.permissions + fee_of(raw, account, prices, signatures=signatures).full


def required_sun(fees: Sequence[TronFee], account: TronAccount, prices: Prices, *, emptied: int = 0) -> int:
    """Return the sun that an account must hold for its transactions to succeed. It includes a reserve that stays.

    `emptied` is the extra energy of one transfer if its recipient has emptied its account.
    """
    dearest = max((fee.energy for fee in fees), default=0)
    if len(fees) == 1 and not dearest:
        return fees[0].sun
    return total_of(fees, account, prices, reserve=with_reserve(dearest + emptied) - dearest)


def check_balance(what: str, address: Address, account: TronAccount, required: int, *, reserve: int = 0) -> None:
    """Raise UnavailableError unless an account holds `required` sun, of which `reserve` is normally not spent."""
    if (shortfall := required - account.sun) > 0:
        kept = f", including a reserve of {format_amount(reserve)} that normally stays" if reserve else ""
        raise UnavailableError(
            f"{what} requires {format_amount(required)} TRX{kept}, but the account has {format_amount(account.sun)}: "
            f"send {format_amount(-(-shortfall // TRX) * TRX)} TRX to {format_address(address)} first"
        )


def total_of(fees: Sequence[TronFee], account: TronAccount, prices: Prices, reserve: int) -> int:
    """Return the sun that an account needs for several contract calls, which share its staked and free resources.

    `reserve` is energy that must be available but is not used.
    """
    energy = sum(fee.energy for fee in fees) + reserve
    sizes = sorted(fee.bytes for fee in fees)
    # The order on the chain is unknown, so count the places as if the largest took them, and save only the smallest.
    covered = (account.bandwidth // sizes[-1] + account.free_bandwidth // sizes[-1]) if sizes else 0
    saved = min(energy, account.energy) * prices.energy + sum(sizes[:covered]) * prices.byte
    return sum(fee.full for fee in fees) + reserve * prices.energy - saved


def out_of_time(fee: TronFee, limit: int, account: TronAccount, prices: Prices) -> TronFee:
    """Return a contract call's fee if it exceeds TRON's CPU limit, which uses up the whole fee limit of `limit` sun."""
    energy = max(fee.energy, limit // prices.energy)
    bought = max(0, energy - account.energy) - max(0, fee.energy - account.energy)
    return TronFee(
        energy, fee.bytes, fee.sun + bought * prices.energy, fee.full + (energy - fee.energy) * prices.energy
    )
