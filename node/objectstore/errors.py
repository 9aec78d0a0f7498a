"""The exceptions that object stores raise in addition to those of node/exits."""

from consensus.errors import LucidError
from node.exits import UnavailableError, UsageError


class ObjectNotFoundError(LucidError):
    """There is no object of that name."""


class ObjectUnreadableError(UnavailableError):
    """The disk cannot return an object, as with a bad sector."""


class DestinationFullError(UnavailableError):
    """The disk has no space for an object."""


class DeleteRefusedError(UsageError):
    """The destination works but may not delete this object: the credentials forbid it, or Object Lock protects it."""
