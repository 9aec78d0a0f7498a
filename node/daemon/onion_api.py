"""Onion address rotation, on request or on a schedule, and the matching updates of the peer directory.

new address is reachable ──→ key stored ──→ entry: new, old ── overlap ──→ old address ends ──→ entry: new
"""

from collections.abc import Callable
from pathlib import Path
from typing import Final

from consensus.ids import Millis
from consensus.time_units import DAY_MS
from node.control.server import ControlServer, Request
from node.exits import UnavailableError, reason
from node.files.failures import clear_failure, report_failure
from node.network_spec import calls
from node.runtime.calendar_waits import wait_period
from node.runtime.log import EventLog
from node.tor.onion import Onion
from node.tor.rotation import NewOnionUnreachableError, RotatingOnion, RotationUnderwayError

CHECK_INTERVAL_S: Final = 3600.0
"""The interval between checks for a due rotation."""


class OnionRotator:
    """The task that rotates the node's onion address.

    `since` returns the time at which the current address was adopted. `publish` publishes the addresses in the peer
    directory, and may be called repeatedly with the same ones. `days` is the rotation interval, or 0 for never.
    `is_named` is true if the network file lists this address as a bootstrap node, which new nodes contact first.
    `root` is the data directory.
    """

    def __init__(
        self,
        onion: RotatingOnion,
        since: Callable[[], Millis],
        publish: Callable[[tuple[Onion, ...]], None],
        log: EventLog,
        *,
        root: Path,
        days: int,
        is_named: bool,
    ) -> None:
        self._onion = onion
        self._since = since
        self._publish = publish
        self._log = log
        self._root = root
        self._days = days
        self._is_named = is_named

    def register(self, control: ControlServer) -> None:
        control.register(calls.ONION_ROTATE, self._handle_rotate)

    async def run(self) -> None:
        """Publish address changes and rotate on schedule, until cancelled."""
        if self._days and self._is_named:
            fix = "run `lucid-node onion rotate`, then `lucid-node network revise FILE --out NEW`"
            self._log.warning(
                "onion.named",
                reason="the network file lists this onion address, so it is not rotated automatically",
                mend=fix,
            )
        while True:
            changed = self._onion.changed
            self._publish(self._onion.onions)
            if self._is_due():
                try:
                    await self._rotate(emergency=False)
                except (RotationUnderwayError, NewOnionUnreachableError, OSError) as error:
                    self._log.warning("onion.stays", reason=str(error), mend="the rotation is retried in an hour")
                    report_failure(self._root, "onion", f"the onion address was not rotated on schedule: {error}")
                else:
                    continue
            else:
                clear_failure(self._root, "onion")
            await wait_period(CHECK_INTERVAL_S, unless=changed)

    def _is_due(self) -> bool:
        """Return whether a rotation is scheduled and the previous address has been retired."""
        late = self._days and self._onion.now() >= self._since() + self._days * DAY_MS
        return bool(late) and not self._is_named and self._onion.keys.old is None

    async def _handle_rotate(self, request: Request[calls.OnionRotateArguments]) -> calls.OnionRotateResult:
        """Rotate now. With `emergency`, retire the old address immediately because its key is compromised."""
        emergency = request.args.get("emergency", False)
        try:
            await self._rotate(emergency=emergency)
        except (RotationUnderwayError, NewOnionUnreachableError) as error:
            raise UnavailableError(str(error)) from error
        except OSError as error:
            raise UnavailableError(f"cannot store the key of the new onion address: {reason(error)}") from error
        return {"named": self._is_named}

    async def _rotate(self, *, emergency: bool) -> None:
        await self._onion.rotate(emergency=emergency)
        self._log.info("onion.moved", onion=self._onion.onion, emergency=emergency)
