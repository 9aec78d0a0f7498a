"""The durability simulation: storage nodes leave permanently, new ones join, and replication must keep up.

    one or two days of placement ── owners go offline ──→ departures, repairs and registry changes until the end

Every node runs the daemon's replication (netsim.replicas.holder). Links are nearly instantaneous, because the relevant
processes take hours.

`departures` per cent of the storage nodes leave each month, after exponential lifetimes. Each is replaced after
`replace_d` days by a node with a new identity, and the registry reflects both at the next era. Nothing else fails,
unless `away`, `disks`, `rot`, `shocks` or a fault plan specifies it (netsim.replicas.population).

`liars` per cent of the storage nodes cheat in ways that challenges detect, and `withholders` per cent in a way that
they cannot (netsim.replicas.adversaries). The defaults of 10 and 0 are assumptions.

Owners store no replicas for others and never depart. `owners_online` per cent of them stay online, and the others go
offline once their chunks are placed. An online owner can re-encode any replica, so its chunks cannot be lost.

Source: docs/internals/architecture.md, docs/internals/protocol.md §4.
"""

from collections.abc import Iterable, Mapping, Sequence
from dataclasses import replace
from typing import Final

from consensus.errors import LucidError
from consensus.merkle import segment_root
from consensus.replicas.placement import REPLICAS
from consensus.replicas.terms import COPIES_MAX, StorageTerms
from consensus.time_units import HOUR_MS
from netsim import network_rules
from netsim.engine.checks import Broken, Check, FaultsTook, Report, TimeForward
from netsim.engine.replay import Recipe
from netsim.engine.world import World
from netsim.replicas.adversaries import LIARS_MAX, SERVED, SHOWN, TURN_MS, LyingDisk
from netsim.replicas.census import Census, poisson_bounds
from netsim.replicas.holder import replica
from netsim.replicas.population import PLACING_MS, KeySource, Population
from node.overlay.replica_protocol.host_messages import Challenged, Stored
from node.overlay.replicas.custody import ReplicateLimits

SAMPLES: Final = 240
AWAY_MAX: Final = 90
EARLIER_OPTIONS: Final = {"copies": REPLICAS, "replace_d": 0, "shocks": 0, "shock_share": 10}
"""The values of the options that replay files up to release 0.4.0 do not contain."""
REPAIR_MARGIN_MS: Final = 24 * HOUR_MS
"""The time allowed for finding a new storage node and copying, in addition to detecting the loss."""


class InvalidOptionsError(LucidError):
    """The options are invalid. The message names them and their valid values."""


class Mended(Check):
    """Checks that a surviving chunk has all its copies again within the repair time plus a day of its last departure.

    Accepting a dishonest node counts as a departure two days later, since it may pass challenges for that long. The
    check applies from the start of the era and only while half of its registry is alive, because otherwise no node may
    be left to take a copy.
    """

    def __init__(self, population: Population, bound_ms: int) -> None:
        self.population = population
        self.census = population.census
        self.bound_ms = bound_ms

    def watch(self, world: World, report: Report) -> None:
        """Check four times a day."""
        world.every(6 * HOUR_MS, lambda: self._check(world, report))

    def end(self, world: World, report: Report) -> None:
        """Check once more at the end."""
        self._check(world, report)

    def _check(self, world: World, report: Report) -> None:
        census = self.census
        population = self.population
        due = world.now - self.bound_ms
        living = population.living()
        if population.registered > due or living <= REPLICAS or 2 * living < len(population.registry):
            return
        for chunk in census.holders:
            if (
                census.readable(chunk)
                and census.lasting(chunk) < min(census.wanted, living - 1)
                and (last := census.last_change(chunk)) < due
            ):
                hours = (world.now - last) // HOUR_MS
                report(
                    -1,
                    f"chunk {chunk.hex()[:8]} is still under-replicated {hours} hours after the last departure or "
                    "false claim",
                )
                return


class AllPlaced(Check):
    """Checks that every chunk has all its storage nodes, honest or not, before the first departure."""

    def __init__(self, census: Census) -> None:
        self.census = census

    def watch(self, world: World, report: Report) -> None:
        """Check at the end of the placement day."""
        world.at(self.census.begun + PLACING_MS, lambda: self._check(report))

    def _check(self, report: Report) -> None:
        census = self.census
        short = sum(len(held) + len(census.claims[chunk]) < census.wanted for chunk, held in census.holders.items())
        if short:
            report(
                -1, f"{short} chunks have not found {census.wanted} storage nodes within {PLACING_MS // HOUR_MS} hours"
            )


class Target(Check):
    """Checks that the lower 95 % bound of the observed loss rate does not exceed the target rate."""

    def __init__(self, census: Census, ppm: float) -> None:
        self.census = census
        self.ppm = ppm

    def end(self, world: World, report: Report) -> None:
        """Compare the number of losses with the target."""
        del world
        numbers = self.census.numbers()
        years = numbers["chunk_years"]
        lost = numbers["lost"]
        if self.ppm and lost and poisson_bounds(lost)[0] > self.ppm / 1e6 * years:
            report(-1, f"{lost} chunks lost in {years} chunk-years, but the target is {self.ppm} per million")


class NothingFalseBelieved(Check):
    """Checks that honest nodes sign only for the bytes that were placed, and accept no false challenge response."""

    def __init__(self, population: Population) -> None:
        self.population = population

    def watch(self, world: World, report: Report) -> None:
        """Watch every receipt and challenge response."""
        disks = self.population.disks

        def stored(_now: int, index: int, fact: Stored) -> None:
            disk = disks[world.nodes[index].id]
            data = replica(fact.chunk, fact.j)
            if not isinstance(disk, LyingDisk) and disk.get(segment_root(data)) != data:
                report(index, f"it signed for replica {fact.j} of {fact.chunk.hex()[:8]}, but stores different bytes")

        def challenged(now: int, index: int, fact: Challenged) -> None:
            disk = disks[fact.holder]
            if fact.passed and isinstance(disk, LyingDisk):
                turned = disk.turned.get(segment_root(replica(fact.chunk, fact.j)), now)
                if turned < now - self.population.limits.answer_ms:
                    report(index, f"it accepted a false response for replica {fact.j} of {fact.chunk.hex()[:8]}")

        world.on_fact(Stored, stored)
        world.on_fact(Challenged, challenged)


class LiesTold(Check):
    """Checks that the dishonest nodes really cheated, or the run would prove nothing about them."""

    def __init__(self, options: Mapping[str, int]) -> None:
        self.options = options

    def end(self, world: World, report: Report) -> None:
        """Check the counters of false responses."""
        for sort, lie in (("liars", SHOWN), ("withholders", SERVED)):
            if self.options[sort] and not world.counts[lie]:
                report(-1, f"{self.options[sort]} per cent of the storage nodes are {sort}, but there were no {lie}")


class DurabilityStage:
    """A durability simulation that is ready to run, with its metrics and checks."""

    def __init__(self, population: Population, checks: Sequence[Check]) -> None:
        self.population = population
        self.checks = checks
        self.world = population.world
        self.measures = population.census
        self.broken: Broken | None = None

    def short(self) -> float | None:
        """Return the number of under-replicated chunks."""
        return float(self.measures.short[-1]) if self.measures.short else None


def challenge_epochs(options: Mapping[str, int]) -> int:
    """Return the number of epochs between challenges: `challenge_h`, or else a quarter of the repair time."""
    return options["challenge_h"] or max(1, options["repair_h"] // 4)


def limits_of(options: Mapping[str, int]) -> ReplicateLimits:
    """Return the replication limits for the options. Raise InvalidOptionsError if they are invalid."""
    wrong = [
        f"departures is {options['departures']}: must be a monthly percentage below 100"
        if options["departures"] >= 100
        else "",
        f"owners_online is {options['owners_online']}: must be a percentage" if options["owners_online"] > 100 else "",
        f"away is {options['away']}: must be a percentage of at most {AWAY_MAX}" if options["away"] > AWAY_MAX else "",
        f"disks is {options['disks']}: must be a yearly percentage below 100" if options["disks"] >= 100 else "",
        f"rot is {options['rot']}: must be at most 10,000 (per 10,000 replicas and year)"
        if options["rot"] > 10_000
        else "",
        *(
            f"{sort} is {options[sort]}: must be a percentage of at most {LIARS_MAX}"
            for sort in ("liars", "withholders")
            if options[sort] > LIARS_MAX
        ),
        "repair_h and chunks must be at least 1" if options["repair_h"] < 1 or options["chunks"] < 1 else "",
    ]
    ranges = {"copies": (REPLICAS, COPIES_MAX), "replace_d": (0, 3_650), "shocks": (0, 365), "shock_share": (1, 100)}
    wrong += [
        f"{name} is {options[name]}: must be from {low} to {high:,}"
        for name, (low, high) in ranges.items()
        if not low <= options[name] <= high
    ]
    every = challenge_epochs(options)
    if 2 * every > max(2, options["repair_h"]):
        wrong.append(f"challenge_h is {every}: two challenges must fit into the repair time")
    if any(wrong):
        raise InvalidOptionsError("; ".join(filter(None, wrong)))
    limits = network_rules.limits_of(
        network_rules.params_from_options(options), challenge_hours=every, repair_hours=options["repair_h"]
    )
    return replace(limits, initial_terms=StorageTerms(options["copies"]))


def stage(recipe: Recipe, recorded: Iterable[int] = (), *, keys: KeySource | None = None) -> DurabilityStage:
    """Build a durability simulation from a run's settings, with real signatures if `keys` is given.

    Raise InvalidOptionsError for invalid options.
    """
    options = EARLIER_OPTIONS | recipe.option_values()
    limits = limits_of(options)
    for sort in ("liars", "withholders"):
        if 0 < recipe.nodes * options[sort] < 100:
            raise InvalidOptionsError(
                f"{options[sort]} per cent of {recipe.nodes} nodes is less than one node: increase {sort}, "
                "or set it to 0"
            )
    everybody = Population(recipe.seed, options, limits, keys)
    if recipe.duration_ms < everybody.settled_ms + 2 * HOUR_MS:
        raise InvalidOptionsError(
            "placing chunks and detecting dishonest storage nodes requires at least "
            f"{everybody.settled_ms // HOUR_MS + 2} hours: increase --minutes"
        )
    everybody.create_world(recipe.nodes, recorded)
    everybody.add_owners()
    census = everybody.census
    census.watch(max(HOUR_MS, recipe.duration_ms // SAMPLES))
    everybody.apply_plan(recipe.plan, recipe.nodes)
    bound = limits.repair_ms + REPAIR_MARGIN_MS + (TURN_MS if options["liars"] else 0)
    checks: list[Check] = [
        TimeForward(24 * HOUR_MS),
        AllPlaced(census),
        Mended(everybody, bound),
        Target(census, options["target_ppm"]),
        NothingFalseBelieved(everybody),
        LiesTold(options),
    ]
    if recipe.plan.faults:
        checks.append(FaultsTook(recipe.plan))
    return DurabilityStage(everybody, checks)
