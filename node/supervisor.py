"""Parts of a daemon that go on when one of them fails: what nobody foresaw is logged and counted, and its part begins anew.

    keep("presence", run) ── run fails ──→ part.failed in the log, details in HOME/crash.txt ── a pause ──→ run

It is for parts that can begin anew whatever state they ended in. The peer's machine, the chain and the store cannot: their error
ends everything inside the daemon, and node/commands/run makes that anew from the disk. If they failed on a peer's frame, that
peer is refused from then on. Recorders are processes of their own, and go on.
"""

from collections import Counter
from collections.abc import Awaitable, Callable
from pathlib import Path
from typing import Final

import trio

from node.entrypoint import explain
from node.log import EventLog, where
from pipeline.stores import NoSpaceError

PAUSE_S: Final = 1.0
PAUSE_MOST_S: Final = 60.0
"""A part that fails again and again is begun anew once a minute; one that worked for so long begins with the shortest pause."""


class Supervision:
    """Keeps parts going, and knows how often each has failed."""

    def __init__(self, log: EventLog, home: Path) -> None:
        self._log, self._home = log, home
        self.failures = Counter[str]()

    async def keep(
        self, part: str, run: Callable[[], Awaitable[object]], is_up: Callable[[], bool] = lambda: True
    ) -> None:
        """Run a part until it returns or is cancelled. What it raises before `is_up` is raised: it would not begin anew either."""
        pause = PAUSE_S
        while True:
            began = trio.current_time()
            try:
                await run()
            except Exception as error:
                if not is_up():
                    raise
                self._failed(part, error)
            except BaseExceptionGroup as group:
                cancelled, errors = group.split(trio.Cancelled)
                if cancelled is None or not isinstance(errors, ExceptionGroup):
                    raise
                self._failed(part, errors)  # while it was being ended
                raise cancelled from None
            else:
                return
            if trio.current_time() - began > PAUSE_MOST_S:
                pause = PAUSE_S
            await trio.sleep(pause)
            pause = min(2 * pause, PAUSE_MOST_S)

    def _failed(self, part: str, error: Exception) -> None:
        self.failures[part] += 1
        first: BaseException = error
        while isinstance(first, BaseExceptionGroup):
            first = first.exceptions[0]
        reason = str(first) if isinstance(first, NoSpaceError) else explain(error, (self._home,))[0]
        told = {"part": part, "error": repr(first), "where": where(error), "reason": reason}
        self._log.error("part.failed", **told, next="it begins anew")
