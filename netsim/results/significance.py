"""Statistics over seeds: means with 95 % confidence intervals, and significance tests between two batches.

The permutation test makes no assumption about the distribution: under the null hypothesis, any run could equally belong
to the other side. If both sides ran the same seeds, the signs of the paired differences are flipped. Otherwise runs are
exchanged between the sides. Testing many metrics invites false positives, so the p-values are corrected with Holm's
method.

Source: Fisher (1935); Holm (1979); standard tables of Student's t quantiles.
"""

import math
import statistics
from collections.abc import Mapping, Sequence
from itertools import combinations, product
from typing import Final, NamedTuple

from netsim.engine.seeds import derive

EXACT_MAX: Final = 20_000
"""The most permutations that are enumerated. Beyond that, this many are sampled."""
LEVEL: Final = 0.05
_STUDENT: Final = (
    *(12.706, 4.303, 3.182, 2.776, 2.571, 2.447, 2.365, 2.306, 2.262, 2.228),
    *(2.201, 2.179, 2.160, 2.145, 2.131, 2.120, 2.110, 2.101, 2.093, 2.086),
    *(2.080, 2.074, 2.069, 2.064, 2.060, 2.056, 2.052, 2.048, 2.045, 2.042),
)
"""The 97.5 % quantiles for 1 to 30 degrees of freedom. Beyond that, the normal 1.96 is at most 4 % too small."""


class Estimate(NamedTuple):
    """The statistics of a metric over several seeds."""

    seeds: int
    mean: float
    low: float
    high: float
    """`low` to `high` is the 95 % confidence interval of the mean. With one seed, both are the value itself."""
    least: float
    most: float


def estimate(values: Sequence[float]) -> Estimate:
    """Return the mean and confidence interval of one or more values."""
    count = len(values)
    mean = statistics.fmean(values)
    if count == 1:
        return Estimate(1, mean, mean, mean, mean, mean)
    quantile = _STUDENT[count - 2] if count - 2 < len(_STUDENT) else statistics.NormalDist().inv_cdf(0.975)
    half = quantile * statistics.stdev(values) / math.sqrt(count)
    return Estimate(count, mean, mean - half, mean + half, min(values), max(values))


def p_value(a: Sequence[float], b: Sequence[float], *, paired: bool) -> float:
    """Return the two-sided p-value for the difference of the means, or 1 if they are equal. Paired values share a seed.

    The result is exact for up to EXACT_MAX permutations, and otherwise uses a fixed sample of that size.
    """
    if paired:
        return _paired_p_value([one - other for one, other in zip(a, b, strict=True)])
    return _unpaired_p_value(a, b)


def _paired_p_value(differences: Sequence[float]) -> float:
    seen = abs(math.fsum(differences))
    count = len(differences)
    if 2**count <= EXACT_MAX:
        signs = list(product((1, -1), repeat=count))
    else:
        rng = derive(count, "turned")
        signs = [tuple(rng.choice((1, -1)) for _ in range(count)) for _ in range(EXACT_MAX)]
    sums = [abs(math.fsum(sign * one for sign, one in zip(order, differences, strict=True))) for order in signs]
    return _share(sums, seen, exact=2**count <= EXACT_MAX)


def _unpaired_p_value(a: Sequence[float], b: Sequence[float]) -> float:
    whole = [*a, *b]
    size = len(a)
    total = math.fsum(whole)
    seen = abs(statistics.fmean(a) - statistics.fmean(b))
    orders = math.comb(len(whole), size)

    def apart(chosen: Sequence[float]) -> float:
        part = math.fsum(chosen)
        return abs(part / size - (total - part) / (len(whole) - size))

    if orders <= EXACT_MAX:
        gaps = [apart(chosen) for chosen in combinations(whole, size)]
    else:
        rng = derive(len(whole), "exchanged")
        gaps = [apart(rng.sample(whole, size)) for _ in range(EXACT_MAX)]
    return _share(gaps, seen, exact=orders <= EXACT_MAX)


def _share(gaps: Sequence[float], seen: float, *, exact: bool) -> float:
    """Return the p-value: the share of permutations with a difference at least as large as the observed one.

    If the permutations are only a sample, the observed one is counted too.
    """
    as_far = sum(one >= seen or math.isclose(one, seen, rel_tol=1e-9, abs_tol=1e-12) for one in gaps)
    return as_far / len(gaps) if exact else (as_far + 1) / (len(gaps) + 1)


def at_least(count: int, of: int, share: float) -> float:
    """Return the binomial probability of at least `count` successes in `of` trials with probability `share`."""
    if count <= 0 or share >= 1:
        return 1.0
    if share <= 0 or count > of:
        return 0.0
    hit = math.log(share)
    miss = math.log1p(-share)
    every = math.lgamma(of + 1)
    return min(
        1.0,
        math.fsum(
            math.exp(every - math.lgamma(k + 1) - math.lgamma(of - k + 1) + k * hit + (of - k) * miss)
            for k in range(count, of + 1)
        ),
    )


def share_interval(hits: int, trials: int) -> tuple[float, float]:
    """Return Wilson's 95 % confidence interval of a success rate, assuming independent trials."""
    z = statistics.NormalDist().inv_cdf(1 - LEVEL / 2)
    middle = hits + z * z / 2
    half = z * math.sqrt(hits * (trials - hits) / trials + z * z / 4)
    return max(0.0, round((middle - half) / (trials + z * z), 12)), min(1.0, (middle + half) / (trials + z * z))


def describe_share(what: str, hits: int, trials: int) -> str:
    """Format a count of one or more trials with its interval."""
    low, high = share_interval(hits, trials)
    return f"{what}: {hits:,} of {trials:,}, 95 % interval {100 * low:.4g} to {100 * high:.4g} %"


def trials_needed(least: float) -> int:
    """Return the number of trials that must all succeed to show a success rate above `least`."""
    return math.floor(math.log(LEVEL) / math.log(least)) + 1


def holm(chances: Mapping[str, float]) -> dict[str, float]:
    """Apply Holm's correction: multiply each p-value by the number that are not smaller, keep the order, cap at 1."""
    corrected: dict[str, float] = {}
    worst = 0.0
    for rank, name in enumerate(sorted(chances, key=lambda one: (chances[one], one))):
        worst = max(worst, min(1.0, chances[name] * (len(chances) - rank)))
        corrected[name] = worst
    return {name: corrected[name] for name in chances}


def min_p_value(a: int, b: int, *, paired: bool) -> float:
    """Return the smallest uncorrected p-value that batches of these sizes can produce."""
    return 2 / 2**a if paired else (2 if a == b else 1) / math.comb(a + b, a)


def seeds_needed(looked_at: int) -> int:
    """Return the number of paired seeds needed for a significant result when `looked_at` metrics are tested."""
    return next(seeds for seeds in range(1, 64) if min_p_value(seeds, seeds, paired=True) * looked_at < LEVEL)
