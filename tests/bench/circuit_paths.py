"""Finds out which relays carry a session, from the control ports of the guest's and the owner's tor."""

import re
from collections import Counter
from dataclasses import dataclass
from typing import Final

import trio

from node.tor.control import TorControl

SAMPLE_S: Final = 2.2
"""tor reports each circuit's traffic once a second."""
_JOINED: Final = re.compile(r"(?m)^(\d+) BUILT (\S+) .*HS_STATE=HS[CS]R_JOINED REND_QUERY=(\w+)")


@dataclass(frozen=True, slots=True)
class CircuitPath:
    """A circuit between a guest and an onion service."""

    circuit: str
    """Its ID in the guest's tor."""
    relays: frozenset[str]


async def _busy_halves(control: TorControl, counter: str, found: list[tuple[str, str, list[str]]]) -> None:
    """List the rendezvous circuits that carry traffic, the busiest first, each with its onion address and relays."""
    traffic = Counter[str]()
    async with control.events("CIRC_BW") as events:
        with trio.move_on_after(SAMPLE_S):
            async for event in events:
                traffic[event.pairs["ID"]] += int(event.pairs[f"DELIVERED_{counter}"])
    joined = _JOINED.findall(await control.info("circuit-status"))
    for circuit, path, onion in sorted(joined, key=lambda row: -traffic[row[0]]):
        if traffic[circuit]:
            found.append((circuit, onion, re.findall(r"~(\w+)", path)))


async def paths_in_use(guest: TorControl, owner: TorControl) -> list[CircuitPath]:
    """Return the circuits that carry traffic, the busiest first.

    The two halves of a circuit are matched by their address and rendezvous point.
    """
    near, far = [], []
    async with trio.open_nursery() as nursery:
        nursery.start_soon(_busy_halves, guest, "READ", near)
        nursery.start_soon(_busy_halves, owner, "WRITTEN", far)
    paths = []
    for circuit, onion, relays in near:
        if other := next((half for half in far if half[1] == onion and half[2][-1] == relays[-1]), None):
            far.remove(other)
            paths.append(CircuitPath(circuit, frozenset((*relays, *other[2]))))
    return paths
