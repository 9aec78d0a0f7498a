"""The daemon's task that signs the entries of processes without keys, such as the web UI."""

from pathlib import Path
from typing import Final

import trio

from consensus.signing import KeyPair
from node.admin_log.writer import AdminLog
from node.exits import reason
from node.runtime.log import EventLog

INTERVAL_S: Final = 5.0


async def keep_signed(folder: Path, identity: KeyPair, events: EventLog) -> None:
    """Sign new entries until cancelled."""
    log = AdminLog(folder, identity)
    is_failing = False
    while True:
        try:
            await trio.to_thread.run_sync(log.sign, abandon_on_cancel=True)
            is_failing = False
        except OSError as error:
            if not is_failing:
                events.error("admin_log.unsigned", reason=reason(error), mend=f"make {folder} writable")
            is_failing = True
        await trio.sleep(INTERVAL_S)
