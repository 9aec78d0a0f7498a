"""The part of `./lucid bench link` that measures unattended access: a device's sign-in, and the cost of waiting.

    Firefox ── simulated link ── tor ── private Tor network ── tor ── `access serve` ── visit ── virtual desktop

Each round adds a device with the default desktop and a password. Its first visit has to start the desktop.
"""

import secrets
import signal
import time
from contextlib import closing
from dataclasses import dataclass
from pathlib import Path
from typing import Final

import numpy as np
import trio

from node.access.desktops.sandbox import prepare_transfers
from node.access.managing.actions import AddedDevice, DeviceRequest, add_device, revoke_device
from node.access.managing.overview import access_overview
from node.home.data_directory import Home
from node.sessions.recording.pause_control import screen_recorders
from node.testbed.cli_runner import command, run_command
from node.virtual_desktops.workspace.root_window import BACKGROUND
from pipeline.child import child
from tests.bench.browser_guest import SCREEN, PageGuest, TorBrowser
from tests.bench.desk import MAGENTA
from tests.bench.measure import cpu_of, spread, table
from tests.system.waiting import awaited

WAITING_S: Final = 60
"""Twice the interval of the listener's own check."""
TYPING_S: Final = 2.0
"""The time between loading the page and pressing Enter, which a person needs for the password."""
LOOK_S: Final = 0.02
_ENTER: Final = "\ue007"
_LEAVE_SILENTLY: Final = "addEventListener('beforeunload', event => event.stopImmediatePropagation(), true)"
"""The viewer's question about its unsaved video would block the browser's driver."""


@dataclass(frozen=True, slots=True)
class SignInTimes:
    """The seconds from submitting the password until something is on the guest's screen."""

    first_picture_s: float
    terminal_s: float


@dataclass(frozen=True, slots=True)
class AccessRow:
    """The results of unattended access at one added round-trip time."""

    product: str
    added_ms: int
    round_trip_ms: int
    desktop_started: list[SignInTimes]
    desktop_running: list[SignInTimes]
    waiting_cpu_percent: float
    """The listener's share of one core after the visits."""
    waiting_mb: float
    """The listener's resident memory after the visits."""


class _ColourGuest(PageGuest):
    """A guest who notes when the desktop's background and its magenta terminal first appear."""

    def __init__(self, display: str) -> None:
        self.first_seen = dict[int, float]()
        super().__init__(display)

    def _look(self) -> None:
        while not self._over.wait(LOOK_S):
            row = self._pixels(0, SCREEN[1] // 2, SCREEN[0], 1)[:, :3].astype(int)
            for colour in (BACKGROUND, MAGENTA):
                is_close = np.abs(row - [*colour.to_bytes(3, "little")]).max(axis=1) < 24
                if is_close.sum() > SCREEN[0] // 8:
                    self.first_seen.setdefault(colour, time.monotonic())


async def _sign_in(browser: TorBrowser, home: Home, added: AddedDevice) -> SignInTimes:
    """Visit a device's desktop, and return once the session is sealed."""
    page = browser.page
    await page.show(added.link.text())
    await page.press("#factor")
    await page.type(added.password)
    await trio.sleep(TYPING_S)
    with closing(_ColourGuest(browser.display)) as guest:
        submitted = time.monotonic()
        await page.type(_ENTER)
        await awaited("terminal", lambda: MAGENTA in guest.first_seen)
    await page.press("#disconnect")
    await awaited("sealed visit", lambda: not screen_recorders(home.journals))
    await page.run(_LEAVE_SILENTLY)
    await page.show("about:blank")
    first, terminal = min(guest.first_seen.values()), guest.first_seen[MAGENTA]
    return SignInTimes(round(first - submitted, 2), round(terminal - submitted, 2))


async def _waiting_cost(pid: int, seconds: int) -> tuple[float, float]:
    """Return a process's share of a core in percent, and its resident memory in MB."""
    before = cpu_of(pid)
    await trio.sleep(seconds)
    status = await trio.Path(f"/proc/{pid}/status").read_text()
    resident = 1024 * int(status.partition("VmRSS:")[2].split()[0])
    return round(100 * (cpu_of(pid) - before) / seconds, 3), round(resident / 1e6, 1)


async def measure_access(
    folder: Path, torrc: str, browser: TorBrowser, rounds: int, added_ms: int, round_trip_ms: int, waiting_s: int
) -> AccessRow:
    """Run `access serve` in a new data directory, sign in twice with each of `rounds` devices, and let it wait."""
    home, passphrase = Home(folder / "machine"), folder / "machine-passphrase"
    home.path.mkdir(mode=0o700)
    (home.path / "torrc").write_text(torrc)
    passphrase.write_text(secrets.token_hex())
    unlock = ["--passphrase-file", str(passphrase)]
    await trio.to_thread.run_sync(run_command, home.path, ["access", "on", "--no-service"], unlock)
    started, running = list[SignInTimes](), list[SignInTimes]()

    async def is_published() -> bool:
        return (await trio.to_thread.run_sync(access_overview, home))["published"]

    async with child(command(home.path, ["access", "serve"], unlock), stderr=2, ending=signal.SIGTERM) as listener:
        await awaited("published address", is_published)
        for _ in range(rounds):
            added = await trio.to_thread.run_sync(add_device, home, DeviceRequest(name="laptop"))
            guest_home = prepare_transfers(home, added.device.id).with_name("home")
            (guest_home / ".Xdefaults").write_text(f"XTerm*background: #{MAGENTA:06x}\n")
            started.append(await _sign_in(browser, home, added))
            running.append(await _sign_in(browser, home, added))
            await trio.to_thread.run_sync(revoke_device, home, "laptop")
        cost = await _waiting_cost(listener.pid, waiting_s)
    return AccessRow("unattended access", added_ms, round_trip_ms, started, running, *cost)


def print_access(rows: list[AccessRow]) -> None:
    """Print the times of the sign-ins, and the cost of waiting."""
    cells = [
        [
            f"sign-in, {case}",
            f"Tor +{row.added_ms} ms",
            str(row.round_trip_ms),
            spread([one.first_picture_s for one in times]),
            spread([one.terminal_s for one in times]),
        ]
        for row in rows
        for case, times in (("desktop is started", row.desktop_started), ("desktop is running", row.desktop_running))
    ]
    table([["", "link", "round trip ms", "first picture s", "terminal s"], *cells])
    for row in rows:
        print(f"  waiting for a device: {row.waiting_cpu_percent:g} % of a core, {row.waiting_mb:g} MB")
