"""The messages between the daemon and a worker process. They are apart from the client, which imports trio."""

from enum import IntEnum
from typing import Annotated, Any, Final, NamedTuple

from pipeline.child_messages import REST


class VerbFault(IntEnum):
    """The reason why a call to a worker process failed."""

    NONE = 0
    INVALID = 1
    """The worker rejected the request as invalid."""
    UNKNOWN = 2
    """The request refers to an object that the worker does not have."""
    DISK = 3
    """A write to the disk failed."""
    UNAVAILABLE = 4
    """The servers that the worker queried do not respond, or contradict each other."""
    CRASHED = 5
    """Several workers in a row died during the request. That says nothing about its validity."""
    DAMAGED = 6
    """The worker's database is damaged."""


class WorkerCall(NamedTuple):
    """A request to a worker."""

    number: int
    verb: str
    arguments: Annotated[tuple[Any, ...], REST]


class WorkerReply(NamedTuple):
    """The result of the call with this number, or a fault and its message."""

    number: int
    fault: VerbFault
    result: Any = None


READY: Final = WorkerReply(0, VerbFault.NONE)
"""The unsolicited message with which a worker announces that it is ready."""
