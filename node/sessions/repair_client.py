"""Has the running daemon replace a session's damaged or missing chunks from their replicas."""

from typing import Final

from consensus.ids import SessionId
from node.config import Home
from node.control.client import NoDaemonError, ask
from node.exits import CommandError

FROM_BACKUP: Final = (
    "this home is in no network, so restore a backup made with --chunks: `lucid-node backup restore DIR`"
)


def repair_session(home: Home, session: SessionId) -> str:
    """Ask for the repair and wait for it. Return why it may have failed; the caller checks the chunks again in any case."""
    try:
        ask(home.path, "restore", {"session": session.hex(), "verify": True})
    except NoDaemonError:
        if not home.network.exists():
            return FROM_BACKUP
        return "to repair it from a replica, start the node with `lucid-node run` and try again"
    except CommandError as error:
        return f"the node could not repair it from a replica: {error}"
    return "the node could not repair it from a replica"
