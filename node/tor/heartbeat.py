"""Whether a tor lives, hears its network, and has the right time: tor itself never tells the first, and the others late or only once.

A machine that moved to another network, or slept, keeps its connections to relays, and nothing on them is ever answered. tor
believes in them for many minutes, while its onions are out of reach. A connection in use carries a cell of padding every ten
seconds at the most, so silence is a reason to ask: a relay that is there answers a circuit of one hop. What tor says to have
read are the bytes of relays and those that we give it to send; of the latter it tells by circuit.
Source: padding-spec, "Connection-level padding"; control-spec, EXTENDCIRCUIT, CIRC_BW and CLOCK_SKEW.
"""

import time
from collections.abc import Callable
from contextlib import suppress
from typing import Final

import trio

from node.tor.control import TorCommandError, TorControl
from node.tor.interface import TorLimits

_CELL_BYTES: Final = 514
_HOUR_S: Final = 3_600

NETWORK, SILENCE, CLOCK, RELAYS = "network", "silence", "clock", "relays"
"""What is judged."""


class Heartbeat:
    """Asks one tor how it is; `judge` is told what is wrong with what, and "" when it is well again."""

    def __init__(self, limits: TorLimits, judge: Callable[[str, str], None]) -> None:
        self._limits, self._judge = limits, judge
        self._bytes, self._sent, self._received = 0, 0, 0
        self._skew, self._skewed_at = 0.0, 0.0
        self._heard = 0.0
        """When a relay last sent something, by the loop's clock."""

    @property
    def quiet(self) -> bool:
        """Whether no relay has sent anything for longer than they pause."""
        return trio.current_time() - self._heard >= self._limits.quiet_s

    async def answers(self, control: TorControl) -> bool:
        """Whether tor answers in time; what is well again goes into the judgement."""
        with trio.move_on_after(self._limits.answer_s) as patience:
            liveness, read = await control.infos("network-liveness", "traffic/read")
        if patience.cancelled_caught:
            self._judge(SILENCE, "tor does not answer: it is frozen, or this machine is overloaded")
            return False
        self._judge(SILENCE, "")
        if liveness == "up":  # that it is down is told by an event
            self._judge(NETWORK, "")
        if self._received or int(read) - self._bytes - self._sent >= _CELL_BYTES:
            self._heard = trio.current_time()
        self._bytes, self._sent, self._received = int(read), 0, 0
        if self._skew and self._was_set():
            self._skew = 0
            self._judge(CLOCK, "")
        return True

    async def count(self, control: TorControl) -> None:
        """Adds up what circuits carry, until the connection ends."""
        async with control.events("CIRC_BW") as events:
            async for event in events:
                told = event.pairs
                self._received += int(told.get("READ", 0))
                self._sent += int(told.get("WRITTEN", 0))

    async def is_heard(self, control: TorControl) -> bool:
        """Whether any relay answers that tor is connected to."""
        lines = (await control.info("orconn-status")).splitlines()
        relays = [line.split()[0].partition("~")[0] for line in lines if line.endswith(" CONNECTED")]
        asked, heard = set[str](), False
        async with control.events("CIRC") as events:
            for relay in relays:
                with suppress(TorCommandError):  # the connection has ended meanwhile
                    asked.add(await control.begin_circuit([relay]))
            with trio.move_on_after(self._limits.relay_s if asked else 0):
                async for event in events:
                    if heard := event.words[1:2] == ["BUILT"] and event.words[0] in asked:
                        break
        for circuit in asked:
            with suppress(TorCommandError):  # it has ended by itself
                await control.close_circuit(circuit)
        return heard

    def skewed(self, seconds: int) -> None:
        """The network told tor the time, and this machine's clock is so far ahead of it."""
        self._skew, self._skewed_at = seconds, _set_to()
        self._judge(CLOCK, f"this machine's clock is {seconds} s off, and onions need it right within hours: set it")

    def _was_set(self) -> bool:
        """Whether the clock has been set right since: tor says once that it is wrong, and never that it is well.

        What it compares with can be the newest consensus, which is up to three hours old.
        """
        rest = self._skew + _set_to() - self._skewed_at
        if self._skew < 0:
            rest = -rest
        return -3 * _HOUR_S <= rest <= min(_HOUR_S, abs(self._skew) / 2)


def _set_to() -> float:
    """The clock's time at the start of this machine: it changes when the clock is set, and with nothing else."""
    return time.time() - time.clock_gettime(time.CLOCK_BOOTTIME)
