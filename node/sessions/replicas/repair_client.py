"""Asks the running daemon to replace a session's damaged or missing chunks from their replicas."""

from typing import Final

from consensus.ids import SessionId
from node.control.client import NoDaemonError, ask
from node.exits import CommandError
from node.sessions.calls import RESTORE, RestoreArguments
from node.sessions.local import LocalSessions

FROM_BACKUP: Final = "if you have a backup, connect it and run `lucid-node scrub`"


def repair_session(local: LocalSessions, session: SessionId) -> str:
    """Request a repair and wait for it.

    The caller checks the chunks again, and shows the returned message if they are still damaged.
    """
    if not local.network_file.exists():
        return FROM_BACKUP
    try:
        ask(local.records.root, RESTORE, RestoreArguments(session=session.hex(), verify=True))
    except NoDaemonError:
        return "to repair it from a replica, start the node with `lucid-node run` and try again"
    except CommandError as error:
        return f"the node could not repair it from a replica: {error}"
    return "the node could not repair it from a replica"
