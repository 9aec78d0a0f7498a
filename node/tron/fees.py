"""Estimates a transaction's fee from the prices, the account and the simulated call that TRON's nodes report.

Energy comes from staked or lent energy first, and the rest is bought with sun. The fee limit caps both, so it is
calculated from all of the energy. Bandwidth comes entirely from one source: staked bandwidth, else the free daily
allowance, else sun.

Source: developers.tron.network/docs, "Resource Model"; measured figures in contracts/energy.json.
"""

from collections.abc import Sequence
from typing import Final, NamedTuple

from node.tron.responses import Prices, TronAccount
from node.tron.transactions import SignedTransaction

SIGNATURE_BYTES: Final = 65
RESULT_BYTES: Final = 64
"""The bytes that TRON adds for the transaction's result in the block."""
MARGIN_PERCENT: Final = 25
"""The allowed rise in cost before the call is in a block. A busy contract's energy cost changes every six hours."""


class TronFee(NamedTuple):
    """The estimated cost of a TRON transaction, in energy (computation), bytes and sun (millionths of a TRX)."""

    energy: int
    bytes: int
    sun: int
    """The sun burned, after staked resources and the free allowance are used."""
    full: int
    """The fee in sun if the account had no staked resources and no free allowance."""


def limit_of(energy: int, prices: Prices) -> int:
    """Return the fee limit, in millionths of a TRX, for a contract call: the price of its energy plus a margin."""
    return energy * prices.energy * (100 + MARGIN_PERCENT) // 100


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
