"""The report's animation matches the run, even when it is downsampled."""

from typing import Any

import pytest

from netsim.engine.fault_types import Crash, Freeze
from netsim.engine.faults import Plan
from netsim.results import animation
from netsim.results.animation import AWAY, FROZEN, UP, Animation
from netsim.scenario_kinds import KINDS, Instrumentation
from netsim.scenarios import named, recipe
from node.overlay.feeds.logs import Learned

MINUTE = 60_000
WHAT = recipe(
    named("bootstrap"),
    8,
    3,
    14,
    {"join_s": "1", "messages": "12", "look_ups": "2"},
    Plan((Crash(6, 5 * MINUTE, MINUTE), Freeze(7, 8 * MINUTE, 9_000))),
)


def run_animated() -> tuple[Animation, Any]:
    kind = KINDS["overlay"]
    made = kind.stage(WHAT, (), Instrumentation())
    assert kind.travels is not None
    seen = Animation(made, kind.travels, WHAT.duration_ms)
    kind.play(made, WHAT.duration_ms, False)
    assert made.broken is None
    return seen, made


def test_every_hop_comes_from_a_node_that_had_the_message(monkeypatch: pytest.MonkeyPatch) -> None:
    seen, made = run_animated()
    assert len(seen.hops) == made.world.facts[Learned]
    had: dict[tuple[int, int], int] = {}
    for at, message, node, source, took in seen.hops:
        if source >= 0:
            assert had[message, source] + took // 4 <= at, "it came before it can have been sent"
        had[message, node] = at
    assert sum(source < 0 for _, _, _, source, _ in seen.hops) == len(seen.messages) == 12
    assert [one for one in seen.changes if one[1] == 6 and one[0] > MINUTE] == [
        (5 * MINUTE, 6, AWAY),
        (6 * MINUTE, 6, UP),
    ]
    assert [one[::2] for one in seen.changes if one[1] == 7 and one[0] > MINUTE] == [
        (8 * MINUTE, FROZEN),
        (8 * MINUTE + 9_000, UP),
    ]
    assert seen.to_json()["thinned"] == ""
    # Lower limits drop every other message, then every other node.
    monkeypatch.setattr(animation, "HOPS_MAX", 40)
    monkeypatch.setattr(animation, "CHANGES_MAX", 9)
    fewer, again = run_animated()
    assert again.world.digest() == made.world.digest()
    told = fewer.to_json()
    assert told["thinned"] == f"4 of 8 nodes are shown and {12 // fewer.each_message} of 12 directory entries are shown"
    assert 0 < len(fewer.hops) <= 40
    assert {hop[:3] for hop in fewer.hops} == {
        hop[:3] for hop in seen.hops if not hop[1] % fewer.each_message and not hop[2] % 2
    }
