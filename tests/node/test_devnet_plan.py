"""`devnet --faults` applies every setting of a scenario or refuses it by name. No test here starts a daemon."""

import json
import signal
import sys
from dataclasses import asdict, replace
from itertools import combinations
from types import SimpleNamespace

import pytest
import trio

from consensus.params import MAINNET
from netsim.engine.fault_types import Churn, Crash, Cut, Freeze, Gone, Heal, MassRestart
from netsim.engine.faults import InvalidPlanError, Plan
from netsim.scenarios import SCENARIOS, UnknownScenarioError, describe_plan, named, recipe
from node.exits import UsageError
from node.net.loopback import Loopback
from node.net.swarm import PeerUnreachableError
from node.network_spec.membership import load
from node.network_spec.network_file import TIMINGS, Carrier, Mode
from node.network_spec.parameters import PARAMETERS
from node.testbed import partition, trial
from node.testbed.devnet import create_nodes, devnet
from node.testbed.partition import CutLoopback, PlannedCut, write_timetable
from node.testbed.trial import DaemonStep, DevnetTrial, TrialPlan, check_duration, plan_trial, read_plan
from node.transport.setup import open_transport
from tests.netsim.network_files import network_file

NODES = 10
MINUTE = 60_000
MAINNET_OPTIONS = {name: int(value) for name, value in asdict(MAINNET).items()}
IDS = [bytes([number]) * 32 for number in range(3)]


@pytest.fixture(scope="module")
def terms(tmp_path_factory):
    """A network with mainnet's parameters and the default rules."""
    return load(network_file(tmp_path_factory.mktemp("plan") / "testnet.network", slot_s=120, rules=3))[1]


def planned(terms, scenario, options, faults=(), seed=1):
    """Return the trial for a run, or the reason for its refusal."""
    texts = {name: str(value) for name, value in options.items()}
    run = describe_plan(recipe(named(scenario), NODES, seed, None, texts, Plan(tuple(faults))))
    try:
        return plan_trial(json.loads(json.dumps(run)), terms)
    except UsageError as error:
        return str(error)


@pytest.mark.parametrize("name", SCENARIOS)
def test_every_option_changes_the_trial_or_is_refused_by_name(name, terms) -> None:
    scenario = named(name)
    has_slots = "rules" in scenario.options
    # The values that a devnet can run, so that a scenario is not refused for another option than the one under test.
    real = {"founders": NODES, "admitted": 0, "guests": 0, "dismissed": 0, "lies_from": 0, "crooked": 0}
    real["sleepers"] = 2  # so that `apart_h` matters
    base = {key: value for key, value in real.items() if key in scenario.options and scenario.kind == "agreement"}
    base |= MAINNET_OPTIONS if has_slots else {}
    crash = [Crash(NODES - 1, 1_000, 1_000)]
    before = planned(terms, name, base, crash)
    for option, value in (scenario.options | base).items():
        outcomes = []
        for other in {value + 1, 2 * value, value // 2, 0} - {value}:
            settings = {key: each for key, each in base.items() if key != option} | {option: other}
            try:
                outcomes.append((other, planned(terms, name, settings, crash)))
            except (UnknownScenarioError, InvalidPlanError):
                continue  # the simulator refuses it
        if isinstance(before, str):
            assert f"cannot repeat {name}" in before or "cannot inject" in before or "cannot apply" in before
            accepted = [other for other, after in outcomes if isinstance(after, TrialPlan)]
            assert not accepted or (option in {"skew", "wrong", "error_s"} and accepted == [0]), option
            continue
        alias = "leader_rule" if option == "rule" else option
        is_named = any(isinstance(after, str) and f"{alias}={other}" in after for other, after in outcomes)
        is_applied = any(isinstance(after, TrialPlan) and after != before for _, after in outcomes)
        assert is_named or is_applied or not outcomes, (option, outcomes)


@pytest.mark.parametrize(
    ("scenario", "options", "refusal"),
    [
        ("agree-steady", {"rules": 2}, "simulates rules=2"),
        ("agree-steady", {"rules_3_era": 4}, "rules_3_era=4, unlike"),
        ("agree-steady", {"adoption_era": 4}, "adoption_era=4"),
        ("agree-steady", {"latency_ms": 900}, "cannot apply latency_ms=900"),
        ("agree-steady", {"voters": 3}, "cannot apply voters=3"),
        ("churn", {"messages": 5}, "cannot apply messages=5"),
        ("agree-equivocate", {}, "cannot repeat agree-equivocate (crooked=20)"),
        ("agree-skew", {}, "cannot inject these faults: drift_clock, step_clock"),
        *(("agree-steady", {name: 2 * MAINNET_OPTIONS[name]}, f"{name}=") for name in PARAMETERS if name != "vote_ms"),
    ],
)
def test_refusal_names_the_setting(scenario, options, refusal, terms) -> None:
    assert refusal in planned(terms, scenario, options, [Crash(1, 1_000, 1_000)])


def test_defaults_that_only_model_reality_are_named(terms) -> None:
    assert "latency_ms=250" in planned(terms, "agree-dead", {"voters": NODES}).warnings[0]
    assert "messages=60" in planned(terms, "churn", {}).warnings[0]


@pytest.mark.component
async def test_scenario_file_is_read_with_its_network(tmp_path) -> None:
    file, network = tmp_path / "mine.toml", network_file(tmp_path / "testnet.network", slot_s=120)
    crashes = "".join(f'[[faults.crash]]\nnode = 1\nat = "{at}"\ndown_ms = "1m"\n' for at in ("4m", "9h"))
    file.write_text(f'base = "agree-dead"\nnodes = 5\nnetwork = "testnet.network"\n{crashes}')
    plan = await read_plan(str(file), network, None, 300)
    steps = (DaemonStep(240_000, "crash", 1), DaemonStep(300_000, "restart", 1), DaemonStep(3_600_000, "crash", 4))
    assert (plan.nodes, plan.duration_ms, plan.steps) == (5, 300 * MINUTE, steps)
    assert "the run ends earlier" in plan.warnings[0]
    with pytest.raises(UsageError, match=r"sets network to .*testnet\.network, unlike"):
        await read_plan(str(file), network_file(tmp_path / "other.network"), None, 300)
    with pytest.raises(UsageError, match="needs at least 180 minutes"):
        check_duration(TrialPlan(4, MINUTE), MAINNET)


class FakeDevnet:
    """Processes that only remember the signals that they get."""

    def __init__(self) -> None:
        self.paused = set()
        self.signals = [[] for _ in range(NODES)]
        self.nodes = [SimpleNamespace(running=self._process(sent)) for sent in self.signals]

    @staticmethod
    def _process(sent):
        process = SimpleNamespace(poll=lambda: -9 if sent[-1:] == [signal.SIGKILL] else None)
        return SimpleNamespace(process=process, signal=sent.append, wait=trio.lowlevel.checkpoint)

    async def restart(self, number) -> None:
        self.signals[number].append("started")


async def injected(terms, plan):
    """Return what happened to each node in a trial whose times have all passed."""
    net = FakeDevnet()
    await DevnetTrial(net, replace(terms, genesis=replace(terms.genesis, created=0)), plan)._inject()
    return net.signals


OUTAGES = {
    "churn around it": Churn(MINUTE, 300 * MINUTE, 10 * MINUTE, 10 * MINUTE),
    "churn after it": Churn(310 * MINUTE, 500 * MINUTE, 10 * MINUTE, 10 * MINUTE),
    "mass restart across it": MassRestart(95 * MINUTE, 1_000, 10 * MINUTE),
    "mass restart after it": MassRestart(510 * MINUTE, 1_000, MINUTE),
    "partition": Cut("split", 90 * MINUTE, (0, 1), (2, 3), 20 * MINUTE),
}


@pytest.mark.parametrize("scenario", ["agree-steady", "agree-churn", "club-nights"])
async def test_departed_node_stays_away(scenario, terms) -> None:
    for names in (names for count in (1, 2, len(OUTAGES)) for names in combinations(OUTAGES, count)):
        plan = planned(terms, scenario, {}, [*(OUTAGES[name] for name in names), Gone((0, 2), 100 * MINUTE)])
        signals = await injected(terms, plan)
        assert signals[0][-1] == signals[2][-1] == signal.SIGKILL, names
        assert not [step for step in plan.steps if step[1:3] == ("restart", 0) and step.at_ms > 100 * MINUTE], names


async def test_second_freeze_does_not_end_the_first(terms) -> None:
    plan = planned(terms, "agree-steady", {}, [Freeze(1, 1_000, 9_000), Freeze(1, 2_000, 1_000)])
    assert (await injected(terms, plan._replace(steps=plan.steps[:3])))[1] == [signal.SIGSTOP]
    assert (await injected(terms, plan))[1] == [signal.SIGSTOP, signal.SIGCONT]


@pytest.mark.parametrize(("up_ms", "late_s"), [(-3_000, 0), (67_000, 67)])
async def test_trial_reports_daemons_that_started_late(up_ms, late_s, terms, monkeypatch) -> None:
    chain = {"final_hour": 0, "height": 1, "head_slot": 1, "slot": 1}
    net = SimpleNamespace(refresh=trio.lowlevel.checkpoint, said={0: {"chain": chain}})
    running = DevnetTrial(net, terms, TrialPlan(2, MINUTE))
    for at_ms, net.is_up in ((-9_000, False), (up_ms, True), (90_000, False), (99_000, True)):
        monkeypatch.setattr(trial, "wall_ms", lambda at_ms=at_ms: terms.genesis.created + at_ms)
        await running._poll()
    result = running._measurements()
    assert result["late_s"] == late_s
    assert ("started 67 s late" in trial.describe(result)[0]) == bool(late_s)


def test_cut_ends_after_its_length_at_its_heal_or_with_the_trial(terms) -> None:
    cuts = [Cut("a", 10, (0,), (1,)), Heal("a", 20), Cut("a", 20, (1,), (2,)), Cut("b", 30, (0, 1), (2,), 5)]
    plan = planned(terms, "agree-steady", {}, cuts)
    assert plan.cuts == (([0], [1], 10, 20), ([1], [2], 20, plan.duration_ms), ([0, 1], [2], 30, 35))


async def test_cut_over_tor_is_refused_before_anything_starts(tmp_path) -> None:
    with pytest.raises(UsageError, match="cannot inject the fault cut over Tor"):
        async with devnet(tmp_path / "net", 2, Carrier.TOR, cuts=[PlannedCut([0], [1], 0, 1)]):
            pass
    assert not (tmp_path / "net").exists()


@pytest.fixture
def clock(tmp_path, monkeypatch):
    """The time since slot 0, during which nothing passes from node 0 to node 1 between 100 and 200 ms."""
    now = SimpleNamespace(ms=0)
    monkeypatch.setattr(partition, "wall_ms", lambda: 5_000 + now.ms)
    write_timetable(tmp_path / "cuts.json", IDS, 5_000, [PlannedCut([0], [1], 100, 200)])
    return now


@pytest.mark.parametrize(
    ("dialler", "peer", "sent", "received"), [(0, 1, b"a", b"abc"), (1, 0, b"abc", b"a"), (0, 2, b"abc", b"abc")]
)
async def test_cut_silences_one_direction_for_good(dialler, peer, sent, received, clock, tmp_path, nursery) -> None:
    accepted, streams = trio.open_memory_channel(2)

    async def accept(stream) -> None:
        await accepted.send(stream)
        await trio.sleep_forever()

    (address,) = await nursery.start(Loopback().listen, accept)
    transport = CutLoopback(tmp_path / "cuts.json", dialler)
    async with await transport.dial(address, IDS[peer]) as ours:
        theirs = await streams.receive()
        await ours.send_all(b"a")
        await theirs.send_all(b"a")
        first = await ours.receive_some()
        for clock.ms, data in ((100, b"b"), (200, b"c")):
            await ours.send_all(data)
            await theirs.send_all(data)
        await theirs.send_eof()
        assert first + b"".join([data async for data in ours]) == received
    assert b"".join([data async for data in theirs]) == sent
    async with await transport.dial(address, IDS[peer]) as healed:
        await healed.send_all(b"d")
        assert await (await streams.receive()).receive_some() == b"d"


@pytest.mark.parametrize(("dialler", "peer"), [(0, 1), (1, 0)])
async def test_dial_across_a_cut_times_out(dialler, peer, clock, tmp_path, autojump_clock) -> None:
    clock.ms = 100
    with pytest.raises(PeerUnreachableError, match="has cut"):
        await CutLoopback(tmp_path / "cuts.json", dialler).dial(b"", IDS[peer])
    assert trio.current_time() == 45


def test_only_the_devnets_program_has_a_transport_with_cuts(clock, tmp_path, monkeypatch) -> None:
    home = create_nodes(tmp_path, 2, Carrier.LOOPBACK, TIMINGS[Mode.DEVNET])[1][0]

    async def transport_type():
        async with open_transport(home, home.config(), load(home.network)[1], None) as opened:
            return type(opened.transport)

    monkeypatch.setattr(sys, "argv", ["partition"])
    monkeypatch.setattr(partition.runpy, "run_module", lambda *_, **__: sys.exit(trio.run(transport_type)))
    with pytest.raises(SystemExit) as ended:
        partition.main(str(tmp_path / "cuts.json"), str(home.path))
    assert ended.value.code is CutLoopback
    assert sys.argv[1:] == ["run", "--home", str(home.path)]
    assert trio.run(transport_type) is Loopback
