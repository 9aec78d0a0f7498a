"""The fuzzer: deterministic simulations, faults that end in time, and detection of each kind of bug within a budget.

To test the fuzzer itself, bugs are injected into the daemon's code and must be found in a fixed number of simulations.
"""

import json
from collections.abc import Callable
from pathlib import Path
from typing import Any, Final

import pytest

from netsim.__main__ import COMMAND_TYPES, main
from netsim.engine import replay
from netsim.fuzz import FUZZ_TARGETS, VACUOUS, FuzzResult, FuzzTarget, hunt, random_recipe, save_failure
from netsim.peers.expectations import largest
from netsim.scenario_kinds import build
from netsim.scenarios import named
from node.overlay.feeds.logs import Logs
from node.overlay.feeds.reconcile import Reconciler
from node.overlay.replicas.placement_jobs import PlacementJobs

pytestmark = pytest.mark.component

BUDGET: Final = 40
"""Maximum number of simulations to find each injected bug; the fuzzer runs about seventy per minute."""


def test_random_recipes_are_deterministic_and_cover_all_targets() -> None:
    some = [random_recipe(1, number) for number in range(60)]
    assert [random_recipe(1, number) for number in range(60)] == some
    assert random_recipe(2, 0) != some[0]
    assert {one.scenario for one in some} == {one.scenario for one in FUZZ_TARGETS}
    assert len({len(one.plan.faults) for one in some}) > 5
    for one in some:  # all faults start well before the end
        assert all(fault.at < one.duration_ms - 60_000 for fault in one.plan.faults)


def test_correct_code_passes_every_simulation() -> None:
    told: list[FuzzResult] = []
    assert hunt(5, range(12), 0, build, told.append) == []
    assert [one.world for one in told] == [*range(12)]
    assert all(one.broken is None or one.broken.check in VACUOUS for one in told)


def lost_message(patch: pytest.MonkeyPatch) -> None:
    """Inject a bug: drop one in three incoming entries, regardless of the sender."""
    take = Logs.admit

    def admit(self: Logs, peer: Any, checked: Any) -> list[Any]:
        return [] if bytes(checked.chain[0].author)[0] % 3 == 0 else take(self, peer, checked)

    patch.setattr(Logs, "admit", admit)


def double_vote(patch: pytest.MonkeyPatch) -> None:
    """Inject a bug: accept a second vote from a voter for the same epoch, and a second block for the same slot."""
    patch.setattr("consensus.machine.pools.votes_conflict", lambda *_: False)
    patch.setattr("consensus.machine.pools.headers_conflict", lambda *_: False)


def unrepaired(patch: pytest.MonkeyPatch) -> None:
    """Inject a bug: never replace a storage node that was given up."""
    begin = PlacementJobs.begin
    patch.setattr(
        PlacementJobs, "begin", lambda self, now, chunk, j, old: begin(self, now, chunk, j, old) if old is None else []
    )


def unbounded(patch: pytest.MonkeyPatch) -> None:
    """Inject a bug: record every exchange with every peer and never discard the records."""
    speak = Reconciler.on_frame

    def on_frame(self: Any, now: Any, peer: Any, frame: bytes, exchange: int) -> Any:
        self.heard.extend([exchange] * 20)
        return speak(self, now, peer, frame, exchange)

    begin = Reconciler.start

    def start(self: Any, now: Any) -> Any:
        self.heard = []
        return begin(self, now)

    patch.setattr(Reconciler, "on_frame", on_frame)
    patch.setattr(Reconciler, "start", start)


@pytest.mark.parametrize(
    ("plant", "check", "exposed_by"),
    [
        (lost_message, "Directories", "overlay"),
        (double_vote, "CrookedCaught", "agree-equivocate"),
        (unrepaired, "Mended", "durability"),
        (unbounded, "KeptBounded", "overlay"),
    ],
)
def test_injected_bug_is_found_within_budget(
    plant: Callable[[pytest.MonkeyPatch], None],
    check: str,
    exposed_by: str,
    monkeypatch: pytest.MonkeyPatch,
    tmp_path: Path,
) -> None:
    """`exposed_by` is a scenario or a kind of scenario."""
    plant(monkeypatch)
    for number in range(BUDGET):
        scenario = named(random_recipe(3, number).scenario)
        if exposed_by not in {scenario.name, scenario.kind}:
            continue  # the fuzzer would run this one too, but it cannot expose the bug
        failures = hunt(3, [number], 0, build, lambda _prey: None)
        if failures and failures[0].broken is not None and failures[0].broken.check == check:
            break
    else:
        pytest.fail(f"not found within {BUDGET} simulations")
    path, left, of = save_failure(failures[0], build, tmp_path)
    assert left <= of
    assert replay.replay(replay.read(path, COMMAND_TYPES), build).digest()


def test_hunt_prints_summary_and_writes_replay_files(
    tmp_path: Path, capsys: pytest.CaptureFixture[str], monkeypatch: pytest.MonkeyPatch
) -> None:
    assert main(["hunt", "--minutes", "0.02", "--seed", "5", "--out", str(tmp_path)]) == 0
    assert "simulations from seed 5" in capsys.readouterr().out
    number = next(number for number in range(40) if random_recipe(3, number).scenario == "bootstrap")
    unbounded(monkeypatch)
    assert main(["hunt", "--world", str(number), "--seed", "3", "--out", str(tmp_path), "--json"]) == 1
    said = json.loads(capsys.readouterr().out)
    assert (said["worlds"], said["scenarios"]) == (1, {"bootstrap": 1})
    (failure,) = said["broken"]
    assert (failure["check"], failure["faults"]) == ("KeptBounded", 0)
    assert main(["replay", failure["tape"]]) == 1


def test_largest_names_biggest_container_of_state_machine() -> None:
    class Part:
        """A component of a state machine."""

        __slots__ = ("few",)

        def __init__(self) -> None:
            self.few = [1, 2]

    Part.__module__ = Whole.__module__ = "node.overlay.somewhere"
    whole = Whole()
    whole.part = Part()
    whole.many = {1: [whole], 2: "x", 3: None}
    assert largest(whole) == ("Whole.many", 3)
    assert largest(5) == ("nothing", 0)


class Whole:
    """A state machine with a reference cycle."""

    part: Any
    many: dict[int, Any]


def test_fuzz_targets_use_valid_scenario_options() -> None:
    for ground in FUZZ_TARGETS:
        assert isinstance(ground, FuzzTarget)
        assert {name for name, _ in ground.options} <= {*named(ground.scenario).options}
