"""Generates the life of a random club of 1 to 7 members for the safety search.

Each club gets only some kinds of events, so that rare combinations occur (see netsim.fuzz). Many events start when an
earlier one starts or ends, which leaves the nodes no time to sync in between.

A club with a liar stays within what the protocol tolerates (docs/internals/protocol.md §7): the liar is active only
among enough voters, and only one node loses its disk or part of its voting record.
"""

from collections.abc import Callable
from random import Random
from typing import Final

from consensus.history.snapshot import SNAPSHOT_EPOCHS
from consensus.params import MAINNET, RULES_1, RULES_2, RULES_3, RULES_4
from consensus.time_units import MINUTE_MS
from netsim.catalogue import named
from netsim.consensus.clubs import partition
from netsim.consensus.recovery import RECOVERY_EPOCHS
from netsim.engine.fault_types import (
    Admit,
    Backup,
    Crash,
    Dismiss,
    Fault,
    FetchCheckpoint,
    Gone,
    Join,
    Leave,
    Repair,
    Restore,
    WrongClock,
)
from netsim.engine.faults import Plan, validate_plan
from netsim.engine.replay import Recipe
from netsim.engine.seeds import derive
from netsim.network_rules import ERA_OPTIONS, epoch_ms, params_from_options
from netsim.scenarios import recipe

SCENARIO: Final = named("club-life")
SIZES: Final = (1, 2, 2, 2, 3, 3, 3, 3, 3, 3, 3, 3, 4, 4, 4, 4, 5, 5, 6, 7)
"""Small clubs are drawn more often, because their quorums have the least margin."""
LIAR_FROM: Final = 4
EVENTFUL_EPOCHS: Final = (5, 8, 8, 12, 12, 20)
"""The periods within which a club's events start."""
LENGTHS: Final = ((0, 1), (1, 4), (1, 4), (4, 9), (4, 9), (15, 19))
"""The ranges of an event's length, in epochs. The others remove an absent voter after twelve."""
BLACKOUT_EPOCHS: Final = (20, 300)
"""The range of a time in which all nodes are off. It can exceed a day, after which a node doubts its own clock."""
CLOCK_ERRORS_MS: Final = (20_000, 5 * MINUTE_MS, 30 * MINUTE_MS, 480 * MINUTE_MS)
EPOCH_MS: Final = epoch_ms(SCENARIO.options)
EPOCH_SLOTS: Final = params_from_options(SCENARIO.options).hour_slots


def club_recipe(seed: int, lies_from: int = LIAR_FROM, newest_rules: int = RULES_3, *, repairs: bool = False) -> Recipe:
    """Generate the settings and events of the club with this seed. `repairs` replaces some of the events."""
    rng = derive(seed, "club")
    nodes = rng.choice(SIZES)
    has_liar = nodes >= lies_from and rng.randrange(4) == 0
    founders = rng.randint(lies_from, nodes) if has_liar else rng.choice((1, nodes, rng.randint(1, nodes)))
    options = {
        **_rules(derive(seed, "rules"), newest_rules),
        "founders": founders,
        "lies_from": lies_from if has_liar else 0,
        # Reports double the cost of a run, but most of what rules 4 change concerns them.
        "reports": int(rng.randrange(2 if newest_rules == RULES_4 else 8) == 0),
    }
    plan = _Planner(rng, nodes, founders - 1 if has_liar else None).plan(founders, repairs=repairs)
    minutes = (plan.end // EPOCH_MS + RECOVERY_EPOCHS + 3) * EPOCH_MS // MINUTE_MS
    return recipe(SCENARIO, nodes, seed, minutes, {name: str(value) for name, value in options.items()}, plan)


def _rules(rng: Random, newest: int) -> dict[str, int]:
    """Return the options for the rules with which a club starts, and for its upgrades."""
    if newest == RULES_4:
        return draw_path_to_rules_4(rng, rng.choice((RULES_1, RULES_2, RULES_3, RULES_3, RULES_4, RULES_4)))
    first = rng.choice((RULES_1, RULES_2, RULES_2, newest, newest, newest))
    second_era = rng.randint(1, 3) if first == RULES_1 else 0
    if newest == RULES_2:
        return {"rules": first, "adoption_era": second_era, "strict": 1}
    third_era = max(1, second_era + rng.randint(0, 3)) if first < newest and rng.randrange(4) else 0
    return {"rules": first, "adoption_era": second_era, "rules_3_era": third_era}


def draw_path_to_rules_4(rng: Random, first: int) -> dict[str, int]:
    """Return the options of a network that starts with some rules and reaches rules 4, skipping versions at random."""
    options, era = {"rules": first}, 1
    for rules, name in ERA_OPTIONS.items():
        if rules > first and (rules == RULES_4 or rng.randrange(2)):
            era = options[name] = era + rng.randint(0, 1)
    return options


class _Planner:
    """Draws the events of one club. An event that contradicts an earlier one is dropped."""

    def __init__(self, rng: Random, nodes: int, liar: int | None) -> None:
        self._rng = rng
        self._nodes = nodes
        self._honest = [node for node in range(nodes) if node != liar]
        self._restorable = self._honest if liar is None else [rng.choice(self._honest)]
        self._epochs = rng.choice(EVENTFUL_EPOCHS)
        self._faults: list[Fault] = []
        self._edges: list[int] = []
        """The times at which the events so far start or end."""

    def plan(self, founders: int, *, repairs: bool) -> Plan:
        rng = self._rng
        for node in range(founders, self._nodes):
            joined = rng.choice((0, self._moment(0, self._epochs // 2)))
            self._add(Join(node, joined))
            if rng.randrange(4):
                self._add(Admit(node, joined + self._moment(0, 3)))
        kinds: list[Callable[[int, int], None]] = [self._sleep, self._restore, self._split] * 2
        kinds = rng.sample([*kinds, self._set_clock, self._depart, self._change_roster], rng.randint(2, 5))
        for _ in range(rng.randint(0, 4) if repairs else rng.randint(2, 9)):
            is_adjacent = self._edges and rng.randrange(2)
            at = rng.choice(self._edges) if is_adjacent else self._moment(0, self._epochs)
            rng.choice(kinds)(rng.choice((0, *self._honest)), at)
        if rng.randrange(40) == 0:
            self._blackout()
        if repairs:
            self._add_repairs()
        return Plan(tuple(sorted(self._faults, key=lambda fault: fault.at)))

    def _add(self, *faults: Fault) -> bool:
        # Only a running node vanishes, so a departure is checked as the crash that it causes.
        events = (Crash(one.nodes[0], one.at) if isinstance(one, Gone) else one for one in (*self._faults, *faults))
        if validate_plan(Plan(tuple(events)), self._nodes):
            return False
        self._faults += faults
        edges = (faults[-1].at, Plan(faults).end)
        self._edges += [edge for edge in edges if 0 < edge < (self._epochs + 10) * EPOCH_MS]
        return True

    def _moment(self, first: int, last: int) -> int:
        """Return a time within a range of epochs. Most fall just after a block or vote is sent, before it arrives."""
        rng = self._rng
        slot = rng.randrange(first * EPOCH_SLOTS, last * EPOCH_SLOTS)
        sent = rng.choice((0, 6 * MAINNET.rank_ms, MAINNET.vote_ms, rng.randrange(MAINNET.slot_ms)))
        return slot * MAINNET.slot_ms + sent + rng.randint(1, 500)

    def _length(self, at: int) -> int:
        """Return the length of an event. One that starts after the eventful period is never of the longest kind."""
        return self._moment(*self._rng.choice(LENGTHS if at < self._epochs * EPOCH_MS else LENGTHS[:-1]))

    def _sleep(self, node: int, at: int) -> None:
        self._add(Crash(node, at, self._length(at)))

    def _blackout(self) -> None:
        at = Plan(tuple(self._faults)).end
        length = self._moment(*BLACKOUT_EPOCHS)
        for node in range(self._nodes):
            self._add(Crash(node, at + self._moment(0, 1), length + self._moment(0, 3)))

    def _split(self, node: int, at: int) -> None:
        """Separate a node and some companions from the others. Half of the time, these are the nodes that were off."""
        rng = self._rng
        others = [other for other in self._honest if other != node]
        if not others:
            return
        slept = {one.node for one in self._faults if isinstance(one, Crash) and one.at < at <= one.at + one.down_ms}
        far = {node, *(slept if slept and rng.randrange(2) else rng.sample(others, rng.randrange(len(others))))}
        near = [other for other in others if other not in far]
        self._add(*partition(f"cut {len(self._faults)}", at, self._length(at), near, sorted(far)))

    def _restore(self, node: int, at: int) -> None:
        rng = self._rng
        node = node if node in self._restorable else self._restorable[0]
        backup = [Backup(node, rng.randrange(at))] if rng.randrange(2) else []
        if self._add(*backup, Restore(node, at, self._moment(0, rng.choice((1, 1, 4))))) and rng.randrange(2):
            self._split(node, at)

    def _add_repairs(self) -> None:
        """Add repairs, a late return, and a checkpoint for most starts. A young chain has no checkpoint."""
        rng = self._rng
        for _ in range(rng.randint(1, 3)):
            is_adjacent = self._edges and rng.randrange(2)
            at = rng.choice(self._edges) if is_adjacent else self._moment(0, self._epochs + SNAPSHOT_EPOCHS)
            self._repair(rng.choice(self._honest), at)
        self._add(Crash(rng.choice(self._honest), self._moment(4, 11), self._moment(1, 9)))
        for fault in [*self._faults]:
            if isinstance(fault, Join | Crash | Restore | Repair) and fault.node in self._honest and rng.randrange(4):
                started = Plan((fault,)).end
                self._add(FetchCheckpoint(fault.node, started + 1, rng.randrange(2), int(rng.randrange(3) == 0)))

    def _repair(self, node: int, at: int) -> None:
        rng = self._rng
        forgets_ms = self._moment(0, rng.choice((1, 4, 12))) if node in self._restorable and rng.randrange(2) else 0
        down_ms = rng.choice((1_000, self._moment(0, 1)))
        if self._add(Repair(node, at, down_ms, forgets_ms, rng.randrange(2) if forgets_ms else 0)) and rng.randrange(2):
            self._split(node, rng.choice((at, max(0, at - self._moment(0, 2)))))

    def _set_clock(self, node: int, at: int) -> None:
        error = self._rng.choice((1, 1, -1)) * self._rng.choice(CLOCK_ERRORS_MS)
        self._add(WrongClock(node, at, error, self._moment(0, 6)))

    def _depart(self, node: int, at: int) -> None:
        self._add(Gone((node,), at))

    def _change_roster(self, node: int, at: int) -> None:
        self._add(self._rng.choice((Dismiss(node, at), Leave(node, at))))
        if self._rng.randrange(4) == 0:
            self._add(Admit(node, at + self._moment(1, 6)))
