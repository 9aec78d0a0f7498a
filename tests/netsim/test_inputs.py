"""Every option, and every setting of a network file, reaches the simulation or is refused or reported by name.

The tests inspect the objects that a run would use, never the values that it reports about itself.
"""

import json
import shlex
from collections import deque
from contextlib import suppress
from dataclasses import asdict, replace
from enum import Enum
from functools import partial
from random import Random
from types import CellType, FunctionType, MethodType

import pytest

from consensus.errors import LucidError
from consensus.params import MAINNET, LeaderRule, Params
from netsim import catalogue
from netsim.__main__ import main
from netsim.catalogue import SCENARIOS, UnknownScenarioError
from netsim.engine.faults import Plan
from netsim.engine.replay import Recipe
from netsim.explain import describe_scenario
from netsim.network_rules import network_command
from netsim.results.comparison import leaves
from netsim.rewards import cases
from netsim.scenario_kinds import KINDS, Instrumentation
from netsim.scenarios import recipe, unsimulated_settings, with_network_file
from node.cli import main as node_main
from node.network_spec.consensus_rules import params_of
from node.network_spec.membership import load
from node.network_spec.parameters import NAMES
from tests.netsim.network_files import network_file_with

pytestmark = pytest.mark.component

UNUSUAL = Params(60_000, 10, 5, 50, 4_000, 30_000, 48, 7, 20, 9_000, 11, 13, LeaderRule.BANDS)
"""Every value differs from mainnet's and from that of any scenario."""
UNUSUAL_TERMS = {"rules": 1, "adoption_era": 2, "rules_3_era": 4, "rules_4_era": 5, "copies": 4, "lease_d": 90}
NEW_TERMS = {"rules": 3, "adoption_era": 0, "rules_3_era": 0, "rules_4_era": 0, "copies": 5, "lease_d": 730}
NETWORKS = {"ordinary": (MAINNET, NEW_TERMS), "unusual": (UNUSUAL, UNUSUAL_TERMS)}
WITH_NETWORK = [name for name, one in SCENARIOS.items() if KINDS[one.kind].has_slots or "copies" in one.options]


def build(name, options, nodes=5, minutes=None):
    scenario = SCENARIOS[name]
    what = recipe(scenario, nodes, 1, minutes, {key: str(value) for key, value in options.items()}, Plan())
    return what, KINDS[scenario.kind].stage(what, (), Instrumentation())


def settings_of(params, spec):
    """Return consensus parameters, and the rules of a ConsensusConfig or NetworkTerms, by their option names."""
    eras = {"adoption_era": spec.rules_2_era, "rules_3_era": spec.rules_3_era, "rules_4_era": spec.rules_4_era}
    rules = 1 + [*eras.values()].count(0)
    return {**asdict(params), "rules": rules, **{name: era or 0 for name, era in eras.items()}}


class EconomyStartedError(Exception):
    """Carries the first economy out of a stage, before it runs."""


def first_economy(stage):
    def stop(economy, _until):
        raise EconomyStartedError(economy)

    with pytest.MonkeyPatch.context() as patch, pytest.raises(EconomyStartedError) as started:
        patch.setattr(cases.Economy, "run", stop)
        stage.play(lambda *_: None)
    return started.value.args[0]


def used_by(name, stage):
    """Return the network settings that the simulated nodes were given."""
    kind = SCENARIOS[name].kind
    if kind == "economy":
        spec = first_economy(stage).spec
        return settings_of(spec.params, spec)
    if kind == "agreement":
        node = stage.world.nodes[0]
        stage.world.start(node)
        spec = node.machine.participant.rules.spec
        return settings_of(spec.params, spec)
    if kind == "leases":
        terms = stage.measures.limits.initial_terms
        return {"copies": terms.copies, "lease_d": terms.lease_epochs or 0}
    limits = stage.population.limits
    timing = {"slot_ms": limits.epoch_ms // limits.hour_slots, "hour_slots": limits.hour_slots}
    return {**timing, "era_hours": limits.era_hours, "copies": limits.initial_terms.copies}


@pytest.fixture(scope="module")
def files(tmp_path_factory):
    folder = tmp_path_factory.mktemp("networks")
    return {
        name: network_file_with(folder / f"{name}.network", params, **terms)
        for name, (params, terms) in NETWORKS.items()
    }


@pytest.mark.parametrize("network", NETWORKS)
@pytest.mark.parametrize("name", WITH_NETWORK)
def test_every_setting_of_a_network_file_is_used_or_named(name, network, files):
    params, terms = NETWORKS[network]
    stated = asdict(params) | terms
    what, stage = build(name, with_network_file(SCENARIOS[name], files[network], {}))
    used = used_by(name, stage)
    assert used == {key: stated[key] for key in used}
    left_out = stated.keys() - used.keys() if network == "unusual" else set()
    assert {*unsimulated_settings(what, files[network])} == left_out


@pytest.mark.parametrize("name", ["agree-steady", "poot-baseline"])
def test_network_file_can_start_with_rules_4(name, tmp_path):
    file = network_file_with(tmp_path / "new.network", MAINNET, **NEW_TERMS | {"rules": 4})
    assert used_by(name, build(name, with_network_file(SCENARIOS[name], file, {}))[1])["rules"] == 4


@pytest.mark.parametrize("name", [name for name in SCENARIOS if name not in WITH_NETWORK])
def test_scenario_without_a_network_refuses_the_file(name, files):
    with pytest.raises(UnknownScenarioError, match=r"ordinary\.network have no effect"):
        with_network_file(SCENARIOS[name], files["ordinary"], {})


@pytest.mark.parametrize("name", SCENARIOS)
def test_options_of_other_scenarios_are_refused_by_name(name):
    scenario = SCENARIOS[name]
    accepted = {*scenario.options, *(NAMES if KINDS[scenario.kind].has_slots else ())}
    for option in {*NAMES, *(key for other in SCENARIOS.values() for key in other.options)} - accepted:
        with pytest.raises(UnknownScenarioError, match=f"has no option {option}:"):
            build(name, {option: 1})


@pytest.mark.parametrize("name", WITH_NETWORK)
def test_run_uses_the_defaults_that_it_explains_and_reports(name):
    what, stage = build(name, {})
    used = used_by(name, stage)
    description = describe_scenario(SCENARIOS[name])
    explained = {key: one["default"] for key, one in (description["rules"] | description["options"]).items()}
    if "rule" in explained:
        explained["leader_rule"] = explained["rule"] or LeaderRule.SORTITION  # the first of its rows
    assert used == {key: explained[key] for key in used}
    reported = KINDS[SCENARIOS[name].kind].network_spec(what)
    assert reported["parameters"] == {key: value for key, value in used.items() if key in NAMES}


@pytest.mark.parametrize("name", ["club-grows", "club-life", "agree-churn", "poot-wash"])
def test_printed_command_creates_the_network_that_ran(name, tmp_path):
    what, stage = build(name, {})
    home, file = ("--home", str(tmp_path / "home")), tmp_path / "testnet.network"
    command = shlex.split(network_command(what.option_values()))[1:]
    assert node_main(["init", "--insecure-plaintext-keys", *home]) == 0
    assert node_main([*command, "--no-join", "--out", str(file), *home]) == 0
    terms = load(file)[1]
    assert settings_of(params_of(terms.genesis), terms) == used_by(name, stage)


@pytest.mark.parametrize(
    ("name", "options", "expected"),
    [
        ("club-life", {"slot_s": 10}, {"slot_ms": 10_000, "vote_ms": 6_000, "hour_slots": 30}),
        ("club-grows", {"voter_hours": 5}, {"voter_hours": 5, "era_hours": 168}),
        ("agree-churn", {"rule": 2}, {"leader_rule": 2}),
    ],
)
def test_options_override_the_file(name, options, expected, files):
    used = used_by(name, build(name, with_network_file(SCENARIOS[name], files["ordinary"], options))[1])
    assert expected.items() <= used.items()


def test_options_that_undo_a_setting_of_the_file(files):
    newest = with_network_file(SCENARIOS["agree-steady"], files["unusual"], {"rules": "3"})
    assert used_by("agree-steady", build("agree-steady", newest)[1])["rules"] == 3
    every_rule = with_network_file(SCENARIOS["poot-rank17"], files["unusual"], {"rule": "0"})
    assert [case.rule for case in build("poot-rank17", every_rule)[1].cases] == [*LeaderRule]


@pytest.mark.parametrize(
    ("name", "options", "message"),
    [
        ("agree-churn", {"rule": 4}, "rule must be from 1 to 3"),
        ("poot-wash", {"rule": 4}, "rule must be from 1 to 3"),
        ("club-life", {"rules": 3, "rules_3_era": 2}, "rules_3_era applies only"),
        ("club-nights", {"voters": 6}, "voters is 6"),
    ],
)
def test_value_that_cannot_be_applied_is_refused(name, options, message):
    with pytest.raises(UnknownScenarioError, match=message):
        build(name, options)


def test_report_shows_the_network_and_whom_to_admit(tmp_path, capsys, without_png):
    words = ["run", "agree-steady", "--nodes=4", "--minutes=30", "--option=voters=3", "--option=hour_slots=3"]
    assert main([*words, f"--out={tmp_path}"]) == 0
    for text in (capsys.readouterr().out, *((tmp_path / name).read_text() for name in ("report.md", "report.html"))):
        assert "3 voters, rules 3, mainnet" in text
        assert "parameters except hour_slots=3" in text
        assert "admit 2 more members to vote: run `lucid-node network admit" in text.lower()
    result = json.loads((tmp_path / "result.json").read_text())
    assert result["network_spec"]["voters"] == result["voters"]["last"] == 3
    assert not [name for name, _ in leaves(result) if name.startswith("network_spec")]


def test_run_names_what_it_leaves_out(files, capsys):
    main(["run", "leases", "--minutes=3000", f"--network={files['unusual']}", "--real-signatures", "--json"])
    warning = capsys.readouterr().err
    assert all(name in warning for name in ("leases does not simulate", "slot_ms", "rules_3_era", "--real-signatures"))


@pytest.mark.parametrize("name", ["bootstrap", "gossip-calm", "durability", "agree-steady"])
def test_real_signatures_reach_the_simulation(name):
    what = small_run(name, {})[0]
    states = [state_of(name, KINDS[SCENARIOS[name].kind].stage(what, (), Instrumentation(real))) for real in (0, 1)]
    assert states[0] != states[1]


# The scenarios' own options

SMALL = {"chunks": 2, "sybils": 20, "messages": 2, "look_ups": 2, "sought": 2, "desktops": 2, "adversaries": 200}
"""Workloads that are quick to set up."""
SIZES = {"siege": (10, None), "durability": (10, 3 * 1_440), "leases": (5, 20 * 1_440), "economy": (6, 1_440)}
CONTEXTS = {
    "strict": {"rules": 2},
    "apart_h": {"sleepers": 2},
    "shock_share": {"shocks": 365, "minutes": 5 * 1_440},
    "halt_d": {"minutes": 367 * 1_440, "owners": 0},
}
"""The settings without which an option has nothing to act on."""
EXTREMES = {"departures": 99, "owners_leaving": 99, "owners_online": 100, "shock_share": 100}
"""The values at which an option matters within a short run."""


def small_run(name, options):
    scenario = SCENARIOS[name]
    nodes, minutes = SIZES.get(scenario.kind, (6, None))
    options = {key: value for key, value in SMALL.items() if key in scenario.options} | options
    minutes = options.pop("minutes", minutes)
    return build(name, options, nodes, minutes)


def parts_of(value):
    match value:
        case Random():
            return [hash(value.getstate())]
        case dict():
            return [*value, *value.values()]
        case set() | frozenset():
            return sorted(value, key=repr)
        case list() | tuple() | deque():
            return value
        case partial():
            return [value.func, value.args, value.keywords]
        case MethodType():
            return [value.__name__, value.__self__]
        case FunctionType():
            cells = (cell for cell in value.__closure__ or () if cell != CellType())
            return [value.__qualname__, value.__defaults__, *(cell.cell_contents for cell in cells)]
    slots = [name for kind in type(value).__mro__ for name in getattr(kind, "__slots__", ())]
    return [*getattr(value, "__dict__", {}).values(), *(getattr(value, name, None) for name in slots)]


def state_of(name, root):
    """Return every value that can be reached from an object, also through closures, except copies of the options."""
    options = SCENARIOS[name].options.keys()
    state, seen, waiting = [], {}, [root]
    while waiting:
        value = waiting.pop()
        if isinstance(value, int | float | str | bytes | Enum | type | range | None):
            state.append(value)
        elif not (id(value) in seen or isinstance(value, Recipe) or (type(value) is dict and value.keys() >= options)):
            seen[id(value)] = value
            waiting += parts_of(value)
    return state


def as_built(name, options):
    return state_of(name, small_run(name, options)[1])


def as_started(name, options):
    """Observe the options that are read only when a node starts or, with storage, while the simulation runs."""
    what, stage = small_run(name, options)
    kind = SCENARIOS[name].kind
    if kind == "economy":
        return state_of(name, first_economy(stage))
    if kind in {"durability", "leases"}:
        stage.world.run(stage.world.now + what.duration_ms)
        return stage.world.digest(), state_of(name, stage.world.agenda)
    for node in stage.world.nodes:
        stage.world.start(node)
    return state_of(name, stage)


def ignored_options(name, options):
    """Return the options for which no other value changes the simulation."""
    usual = {}

    def changes(option, observe):
        context = CONTEXTS.get(option, {})
        key = (observe, *context)
        if key not in usual:
            usual[key] = observe(name, context)
            assert usual[key] == observe(name, context), "equal runs must look the same"
        default = SMALL.get(option, SCENARIOS[name].options[option])
        for value in dict.fromkeys((EXTREMES.get(option, default + 1), 2 * default, default - 1, 2, 50, 0)):
            with suppress(LucidError):
                if value != default and observe(name, context | {option: value}) != usual[key]:
                    return True
        return False

    return [option for option in options if not (changes(option, as_built) or changes(option, as_started))]


def first_of_each_option():
    """Return the scenarios, with those that offer only options of earlier ones of their kind marked as long."""
    seen = set()
    for name, scenario in SCENARIOS.items():
        own = {(scenario.kind, option) for option in scenario.options}
        is_long = own <= seen or scenario.kind in {"durability", "leases"}
        seen |= own
        yield pytest.param(name, marks=[pytest.mark.long] * is_long)


@pytest.mark.parametrize("name", [*first_of_each_option()])
def test_every_option_changes_the_simulation(name):
    assert ignored_options(name, SCENARIOS[name].options) == []


@pytest.mark.parametrize("name", ["burst", "gossip-calm", "club-life", "poot-wash"])
def test_option_that_nothing_uses_is_noticed(name, monkeypatch):
    scenario = SCENARIOS[name]
    monkeypatch.setitem(catalogue.SCENARIOS, name, replace(scenario, options={**scenario.options, "unused": 1}))
    assert ignored_options(name, ["unused"]) == ["unused"]
