"""Asks the running daemon to replace a session's damaged or missing chunks from their replicas, or its source."""

from contextlib import suppress
from typing import Final

from consensus.ids import SessionId
from node.control.client import NoDaemonError, ask
from node.exits import CommandError
from node.sessions.calls import RESTORE, RestoreArguments
from node.sessions.local import LocalSessions
from node.sessions.read_home import open_for_reading
from node.sessions.received.rows import RECEIVED

FROM_BACKUP: Final = "if you have a backup, connect it and run `lucid-node scrub`"


def ask_source_again(local: LocalSessions, session: SessionId) -> str:
    """Ask the workstation that delivered a damaged session to send it again. Return what to tell the user, if it is."""
    with suppress(CommandError, OSError):  # the damage is reported in any case
        if local.links.keys("from"):
            with open_for_reading(local.records) as reader:
                source = local.links.note_news(session, reader.get(RECEIVED, (session,)))
            if source is not None:
                name = local.names.get(source) or source[:12]
                return f"{name} is asked to deliver session {session.hex()[:12]} again, if it still has it"
    return ""


def repair_session(local: LocalSessions, session: SessionId) -> str:
    """Request a repair and wait for it.

    The caller checks the chunks again, and shows the returned message if they are still damaged.
    """
    if asked := ask_source_again(local, session):
        return f"{asked}; {FROM_BACKUP}"
    if not local.network_file.exists():
        return FROM_BACKUP
    try:
        ask(local.records.root, RESTORE, RestoreArguments(session=session.hex(), verify=True))
    except NoDaemonError:
        return "to repair it from a replica, start the node with `lucid-node run` and try again"
    except CommandError as error:
        return f"the node could not repair it from a replica: {error}"
    return "the node could not repair it from a replica"
