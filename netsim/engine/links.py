"""The link model: the latency, bandwidth, lifetime and failure modes of a connection between two nodes.

The normal model behaves like TCP over Tor. A live connection delivers every frame once and in order, and loss appears
only as a broken connection. A one-way cut therefore breaks the connections that cross it and prevents dials. The other
direction keeps delivering until the keepalive detects the break, `dead_after_ms` later.

With `lossy`, frames are datagrams that can be lost, duplicated or reordered, and a cut drops one direction while the
connections stay up. Tor does not behave like this. The mode is a stress test for protocols that assume too much.

Two nodes share one connection, whichever of them dialled, and all channels share its ordering. Every random value is an
integer from a table of quantiles, rounded as in decimal arithmetic, so the maths library cannot change a run.

Source: docs/internals/architecture.md. Measurements of a private Tor network on loopback gave 171-312 ms for a first
connection,
round trips of 9-231 ms (median 16) and 3-9 MiB/s per circuit. The values for the public network are assumptions based
on published figures for onion services: round trips of 0.3-1 s and connection times of 2-15 s. The bandwidth
is the median of 2.45 Mbit/s that was reported for onion services in 2020 (freedomofpress/securedrop-docs, issue 97).
"""

import math
from collections.abc import Callable
from dataclasses import dataclass
from decimal import Decimal, localcontext
from functools import lru_cache
from statistics import NormalDist
from typing import Final

from consensus.time_units import HOUR_MS

QUANTILE_BITS: Final = 10
"""The number of random bits per sample. With 1,024 quantiles, the rarest value occurs about once in a thousand."""

SCALE_BITS: Final = 10
"""Jitter is a factor in units of 1/1024."""

ABOVE_ZERO: Final = (
    "latency_ms",
    "dial_ms",
    "dial_deadline_ms",
    "bytes_per_s",
    "dead_after_ms",
    "outbox_frames",
    "outbox_wait_ms",
    "exchanges",
)


@dataclass(frozen=True, slots=True)
class LinkModel:
    """The distributions from which every connection is sampled. Times are in milliseconds, shares in thousandths."""

    latency_ms: int = 250  # median one-way latency of a circuit
    spread: int = 500  # log-normal sigma between circuits
    jitter: int = 250  # log-normal sigma between the frames of one circuit
    dial_ms: int = 4_000  # median time for descriptor, introduction, rendezvous and handshake
    dial_spread: int = 500  # 95 % of dials take 1.5 to 10.7 s
    dial_failures: int = 50  # share of dials that fail although the peer is online
    dial_deadline_ms: int = 45_000  # timeout of a dial to an unreachable peer
    bytes_per_s: int = 300_000  # per circuit and direction
    life_ms: int = 4 * HOUR_MS  # mean of an exponential lifetime; 0 means unlimited
    silent: int = 300  # share of broken circuits and crashes that only the keepalive detects
    dead_after_ms: int = 45_000  # keepalive timeout
    outbox_frames: int = 64  # frames queued while dialling; the oldest is dropped
    outbox_wait_ms: int = 30_000  # a frame that would queue for longer is dropped
    exchanges: int = 256  # open exchanges per connection and direction; the oldest is aborted
    lossy: bool = False
    loss: int = 0  # share of frames; this and the next two apply only in lossy mode
    doubled: int = 0
    overtaken: int = 0

    def validate(self) -> list[str]:
        """Return one message for each invalid value."""
        wrong = [
            f"{name} is {share} thousandths: it must be between 0 and 1000"
            for name in ("dial_failures", "silent", "loss", "doubled", "overtaken")
            if not 0 <= (share := int(getattr(self, name))) <= 1000
        ]
        wrong += [
            f"{name} is {value}: it must be above 0" for name in ABOVE_ZERO if (value := int(getattr(self, name))) <= 0
        ]
        wrong += [
            f"{name} is {value}: it cannot be negative"
            for name in ("spread", "jitter", "dial_spread", "life_ms")
            if (value := int(getattr(self, name))) < 0
        ]
        if not self.lossy and self.loss | self.doubled | self.overtaken:
            wrong.append(
                "a stream cannot lose, duplicate or reorder frames: set lossy, or leave loss, "
                "doubled and overtaken at 0"
            )
        return wrong


TOR: Final = LinkModel()
"""The public Tor network, with the assumed values above."""

PRIVATE: Final = LinkModel(
    latency_ms=8,
    spread=300,
    jitter=500,
    dial_ms=230,
    dial_spread=200,
    dial_failures=5,
    bytes_per_s=4_000_000,
    life_ms=0,
)
"""The private Tor network of a devnet, as measured."""

LOSSY: Final = LinkModel(lossy=True, loss=50, doubled=20, overtaken=100)
"""Unreliable datagrams, for stress tests."""


@lru_cache(maxsize=32)
def lognormal(median: int, sigma: int) -> tuple[int, ...]:
    """Return the quantiles of a log-normal distribution, each at least 1. `sigma` is in thousandths."""
    size = 1 << QUANTILE_BITS
    normal = NormalDist()
    with localcontext() as context:
        context.prec = 20
        exponents = (Decimal(f"{normal.inv_cdf((i + 0.5) / size):.9f}") * sigma / 1000 for i in range(size))
        return tuple(_rounded(median, math.exp(min(float(exponent), 99)), exponent.exp) for exponent in exponents)


@lru_cache(maxsize=32)
def exponential(mean: int) -> tuple[int, ...]:
    """Return the quantiles of an exponential distribution, each at least 1."""
    size = 1 << QUANTILE_BITS
    with localcontext() as context:
        context.prec = 20
        shares = (Decimal(2 * size - 2 * i - 1) / (2 * size) for i in range(size))
        return tuple(_rounded(-mean, math.log(share), share.ln) for share in shares)


def _rounded(scale: int, estimate: float, exact: Callable[[], Decimal]) -> int:
    """Return `scale` times a factor as an integer of at least 1.

    The exact factor is slow to compute, so its estimate is used unless an error in that could change the result.
    """
    is_clear = abs(scale) < 1 << 40 and abs(scale * estimate % 1 - 0.5) > 1e-11 * scale * estimate
    return max(1, round(scale * estimate) if is_clear else int((scale * exact()).to_integral_value()))
