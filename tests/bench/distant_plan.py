"""The layouts, stalls and seeds of `./lucid bench link --only distant`.

Published: the consensus parameters (node/testbed/tor_network.py), and a median round trip to an onion service of 280 ms
from Germany and about 430 ms over all of OnionPerf's vantage points, which the measured one should resemble.
Source: a third party's summary of Tor Metrics' onionperf-latencies.csv for June to September 2026.

Everything else is an assumption: the map and the relays' rates (tests/node/tor/distance_proxy.py), and the stalls.
"""

from random import Random
from typing import Final, NamedTuple

LAYOUTS: Final = (1, 2, 3)
"""The seeds of the maps."""
RELAYS: Final = 20
TORRC: Final = "CircuitBuildTimeout 5\n"
"""Makes each tor start like one that has been used before. A new one assumes 60 s until it has timed 100 circuits.

An owner's tor drops an introduction if two circuits to the rendezvous point exceed its own timeout. The guest's tor is
not told, and tries again after three times its timeout. For a new tor that is 181 s, and Firefox has given up by then.

Source: tor, can_relaunch_service_rendezvous_point and circuit_expire_building.
"""
ALL_STABLE: Final = "AuthDirVoteStableGuaranteeMinUptime 0\nAuthDirVoteStableGuaranteeMTBF 0\n"
"""Lets any relay be one of `first_hops`. tor uses only stable guards, and relays that start a second late are not."""
SESSIONS: Final = 7
"""The sessions of each product on each layout."""
MBITS: Final = (4, 1)
"""The rates of each guest's link, which alternate between sessions."""
SHORT_SETTLING_S: Final = 60.0
"""The time before the first key with `--short`."""
RELEASES: Final = (("0.4.0, connect", "38064ca7", False), ("0.4.0, browser", "38064ca7", True))
"""The products that `--short` compares with: a name, a commit, and whether the guest uses a browser."""
STAGGER_S: Final = 3.0
"""The time between the starts of a round's sessions, which would otherwise compete for the CPU."""
STALL_EVERY_S: Final = 240.0
STALL_S: Final = (1.0, 7.0)
"""Each relay stalls at random, with this mean interval and this range of lengths. A circuit of six relays is then
stalled for a tenth of the time.
"""
FREEZE_S: Final = 5.0
"""The length of the stall that is aimed at the circuit in use."""


class SessionLength(NamedTuple):
    """How long a guest waits and types."""

    settling_s: float
    calm_keys: int
    stalled_keys: int
    """The keys that are typed without stalls, and then with them, about one per second."""


LENGTH: Final = SessionLength(settling_s=120, calm_keys=20, stalled_keys=60)


class Stall(NamedTuple):
    """The time for which one relay passes nothing on, in seconds from the first key."""

    at: float
    seconds: float
    relay: int


def first_hops(layout: int, side: str) -> tuple[list[int], list[int]]:
    """Return the two guards and the four second hops of all guests, or of all owners.

    A tor keeps these for all its circuits, so a product that drew its own would win or lose by luck.
    """
    relays = Random(f"hops {layout} {side}").sample(range(RELAYS), 6)
    return relays[:2], relays[2:]


def stalls(layout: int, session: int, duration_s: float) -> list[Stall]:
    """Return the stalls of one session in order. All products meet the same ones."""
    draw, plan = Random(f"stalls {layout} {session}"), []
    for relay in range(RELAYS):
        at = draw.expovariate(1 / STALL_EVERY_S)
        while at < duration_s:
            plan.append(Stall(at, draw.uniform(*STALL_S), relay))
            at += plan[-1].seconds + draw.expovariate(1 / STALL_EVERY_S)
    return sorted(plan)
