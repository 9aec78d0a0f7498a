"""The link model: platform-independent tables and option validation."""

import math
from itertools import pairwise
from types import SimpleNamespace

import pytest

from consensus.encoding import encode
from netsim.engine import links
from netsim.engine.links import LOSSY, PRIVATE, TOR, LinkModel, exponential, lognormal
from netsim.engine.seeds import derive


def test_tables_are_quantiles_of_their_distributions() -> None:
    latencies = lognormal(250, 500)
    assert all(a <= b for a, b in pairwise(latencies))
    assert latencies[511] == latencies[512] == 250
    assert latencies[861] == 412  # median · √e, at one sigma of the normal distribution
    lives = exponential(1000)
    assert sum(lives) // len(lives) in range(990, 1001)
    assert lives[511] == 692  # the mean times ln 2


def test_tables_are_platform_independent() -> None:
    assert (
        derive(0, encode([*lognormal(4000, 500), *exponential(4 * 3_600_000)])).getrandbits(64) == 11323563763151211493
    )


def test_presets_are_valid_and_invalid_fields_are_named() -> None:
    assert [model.validate() for model in (TOR, PRIVATE, LOSSY)] == [[], [], []]
    wrong = LinkModel(loss=1001, latency_ms=0, life_ms=-1).validate()
    assert [sentence.partition(" ")[0] for sentence in wrong] == ["loss", "latency_ms", "life_ms", "a"]


@pytest.mark.parametrize("sigma", [0, 1])
def test_zero_spread_always_gives_median(sigma: int) -> None:
    assert set(lognormal(100, sigma)) == {100}


@pytest.mark.parametrize(("scale", "sigma"), [(1, 1), (250, 500), (14_400_000, 3_000), (10**11, 500), (10**20, 10**5)])
def test_quantiles_are_those_of_decimal_arithmetic_even_with_a_poor_maths_library(scale, sigma, monkeypatch):
    poor = SimpleNamespace(exp=lambda x: math.exp(x) * (1 + 1e-12), log=lambda x: math.log(x) * (1 - 1e-12))
    monkeypatch.setattr(links, "math", poor)
    quick = lognormal.__wrapped__(scale, sigma), exponential.__wrapped__(scale)
    monkeypatch.setattr(links, "_rounded", lambda scale, _, exact: max(1, int((scale * exact()).to_integral_value())))
    assert quick == (lognormal.__wrapped__(scale, sigma), exponential.__wrapped__(scale))
