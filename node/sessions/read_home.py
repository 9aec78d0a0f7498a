"""Read-only access to a data directory while another process may write it. It needs no trio, lock or key."""

import contextlib
import time
from collections.abc import Iterator
from itertools import takewhile
from pathlib import Path

from consensus.encoding import MalformedError
from consensus.ids import SessionId
from node.exits import CheckFailedError, ErrorId, NotFoundError, UnavailableError, UsageError
from node.home.layout import RecordPaths
from node.sessions.id_prefix import is_id_prefix, resolve_prefix
from node.sessions.index.entry_view import VIEW, is_deleted
from node.sessions.records import SessionRecords, load, newest
from node.store import Key
from node.store.integrity import RECOVER_HINT, REDO, is_behind, store_remedy
from node.store.reading import Reader, StoreDamagedError, read_only


@contextlib.contextmanager
def open_for_reading(paths: RecordPaths) -> Iterator[Reader]:
    """Open the records for reading. Raises UnavailableError, and CheckFailedError if they are damaged."""
    paths.check_directory()
    with contextlib.ExitStack() as stack:
        try:
            reader = stack.enter_context(read_only(paths.store))
        except FileNotFoundError:
            if paths.redo.exists():
                raise UnavailableError(f"the records are gone from {paths.store}: {RECOVER_HINT}") from None
            raise NotFoundError(
                f"nothing was recorded in {paths.root} yet: start with `lucid-node record`", ErrorId.SESSION_NOT_FOUND
            ) from None
        except OSError as error:
            raise UnavailableError(describe_store_error(paths.store, error)) from error
        try:
            yield reader
        except (MalformedError, StoreDamagedError) as error:
            raise CheckFailedError(describe_store_error(paths.store, error)) from error


def describe_store_error(store: Path, error: OSError | MalformedError | StoreDamagedError) -> str:
    """Return why the records cannot be read, with the remedy."""
    if isinstance(error, OSError):
        cause, remedy = str(error.strerror or error), store_remedy(error.errno, store)
    else:
        cause, remedy = f"the records in {store} are damaged ({error})", RECOVER_HINT
    alternative = ", and a node that you start repairs damage by itself" if remedy == RECOVER_HINT else ""
    return f"{cause}: {remedy}{alternative}"


def is_outdated(paths: RecordPaths, reader: Reader) -> bool:
    """Return whether the redo log has records that are missing from the store, as after an older copy was put back.

    A running node's log is ahead during each commit, so the store is given three seconds to advance.
    """
    position = reader.get(REDO, ())
    for _ in range(30):
        if not is_behind(reader.get, paths.redo) or reader.get(REDO, ()) != position:
            return False
        time.sleep(0.1)
    return True


def resolve_session(reader: Reader, wanted: str, *, elsewhere: bool = False) -> SessionId:
    """Return the session with an ID prefix of at least 4 digits. Raises UsageError or NotFoundError.

    With `elsewhere`, it may be one that only the session index knows.
    """
    if not is_id_prefix(wanted):
        raise UsageError(
            f"{wanted} is neither a file nor a session ID: `lucid-node sessions` lists them", ErrorId.SESSION_NOT_FOUND
        )
    if matches := sessions_with_prefix(reader, wanted):
        return resolve_prefix(wanted, matches)
    session = resolve_prefix(wanted, _with_prefix(reader, VIEW, ("entry",), wanted))
    if not elsewhere:
        fate = "was deleted on" if is_deleted(reader, session) else "is stored on"
        raise NotFoundError(
            f"session {session.hex()[:12]} {fate} another of your devices, which `lucid-node sessions` names: run this "
            "there, or if this node recorded it, fetch it with `lucid-node restore`",
            ErrorId.SESSION_ELSEWHERE,
        )
    return session


def sessions_with_prefix(reader: Reader, digits: str) -> list[SessionId]:
    """Return the sessions on this device whose IDs start with these hex digits."""
    return _with_prefix(reader, "sessions", (), digits)


def _with_prefix(reader: Reader, table: str, prefix: Key, digits: str) -> list[SessionId]:
    start = (*prefix, bytes.fromhex(digits.ljust(64, "0")))
    rows = reader.scan(table, prefix, start, limit=1 if len(digits) == 64 else None)
    ids = (SessionId(bytes(key[-1])) for key, _ in rows)  # type: ignore[arg-type]
    return [*takewhile(lambda session: session.hex().startswith(digits.lower()), ids)]


def newest_session(paths: RecordPaths) -> SessionId:
    """Return the most recently started session. Raises UnavailableError."""
    with open_for_reading(paths) as reader:
        for summary in newest(reader):
            return summary.session
    raise UnavailableError(
        f"nothing was recorded in {paths.root} yet: start with `lucid-node record`", ErrorId.SESSION_NOT_FOUND
    )


def records_of(reader: Reader, session: SessionId) -> SessionRecords:
    """Return all records of a session that the reader lists. Raises UnavailableError."""
    kept = load(reader, session)
    if kept is None:
        raise UnavailableError(f"session {session.hex()} has no opening: the store is damaged, {RECOVER_HINT}")
    return kept


def closed_session(reader: Reader, session: SessionId) -> SessionRecords:
    """Return all records of a closed session. Raises UnavailableError if it is open."""
    kept = records_of(reader, session)
    if kept.manifest_bytes is None:
        raise UnavailableError(
            f"session {session.hex()} is not closed: it is still being recorded, "
            "or it was interrupted and `lucid-node recover` closes it",
            ErrorId.SESSION_NOT_CLOSED,
        )
    return kept
