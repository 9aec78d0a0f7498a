"""Restarted nodes share the work of applying their stored blocks, which changes nothing else."""

from dataclasses import replace

import pytest

from consensus.blocks.inclusion import InvalidBlockError
from consensus.blocks.transition import extend
from netsim.consensus import network, replays
from netsim.consensus.scenarios import stage
from netsim.engine.checks import judge
from netsim.engine.faults import Plan
from netsim.scenarios import named, recipe

pytestmark = pytest.mark.component


def run_churn():
    """Return the trace of a run with restarts, and the blocks that they applied without the cache's help."""
    applied = []

    def counted(*arguments):
        applied.append(arguments)
        return extend(*arguments)

    what = recipe(named("agree-churn"), 4, 1, 54, {"hour_slots": "3", "report_slots": "6", "down": "25"}, Plan())
    with pytest.MonkeyPatch.context() as patched:
        patched.setattr(replays, "extend", counted)
        made = stage(what)
        judge(made.world, made.world.now + what.duration_ms, made.checks)
    return made.world.digest(), applied


@pytest.fixture(scope="module")
def cached():
    return run_churn()


def test_trace_is_the_same_with_a_cache_too_small_to_help(cached, monkeypatch):
    for module in (network, replays):
        monkeypatch.setattr(module, "REPLAYED_MAX", 1)
    digest, applied = run_churn()
    assert digest == cached[0]
    assert len(applied) > 2 * len(cached[1]) > 0


def test_result_is_reused_only_for_an_equal_state(cached):
    rules, parent, block = cached[1][1]
    replay = replays.CachedReplay()
    state = replay(rules, parent, block)
    assert replay(rules, replace(parent), block) is state
    with pytest.raises(InvalidBlockError):
        replay(rules, replace(parent, seed=bytes(32)), block)


def test_nothing_is_reused_if_every_node_verifies_for_itself(cached):
    rules, parent, block = cached[1][1]
    replay = replays.CachedReplay()
    arguments = replace(rules, shared=None), parent, block
    assert replay(*arguments) is not replay(*arguments)
