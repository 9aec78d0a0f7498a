"""Soak test of a shared desktop: `python -m tests.system.workday [MINUTES] [SEED] [--browser firefox]`.

A guest types, scrolls and uses the clipboard in a real browser window, against `share` and `connect` on two real nodes
of a private Tor network. Each circuit has a round trip of 300 to 1,500 ms. All of them stall together for up to 10 s,
and single ones are closed or frozen for good. The owner's X server and window manager are halted for up to 6 s, and
sometimes for so long that input must be lost. The check passes if the video never freezes, no ordinary stall or halt
loses input, the document in the owner's editor equals the source after every round (after a loss: up to the key that
the viewer reports), and `verify --seen` passes.
"""

import argparse
import random
import secrets
import shutil
import socket
import statistics
import struct
import subprocess
import sys
import tempfile
from collections import Counter
from collections.abc import AsyncIterator, Callable
from contextlib import AsyncExitStack, asynccontextmanager, closing, suppress
from dataclasses import asdict, dataclass, field
from functools import partial
from pathlib import Path
from typing import Any, Final

import trio

from node.network_spec.network_file import TIMINGS, Mode
from node.network_spec.parameters import DEFAULT_RULES
from node.testbed.tor_network import tor_network
from node.virtual_desktops.x_server import virtual_display
from pipeline.child import child
from pipeline.sources.x11.display import open_display
from tests.browser import Browser
from tests.injecting import stopped
from tests.system.freezes import PictureWatch, shows_counter
from tests.system.homes import Homes, typed
from tests.system.programs import Program, program
from tests.system.slow_link import DIRECTIONS, SlowLink, slow_link
from tests.system.typist import LAYOUT, PREAMBLE, Typist
from tests.system.waiting import awaited, within
from tests.system.windows import window_manager
from tests.windowed import BROWSERS, Window, windowed, xdotool

SCREEN: Final = (640, 400)
STALL_S: Final = (1.0, 10.0)
BETWEEN_STALLS_S: Final = (3.0, 40.0)
BETWEEN_BREAKS_S: Final = (5.0, 60.0)
HALT_S: Final = (0.5, 6.0)
LONG_HALT_S: Final = 25.0
LONG_HALT_EVERY: Final = 12
BETWEEN_HALTS_S: Final = (2.0, 30.0)
AGE_LIMIT_S: Final = 20.0
ORDINARY_S: Final = 12.0
"""Input may be lost only if more of AGE_LIMIT_S was held up. The rest is for round trips and a change of circuit."""
REPORT_S: Final = 30
"""How long a further stall can keep the report of a loss from the viewer."""
OWNER, GUEST = 0, 1


@dataclass
class Workday:
    """The settings of a run, and its results so far."""

    seconds: float
    seed: int
    browser: str
    folder: Path
    report: Callable[[str], None]
    watch: PictureWatch = field(default_factory=PictureWatch)
    counts: dict[str, int] = field(default_factory=dict)
    broken: Counter[str] = field(default_factory=Counter)
    losses: int = 0
    worked_s: float = 0
    saved: int = 0
    signed: int = 0
    faults: list[str] = field(default_factory=list)

    def draw(self, purpose: str) -> random.Random:
        """Return a separate random generator for each task, so that timing does not change its values."""
        return random.Random(f"{self.seed} {purpose}")

    def judge_loss(self, reason: str) -> None:
        """Count a loss that the viewer reports. Raises AssertionError if nothing justifies it."""
        ends = [trio.current_time() - ago for ago in range(REPORT_S)]
        held_up = max(self.watch.held_up_s(end - AGE_LIMIT_S, end) for end in ends)
        description = f"input was lost after {held_up:.1f} s of stalls and halts, because {reason}"
        assert round(held_up, 1) > ORDINARY_S, description
        self.losses += 1
        self.report(description)

    def figures(self) -> str:
        stalls, recoveries = [end - start for start, end in self.watch.stalls], self.watch.recoveries or [0]
        work = ", ".join(f"{self.counts.get(name, 0):,} {name}" for name in ("keys", "pastes", "copies", "scrolls"))
        return (
            f"{self.worked_s / 60:.1f} min, {work}, {self.saved:,} characters saved exactly; "
            f"{self.broken['closed']} circuits closed and {self.broken['frozen']} frozen; "
            f"{len(self.watch.halts)} halts, {self.losses} reported losses; "
            f"{len(stalls)} stalls of {sum(stalls):.0f} s in all (longest {max(stalls, default=0):.1f} s), "
            f"picture back after {statistics.median(recoveries):.1f} s (median), {max(recoveries):.1f} s (worst), "
            f"{max(self.watch.net_recoveries(), default=0):.1f} s (worst, less halts and further stalls)"
        )

    def summary(self) -> str:
        verdict = f"FAILED ({'; '.join(self.faults)})" if self.faults else "passed"
        return f"{verdict}: {self.browser}, seed {self.seed}, {self.figures()}; {self.signed:,} signed frames verified"


@asynccontextmanager
async def editor(display: str, document: Path) -> AsyncIterator[None]:
    """Run Mousepad on all of a display, with default settings."""
    assert shutil.which("mousepad"), "install mousepad to run this check"
    document.write_text(PREAMBLE)
    settings = [f"{name}={document.parent}" for name in ("HOME", "XDG_CONFIG_HOME", "XDG_DATA_HOME", "XDG_CACHE_HOME")]
    settings += ["GSETTINGS_BACKEND=memory", "DBUS_SESSION_BUS_ADDRESS=disabled:", "NO_AT_BRIDGE=1", "LC_ALL=C.UTF-8"]
    async with child(["env", *settings, "GDK_BACKEND=x11", f"DISPLAY={display}", "mousepad", str(document)]):
        with within(lambda: "the editor did not open"):
            window = await xdotool(display, "search", "--sync", "--onlyvisible", "--name", document.name)
            await xdotool(display, "windowsize", window, SCREEN[0], SCREEN[1] - 60, "windowmove", window, 0, 0)
        yield


def serialise_scripts(page: Browser) -> None:
    """Let the typist and the canvas reader share a page. Firefox's driver mixes up concurrent replies."""
    lock, run_script = trio.Lock(), page.run

    async def run_alone(script: str) -> Any:
        async with lock:
            return await run_script(script)

    page.run = run_alone  # type: ignore[method-assign]


async def stall_at_random(day: Workday, link: SlowLink) -> None:
    """Start with the longest stall, so that a short run has it too. Some stalls affect only one direction."""
    draw = day.draw("stalls")
    pause, seconds, directions = BETWEEN_STALLS_S[0], STALL_S[1], DIRECTIONS
    while True:
        await trio.sleep(pause)
        link.stall(seconds, directions)
        day.watch.stalls.append((trio.current_time(), trio.current_time() + seconds))
        await trio.sleep(seconds)
        pause, seconds = draw.triangular(*BETWEEN_STALLS_S, BETWEEN_STALLS_S[0]), draw.uniform(*STALL_S)
        directions = draw.choice((DIRECTIONS, DIRECTIONS, DIRECTIONS[:1], DIRECTIONS[1:]))


async def break_at_random(day: Workday, link: SlowLink) -> None:
    """Close or freeze a circuit, mostly the one in use. The last is spared: a new one can take a minute."""
    draw = day.draw("breaks")
    while True:
        circuits = await awaited("spare circuit", lambda: link.desktop_circuits()[1:] and link.desktop_circuits(), 600)
        victim, how = draw.choice([circuits[0], *circuits]), draw.choice(["closed", "frozen"])
        day.broken[how] += 1
        if how == "closed":
            victim.scope.cancel()
        else:
            victim.is_frozen = True
        await trio.sleep(draw.uniform(*BETWEEN_BREAKS_S))


def server_pid(display: str) -> int:
    with closing(open_display(display)) as connection:
        return struct.unpack("3i", connection.display.socket.getsockopt(socket.SOL_SOCKET, socket.SO_PEERCRED, 12))[0]


async def halt_at_random(day: Workday, server: int, manager: int) -> None:
    """Halt the window manager for the first click, and then either process. Even a short run has a long halt."""
    draw = day.draw("halts")
    process, seconds = manager, 2.0
    while True:
        day.watch.halts.append((trio.current_time(), trio.current_time() + seconds))
        with stopped(process):
            await trio.sleep(seconds)
        await trio.sleep(draw.triangular(*BETWEEN_HALTS_S, BETWEEN_HALTS_S[0]))
        process, seconds = draw.choice((server, manager)), draw.uniform(*HALT_S)
        turn, position = divmod(len(day.watch.halts), LONG_HALT_EVERY)
        if position == 5:
            process, seconds = (server, manager)[turn % 2], LONG_HALT_S


async def watch_losses(day: Workday, page: Browser) -> None:
    """Judge each loss when it is reported, which can be long before the typist notices it."""
    loss = None
    while True:
        previous, loss = loss, await page.run("return lucid.inputLoss")
        if loss and not previous:
            day.judge_loss(loss["reason"])
        await trio.sleep(0.5)


async def drain(running: Program) -> None:
    """Keep a program's pipe from filling up, and fail if the program ends."""
    while True:
        with suppress(trio.TooSlowError):
            await running.until("\0")


async def work(day: Workday, link: SlowLink, window: Window, typist: Typist, processes: tuple[int, int]) -> None:
    with within(lambda: "the guest sees no live picture"):
        while not await shows_counter(window.page):
            await trio.sleep(0.2)
    start, day.counts = trio.current_time(), typist.counts
    async with trio.open_nursery() as watching:
        watching.start_soon(day.watch.run_reader, window.page)
        watching.start_soon(watch_losses, day, window.page)
        async with trio.open_nursery() as stalling:
            stalling.start_soon(stall_at_random, day, link)
            stalling.start_soon(break_at_random, day, link)
            stalling.start_soon(halt_at_random, day, *processes)
            while not (day.saved and day.broken) or day.worked_s < day.seconds:
                await typist.work_one_round()
                day.saved, day.worked_s = len(typist.source) - len(PREAMBLE), trio.current_time() - start
                day.report(day.figures())
            stalling.cancel_scope.cancel()
        await awaited("picture after the last stall", lambda: len(day.watch.recoveries) == len(day.watch.stalls))
        watching.cancel_scope.cancel()


async def verify(day: Workday, homes: Homes) -> None:
    guest = (await typed(homes.path(GUEST), "status"))["node"]
    verdict = await typed(homes.path(OWNER), "verify", "last", "--seen", seconds=240 + day.seconds)
    assert (verdict["valid"], verdict["complete"], verdict["guests"]) == (True, True, [guest]), f"verify: {verdict}"
    (seen,) = verdict["seen"].values()
    assert seen["same"] == seen["signed"] > 0, f"verify --seen: {seen}"
    day.signed = seen["signed"]


async def hold_session(day: Workday) -> None:
    async with AsyncExitStack() as stack:
        enter = stack.enter_async_context
        net = await enter(tor_network(day.folder / "tor"))
        tor = await net.client(0)
        link = await enter(slow_link(day.draw("delay"), partial(trio.open_unix_socket, tor.socks)))
        homes = Homes(day.folder, net.torrc)
        await trio.to_thread.run_sync(make_homes, day.folder, net.torrc)
        homes.set(GUEST, f'[tor]\nmode = "system"\ncontrol = "{tor.control}"\nsocks = "127.0.0.1:{link.port}"\n')
        for number in (OWNER, GUEST):
            await enter(homes.daemon(number))
        display, document = await enter(virtual_display(*SCREEN)), day.folder / "document.txt"
        processes = server_pid(display), await enter(window_manager(display))
        await enter(editor(display, document))
        window = await enter(windowed(day.browser))
        serialise_scripts(window.page)
        await trio.run_process(["setxkbmap", "-display", window.display, LAYOUT])
        await homes.met([OWNER, GUEST])
        rights = [word for right in ("keyboard", "mouse", "paste", "copy") for word in ("--allow", right)]
        sharing = await enter(program(homes.path(OWNER), "share", "--display", display, *rights))
        invitation = (await sharing.until("lucid-node connect ")).split()[-1]
        visiting = await enter(program(homes.path(GUEST), "connect", invitation, "--no-browser"))
        await window.page.show((await visiting.until("The desktop is at ")).split()[-1])
        try:
            async with trio.open_nursery() as nursery:
                nursery.start_soon(day.watch.run_counter, display)
                nursery.start_soon(drain, sharing)
                nursery.start_soon(drain, visiting)
                typist = Typist(window, display, document, day.draw("text"))
                await work(day, link, window, typist, processes)
                nursery.cancel_scope.cancel()
        except* AssertionError:
            for name, screen in (("owner", display), ("guest", window.display)):
                grab = ["ffmpeg", "-v", "error", "-f", "x11grab", "-i", screen, "-frames:v", "1"]
                await trio.run_process([*grab, str(day.folder / f"{name}.png")], check=False)
            raise
        assert await sharing.interrupt() == 0, "share failed at the end"
        await verify(day, homes)


def make_homes(folder: Path, torrc: str) -> None:
    """Create the nodes with mainnet's timing, in a child process that keeps their output out of the report."""
    script = (
        "import pathlib, sys; from tests.system.homes import Homes;"
        f"Homes(pathlib.Path(sys.argv[1]), sys.argv[2], rules={DEFAULT_RULES}).make([0, 1], *sys.argv[3:])"
    )
    timing = [f"{name}={value}" for name, value in asdict(TIMINGS[Mode.MAINNET]).items() if value is not None]
    subprocess.run([sys.executable, "-P", "-c", script, str(folder), torrc, *timing], check=True, capture_output=True)


def messages(error: BaseException) -> list[str]:
    if isinstance(error, BaseExceptionGroup):
        return [message for inner in error.exceptions for message in messages(inner)]
    return [str(error)]


async def run(seconds: float, seed: int, browser: str, report: Callable[[str], None] = print) -> Workday:
    """Work for at least one round. A failed run keeps its directory, with the nodes' logs and both screenshots."""
    day = Workday(seconds, seed, browser, Path(tempfile.mkdtemp(prefix="workday-")), report)
    try:
        await hold_session(day)
    except* AssertionError as errors:
        day.faults += [*messages(errors), f"see {day.folder}"]
    if not day.faults:
        shutil.rmtree(day.folder)
    return day


def main() -> int:
    parser = argparse.ArgumentParser(prog="workday", description=__doc__.partition("\n\n")[2])
    parser.add_argument("minutes", nargs="?", type=float, default=60, help="how long to work (default: 60)")
    parser.add_argument("seed", nargs="?", type=int, help="repeat a run's text, delays and stalls (default: random)")
    parser.add_argument("--browser", choices=BROWSERS, default=BROWSERS[0], help="(default: chromium)")
    args = parser.parse_args()
    seed = secrets.randbelow(1_000_000) if args.seed is None else args.seed
    print(f"working for {args.minutes:g} min in {args.browser}, seed {seed}", flush=True)
    day = trio.run(run, 60 * args.minutes, seed, args.browser, lambda line: print(line, flush=True))
    print(day.summary())
    return 1 if day.faults else 0


if __name__ == "__main__":
    sys.exit(main())
