"""The secret that decrypts a session of the library, whichever node recorded it."""

from consensus.ids import SessionId
from node.sessions.received.rows import SessionOrigin
from node.sessions.records import SessionRecords
from node.wallet.vault import Secrets
from pipeline.proofs.handover_record import Handover


def secret_of(secrets: Secrets, kept: SessionRecords) -> bytes:
    """Return a session's secret. Raises UnavailableError or CheckFailedError if these keys cannot open it."""
    opening = kept.opening
    if kept.received is None:
        return secrets.session_secret(opening.key_generation, opening.session)
    return received_secret(secrets, opening.session, kept.received)


def exportable_secret(secrets: Secrets, kept: SessionRecords) -> bytes:
    """Return the secret of a session that this node recorded or received. Raises CommandError for any other."""
    from node.wallet.handover import own_session_secret

    if kept.received is None:
        return own_session_secret(secrets, kept.opening)
    return received_secret(secrets, kept.opening.session, kept.received)


def received_secret(secrets: Secrets, session: SessionId, received: SessionOrigin) -> bytes:
    """Return the secret of a received session. Raises CheckFailedError for the keys of another node."""
    from node.wallet.handover import open_with_identity  # most libraries have no such session

    return open_with_identity(Handover(session, (received.holder,)), secrets.identity)
