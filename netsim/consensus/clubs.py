"""The faults and membership changes of the `club-*` scenarios, which simulate networks of a few friends.

Node 0 is the founder. The faults begin with it, because rules 1 depend on it.
"""

from collections.abc import Iterator, Sequence
from typing import Final

from consensus.time_units import HOUR_MS, MINUTE_MS
from netsim.catalogue import Options, UnknownScenarioError, option_within
from netsim.consensus.checks import LAG_EPOCHS
from netsim.consensus.network import RosterRequest, SharedConsensusSetup
from netsim.engine.fault_types import Crash, Cut, Fault, Gone, Hours, StepClock
from netsim.engine.hours import format_hours
from netsim.engine.replay import Recipe
from netsim.engine.seeds import derive
from netsim.engine.world import EPOCH
from netsim.network_rules import epoch_ms

DAY_HOURS: Final = 24
BEDTIME_HOUR: Final = 10
"""The hour of each simulated day at which the first node is switched off."""
REBOOT_MS: Final = 2 * MINUTE_MS
STORED_GB: Final = (5, 20, 50, 100, 500)
"""The storage of the members in `club-hours`."""


def partition(name: str, at: int, for_ms: int, near: Sequence[int], far: Sequence[int]) -> tuple[Cut, Cut]:
    """Return the two cuts that separate two groups of nodes."""
    return (
        Cut(f"{name} there", at, tuple(near), tuple(far), for_ms),
        Cut(f"{name} back", at, tuple(far), tuple(near), for_ms),
    )


def nights(nodes: int, ms: int, options: Options) -> tuple[Fault, ...]:
    """Return hours that switch nodes off every day. A night that leaves no time to recover is omitted."""
    night = option_within(options, "sleep_h", 1, DAY_HOURS - 1)
    last = (ms - LAG_EPOCHS * epoch_ms(options)) // HOUR_MS - night
    hours = []
    for node in range(option_within(options, "sleepers", 0, nodes)):
        if bedtimes := range((BEDTIME_HOUR + node * options["apart_h"]) % DAY_HOURS, last + 1, DAY_HOURS):
            awake = format_hours(60 * (bedtimes[0] + night), 60 * (DAY_HOURS - night))
            hours.append(Hours(awake, (node,), at=bedtimes[0] * HOUR_MS, until=(bedtimes[-1] + night) * HOUR_MS))
    if options["sleepers"] and not hours:
        raise UnknownScenarioError("the run ends before the first night is over: increase --minutes")
    return tuple(hours)


def random_hours(recipe: Recipe, until: int) -> Iterator[Hours]:
    """Yield 8 to 16 hours a day for each laptop, in one of two time zones, and for half of them with weekends off."""
    options = recipe.option_values()
    servers = option_within(options, "servers", 0, recipe.nodes - 1)
    idle = option_within(options, "idle", 0, recipe.nodes - servers - 1)
    zones = derive(recipe.seed, "zones").sample(range(-8, 11), 2)
    for node in range(servers, recipe.nodes - idle):
        rng = derive(recipe.seed, "hours", node)
        first, minutes = 15 * rng.randrange(6 * 4, 11 * 4), 60 * rng.choice((8, 8, 9, 9, 12, 16))
        hours = format_hours(first, minutes, rng.choice(("daily", "Mon-Fri")))
        yield Hours(hours, (node,), f"UTC{zones[node % 2]:+}", until=until)


def departure(_nodes: int, ms: int, options: Options) -> tuple[Fault, ...]:
    """Return the fault that removes the founder permanently."""
    hours = options["after_h"]
    if hours * HOUR_MS > ms:
        raise UnknownScenarioError(
            f"the run ends before the founder leaves: raise --minutes above {hours * 60}, or lower the option after_h"
        )
    return (Gone((0,), hours * HOUR_MS),)


def wrong_clocks(nodes: int, ms: int, options: Options) -> tuple[Fault, ...]:
    """Return faults that reboot nodes with a wrong clock after a sixth of the run, and correct it at the half."""
    error = 1_000 * options["error_s"] * (1 if option_within(options, "ahead", 0, 1) else -1)
    return tuple(
        fault
        for node in range(option_within(options, "wrong", 0, nodes) if error else 0)
        for fault in (
            Crash(node, ms // 6, REBOOT_MS),
            StepClock(node, ms // 6 + REBOOT_MS // 2, error),
            StepClock(node, ms // 2, -error),
        )
    )


def split_around_liar(nodes: int, ms: int, _options: Options) -> tuple[Fault, ...]:
    """Return a partition of all nodes but the last into two halves, for the middle third of the run."""
    if nodes < 3:
        raise UnknownScenarioError("a liar needs two other nodes to deceive: use --nodes 3 or more")
    return partition("split", ms // 3, ms // 3, range(nodes // 2), range(nodes // 2, nodes - 1))


def plan_growth(society: SharedConsensusSetup, ms: int, options: Options) -> None:
    """Let the newcomers arrive within half of the run, each doubling of the network taking the same time."""
    founders = len(society.spec.founders)
    doublings = (len(society.ids) // founders).bit_length()
    for number, node in enumerate(society.ids[founders:], founders):
        done = (number // founders).bit_length() - 1
        size = founders << done
        at = ms // 2 * (done * size + number - size) // (doublings * size)
        society.arrivals[node] = EPOCH + at
        if number < founders + options["admitted"]:
            society.requests.append(RosterRequest(at // epoch_ms(options), node, admit=True))


def plan_changes(society: SharedConsensusSetup, ms: int, options: Options) -> None:
    """Let the voters admit each guest and dismiss some founders, at random epochs in the first half of the run."""
    rng = derive(society.seed, "requests")
    founders = len(society.spec.founders)
    epochs = ms // 2 // epoch_ms(options)
    dismissed = society.ids[: option_within(options, "dismissed", 0, founders - 1)]
    society.requests += [RosterRequest(rng.randrange(epochs), node, admit=True) for node in society.ids[founders:]]
    society.requests += [RosterRequest(rng.randrange(epochs), node, admit=False) for node in dismissed]
