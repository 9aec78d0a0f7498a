"""One seeded visit to a real shared desktop, during which causes of delay and loss come and go."""

import subprocess
from contextlib import ExitStack
from itertools import count
from random import Random
from types import SimpleNamespace
from unittest.mock import patch

import trio
from trio.testing import MockClock

from node.sharing.circuits.addresses import TemporaryAddresses
from node.sharing.connections.entrance import Entrance
from node.sharing.host.desktop import SharedDesktop
from pipeline.proofs.rights import Right
from tests.input_rule.desktop import Machine
from tests.input_rule.guest import GESTURES, Guest
from tests.input_rule.oracle import violations
from tests.input_rule.viewer import Viewer
from tests.page.build import NODE
from tests.repeatable import seed_scheduler
from tests.system.waiting import within

DELAYS = ("stall", "circuit", "reconnection", "gap", "server", "manager", "program", "owner")
"""The causes that lose nothing if they are short. The server, the window manager and the program are halted."""
RIGHTS = ("keyboard", "mouse", "paste")
CAUSES = (*DELAYS, *RIGHTS, "pause", "confirmation", "owner's click", "second guest", "untypable", "upload")
START_S, END_S = 8, 70
OPENING = SimpleNamespace(network=bytes(32), identity=bytes(32), session=bytes(32), started=0)


class Scenario:
    """The causes overlap and can be long. In an ordinary scenario they last a few seconds, and must lose nothing."""

    def __init__(self, script, seed, causes, gestures=GESTURES, *, is_ordinary=False, end_s=END_S):
        self._script, self._seed, self._causes, self._is_ordinary = script, seed, causes, is_ordinary
        self._gestures = [*gestures, *["type_untypable"] * ("untypable" in causes)]
        self.machine, self.guests, self.history, self.audited = Machine(), [], [], []
        self._numbers, self._end_s = count(1), end_s

    def play(self):
        """Return the violations of the rule."""
        seed_scheduler()
        with ExitStack() as self._stack, patch.object(SharedDesktop, "_in_input_thread", self.machine.in_thread):
            trio.run(self._run, clock=MockClock(autojump_threshold=0))
        faults = [*violations([guest.runs for guest in self.guests], self.machine.effects, self.machine.switches)]
        reports = [run.report for guest in self.guests for run in guest.runs[:-1]]
        if len(reports) != len(self.audited):
            faults.append(f"audit: the guests read {reports}, and the trail has {self.audited}")
        if self.machine.is_pressed:
            faults.append("stuck: a button is still down")
        if self._is_ordinary:
            faults += [f"needless loss: {run.report}" for run in self.guests[0].runs[:-1] if not self._may_lose(run)]
        return faults

    def _may_lose(self, run):
        """Return whether a short delay has hit the middle of a gesture that, by the manual, cannot wait."""
        applied = {effect[:2] for effect in self.machine.effects}
        match next((action for action in run.actions if action[:2] not in applied), None):
            case "click", (x, y), at:  # the second half of a double click
                return any(first[:2] == ("click", (x, y - 1)) and at - first.at < 0.3 for first in run.actions)
            case "release", _, _:
                return "long press" in run.report or bool({"owner", "reconnection"} & {*self._causes})
        return False

    def _draw(self, purpose):
        return Random(f"{self._seed} {purpose}")

    def _audit(self, kind, **fields):
        if kind == "input_lost":
            self.audited.append((trio.current_time(), fields["reason"]))

    async def _run(self):
        devices = 3 * [self.machine]
        self._desktop = SharedDesktop(OPENING, *devices, 15, lambda: round(1000 * trio.current_time()), self._audit, [])
        entrance = Entrance(self._desktop, addresses=TemporaryAddresses(None))
        self._tell_desktop()
        async with trio.open_nursery() as nursery:
            nursery.start_soon(self.machine.record, self._desktop)
            nursery.start_soon(self._desktop.monitor_guests)
            for number in range(1 + ("second guest" in self._causes)):
                self._add_guest(number, entrance, nursery)
            await trio.sleep(START_S)
            async with trio.open_nursery() as working:
                working.start_soon(self.guests[0].work, self._gestures, self._end_s, [0.01, 0.3, 1, 2])
                for guest in self.guests[1:]:
                    working.start_soon(guest.work, ["type", "click", "drag", "paste"], self._end_s, [1, 5, 10])
                for cause in self._causes:
                    working.start_soon(self._repeat, cause)
            for guest in self.guests:
                await self._finish(guest)
            nursery.cancel_scope.cancel()

    def _add_guest(self, number, entrance, nursery):
        pipes = {"stdin": subprocess.PIPE, "stdout": subprocess.PIPE, "encoding": "utf-8"}
        process = self._stack.enter_context(subprocess.Popen([NODE, self._script], **pipes))
        viewer = Viewer(process, entrance, bytes([number + 1]) * 32, self._draw(f"link {number}"), nursery)
        if "upload" in self._causes:
            viewer.upload_results += [(25, True), (3, False)]
        self.guests.append(Guest(viewer, self._draw(f"guest {number}"), self._numbers))

    async def _finish(self, guest):
        """Type until that arrives, which shows that all earlier input is accounted for."""
        with within(lambda: f"input has stopped for good after {self.history}", 200):
            while True:
                await guest.type()
                last = guest.runs[-1].actions[-1]
                while not guest.viewer.report:
                    await trio.sleep(1)
                    if any(effect[:2] == last[:2] for effect in self.machine.effects):
                        return
                await guest.continue_if_asked()

    async def _repeat(self, cause):
        draw = self._draw(cause)
        while (start := trio.current_time() + draw.uniform(10 if self._is_ordinary else 1, 20)) < self._end_s:
            await trio.sleep_until(start)
            seconds = draw.uniform(0.2, 6 if self._is_ordinary else draw.choice([1, 6, 6, 45]))
            self.history.append((cause, round(start, 2), round(start + seconds, 2)))
            self._start(cause, seconds, draw)
            condition = "owner" if cause == "owner's click" else cause
            self.machine.conditions[condition] += 1
            self._tell_desktop()
            try:
                await trio.sleep(seconds)
            finally:  # or a halted server would keep a failed scenario from ending
                self.machine.conditions[condition] -= 1
            self._tell_desktop()

    def _start(self, cause, seconds, draw):
        viewer = self.guests[0].viewer
        match cause:
            case "stall":
                viewer.stall(seconds)
            case "circuit" if draw.random() < 0.5:
                viewer.wire_in_use.cut()
            case "circuit":
                viewer.wire_in_use.freeze(30)
            case "reconnection":
                for wire in viewer.wires:
                    wire.cut()
            case "owner's click":
                self.machine.switch_as_owner()

    def _tell_desktop(self):
        conditions, desktop = +self.machine.conditions, self._desktop
        desktop.set_recording_state(is_paused="pause" in conditions, missing="no display" * ("gap" in conditions))
        desktop.suspend(is_confirming="confirmation" in conditions)
        for right in RIGHTS:
            desktop.allow(Right(right), yes=right not in conditions)
