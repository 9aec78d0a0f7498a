"""Health checks for tor: responsiveness, relay connectivity and clock skew.

tor never reports the first, and reports the others late or only once. After a network change or a suspend, its relay
connections stay open but dead. tor trusts them for many minutes, while its onion services are unreachable.

An active connection carries a padding cell at least every ten seconds, so silence triggers a probe: a one-hop circuit,
which a live relay completes. tor's count of bytes read (`traffic/read`) leaves out private addresses and Unix sockets.
With CountPrivateBandwidth it includes them, and thus the data that we give it to send. That share is reported per
circuit and is always subtracted here, which at worst causes a needless probe.

Source: padding-spec, "Connection-level padding"; control-spec, EXTENDCIRCUIT, CIRC_BW and CLOCK_SKEW.
"""

from collections.abc import Callable
from contextlib import suppress
from typing import Final

import trio

from consensus.time_units import HOUR_S
from node.tor.control import TorCommandError, TorControl
from node.tor.interface import TorLimits
from pipeline.clock import uptime_ms, wall_ms

_CELL_BYTES: Final = 514

NETWORK = "network"
SILENCE = "silence"
CLOCK = "clock"
RELAYS = "relays"
"""The subjects that health problems are reported under."""


class Heartbeat:
    """Checks the health of one tor. `judge` receives a subject and its problem, or "" once the problem clears."""

    def __init__(self, limits: TorLimits, judge: Callable[[str, str], None]) -> None:
        self._limits = limits
        self._judge = judge
        self._bytes = 0
        self._sent = 0
        self._received = 0
        self._skew = 0.0
        self._skewed_at = 0.0
        self._heard = 0.0
        """When data last arrived from a relay, on the trio clock."""

    @property
    def quiet(self) -> bool:
        """Whether all relays have been silent for longer than the padding interval."""
        return trio.current_time() - self._heard >= self._limits.quiet_s

    async def check_responsive(self, control: TorControl) -> bool:
        """Return whether tor replies in time, and clear any problems that have been resolved."""
        with trio.move_on_after(self._limits.answer_s) as patience:
            liveness, read = await control.infos("network-liveness", "traffic/read")
        if patience.cancelled_caught:
            self._judge(SILENCE, "tor is not responding: it is frozen, or this machine is overloaded")
            return False
        self._judge(SILENCE, "")
        if liveness == "up":  # "down" is reported by an event
            self._judge(NETWORK, "")
        if self._received or int(read) - self._bytes - self._sent >= _CELL_BYTES:
            self._heard = trio.current_time()
        self._bytes = int(read)
        self._sent = 0
        self._received = 0
        if self._skew and self._is_clock_corrected():
            self._skew = 0
            self._judge(CLOCK, "")
        return True

    async def count(self, control: TorControl) -> None:
        """Count circuit traffic until the control connection closes."""
        async with control.events("CIRC_BW") as events:
            async for event in events:
                fields = event.pairs
                self._received += int(fields.get("READ", 0))
                self._sent += int(fields.get("WRITTEN", 0))

    async def is_connecting(self, control: TorControl) -> bool:
        """Return whether tor has or is opening any connection to a relay."""
        return bool((await control.info("orconn-status")).strip())

    async def probe_relays(self, control: TorControl, deadline_s: float) -> bool:
        """Return whether any connected relay completes a one-hop circuit in time."""
        lines = (await control.info("orconn-status")).splitlines()
        relays = [line.split()[0].partition("~")[0] for line in lines if line.endswith(" CONNECTED")]
        asked = set[str]()
        heard = False
        async with control.events("CIRC") as events:
            for relay in relays:
                with suppress(TorCommandError):  # the relay connection has just closed
                    asked.add(await control.begin_circuit([relay]))
            with trio.move_on_after(deadline_s if asked else 0):
                async for event in events:
                    if heard := event.words[1:2] == ["BUILT"] and event.words[0] in asked:
                        break
        for circuit in asked:
            with suppress(TorCommandError):  # the circuit has already closed
                await control.close_circuit(circuit)
        return heard

    def record_skew(self, seconds: int) -> None:
        """Record tor's report that the local clock is `seconds` ahead of the network."""
        self._skew, self._skewed_at = seconds, _boot_time()
        self._judge(
            CLOCK,
            f"this machine's clock is {seconds} s off, and onion services need it accurate to within hours: "
            "set the clock",
        )

    def _is_clock_corrected(self) -> bool:
        """Return whether the clock has been corrected. tor reports skew once and never reports recovery.

        tor's reference may be the latest consensus, which can be up to three hours old.
        """
        rest = self._skew + _boot_time() - self._skewed_at
        if self._skew < 0:
            rest = -rest
        return -3 * HOUR_S <= rest <= min(HOUR_S, abs(self._skew) / 2)


def _boot_time() -> float:
    """Return the boot time according to the wall clock. It changes only when the clock is set."""
    return (wall_ms() - uptime_ms()) / 1000
