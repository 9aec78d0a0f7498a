"""The simulations of a club: the daemon's consensus for each number of voters, and its replication for each of copies.

Neither depends on the other, because replication continues while finality waits. With one seed, every choice meets the
same outages, so that the choices differ by more than chance. Credit depends on both, and is simulated for the best.
"""

from collections import Counter
from collections.abc import Sequence
from dataclasses import asdict, replace
from math import ceil, comb
from statistics import fmean
from typing import Any, Final, NamedTuple

from consensus.blocks.finality import quorum_size
from consensus.params import MAINNET, PER_MILLE, bounds
from consensus.time_units import DAY_MINUTES, DAY_MS, HOUR_MS, HOUR_S, MINUTE_MS
from netsim.catalogue import named
from netsim.consensus import scenarios
from netsim.engine.checks import judge
from netsim.engine.faults import Plan
from netsim.engine.seeds import derive
from netsim.engine.world import EPOCH
from netsim.forecast.groups import ClubDescription, outages
from netsim.forecast.parts import EPOCH_LEAST_MS, durability_options
from netsim.network_rules import epoch_ms, network_of, params_from_options
from netsim.replicas.census import DEPARTURE
from netsim.replicas.durability import limits_of
from netsim.replicas.leases import REPLICA_BYTES
from netsim.replicas.loss import SESSION_CHUNKS
from netsim.replicas.population import Population
from netsim.results.live import RunProgress
from netsim.rewards.economy import Economy
from netsim.rewards.operators import Operator, Rig
from netsim.scenarios import recipe
from node.overlay.replica_protocol.host_messages import Fetch, StoragePolicy, Untimely
from node.overlay.replicas.always_on import JUDGED_EPOCHS, with_enough_uptime

CHUNKS_LEAST: Final = 36
EPOCH_SLOTS: Final = 6
"""The most slots of a simulated epoch. Voters vote once per epoch, so more slots only add cost."""
SETTLING_DAYS: Final = 2
"""The time in which holders that slept through a placement learn of each other."""
OBSERVED_DAYS: Final = 7
"""A whole week of hours, and on mainnet a change of era, at which surplus copies are deleted."""
CALM_DAYS: Final = 2
"""If every day has the same hours and this many pass without a repair, the rest of the week is not simulated."""
CREDIT_EPOCHS: Final = 72
"""The least time for credits and weights to settle, and again for counting them."""
SAMPLE_MS: Final = 15 * MINUTE_MS


class QuorumHours(NamedTuple):
    """What the voters' hours mean for their quorum, without random outages."""

    share: float
    """The share of the time for which a quorum is online."""
    spare: int
    """The voters beyond a quorum at the worst time of the week. It is negative if there is no quorum then."""


def count_quorum(club: ClubDescription, voters: Sequence[int]) -> QuorumHours:
    """Calculate for how long some of a club's nodes have a quorum."""
    members = club.members
    awake = Counter(map(sum, zip(*(members[node].week for node in voters), strict=True)))
    quorum = quorum_size(len(voters))
    return QuorumHours(sum(awake[count] for count in awake if count >= quorum) / awake.total(), min(awake) - quorum)


def choose_voters(club: ClubDescription, count: int) -> list[int]:
    """Return the nodes with a quorum for longest, found by exchanging one at a time. The founder is first."""
    members = club.members
    able = sorted((node for node, group in enumerate(members) if group.vote), key=lambda n: -members[n].online_share)
    chosen = able[:count]
    while True:
        leaving = {members[node]: node for node in chosen}.values()
        joining = {members[node]: node for node in reversed(able) if node not in chosen}.values()
        swaps = ([new if node == old else node for node in chosen] for old in leaving for new in joining)
        best = max([chosen, *swaps], key=lambda voters: count_quorum(club, voters))
        if best is chosen:
            return sorted(chosen, key=able.index)
        chosen = best


def simulate_finality(
    club: ClubDescription, voters: Sequence[int], seed: int, slots: int = EPOCH_SLOTS
) -> dict[str, Any]:
    """Run the consensus among these nodes for two days or a week. Return each checkpoint's wait as JSON data."""
    network = club.network
    days = max(2, club.cycle_days, ceil(12 * epoch_ms(network.rules) / DAY_MS))
    params = params_from_options(network.rules)
    slots = min(params.hour_slots, max(slots, ceil(epoch_ms(network.rules) / bounds()["slot_ms"].high)))
    options = asdict(replace(params, hour_slots=slots, slot_ms=epoch_ms(network.rules) // slots)) | network.version
    options |= {"founders": len(voters), "latency_ms": network.latency_ms}
    plan = Plan(tuple(outages([club.schedule(node, seed, days) for node in voters])))
    settings = {key: str(int(value)) for key, value in options.items()}
    stage = scenarios.stage(recipe(named("club-life"), len(voters), seed, days * DAY_MINUTES, settings, plan))
    broken = judge(stage.world, EPOCH + days * DAY_MS, stage.checks)
    return {
        "waits_h": [seconds / HOUR_S for seconds in stage.measures.waits_s],
        "broken": broken and f"{len(voters)} voters, seed {seed}: {broken.check}: {broken.sentence}",
    }


def simulate_credit(
    club: ClubDescription, voters: Sequence[int], held_gb: Sequence[float], seed: int
) -> dict[str, Any]:
    """Run the consensus' credit and election for nodes that store these GB. Return each node's totals as JSON data."""
    network = club.network
    params = params_from_options(network.rules)
    if epoch_ms(network.rules) < EPOCH_LEAST_MS:  # days of such epochs would take hours
        params = replace(MAINNET, leader_rule=params.leader_rule)
    cycles = ceil(CREDIT_EPOCHS * params.hour_slots * params.slot_ms / (club.cycle_days * DAY_MS))
    days = cycles * club.cycle_days
    slots = days * DAY_MS // params.slot_ms
    economy = Economy(
        seed,
        [Operator(str(node), (Rig(round(1_000 * gb), 0, PER_MILLE),)) for node, gb in enumerate(held_gb)],
        params,
        2 * slots,
        0,
        schedules={node: club.schedule(node, seed, 2 * days) for node in range(len(held_gb))},
        voters=voters,
        **network_of({"rules": network.newest_rules}).eras,
    )
    economy.run(slots)
    economy.reset_totals()
    economy.run(2 * slots)
    totals = {"work": economy.worked, "credit": economy.credited, "slots": economy.led, "votes": economy.votes_cast}
    return {
        "epochs": economy.epochs,
        **{name: [total[identity.node] for identity in economy.identities] for name, total in totals.items()},
    }


class ClubStorage:
    """A club's replication, in three phases: the members record, an ordinary week passes, and one member leaves.

    Every node is both an owner and a storage node. A few chunks stand for all recordings, and the disks are scaled down
    by the same factor, so the daemon's own limits on space apply.
    """

    def __init__(self, club: ClubDescription, copies: int, seed: int) -> None:
        self._club = club
        self._rng = derive(seed, "club")
        members = club.members
        volumes = [club.kept_gb(group) for group in members]
        chunks = max(CHUNKS_LEAST, 2 * len(members))
        self._chunk_gb = sum(volumes) / chunks
        faultless = dict.fromkeys(("departures", "shocks", "away", "disks"), 0)
        options: dict[str, Any] = {**named("durability").options, **durability_options(club.network), **faultless}
        options["copies"] = copies
        self._population = population = Population(seed, options, limits_of(options))
        population.share_disks([group.disk_gb for group in members], REPLICA_BYTES / self._chunk_gb)
        population.create_world(len(members), ())
        self._world, self._census = population.world, population.census
        self._census.watch(DAY_MS)
        self._repair_ms = club.cycle_days * DAY_MS + 3 * population.limits.repair_ms
        days = 2 * club.cycle_days + SETTLING_DAYS + OBSERVED_DAYS + ceil(self._repair_ms / DAY_MS)
        schedules = [club.schedule(node, seed, days + 1) for node in range(len(members))]
        population.apply_plan(Plan(tuple(outages(schedules))), len(members))
        # No chain runs here, so the hours stand for a week of reports and blocks.
        uptimes = {
            bytes(node.id): round(JUDGED_EPOCHS * PER_MILLE * fmean(schedule))
            for node, schedule in zip(self._world.nodes, schedules, strict=True)
        }
        population.policy = StoragePolicy(always_on=with_enough_uptime(uptimes, JUDGED_EPOCHS), is_current=True)
        # The daemon starts again with a chunk that found no storage node within a day.
        self._world.on_fact(Untimely, lambda _now, node, fact: population.request_placement(node, fact.chunk))
        offset = self._rng.random()
        for number in range(chunks):
            reached_gb = (number + offset) * self._chunk_gb
            owner = sum(sum(volumes[:node]) <= reached_gb for node in range(1, len(members)))
            awake = [minute for minute in range(club.cycle_days * DAY_MINUTES) if schedules[owner][minute]]
            population.record(owner, number, EPOCH + self._rng.choice(awake or [0]) * MINUTE_MS + MINUTE_MS // 2)

    def run(self) -> dict[str, Any]:
        """Run all phases, and return the measurements as JSON data."""
        self._world.run(EPOCH + (self._club.cycle_days + SETTLING_DAYS) * DAY_MS)
        self._census.observe()
        return self._observe_week() | self._lose_member()

    def _observe_week(self) -> dict[str, Any]:
        world, census = self._world, self._census
        nodes, chunks = range(len(world.nodes)), len(census.holders)
        received, sent, held = Counter[int](), Counter[int](), Counter[int]()
        world.on_fact(Fetch, lambda _now, node, _fact: received.update([node]))
        world.on_fact(Fetch, lambda _now, _node, fact: sent.update([world.by_id[fact.peer].index]))
        readable: list[int] = []
        for now in range(world.now + SAMPLE_MS // 2, world.now + OBSERVED_DAYS * DAY_MS, SAMPLE_MS):
            if len(readable) * SAMPLE_MS == CALM_DAYS * DAY_MS and self._club.cycle_days == 1 and not received:
                break
            world.run(now)
            readable.append(sum(census.readable(chunk) > 0 for chunk in census.holders))
            held.update({node: len(replicas) for node, replicas in census.held.items()})
        # A recording is any SESSION_CHUNKS of the chunks, and needs them all.
        whole = fmean(comb(count, SESSION_CHUNKS) for count in readable) / comb(chunks, SESSION_CHUNKS)
        return {
            "chunk_unfetchable": 1 - fmean(readable) / chunks,
            "recording_unfetchable": 1 - whole,
            "copies": [len(holders) for holders in census.holders.values()],
            "held_gb": [held[node] * self._chunk_gb / len(readable) for node in nodes],
            "received_gb_a_day": [received[node] * self._chunk_gb / OBSERVED_DAYS for node in nodes],
            "sent_gb_a_day": [sent[node] * self._chunk_gb / OBSERVED_DAYS for node in nodes],
        }

    def _lose_member(self) -> dict[str, Any]:
        """Measure how fast the storage nodes replace a member's copies without the owners' help."""
        world, census, population = self._world, self._census, self._population
        world.run(world.now + self._rng.randrange(self._club.cycle_days * DAY_MS))
        population.owners_repair = False
        population.depart(self._rng.choice([node for node, replicas in census.held.items() if replicas] or [0]))
        deadline = world.now + self._repair_ms
        while (has_spare := census.enough_since is not None) and census.unreplaced_ms() and world.now < deadline:
            world.run(world.now + HOUR_MS)
        return {
            "repair_h": census.unhindered_repair_ms(DEPARTURE, population.limits.repair_ms) / HOUR_MS,
            "replaced": len(census.repairs_ms),
            "unreplaced": len(census.unreplaced_ms()) * has_spare,
        }


def simulate_choices(club: ClubDescription, subject: str, seed: int) -> dict[str, dict[str, Any]]:
    """Return one seed's results for each number of "voters" or "copies". This is what a worker runs."""
    counts = club.voters if subject == "voters" else club.copies
    results = {}
    with RunProgress(as_lines=True) as progress:
        for done, count in enumerate(counts):
            progress.report(sum(counts[:done]) / sum(counts), f"{count} {subject}")
            if subject == "voters":
                results[str(count)] = simulate_finality(club, choose_voters(club, count), seed)
            else:
                results[str(count)] = ClubStorage(club, count, seed).run()
    return results
