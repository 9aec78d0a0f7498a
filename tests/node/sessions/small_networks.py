"""Waits for the replication of a session in a network of fewer than four nodes."""

import trio

from node.daemon.wiring import Daemon


async def wait_until_replicated(owner: Daemon, copies: int) -> None:
    """Wait until the totals, the session's row and the session index all show this number of copies."""
    with trio.fail_after(240):
        while True:
            totals, (row,) = await owner.storage.review.totals(), await owner.sessions.progress()
            index = owner.storage.catalog.status(totals["copies_wanted"])
            actual = totals["copies_wanted"], totals["sessions_replicated"], row["copies"], row["state"]
            if actual == (copies, 1, copies, "replicated") and index["copies"] >= copies:
                break
            await trio.sleep(0.1)
    assert (totals["replicas_owed"], totals["owed_since"], row["owed"], row["filed"]) == (0, 0, 0, True)
