"""Checks that stalls change nothing but the time: `python -m tests.system.stalled_work SEED...`.

A guest follows a seeded script in Firefox, on a virtual desktop with real programs, once without and once with stalls.
Both runs must leave the files and clipboards that the script expects. The guest never waits for the picture. When the
viewer stops, the guest repeats exactly as much as it reports lost, so the result is right only if a prefix was applied.
"""

import argparse
import shutil
import sys
import tempfile
from collections.abc import AsyncIterator
from contextlib import AsyncExitStack, asynccontextmanager
from dataclasses import dataclass, field, replace
from functools import partial
from pathlib import Path
from random import Random
from typing import Final

import trio

from node.access.desktops.sandbox import desktop_files
from node.sharing.connections.guest_rights import Level
from node.sharing.input.input_queue import SPLIT_CLICK, STRETCHED_CLICK
from pipeline.child import child
from pipeline.proofs.rights import CONTROL, Right
from tests.browser import BY_ID
from tests.node.access.application_guest import ApplicationGuest
from tests.node.access.machine import PASSWORD, add, new_home, running
from tests.system.desk_scripts import (
    DESKTOP_COPIES,
    DOCUMENT,
    EDITOR,
    FIRST_CLIPBOARD,
    GLANCE_S,
    KEY_S,
    TERMINAL,
    WINDOW_S,
    Act,
    Script,
    Stall,
    Step,
)
from tests.system.link_guest import LIVE, STANDARD, TorWindow
from tests.system.slow_link import SlowLink, slow_link
from tests.system.waiting import awaited
from tests.windowed import Window, windowed

ROUND_TRIP_S: Final = (0.3, 0.4)
SETTINGS: Final = STANDARD | {
    "dom.disable_beforeunload": True,  # the browser's question would block its driver
    "privacy.window.maxInnerWidth": 1000,
    "privacy.window.maxInnerHeight": 600,
}
GTK_SETTINGS: Final = "[Settings]\ngtk-cursor-blink = false\ngtk-font-name = DejaVu Sans 10\n"
"""A blinking caret would keep the encoder and the browser busy. The script's positions in menus depend on the font."""
SAVING_S: Final = 10.0
"""The time that programs get for the last input, if the result is not yet the expected one."""
SPOILT_CLICKS: Final = (SPLIT_CLICK, STRETCHED_CLICK)
SPOILT_CLICKS_MAX: Final = 2
"""A stall or a busy machine can come in the middle of a click. Only an outage justifies any other stop."""
REPEATS_MAX: Final = 5
READ_BANNER: Final = "const {inputLoss, heldInput} = lucid; return [inputLoss, heldInput]"
QUESTION: Final = "which clipboard you meant"


@dataclass
class Outcome:
    result: dict[str, str] = field(default_factory=dict)
    stops: list[str] = field(default_factory=list)
    questions: list[str] = field(default_factory=list)
    """The stops at a paste whose source was in doubt."""


def steps_to_repeat(done: list[Step], lost: int) -> list[Step]:
    """Remove the steps with the last `lost` keys, clicks and pastes from `done`, and return them."""
    again = list[Step]()
    while lost > 0 or (done and done[-1].act is Act.POINT):
        assert done, f"the viewer reports {lost} more lost keys, clicks and pastes than the guest has made"
        step = done.pop()
        if step.act is Act.TYPE and lost < step.inputs:
            done.append(replace(step, text=step.text[:-lost]))
            step = replace(step, text=step.text[-lost:])
        again.insert(0, step)
        lost -= step.inputs
    return again


class BlindGuest:
    """A guest who keeps to a timetable, and looks only at the viewer's banner, during the longer pauses."""

    def __init__(self, window: TorWindow, link: SlowLink, folder: Path, programs: AsyncExitStack) -> None:
        self.outcome = Outcome()
        self._window, self._link, self._folder, self._programs = window, link, folder, programs
        self._done = list[Step]()
        self._browser = self._other = ""
        self._offset = 0, 0

    async def prepare(self) -> None:
        """Open another window beside the browser, and measure where the page is on the screen."""
        window = self._window
        self._browser = await window.xdotool("getactivewindow")
        await self._programs.enter_async_context(
            child(["xterm", "-display", window.display, "-T", "elsewhere", "-geometry", "10x2-0-0"])
        )
        self._other = await window.xdotool("search", "--sync", "--onlyvisible", "--name", "elsewhere")
        await self._leave(FIRST_CLIPBOARD)
        real, claimed = await window.locate("#screen"), await Window.locate(window, "#screen")
        self._offset = real[0] - claimed[0], real[1] - claimed[1]

    async def follow(self, steps: list[Step], stalls: dict[int, Stall]) -> None:
        for number, step in enumerate(steps):
            if stall := stalls.get(number):
                self._link.stall(stall.seconds, stall.directions)
            await self._perform(step)

    async def finish(self) -> None:
        """Wait until all input has arrived, and take the desktop's last copy if the browser needs a click for it."""

        async def has_arrived() -> bool:
            return not await self._heed_banner()

        await awaited("end of the waiting input", has_arrived, pause_s=0.5)
        await self._window.until(LIVE)
        if await self._window.page.run(f"{BY_ID} return $('take').checkVisibility()"):
            await self._window.click("#take")

    async def clipboard(self) -> str:
        read = await trio.run_process([*self._xclip(), "-o"], capture_stdout=True, capture_stderr=True, check=False)
        return read.stdout.decode()

    async def _perform(self, step: Step) -> None:
        xdotool = self._window.xdotool
        match step.act:
            case Act.TYPE:
                await xdotool("type", "--delay", round(2000 * KEY_S), "--", step.text)  # xdotool waits half of it
            case Act.KEY | Act.PASTE:
                await xdotool("key", step.text)
            case Act.LEAVE:
                await self._leave(step.text)
            case _:
                clicks = ["sleep", 0.2, "click", "--repeat", step.inputs, "--delay", 80, 1] if step.inputs else []
                await xdotool("mousemove", *await self._on_screen(*step.position), *clicks)
        self._done.append(step)
        await trio.sleep(step.pause_s)
        if step.pause_s >= GLANCE_S:
            await self._heed_banner()

    async def _on_screen(self, x: int, y: int) -> tuple[int, int]:
        """Return where a pixel of the desktop is at the moment, because a banner can move the picture."""
        height = await self._window.page.run(f"{BY_ID} return $('screen').height") if y < 0 else 0
        left, top = await Window.locate(self._window, "#screen", (x, y + height))
        return left + self._offset[0], top + self._offset[1]

    async def _leave(self, copied: str) -> None:
        await self._window.xdotool("windowactivate", "--sync", self._other, "sleep", 0.5)
        if copied:
            (file := self._folder / "copied").write_text(copied)
            await self._programs.enter_async_context(child([*self._xclip(), "-quiet", "-i", str(file)]))

            async def is_copied() -> bool:
                return await self.clipboard() == copied

            await awaited("text on the guest's clipboard", is_copied)
        await self._window.xdotool("windowactivate", "--sync", self._browser)

    async def _heed_banner(self) -> bool:
        """Do what the viewer asks for, and return whether input may still be waiting."""
        loss, waiting = await self._window.page.run(READ_BANNER)
        if loss:
            await self._continue()
        return bool(loss or waiting)

    async def _continue(self) -> None:
        """Press Continue, and repeat what the viewer reports as lost."""
        loss = await self._window.until("$('continue').ariaDisabled === 'false' && lucid.inputLoss")
        lost = loss["keys"] + loss["clicks"] + loss["drags"] + loss["pastes"]
        again = steps_to_repeat(self._done, lost)
        while loss["reason"] == SPLIT_CLICK and not (again and again[0].act is Act.DOUBLE_CLICK):
            again.insert(0, self._done.pop())  # both clicks may have arrived, but as single ones
        is_question = QUESTION in loss["reason"]
        stops = self.outcome.questions if is_question else self.outcome.stops
        stops.append(f"{loss['reason']} ({lost} lost, from step {len(self._done)})")
        assert len(stops) <= REPEATS_MAX, f"the viewer keeps stopping: {stops}"
        await self._window.continue_input("")
        if again:
            meant, has_copied = again[0].newest_copy, any(step.act is Act.LEAVE and step.text for step in again)
            if meant.is_local and has_copied:  # the guest's later copies were not lost with the input around them
                await self._leave(meant.text)
            elif not meant.is_local and (is_question or has_copied):
                await self._choose_desktop_clipboard()
        for step in again:
            await self._perform(step)

    async def _choose_desktop_clipboard(self) -> None:
        if not await self._window.page.run("return lucid.pastesDesktop"):
            await self._window.click("#clipboard")

    def _xclip(self) -> list[str]:
        return ["xclip", "-display", self._window.display, "-selection", "clipboard"]


async def arrange_windows(desktop: ApplicationGuest, files: Path) -> None:
    """Replace the maximised terminal with a terminal and an editor side by side, and focus the terminal."""

    async def xdotool(*words: object) -> str:
        return await desktop.run("xdotool", *map(str, words))

    async def find(name: str) -> str:
        search = partial(xdotool, "search", "--onlyvisible", "--classname", name)
        return str(await awaited(f"window of {name}", search, pause_s=0.5)).split()[-1]

    async def start(command: str, name: str) -> str:
        await xdotool("windowactivate", "--sync", maximised, "type", f"{command}\r")
        return await find(name)

    (files / DOCUMENT).touch()
    maximised = await find("xterm")
    terminal = await start("first=-in-the-first-terminal setsid -f xterm -name first", "first")
    editor = await start(f"setsid -f mousepad {DOCUMENT} 2>/dev/null; exit", "mousepad")
    for window, (left, top, width, height) in ((editor, EDITOR), (terminal, TERMINAL)):
        await xdotool("windowsize", window, width, height, "windowmove", window, left, top)
        await xdotool("windowactivate", "--sync", window)


@asynccontextmanager
async def seated_guest(script: Script, folder: Path) -> AsyncIterator[tuple[BlindGuest, ApplicationGuest, Path]]:
    """Sign in on a new machine. Yield the guest, direct access to the desktop, and the desktop's home directory."""
    home = new_home(folder / "home")
    added = add(home, rights=Level.FULL.rights if script.may_copy else CONTROL | {Right.PASTE})
    files = desktop_files(home, added.device.id) / "home"
    (settings := files / ".config" / "gtk-3.0").mkdir(parents=True)
    (settings / "settings.ini").write_text(GTK_SETTINGS)
    async with AsyncExitStack() as stack:
        machine = await stack.enter_async_context(running(home))
        link = await stack.enter_async_context(slow_link(Random(script.seed), machine.dial, ROUND_TRIP_S))
        machine.address = f"127.0.0.1:{link.port}"
        plain = await stack.enter_async_context(windowed("firefox", SETTINGS))
        window = TorWindow(plain.page, plain.display)
        await window.page.show(machine.url(added))
        await window.until("$('sign-in')?.hidden === false && !$('sign-in-submit').disabled")
        await window.click("#factor")
        await window.xdotool("type", f"{PASSWORD}\r")
        await window.until(f"{LIVE} && $('screen').width === $('stage').clientWidth")
        description = await machine.listener.desktops.open(added.device)
        desktop = ApplicationGuest(None, {"DISPLAY": description.DISPLAY, "XAUTHORITY": description.XAUTHORITY})
        await arrange_windows(desktop, files)
        guest = BlindGuest(window, link, folder, stack)
        await guest.prepare()
        await trio.sleep(WINDOW_S)  # input stops if its guest has not yet seen that the focus has moved
        await window.until(LIVE)
        try:
            yield guest, desktop, files
        finally:
            (folder / "guest.png").write_bytes(await window.page.picture())


async def play(script: Script, stalls: dict[int, Stall], folder: Path) -> Outcome:
    folder.mkdir(parents=True)
    async with seated_guest(script, folder) as (guest, desktop, files):
        await guest.follow(script.steps, stalls)
        await guest.finish()
        outcome, deadline = guest.outcome, trio.current_time() + SAVING_S
        while outcome.result != script.result() and trio.current_time() < deadline:
            await trio.sleep(GLANCE_S)
            outcome.result = {file.name: file.read_text() for file in files.glob("[!.]*") if file.is_file()}
            outcome.result["desktop's clipboard"] = await desktop.run("xclip", "-selection", "clipboard", "-o")
            outcome.result["guest's clipboard"] = await guest.clipboard()
    return outcome


def faults_of(script: Script, outcome: Outcome, *, has_stalls: bool) -> list[str]:
    expected, result = script.result(), outcome.result
    faults = [
        f"{name} has {result.get(name)!r} instead of {expected.get(name)!r}"
        for name in sorted(expected.keys() | result.keys())
        if result.get(name) != expected.get(name)
    ]
    outages = int(has_stalls and script.has_outage)
    spoilt_clicks = sum(stop.startswith(SPOILT_CLICKS) for stop in outcome.stops)
    if len(outcome.stops) - spoilt_clicks != outages or spoilt_clicks > SPOILT_CLICKS_MAX:
        faults.append(f"input stopped {len(outcome.stops)} times, with {outages} outages")
    if len(outcome.questions) > DESKTOP_COPIES + outages:
        faults.append(f"the viewer asked about {len(outcome.questions)} pastes, of which few were in doubt")
    return faults


async def check(seed: int, folder: Path, runs: tuple[bool, ...] = (False, True)) -> str:
    """Play a script without and with stalls, and return what went wrong. Each run leaves a screenshot in `folder`."""
    script = Script(seed)
    for has_stalls in runs:
        name = "with stalls" if has_stalls else "without stalls"
        outcome = await play(script, script.stalls() if has_stalls else {}, folder / name)
        print(f"seed {seed} {name}: stops: {outcome.stops}, paste questions: {outcome.questions}", flush=True)
        if faults := faults_of(script, outcome, has_stalls=has_stalls):
            verdict = (
                "STALLS CHANGED THE RESULT"
                if has_stalls
                else "THE RUN WITHOUT STALLS FAILED, so stalls were not tried. Either the viewer is wrong even then, "
                "or a program was slower than the script's pauses or has another layout"
            )
            return "\n  ".join([f"seed {seed}: {verdict}:", *faults, f"see {folder / name}"])
    return ""


def main() -> int:
    parser = argparse.ArgumentParser(prog="stalled_work", description=__doc__.partition("\n\n")[2])
    parser.add_argument("seeds", nargs="+", type=int, metavar="SEED", help="each takes about five minutes")
    parser.add_argument("--stalled-only", action="store_true", help="omit the run without stalls")
    args, has_failed = parser.parse_args(), False
    for seed in args.seeds:
        folder = Path(tempfile.mkdtemp(prefix="stalled-"))
        failure = trio.run(check, seed, folder, (True,) if args.stalled_only else (False, True))
        print(failure or f"seed {seed}: passed", flush=True)
        if failure:
            has_failed = True
        else:
            shutil.rmtree(folder)
    return int(has_failed)


if __name__ == "__main__":
    sys.exit(main())
