"""Sample network files and payout stages, with the keys that sign them."""

from dataclasses import replace
from typing import Any

from consensus.ids import Address, Digest, Millis, NodeId
from consensus.params import LeaderRule
from consensus.rewards.revenue import USDT
from consensus.signing import KeyPair
from node.network_spec.network_file import (
    TIMINGS,
    BootstrapNode,
    Carrier,
    Genesis,
    Mode,
    NetworkTerms,
    PayingTerms,
    StagedTerms,
    open_terms,
    period_start,
    read_file,
)
from node.network_spec.payout_config import TETHER, Payouts
from node.network_spec.stages import PayoutStage
from tests.vectors.make import ONION

AUTHOR, STRANGER = KeyPair.from_seed(bytes(32)), KeyPair.from_seed(b"\x01" * 32)
ME = NodeId(AUTHOR.public)
GENESIS = Genesis(
    "test", Mode.MAINNET, ME, Millis(5), TIMINGS[Mode.MAINNET], LeaderRule.SORTITION, (ME,), 10, Carrier.TOR
)
TERMS = NetworkTerms(GENESIS, 1, Millis(5), (BootstrapNode(NodeId(b"\x07" * 32), (ONION,)),))
DEVNET = replace(GENESIS, mode=Mode.DEVNET, timing=TIMINGS[Mode.DEVNET], carrier=Carrier.LOOPBACK)


def read(text: str) -> NetworkTerms:
    return open_terms(read_file(text))


A = [Address(bytes([at]) * 20) for at in range(1, 9)]
PAYOUTS = Payouts(Digest(b"\x01" * 32), *A[:5], signers=(*A[5:],), first_month=3)

MAINNET = Digest(bytes.fromhex("00000000000000001ebf88508a03865c71d452e25f4d51194196a1d22b6653dc"))
B = [Address(bytes([at]) * 20) for at in range(20, 30)]
FIRST = PayingTerms(GENESIS, 2, Millis(6), (), PAYOUTS)
MIGRATED = replace(PAYOUTS, router=B[0], kyc_router=B[1], compliance=B[2], former_routers=PAYOUTS.all_routers)
REAL = Payouts(MAINNET, TETHER, B[3], B[4], B[5], B[2], PAYOUTS.signers, 9, books=1)


def stage(period: int, payouts: Payouts = PAYOUTS, fee: int = 0, **more: Any) -> PayoutStage:
    """Return a stage that was signed in the period before its first."""
    return replace(PayoutStage(period, period_start(FIRST, period - 1), payouts, fee * USDT), **more)


def staged(*stages: PayoutStage) -> StagedTerms:
    return StagedTerms(GENESIS, 2 + len(stages), Millis(7), (), PAYOUTS, stages)


WHOLE = staged(stage(5, MIGRATED), stage(7, MIGRATED, 6), stage(9, REAL, 6))
