"""The part of the link benchmark that runs on a distant Tor network (distant_plan.py).

In each round, every product starts a new session on a still desktop of its own, and so do several echoes. After two
minutes all guests type: first without stalls, and then with them. At the end, this version's circuit in use is frozen
at a relay that a spare does not share, and then closed. A short run ends before the stalls, and compares with 0.4.0.
"""

import secrets
import statistics
import sys
import time
from collections import defaultdict
from collections.abc import Sequence
from contextlib import AsyncExitStack, suppress
from dataclasses import dataclass, field
from functools import partial
from itertools import cycle
from pathlib import Path
from random import Random
from typing import Final, NamedTuple

import trio

from node.runtime.nursery import run_concurrently
from node.tor.control import TorControl, open_control
from node.tor.interface import OnionService, SystemTor
from node.tor.onion import Onion
from node.tor.socks import DialFailedError, dial_onion
from node.tor.supervisor import open_tor
from tests.bench import distant_plan as plan
from tests.bench.circuit_paths import CircuitPath, paths_in_use
from tests.bench.distant_guests import THIS, Session, Sessions, Tors, lucid, novnc
from tests.bench.measure import table
from tests.bench.remotes import Guest
from tests.node.tor.distant_network import DistantNetwork, distant_network
from tests.node.tor.echo import echo_at
from tests.released.archives import check_out_program

ECHO: Final = "echo on one circuit"
THIS_BY_CONNECT: Final = "Lucid, connect"
THIS_IN_BROWSER: Final = "Lucid, browser"
ECHOES: Final = 4
LETTERS: Final = "abcdefghijklmnopqrstuvwxyz"
APART_S: Final = (0.7, 1.3)
LAST_S: Final = 20.0
"""How long the last key may take. One that never appears counts with the time waited."""


class Key(NamedTuple):
    """When a key was pressed, and the seconds until it appeared."""

    at: float
    took: float


@dataclass(slots=True)
class DistantResult:
    """One product's samples from all sessions, in seconds."""

    first_picture: list[float] = field(default_factory=list)
    calm: list[float] = field(default_factory=list)
    stalled: list[float] = field(default_factory=list)
    """All keys that were typed while relays stalled."""
    unshared: list[float] = field(default_factory=list)
    """The same, without those that met the stall of a relay that all of the session's several circuits share."""
    frozen: list[float] = field(default_factory=list)
    closed: list[float] = field(default_factory=list)
    """The keys that were pressed as the circuit in use was frozen or closed."""


class _Typist:
    """A guest who types the alphabet, starting after the letter that the desktop shows."""

    def __init__(self, guest: Guest) -> None:
        self._guest = guest
        shown = guest.seen[-1].letter % len(LETTERS)
        self._letters = cycle(LETTERS[shown:] + LETTERS[:shown])

    async def type(self, count: int, draw: Random) -> list[Key]:
        """Press keys, and return how long each, or a later one, took to appear."""
        guest, pressed = self._guest, list[tuple[float, int]]()
        read = len(guest.seen)
        for _ in range(count):
            letter = next(self._letters)
            pressed.append((time.monotonic(), LETTERS.index(letter) + 1))
            await guest.press(letter)
            await trio.sleep(draw.uniform(*APART_S))
        with trio.move_on_after(LAST_S):
            while guest.seen[-1].letter != pressed[-1][1]:
                await trio.sleep(0.05)
        keys = list[Key]()
        for seen in guest.seen[read:]:
            waiting = [letter for at, letter in pressed[len(keys) :] if at < seen.at]
            if seen.letter in waiting:
                answered = pressed[len(keys) :][: waiting.index(seen.letter) + 1]
                keys += [Key(at, seen.at - at) for at, _ in answered]
        return keys + [Key(at, time.monotonic() - at) for at, _ in pressed[len(keys) :]]


@dataclass(frozen=True, slots=True)
class _Layout:
    """A running network with its users."""

    seed: int
    length: plan.SessionLength
    network: DistantNetwork
    tors: Tors
    controls: tuple[TorControl, TorControl]
    """Those of the guests' and the owners' tor."""
    echo: Onion
    products: dict[str, Sessions]
    results: dict[str, DistantResult]

    async def round(self, number: int, *, is_short: bool) -> None:
        """Measure one new session of every product."""
        for line in self.tors.guest_lines:
            line.limit(plan.MBITS[number % len(plan.MBITS)])
        sessions, typists = dict[str, Session](), dict[str, _Typist]()
        async with AsyncExitStack() as stack:
            for name, start in self.products.items():
                print(f"  starting {name}", file=sys.stderr, flush=True)
                sessions[name] = await stack.enter_async_context(start())
                self.results[name].first_picture.append(sessions[name].first_picture_s)
                if name == THIS_IN_BROWSER:  # this version's sessions come first
                    settled = trio.current_time() + self.length.settling_s
                    await trio.sleep(plan.HEAD_START_S if is_short else 0)
            if is_short:
                settled = trio.current_time() + plan.SHORT_SETTLING_S
            await run_concurrently(*[self._time_echo] * ECHOES)
            await trio.sleep_until(settled)
            for name, session in sessions.items():
                typists[name] = _Typist(await stack.enter_async_context(session.watch()))
            await trio.sleep(2)
            for name, keys in (await self._type(typists, self.length.calm_keys, number)).items():
                self.results[name].calm += [key.took for key in keys]
            if is_short:
                return
            await self._type_with_stalls(number, sessions, typists)
            for name in (THIS_BY_CONNECT, THIS_IN_BROWSER):
                await self._freeze(name, sessions, typists[name])
                await self._close(name, sessions, typists[name])

    async def _time_echo(self) -> None:
        times = []
        with suppress(DialFailedError):
            async with await dial_onion(self.tors.guest.socks, self.echo, 80, secrets.token_hex()) as stream:
                for _ in range(5):
                    began = time.monotonic()
                    await stream.send_all(b".")
                    await stream.receive_some(1)
                    times.append(time.monotonic() - began)
            self.results[ECHO].calm.append(statistics.median(times))

    async def _type(self, typists: dict[str, _Typist], count: int, number: int) -> dict[str, list[Key]]:
        keys = dict[str, list[Key]]()

        async def type_one(name: str) -> None:
            keys[name] = await typists[name].type(count, Random(f"{self.seed} {number} {name}"))

        await run_concurrently(*(partial(type_one, name) for name in typists))
        return keys

    async def _paths(self, sessions: dict[str, Session]) -> dict[str, list[CircuitPath]]:
        """Return each session's circuits. Only this version's browser uses addresses other than its link's."""
        names = {session.onion: name for name, session in sessions.items()}
        paths = defaultdict[str, list[CircuitPath]](list)
        for path in await paths_in_use(*self.controls):
            paths[names.get(path.onion, THIS_IN_BROWSER)].append(path)
        return paths

    async def _type_with_stalls(self, number: int, sessions: dict[str, Session], typists: dict[str, _Typist]) -> None:
        relays, paths = self.network.net.relays, await self._paths(sessions)
        stalls, began = plan.stalls(self.seed, number, self.length.stalled_keys), time.monotonic()

        async def stall() -> None:
            for one in stalls:
                await trio.sleep(max(0, began + one.at - time.monotonic()))
                await self.network.stall(relays[one.relay].address, one.seconds)

        async with trio.open_nursery() as nursery:
            nursery.start_soon(stall)
            typed = await self._type(typists, self.length.stalled_keys, number)
        await trio.sleep(max([0, *(began + one.at + one.seconds - time.monotonic() for one in stalls)]))
        for name, keys in typed.items():
            shared = frozenset.intersection(*(path.relays for path in paths[name])) if len(paths[name]) > 1 else ()
            spans = [(began + one.at, one.seconds) for one in stalls if relays[one.relay].name in shared]
            self.results[name].stalled += [key.took for key in keys]
            self.results[name].unshared += [
                key.took for key in keys if not any(at - key.took < key.at < at + seconds for at, seconds in spans)
            ]

    async def _freeze(self, name: str, sessions: dict[str, Session], typist: _Typist) -> None:
        if not (paths := (await self._paths(sessions))[name]):
            return
        first, *others = paths
        own = first.relays.difference(*(path.relays for path in others[:1]))
        if relay := next((relay for relay in self.network.net.relays if relay.name in own), None):
            await self.network.stall(relay.address, plan.FREEZE_S)
            ends = trio.current_time() + plan.FREEZE_S
            self.results[name].frozen.append((await typist.type(1, Random(0)))[0].took)
            await trio.sleep_until(ends)

    async def _close(self, name: str, sessions: dict[str, Session], typist: _Typist) -> None:
        if paths := (await self._paths(sessions))[name]:
            await self.controls[0].close_circuit(paths[0].circuit)
            self.results[name].closed.append((await typist.type(1, Random(0)))[0].took)


async def measure_distant(
    folder: Path, layouts: Sequence[int], sessions: int, length: plan.SessionLength, *, is_short: bool = False
) -> dict[str, DistantResult]:
    """Run that many sessions of every product on each layout."""
    results = defaultdict(DistantResult)
    for seed in layouts:
        own = folder / f"d{seed}"
        async with AsyncExitStack() as stack:
            network = await stack.enter_async_context(distant_network(own, seed, plan.RELAYS))
            tors = Tors(await network.net.client(0), await network.net.client(1), network.torrc)
            controls = [await stack.enter_async_context(open_control(one.control)) for one in (tors.guest, tors.owner)]
            tor = await stack.enter_async_context(open_tor(SystemTor(tors.owner.control, tors.owner.socks, True)))
            service = OnionService(secrets.token_bytes(32), {80: await stack.enter_async_context(echo_at(own / "e"))})
            products = {
                THIS_BY_CONNECT: await lucid(stack, own / "a", tors, THIS, in_browser=False),
                THIS_IN_BROWSER: await lucid(stack, own / "b", tors, THIS, in_browser=True),
            }
            if is_short:
                release = check_out_program("38064ca7", own / "release")
                products["0.4.0, connect"] = await lucid(stack, own / "c", tors, release, in_browser=False)
                products["0.4.0, browser"] = await lucid(stack, own / "d", tors, release, in_browser=True)
            else:
                products["noVNC"] = await novnc(stack, own / "n", tors)
            layout = _Layout(seed, length, network, tors, tuple(controls), await tor.serve(service), products, results)
            for number in range(sessions):
                await layout.round(number, is_short=is_short)
                latest = {
                    name: round(1000 * statistics.median(_latest(name, results[name], length.calm_keys)))
                    for name in results
                }
                print(f"  layout {seed}, session {number + 1}, median ms: {latest}", file=sys.stderr, flush=True)
    return results


def _latest(name: str, result: DistantResult, keys: int) -> list[float]:
    return result.calm[-(ECHOES if name == ECHO else keys) :]


def _spread(seconds: Sequence[float]) -> str:
    """Format the median and the 95th percentile in milliseconds."""
    if not seconds:
        return "–"
    ordered = sorted(seconds)
    return f"{1000 * statistics.median(ordered):.0f}/{1000 * ordered[int(0.95 * len(ordered))]:.0f}"


def print_distant(results: dict[str, DistantResult]) -> None:
    """Print a row for each product."""
    header = ["ms, median/95 %", "sessions", "first picture", "key", "with stalls", "not shared", "frozen", "closed"]
    rows = []
    for name, one in results.items():
        samples = one.first_picture, one.calm, one.stalled, one.unshared, one.frozen, one.closed
        rows.append([name, str(len(one.first_picture or one.calm)), *map(_spread, samples)])
    table([header, *rows])
