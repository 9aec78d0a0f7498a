"""What a transaction would cost now, by what TRON's own nodes say of prices, the account and the call.

    energy     staked or lent energy first, then sun for each that is left; `limit` caps both, so it is made of all of it
    bytes      staked bandwidth, else the free bytes of the day, else sun for each: one of them for all, never parts

Source: developers.tron.network/docs, "Resource Model"; measured figures in contracts/tron/energy.json.
"""

from typing import Final, NamedTuple

from node.tron.responses import Prices, TronAccount
from node.tron.transactions import SignedTransaction

SIGNATURE_BYTES: Final = 65
RESULT_BYTES: Final = 64
"""Counted for what a block says of a transaction."""
MARGIN_PERCENT: Final = 25
"""How much dearer a call may get until it is in a block: a busy contract's energy changes every six hours."""
TRX: Final = 1_000_000
"""Sun."""


class TronFee(NamedTuple):
    """What a transaction takes."""

    energy: int
    bytes: int
    sun: int
    """What is burned of the account's TRX, with what it has staked or is given a day taken off."""
    full: int
    """The same without any of that."""


def limit_of(energy: int, prices: Prices) -> int:
    """The fee limit for a call that takes so much energy."""
    return energy * prices.energy * (100 + MARGIN_PERCENT) // 100


def fee_of(
    raw: bytes,
    account: TronAccount,
    prices: Prices,
    *,
    energy: int = 0,
    signatures: int = 1,
    activates: bool = False,
    extra: int = 0,
) -> TronFee:
    """The fee of a transaction; `activates`: it brings an account to life; `extra`: what its kind costs besides, in sun."""
    size = len(SignedTransaction(raw, (bytes(SIGNATURE_BYTES),) * signatures).wire) + RESULT_BYTES
    bandwidth = prices.activation if activates else size * prices.byte
    is_free = not activates and size <= max(account.bandwidth, account.free_bandwidth)
    fixed = extra + (prices.multisig if signatures > 1 else 0)
    burned = max(0, energy - account.energy) * prices.energy
    return TronFee(
        energy, size, fixed + burned + (0 if is_free else bandwidth), fixed + energy * prices.energy + bandwidth
    )
