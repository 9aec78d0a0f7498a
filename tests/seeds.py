"""The seeds of the long tier's random searches: a fixed, modest number, which `--seed-factor` multiplies.

Further seeds are further tests, so none outgrows its timeout, and a resumed run with a higher factor adds only those.
The caller names the marker, because a tier imports only the files that mention its own (tests/selection.py).
"""

import os

import pytest

FACTOR_VARIABLE = "LUCID_SEED_FACTOR"
_FACTOR = int(os.environ.get(FACTOR_VARIABLE, "1"))


def each_seed(first, count, marks=()):
    """Return a parameter for each of `count` seeds."""
    return [pytest.param(seed, marks=marks) for seed in range(first, first + count * _FACTOR)]


def seed_ranges(first, count, marks=()):
    """Return a parameter that is a range of `count` seeds, for a search whose seeds are cheap or share a set-up."""
    starts = range(first, first + count * _FACTOR, count)
    return [
        pytest.param(range(start, start + count), marks=marks, id=f"{start}-{start + count - 1}") for start in starts
    ]
