"""The conversion of failures of the disk, the store and the desktop to errors that name a fix."""

from collections.abc import Iterator
from contextlib import contextmanager

from consensus.encoding import MalformedError
from node.exits import UnavailableError, UsageError
from node.store import CommitConflictError, StoreBusyError
from node.store.integrity import RECOVER_HINT
from pipeline.session import SessionNotClosedError, cause
from pipeline.sources.capture import NoEncoderError
from pipeline.sources.sound import NoSoundError
from pipeline.sources.x11.display import NoDisplayError
from pipeline.stores import NoSpaceError


@contextmanager
def explained_failures() -> Iterator[None]:
    """Raise a failure of the environment as UnavailableError, UsageError or OSError, outside any exception group."""
    try:
        yield
    except* (
        StoreBusyError,
        CommitConflictError,
        NoSpaceError,
        SessionNotClosedError,
        NoDisplayError,
        NoEncoderError,
        NoSoundError,
        UnavailableError,
        UsageError,
        MalformedError,
        OSError,
    ) as group:
        failure = cause(group)
    else:
        return
    match failure:
        case UsageError() | UnavailableError() | OSError():
            raise failure
        case MalformedError() | CommitConflictError():
            raise UnavailableError(f"this node's records are damaged ({failure}): {RECOVER_HINT}") from failure
        case SessionNotClosedError() | NoSpaceError():
            raise UnavailableError(f"{failure}; free some space, then run `lucid-node recover`") from failure
        case _:
            raise UnavailableError(str(failure)) from failure
