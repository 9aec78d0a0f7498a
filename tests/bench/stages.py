"""The part of `./lucid bench link` that breaks a key's delay in the browser into stages, while the desktop scrolls.

Probes report when a key, and then the first frame that shows it, pass each point: stage_probes.py on the owner's side
and stage_probes.js in the browser. The kernel stamps the browser's lines as they are written. All times are on one
clock, so the stages of a key add up to its delay.
"""

import random
import secrets
import socket
import statistics
import struct
import sys
import tempfile
import time
from collections.abc import Callable, Iterator, Sequence
from contextlib import suppress
from dataclasses import dataclass
from pathlib import Path
from typing import Final, NamedTuple

import trio

from node.runtime.nursery import bare_nursery
from node.virtual_desktops.x_server import virtual_display
from pipeline.child import child
from tests.bench.browser_guest import PageGuest
from tests.bench.desk import decode_band
from tests.bench.distant_guests import sharing
from tests.bench.link_share import Testbed
from tests.bench.measure import table
from tests.bench.remotes import SIZE
from tests.bench.session import KEYS, SETTLE_S, type_keys
from tests.released.archives import check_out_program
from tests.system.waiting import awaited

PROBES: Final = Path(__file__).with_name("stage_probes")
RELEASE: Final = ("0.5.0", "b153a452")
STAGES: Final = {
    "sent": "browser: key event to WebSocket",
    "received": "way out, through tor",
    "injected": "queue and injection",
    "drawn": "application",
    "grabbing": "wait for the capture",
    "grabbed": "grab, compare and convert",
    "encoded": "encoding",
    "offered": "to the recorder",
    "taken": "pacing",
    "arrived": "way back, through tor",
    "decoding": "wait for the decoder",
    "decoded": "decoding",
    "converted": "colour conversion",
    "painting": "wait for painting",
    "painted": "painting",
    "seen": "compositing",
}
"""The stages in order, by the event that ends each."""
DRAIN_S: Final = 0.25
_SO_TIMESTAMPNS: Final = 35
_TIMESPEC: Final = struct.Struct("ll")


class Event(NamedTuple):
    """A line from a probe."""

    at: float
    name: str
    values: Sequence[str]


@dataclass(frozen=True, slots=True)
class StageRow:
    """The mean ms of each stage for one product. Unlike medians, means add up."""

    product: str
    round_trip_ms: int
    keys: int
    stages_ms: dict[str, float]
    key_ms: int
    """The median of the whole delay."""


class BrowserLog:
    """Collects what a browser prints to `stdout`, with the time at which it was written."""

    def __init__(self) -> None:
        self._reading, self._writing = socket.socketpair(type=socket.SOCK_DGRAM)
        self._reading.setsockopt(socket.SOL_SOCKET, _SO_TIMESTAMPNS, 1)
        self.stdout = self._writing.fileno()

    def close(self) -> None:
        """Close both ends."""
        self._reading.close()
        self._writing.close()

    async def collect(self, events: list[Event]) -> None:
        """Read a few times a second until cancelled. Waking for each line would take CPU time from the browser."""
        while True:
            await trio.sleep(DRAIN_S)
            offset = time.monotonic() - time.time()
            with suppress(BlockingIOError):
                while True:
                    line, ((_, _, stamp),), _, _ = self._reading.recvmsg(4096, 64, socket.MSG_DONTWAIT)
                    seconds, nanoseconds = _TIMESPEC.unpack(stamp)
                    name, *values = line.decode(errors="replace").split() or [""]
                    events.append(Event(offset + seconds + nanoseconds / 1e9, name, values))


def _letter_in(squares: str) -> int:
    numbers = decode_band([True, False, *(square == "1" for square in squares), *[False] * 8])
    return numbers[0] if numbers else 0


def follow_key(events: Sequence[Event], pressed: Event) -> dict[str, float] | None:
    """Return the ms of each of a key's stages, or None if it did not pass them all. `events` are in order."""
    times = [pressed.at]

    def reach(name: str, matches: Callable[..., bool], since: float | None = None) -> Sequence[str]:
        later = (one for one in events if one.name == name and one.at >= (since or times[-1]))
        event = next(one for one in later if matches(*one.values))
        times.append(max(event.at, times[-1]))
        return event.values

    (letter,) = pressed.values
    position = KEYS.index(letter) + 1
    try:
        for name in ("sent", "received", "injected", "drawn"):
            reach(name, lambda other: other == letter)
        # A grab that was under way may have caught the letter already.
        reach("grabbing", lambda squares: _letter_in(squares) == position, since=times[1])
        reach("grabbed", lambda: True)
        (fingerprint,) = reach("encoded", lambda _: True)
        _, number = reach("offered", lambda other, _: other == fingerprint)
        for name in ("taken", "arrived", "decoding", "decoded", "converted", "painting", "painted"):
            reach(name, lambda other: int(other) >= int(number))  # a frame that is skipped has a successor
        reach("seen", lambda other: int(other) == position, since=times[1])
    except StopIteration:
        return None
    return {name: 1000 * (end - start) for name, start, end in zip(STAGES, times, times[1:], strict=False)}


def _read_log(path: Path) -> Iterator[Event]:
    for at, name, *values in map(str.split, path.read_text().splitlines()):
        yield Event(float(at), name, values)


class _LoggingGuest:
    """Types for another guest, and notes when."""

    def __init__(self, guest: PageGuest) -> None:
        self._guest, self.seen = guest, guest.seen
        self.presses = list[Event]()

    async def press(self, letter: str) -> None:
        self.presses.append(Event(time.monotonic(), "pressed", [letter]))
        await self._guest.press(letter)


async def _visit(
    bed: Testbed, prefix: Sequence[str], log: BrowserLog, seed: int, bursts: int
) -> list[dict[str, float]]:
    """Share a desktop over one circuit, and return the stages of each key. `prefix` can select a release's code."""
    folder, events = Path(tempfile.mkdtemp(dir=bed.folder)), list[Event]()
    (home := folder / "home").mkdir(mode=0o700)
    (home / "torrc").write_text(bed.torrc)
    (home / "config.toml").write_text("[tor]\nseveral_circuits = false\n")
    (passphrase := folder / "passphrase").write_text(secrets.token_hex())
    probed = [sys.executable, "-P", str(PROBES.with_suffix(".py")), str(folder / "log")]
    owner = [*prefix, *probed, "node", "--home", str(home), "--json"]
    async with (
        virtual_display(*SIZE) as display,
        child([*probed, "tests.bench.desk", "--display", display, "--answer", "scrolling"], stderr=2),
        sharing(owner, display, "--passphrase-file", str(passphrase)) as share,
        bare_nursery() as nursery,
    ):
        nursery.start_soon(log.collect, events)
        async with bed.browser.visit(share["link"], asks_consent=True) as viewer:
            await awaited("picture", lambda: viewer.seen)
            viewer.click()
            await trio.sleep(SETTLE_S)
            guest, chance = _LoggingGuest(viewer), random.Random(seed)
            for _ in range(bursts):
                await type_keys(guest, chance)
        await bed.browser.page.show("about:blank")
        await trio.sleep(2 * DRAIN_S)
        nursery.cancel_scope.cancel()
    events += [*_read_log(folder / "log"), *(Event(one.at, "seen", [str(one.letter)]) for one in guest.seen)]
    events.sort(key=lambda event: event.at)
    return [stages for pressed in guest.presses if (stages := follow_key(events, pressed))]


def summarise(product: str, round_trip_ms: int, keys: Sequence[dict[str, float]]) -> StageRow:
    """Average the stages of many keys."""
    if not keys:
        sys.exit(f"no key passed all probes of {product}: adapt tests/bench/stage_probes.py and .js to its code")
    means = {name: round(statistics.mean(key[event] for key in keys), 1) for event, name in STAGES.items()}
    key_ms = round(statistics.median(sum(key.values()) for key in keys))
    return StageRow(product, round_trip_ms, len(keys), means, key_ms)


async def measure_stages(bed: Testbed, log: BrowserLog, rounds: int, bursts: int) -> list[StageRow]:
    """Measure this checkout and the last release in turn. `log` must be the browser's."""
    check_out_program(RELEASE[1], bed.folder / "release")
    prefixes = [("Lucid", []), (RELEASE[0], ["env", f"PYTHONPATH={bed.folder / 'release'}"])]
    await bed.browser.page.preload(PROBES.with_suffix(".js").read_text())
    await _visit(bed, [], log, 0, 1)  # a browser that has just started is still busy with itself
    keys, echoes_ms = {name: [] for name, _ in prefixes}, list[float]()
    for number in range(rounds):
        echoes_ms += await bed.ping()
        for name, prefix in reversed(prefixes) if number % 2 else prefixes:
            keys[name] += await _visit(bed, prefix, log, number, bursts)
    return [summarise(name, round(statistics.median(echoes_ms)), own) for name, own in keys.items()]


def print_stages(rows: Sequence[StageRow]) -> None:
    """Print one column for each product."""
    lines = [["mean ms", *(row.product for row in rows)]]
    lines += [[name, *(f"{row.stages_ms[name]:.1f}" for row in rows)] for name in STAGES.values()]
    lines.append(["key to pixel: mean", *(f"{sum(row.stages_ms.values()):.0f}" for row in rows)])
    lines.append(["key to pixel: median", *(str(row.key_ms) for row in rows)])
    lines.append(["round trip: median", *(str(row.round_trip_ms) for row in rows)])
    lines.append(["keys", *(str(row.keys) for row in rows)])
    table(lines)
