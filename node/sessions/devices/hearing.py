"""Asks the owner's other devices for their legal holds before something is deleted.

The question goes into this device's beacon. Another device repeats it in its own after it has logged all its edits, so
once that log has been merged, nothing that the device knew is missing here.
"""

import os
from collections.abc import Callable
from typing import Final

import trio

from consensus.ids import Millis, NodeId
from node.runtime.calendar_waits import wait_period
from node.sessions.devices.roster import DeviceRoster, OtherDevice, PairingState

HEARING_S: Final = 600.0
"""How long an automatic deletion waits for a silent device, counting only the time in which this node runs."""
VALID_MS: Final = 1_800_000
"""How long a hearing counts. A laptop that has slept for longer asks again."""
MANUAL_S: Final = 5.0
"""How long a manual deletion waits. Commands give up on a daemon that is silent for 10 s."""
_REPEAT_S: Final = 60.0
"""A manual deletion reuses a question of this age."""
_POLL_S: Final = 30.0


class Hearing:
    """The questions of one daemon, and the answers to them. `on_asked` is called when there is a new question."""

    def __init__(self, roster: DeviceRoster, now: Callable[[], Millis], on_asked: Callable[[], None]) -> None:
        self._roster = roster
        self._now = now
        self._on_asked = on_asked
        self._questions = list[bytes]()
        """The questions of the current hearing."""
        self._began_ms = 0
        self._began = self._asked = 0.0
        self._answers = dict[NodeId, bytes]()
        self._is_awaited = False
        self._stirred = trio.Event()

    @property
    def question(self) -> bytes:
        """The newest question, or nothing."""
        return self._questions[-1] if self._questions else b""

    def note_answer(self, node: NodeId, question: bytes) -> None:
        """Record that a device has repeated a question, and that its log has been merged."""
        self._answers[node] = question
        self._stir()

    def _stir(self) -> None:
        self._stirred.set()
        self._stirred = trio.Event()

    def _ask(self, *, again: bool) -> None:
        """Begin a hearing unless one is valid, and with `again` ask anew in it."""
        if not (self._questions and 0 <= self._now() - self._began_ms < VALID_MS):
            self._questions, self._began_ms, self._began = [], self._now(), trio.current_time()
        elif not again:
            return
        self._questions.append(os.urandom(8))
        self._asked = trio.current_time()
        self._on_asked()

    def _unheard(self, devices: list[OtherDevice], questions: list[bytes]) -> list[OtherDevice]:
        return [device for device in devices if self._answers.get(device.node) not in questions]

    async def has_tried(self) -> bool:
        """Return whether an automatic deletion may go ahead. If not, `wait_for_end` returns once it may."""
        if not (devices := await paired_devices(self._roster)):
            return True
        self._ask(again=False)
        if not self._unheard(devices, self._questions) or trio.current_time() >= self._began + HEARING_S:
            return True
        if not self._is_awaited:
            self._is_awaited = True
            self._stir()
        return False

    async def wait_for_end(self) -> None:
        """Wait until a hearing has ended for which an automatic deletion was postponed."""
        while True:
            stirred = self._stirred
            if self._is_awaited and await self.has_tried():
                self._is_awaited = False
                return
            await wait_period(_POLL_S if self._is_awaited else float("inf"), unless=stirred)

    async def ask_briefly(self) -> list[OtherDevice]:
        """Return the devices that do not answer while the owner waits."""
        if devices := await paired_devices(self._roster):
            self._ask(again=trio.current_time() >= self._asked + _REPEAT_S)
        with trio.move_on_at(self._asked + MANUAL_S):
            while any(device.state is PairingState.CONNECTED for device in self._unheard(devices, [self.question])):
                await self._stirred.wait()
        return self._unheard(devices, [self.question])


async def paired_devices(roster: DeviceRoster) -> list[OtherDevice]:
    """Return the devices whose legal holds count."""
    return [device for device in await roster.others() if device.state is not PairingState.REMOVED]
