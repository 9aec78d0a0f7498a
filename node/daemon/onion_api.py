"""A node's move to a new onion, by its owner's command and by schedule, and what the directory says of it meanwhile.

the new onion answers ──→ kept ──→ entry: new, old ── the overlap ──→ the old one ends ──→ entry: new
"""

from collections.abc import Callable, Mapping
from typing import Any, Final

import trio

from consensus.ids import Millis, Network
from consensus.signing import KeyPair
from node.control.server import Control, Request
from node.exits import UnavailableError, UsageError, reason
from node.log import EventLog
from node.tor.onion import Onion
from node.tor.rotation import NewOnionUnreachableError, RotatingOnion, RotationUnderwayError

LOOK_S: Final = 3600.0
"""How often it is looked whether a move is due."""
DAY_MS: Final = 86_400_000


class Moving:
    """Moves one node. `since` tells since when its onion is the one to tell, `tell` has the directory say where it is met, and is
    told the same more than once.

    days: after which it moves by itself, 0: never; is_named: whether the network's file names its onion, which newcomers ask first.
    """

    def __init__(
        self,
        onion: RotatingOnion,
        identity: KeyPair,
        network: Network,
        since: Callable[[], Millis],
        tell: Callable[[tuple[Onion, ...]], None],
        log: EventLog,
        *,
        days: int,
        is_named: bool,
    ) -> None:
        self._onion, self._identity, self._network = onion, identity, network
        self._since, self._tell, self._log = since, tell, log
        self._days, self._is_named = days, is_named

    def offer(self, control: Control) -> None:
        """Add the call to the table."""
        control.add("onion_rotate", self._asked)

    async def run(self) -> None:
        """Tell what changes, and move when it is time, until cancelled."""
        if self._days and self._is_named:
            mend = "`lucid-node onion rotate`, then `lucid-node network revise FILE --out NEW`"
            self._log.warning("onion.named", reason="the network's file names this onion: it stays", mend=mend)
        while True:
            changed = self._onion.changed
            self._tell(self._onion.onions)
            if self._is_due():
                try:
                    await self._move(emergency=False)
                except (RotationUnderwayError, NewOnionUnreachableError, OSError) as error:
                    self._log.warning("onion.stays", reason=str(error), mend="it is tried again in an hour")
                else:
                    continue
            with trio.move_on_after(LOOK_S):
                await changed.wait()

    def _is_due(self) -> bool:
        """Whether the schedule says so, and the onion before has ended."""
        late = self._days and self._onion.now() >= self._since() + self._days * DAY_MS
        return bool(late) and not self._is_named and self._onion.keys.old is None

    async def _asked(self, request: Request) -> Mapping[str, Any]:
        """Move now; `emergency`: the old onion ends at once, since others have its key."""
        emergency = request.args.get("emergency", False)
        if not isinstance(emergency, bool):
            raise UsageError("the argument emergency is true or false")
        try:
            await self._move(emergency=emergency)
        except (RotationUnderwayError, NewOnionUnreachableError) as error:
            raise UnavailableError(str(error)) from error
        except OSError as error:
            raise UnavailableError(f"the new onion's key cannot be kept: {reason(error)}") from error
        return {"named": self._is_named}

    async def _move(self, *, emergency: bool) -> None:
        await self._onion.rotate(self._identity, self._network, emergency=emergency)
        self._log.info("onion.moved", onion=self._onion.onion, emergency=emergency)
