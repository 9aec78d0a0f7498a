"""Economy scenarios: the slots and rewards of an operator that is honest, splits identities, colludes or cheats.

A scenario is a table. Each row is a separate simulation with the same honest operators and one operator that follows a
strategy. Under sortition, every strategy with at most 20 % adversaries must meet the bound of
docs/internals/protocol.md §5: its
share of the slots is at most 1.33 times its share of the real work, plus 0.01. Rows with other leader rules or more
adversaries are only for comparison.

A row reports the steady state if the run reaches it, and otherwise the start-up. Its control is the same network with
an honest operator, since absences and chance move the ratio too.

Source: docs/internals/protocol.md §4 to §8.
"""

import gc
from collections import Counter
from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass, replace
from itertools import accumulate
from math import sqrt
from typing import Any, Final, NamedTuple

from blake3 import blake3

from consensus.ids import NodeId
from consensus.params import PER_MILLE, LeaderRule
from consensus.time_units import MINUTE_MS
from netsim.behaviour_files import load_behaviours
from netsim.catalogue import Options, UnknownScenarioError, count_share, option_within
from netsim.engine.fault_types import Hours
from netsim.engine.faults import hours_by_node
from netsim.engine.hours import format_hours, schedule_of
from netsim.engine.replay import Recipe
from netsim.network_rules import epoch_ms, network_of
from netsim.results.significance import at_least
from netsim.rewards.behaviours import CheckedBehaviour
from netsim.rewards.economy import Economy
from netsim.rewards.operators import AWAY, STORED_MB, Operator, Rig, rig_with_rate, rigs, share_of
from netsim.rewards.strategies import HONEST, Censor, Collude, Overclaim, Preempt, Strategy, Withhold

ADVERSARIES_MAX: Final = 20
"""The percentage of the work or of the identities up to which the bound is checked."""

LUCK: Final = 0.0228
"""The significance level: the probability of a result more than two standard errors above the mean."""

UP: Final = 950
"""The default uptime of an operator with several identities, in thousandths. It matches the other operators."""

SESSIONS_MAX: Final = 15_000

STARTUP_EPOCHS: Final = 168
"""The length of the start-up. Nodes earn their first credits up to a day apart, which matters little after a week."""

STEADY_EPOCHS: Final = 24
"""The shortest steady state that is reported separately."""

RATIOS: Final = {
    "startup_ratio": "start-up",
    "startup_control_ratio": "start-up if honest",
    "steady_ratio": "steady state",
    "steady_control_ratio": "steady state if honest",
}
"""The fields of a row that compare the phases and the control, with their titles."""

HOURS_RATIOS: Final = {
    "credit_ratio": "credit",
    "awake_ratio": "while others are on",
    "awake_control_ratio": "the same if honest",
}
"""The fields that matter if nodes have hours, since one that stays on then gets the slots of those that sleep."""

SPLITS: Final = (1, 2, 5, 10, 20, 50)
CARTELS: Final = (5, 10, 20, 33)
OVERCLAIMS: Final = (0, 2, 5, 20)
WASHERS: Final = (0, 10, 100)

CONTROL: Final = "honest control"

Nodes = frozenset[NodeId]


class Case(NamedTuple):
    """One simulation of an economy scenario, shown as a row of its result table: its name and its operators."""

    strategy: str
    n: int
    """The number of identities, or of accounts that open sessions only to earn rewards."""
    adversaries: float
    """The percentage of adversaries."""
    operators: tuple[Operator, ...]
    """The last operator is the one under test."""
    rule: LeaderRule = LeaderRule.SORTITION

    def with_operator(self, **changes: Any) -> "Case":
        """Return the case with other attributes for the operator under test."""
        return self._replace(operators=(*self.operators[:-1], replace(self.operators[-1], **changes)))

    @property
    def control(self) -> "Case":
        """The same network, in which the operator is honest, opens no wash sessions and does not split its work."""
        identities = 1 if self.strategy == "split" else self.operators[-1].identities
        honest = self.with_operator(strategy=HONEST, owners=0, identities=identities)
        return Case(CONTROL, identities, 0, honest.operators, self.rule)

    @property
    def is_honest(self) -> bool:
        """Whether the case is its own control."""
        return self.operators == self.control.operators


@dataclass(frozen=True, slots=True)
class Share:
    """The result of one row: the work, slots and rewards of one operator or one group of nodes."""

    strategy: str
    rule: str
    n: int
    share_work: float
    share_slots: float
    ratio: float | None
    """The share of the slots divided by the share of the work, or None without work."""
    error: float | None
    """The standard error of the ratio, assuming independent slots."""
    share_lucid: float
    lucid: int
    misses: int
    bound: float | None
    """The largest allowed share of the slots, or None if the bound does not apply."""
    margin: float
    """Two standard errors of a share exactly at the bound, or 0 if the bound does not apply."""
    slots: int
    """The total number of slots counted."""
    ever_led: float
    """The share of all nodes that led at least once."""
    server_share_blocks: float
    server_share_lucid: float
    fallbacks: int
    """The number of slots that a fallback proposer published because no leader did."""
    gini_work: float
    gini_slots: float
    correlation: float
    """The Pearson correlation of slots and real work over all nodes."""
    reports: int
    """The number of reports made in all epochs."""
    reports_lost: int
    """The number of reports that expired before a block had space for them."""
    work_unwitnessed: float
    """The share of real work that earned nothing because fewer than five of nine witnesses reported."""
    wash_paid: int
    digest: str
    allowed: float = 1.0
    """The share of the slots at the fairness bound, whether or not the bound applies."""
    credit_ratio: float | None = None
    """The share of the credit divided by the share of the work."""
    awake_ratio: float | None = None
    """With hours, its share of the slots in which others were on, divided by its share of the work of those on."""
    awake_control_ratio: float | None = None
    startup_ratio: float | None = None
    startup_control_ratio: float | None = None
    steady_ratio: float | None = None
    steady_control_ratio: float | None = None

    @property
    def is_within(self) -> bool:
        """Whether the operator's share of the slots is within the protocol's limit.

        This is also true if no limit applies or the excess is not statistically significant.
        """
        return self.bound is None or self.share_slots <= self.bound or self._by_luck(self.bound)[0] >= LUCK

    @property
    def is_conclusive(self) -> bool:
        """Whether there were enough slots for a significant result."""
        return self.bound is None or min(self._by_luck(self.bound)) < LUCK

    def _by_luck(self, bound: float) -> tuple[float, float]:
        """Return the chances that an operator exactly at the bound gets at least, and at most, this many slots."""
        had = round(self.share_slots * self.slots)
        return at_least(had, self.slots, bound), 1 - at_least(had + 1, self.slots, bound)


def target(share_work: float) -> float:
    """Return the largest share of the slots that docs/internals/protocol.md §5 allows for a share of the real work."""
    return 1.33 * share_work + 0.01


def ratio_titles(rows: Sequence[Mapping[str, Any]]) -> dict[str, str]:
    """Return the fields of some result rows by which their fairness is judged, with their titles."""
    return RATIOS | (HOURS_RATIOS if any(row.get("awake_ratio") is not None for row in rows) else {})


def gini(values: Sequence[int]) -> float:
    """Return the Gini coefficient: 0 if all values are equal, and close to 1 if one has everything."""
    total = sum(values)
    count = len(values)
    if not total:
        return 0.0
    return (count + 1 - 2 * sum(accumulate(sorted(values))) / total) / count


def correlation(xs: Sequence[int], ys: Sequence[int]) -> float:
    """Return Pearson's correlation coefficient, or 0 if either series is constant."""
    x = sum(xs) / len(xs)
    y = sum(ys) / len(ys)
    spread = sqrt(sum((value - x) ** 2 for value in xs) * sum((value - y) ** 2 for value in ys))
    return sum((one - x) * (other - y) for one, other in zip(xs, ys, strict=True)) / spread if spread else 0.0


class EconomyStage:
    """The simulations of an economy scenario, one per row of its result table. They run in sequence."""

    def __init__(self, recipe: Recipe, cases: Sequence[Case]) -> None:
        self.recipe = recipe
        self.cases = cases
        self.network = network_of(recipe.option_values())
        self.spec = self.network.params
        self.slots = recipe.duration_ms // self.spec.slot_ms
        self.begins = Economy(recipe.seed, cases[0].operators, self.spec, 1, 1).begins
        """The first slot whose leaders are selected by work. Counting starts here."""
        self.startup_ends = max(STARTUP_EPOCHS * self.spec.hour_slots, 2 * self.begins)
        self.steady_needs = self.startup_ends + STEADY_EPOCHS * self.spec.hour_slots
        self.has_steady_state = self.slots >= self.steady_needs
        self.hours = hours_by_node(recipe.plan, recipe.nodes)
        self.simulations = _with_controls(cases)
        self.controls: dict[Case, list[Share]] = {}
        self.rows: list[Share] = []
        self.acts: Counter[str] = Counter()
        self.played = 0
        self.cut = 0
        """The slots completed in an interrupted simulation, or 0 if there is none or it had not started counting."""

    def play(self, show: Callable[[int, int], None]) -> None:
        """Run the remaining simulations, calling `show(slots completed, total)` after each epoch.

        A simulation that is interrupted by Ctrl-C still produces rows for its completed part.
        """
        load = _sessions_per_epoch(self.recipe)
        for case in self.simulations[self.played :]:
            spec = replace(self.spec, leader_rule=case.rule)
            economy = Economy(
                self.recipe.seed,
                case.operators,
                spec,
                self.slots,
                load,
                schedules=self._schedules(case),
                voters=None,
                **self.network.eras,
            )
            phases: list[list[Share]] = []
            try:
                for until in range(0, self.slots + spec.hour_slots, spec.hour_slots):
                    economy.run(min(until, self.slots))
                    if until == self.startup_ends and self.has_steady_state:
                        phases.append(_rows(case, economy))
                        economy.reset_totals()
                    gc.freeze()  # retained objects have no cycles, and scanning them took a quarter of the time
                    show(self.played * self.slots + economy.slot, len(self.simulations) * self.slots)
            except KeyboardInterrupt:
                if economy.counts:
                    self.cut = economy.slot
                    self._record(case, economy, phases)
                raise
            self.played += 1
            self._record(case, economy, phases)
            del economy
            gc.unfreeze()

    def _schedules(self, case: Case) -> dict[int, bytearray]:
        """Return each computer's schedule: that of the scenario file, or else the honest members' common night."""
        hours = self.hours
        if night := self.recipe.option_values().get("sleep_h"):
            day = Hours(format_hours(60 * night, 60 * (24 - night)), until=self.recipe.duration_ms)
            hours = dict.fromkeys(range(len(case.operators) - 1), day) | hours
        return {rig: schedule_of(own, self.recipe.duration_ms // MINUTE_MS + 1) for rig, own in hours.items()}

    def _record(self, case: Case, economy: Economy, finished: Sequence[list[Share]]) -> None:
        """Add the rows of a simulation's last phase, with the ratios of each phase and of the control."""
        phases = [*finished, _rows(case, economy)] if economy.led or not finished else finished
        rows = [
            replace(last, startup_ratio=first.ratio, steady_ratio=last.ratio if len(phases) > 1 else None)
            for first, last in zip(phases[0], phases[-1], strict=True)
        ]
        if case.is_honest:
            self.controls[case.control] = rows
        if case.strategy != CONTROL:
            self.acts += economy.acts
            self.rows += [
                replace(
                    row,
                    startup_control_ratio=control.startup_ratio,
                    steady_control_ratio=control.steady_ratio,
                    awake_control_ratio=control.awake_ratio,
                )
                for row, control in zip(rows, self.controls[case.control], strict=True)
            ]

    def digest(self) -> str:
        """Return the BLAKE3 digest of the proposer digests of all simulations, in order."""
        return blake3("".join(dict.fromkeys(row.digest for row in self.rows)).encode()).hexdigest()

    def violations(self) -> list[str]:
        """Return one message for each row whose operator led more slots than the protocol allows for its work."""
        return [
            f"{row.strategy}, n = {row.n}: {row.share_slots:.3f} of the slots for {row.share_work:.3f} of the work; "
            f"{row.bound:.3f} are allowed"
            for row in self.rows
            if not row.is_within
        ]


def _with_controls(cases: Sequence[Case]) -> list[Case]:
    """Return the cases, each preceded by its control unless that is simulated anyway."""
    simulations: list[Case] = []
    for case in cases:
        if not case.is_honest and all(earlier.control != case.control for earlier in simulations):
            simulations.append(case.control)
        simulations.append(case)
    return simulations


def _sessions_per_epoch(recipe: Recipe) -> float:
    """Return the mean load. A whole option gives a whole load, unless a small network would then have none."""
    sessions: float = recipe.option_values()["sessions"]
    load = sessions * recipe.nodes / 100
    return int(load) if isinstance(sessions, int) and load >= 1 else load


def _rows(case: Case, economy: Economy) -> list[Share]:
    if case.strategy != "none":
        last = len(case.operators) - 1
        own = frozenset(identity.node for identity in economy.identities if identity.operator == last)
        return [_share(case, economy, case.strategy, own)]
    ranked = sorted((identity.node for identity in economy.identities), key=lambda node: (economy.worked[node], node))
    parts = {
        "most work": ranked[-1:],
        "upper tenth": ranked[-max(1, len(ranked) // 10) :],
        "lower half": ranked[: len(ranked) // 2],
        "median node": ranked[len(ranked) // 2 : len(ranked) // 2 + 1],
        "everybody": ranked,
        "server": [economy.server],
    }
    return [_share(case, economy, name, frozenset(nodes)) for name, nodes in parts.items()]


def _weigh_hours(economy: Economy, own: Nodes) -> tuple[float, float | None]:
    """Return the allowed share of the slots, and the ratio in the slots in which others are on too.

    The slots of a sleeping node go to the others, so in each slot only the work of the nodes that are on counts.
    """
    allowed = due = led = 0.0
    for asleep, blocks in economy.led_while_off.items():
        awake = {one.node: economy.worked[one.node] for one in economy.identities if one.rig not in asleep}
        share = sum(awake.get(node, 0) for node in own) / max(1, sum(awake.values()))
        allowed += blocks.total() * min(1.0, target(share))
        if not awake.keys() <= own:
            due += blocks.total() * share
            led += sum(blocks[node] for node in own)
    return allowed / max(1, economy.led.total()), led / due if due else None


def _share(case: Case, economy: Economy, name: str, own: Nodes) -> Share:
    nodes = [identity.node for identity in economy.identities]
    led, worked, earned = ([of[node] for node in nodes] for of in (economy.led, economy.worked, economy.earned))
    slots = max(1, sum(led))
    work = max(1, sum(worked))
    lucid = max(1, sum(earned))
    share_work = sum(economy.worked[node] for node in own) / work
    share_slots = sum(economy.led[node] for node in own) / slots
    variance = share_slots * (1 - share_slots) or 1 / slots  # leading no slot, or all, is not a certain result
    judged = case.rule is LeaderRule.SORTITION and case.adversaries <= ADVERSARIES_MAX
    allowed, awake_ratio = _weigh_hours(economy, own) if economy.switched_on else (target(share_work), None)
    share_credit = sum(economy.credited[node] for node in own) / max(1, economy.credited.total())
    bound = allowed if judged and allowed < 1 else None  # a bound of all slots cannot be exceeded
    return Share(
        strategy=name,
        rule=case.rule.name.lower(),
        n=case.n,
        share_work=share_work,
        share_slots=share_slots,
        ratio=share_slots / share_work if share_work else None,
        error=sqrt(variance / slots) / share_work if share_work else None,
        share_lucid=sum(economy.earned[node] for node in own) / lucid,
        lucid=sum(economy.earned[node] for node in own),
        misses=sum(economy.misses[node] for node in own),
        bound=bound,
        margin=2 * sqrt(bound * (1 - bound) / slots) if bound is not None else 0.0,
        slots=slots,
        ever_led=sum(map(bool, led)) / len(nodes),
        server_share_blocks=economy.led[economy.server] / slots,
        server_share_lucid=economy.earned[economy.server] / lucid,
        fallbacks=economy.fallbacks,
        gini_work=gini(worked),
        gini_slots=gini(led),
        correlation=correlation(led, worked),
        reports=economy.reports,
        reports_lost=economy.reports_lost,
        work_unwitnessed=economy.unwitnessed / work,
        wash_paid=economy.wash_paid,
        digest=economy.digest(),
        allowed=allowed,
        credit_ratio=share_credit / share_work if share_work else None,
        awake_ratio=awake_ratio,
    )


# Scenarios


def _others(
    recipe: Recipe, count: int, stored_mb: int = STORED_MB, away: float = AWAY
) -> tuple[tuple[Operator, ...], list[Rig]]:
    """Return `count` operators with one computer and one identity. The first is the always-online first founder."""
    own = rigs(recipe.seed, count, stored_mb, away)
    own[0] = own[0]._replace(up=PER_MILLE)
    return tuple(Operator("server" if not number else f"{number}", (rig,)) for number, rig in enumerate(own)), own


def _versus(
    recipe: Recipe, percent: int, identities: int, strategy: Strategy | None = None, **more: int
) -> tuple[Operator, ...]:
    """Return the honest operators plus one that does `percent` per cent of all work on one computer."""
    others, setups = _others(recipe, recipe.nodes)
    whole = (rig_with_rate(share_of(setups, percent), UP),)
    return (*others, Operator("watched", whole, identities, strategy or HONEST, **more))


def _baseline(recipe: Recipe, options: Options) -> list[Case]:
    others = _others(recipe, recipe.nodes, 1_000 * options["stored_gb"], options["away"] / 100)[0]
    return [Case("none", 1, 100, others, LeaderRule(options["rule"]))]


def _rank17(recipe: Recipe, options: Options) -> list[Case]:
    others, setups = _others(recipe, recipe.nodes)
    best = max(rig.rate for rig in setups)
    above = Operator(
        "watched", (rig_with_rate(best * 101 // 100, PER_MILLE),) * options["identities"], options["identities"]
    )
    rules = [LeaderRule(options["rule"])] if options["rule"] else [*LeaderRule]
    return [Case("just above the best", options["identities"], 0, (*others, above), rule) for rule in rules]


def _split(recipe: Recipe, options: Options) -> list[Case]:
    counts = (options["n"],) if options["n"] else SPLITS
    return [
        Case("split", n, options["share"], _versus(recipe, options["share"], n), LeaderRule(options["rule"]))
        for n in counts
    ]


def _cartel_sizes(nodes: int, options: Options) -> list[int]:
    if options["colluders"] and options["share"]:
        raise UnknownScenarioError("the options colluders and share both set the number of colluders: use only one")
    if options["colluders"] or options["share"]:
        return [options["colluders"] or count_share(nodes, "share", options["share"])]
    return sorted({max(1, nodes * percent // 100) for percent in CARTELS})


def _collude(recipe: Recipe, options: Options) -> list[Case]:
    real, times, tactic, gone = (options[name] for name in ("real", "times", "tactic", "gone_h"))
    strategies = (
        Collude("inflate, deny", times, silent=False),
        Collude("inflate, silent", times, silent=True),
        Collude("inflate, select", times, silent=True, selects=True),
    )
    if tactic > len(strategies):
        raise UnknownScenarioError(f"the option tactic is {tactic}: must be from 0 to {len(strategies)}")
    option_within(options, "sleep_h", 0, 23)
    if gone * epoch_ms(options) >= recipe.duration_ms:
        raise UnknownScenarioError("the run ends before the member leaves: lower gone_h, or increase --minutes")
    others, setups = _others(recipe, recipe.nodes, away=options["away"] / 100)
    others = (others[0], replace(others[1], gone_epoch=gone), *others[2:])
    made = []
    for count in _cartel_sizes(recipe.nodes, options):
        if recipe.nodes < (least := count + 1 + bool(gone)):
            raise UnknownScenarioError(f"the colluders leave too few honest nodes: use --nodes {least} or more")
        own = tuple(Rig(rig.storage * real // 100, rig.relay * real // 100, rig.up) for rig in setups[-count:])
        percent = 100 * count / recipe.nodes
        # Rules 2 tolerate one lying witness even in a club where one node is more than a fifth of all.
        adversaries = min(percent, ADVERSARIES_MAX) if count == 1 and network_of(options).rules_2_era == 0 else percent
        made += [
            Case(strategy.name, count, adversaries, (*others[:-count], Operator("watched", own, count, strategy)))
            for strategy in (strategies[tactic - 1 : tactic] if tactic else strategies)
        ]
    return made


def _wash(recipe: Recipe, options: Options) -> list[Case]:
    share = options["share"]
    identities = options["identities"]
    counts = (options["owners"],) if options["owners"] else WASHERS
    return [Case("wash", n, share, _versus(recipe, share, identities, owners=n)) for n in counts]


def _censor(recipe: Recipe, options: Options) -> list[Case]:
    share = options["share"]
    n = options["identities"]
    return [
        Case("includes all", n, share, _versus(recipe, share, n)),
        Case("omits others'", n, share, _versus(recipe, share, n, Censor())),
    ]


def _overclaim(recipe: Recipe, options: Options) -> list[Case]:
    share = options["share"]
    strategies = [Overclaim(percent) for percent in OVERCLAIMS]
    return [Case(strategy.name, 1, share, _versus(recipe, share, 1, strategy)) for strategy in strategies]


def _preempt(recipe: Recipe, options: Options) -> list[Case]:
    share = options["share"]
    n = options["identities"]
    return [Case(strategy.name, n, share, _versus(recipe, share, n, strategy)) for strategy in (HONEST, Preempt())]


def _withhold(recipe: Recipe, options: Options) -> list[Case]:
    share = options["share"]
    made = []
    for n in (1, options["identities"]):
        made.append(Case("publishes", n, share, _versus(recipe, share, n)))
        strategies = (Withhold(late_header=False), Withhold(late_header=True))
        made += [Case(strategy.name, n, share, _versus(recipe, share, n, strategy)) for strategy in strategies]
    return made


CASES: Final[Mapping[str, Callable[[Recipe, Options], list[Case]]]] = {
    "poot-baseline": _baseline,
    "poot-rank17": _rank17,
    "poot-split": _split,
    "poot-collude": _collude,
    "poot-wash": _wash,
    "poot-censor": _censor,
    "poot-overclaim": _overclaim,
    "poot-preempt": _preempt,
    "poot-withhold": _withhold,
}


def _with_behaviours(cases: Sequence[Case], file: str, source: bytes | None) -> list[Case]:
    """Return a case for each behaviour in a designer's file and each operator that the scenario tests."""
    if cases[0].strategy == "none":
        raise UnknownScenarioError("poot-baseline has no operator under test: use --behaviour with poot-collude")
    behaviours = load_behaviours(file, source, Strategy)
    return [
        case.with_operator(strategy=CheckedBehaviour(file, behaviour))._replace(strategy=behaviour.__name__)
        for case in {(case.n, case.rule): case for case in cases}.values()
        for behaviour in behaviours
    ]


def stage(recipe: Recipe) -> EconomyStage:
    """Prepare the simulations of an economy scenario from a run's settings. Raise UnknownScenarioError if invalid."""
    options = recipe.option_values()
    if not all(isinstance(fault, Hours) for fault in recipe.plan.faults):
        raise UnknownScenarioError(f"{recipe.scenario} does not simulate a network, so it accepts no faults but hours")
    if options.get("share", 0) >= 100:
        raise UnknownScenarioError(f"the option share is {options['share']}: must be a percentage below 100")
    if options.get("stored_gb", 1) < 1 or options.get("away", 0) >= 100:
        raise UnknownScenarioError("the option stored_gb must be at least 1, and the option away below 100 per cent")
    if options.get("identities", 1) < 1:
        raise UnknownScenarioError("the option identities must be at least 1")
    if options["sessions"] * recipe.nodes > SESSIONS_MAX * 100:
        raise UnknownScenarioError(
            f"the option sessions is per 100 nodes, and the total must not exceed {SESSIONS_MAX:,} per epoch: "
            "lower it or --nodes"
        )
    cases = CASES[recipe.scenario](recipe, options)
    if recipe.behaviour:
        cases = _with_behaviours(cases, recipe.behaviour, recipe.behaviour_source)
    if "leader_rule" in options:
        cases = [case._replace(rule=LeaderRule(options["leader_rule"])) for case in cases]
    made = EconomyStage(recipe, cases)
    if made.slots <= made.begins:
        raise UnknownScenarioError(
            f"work determines the leaders only from slot {made.begins}: "
            f"run at least {-(-(made.begins + 1) * made.spec.slot_ms // MINUTE_MS)} minutes"
        )
    return made
