"""The exceptions that object stores raise in addition to those of node/exits."""

from consensus.errors import LucidError
from node.exits import UsageError


class ObjectNotFoundError(LucidError):
    """There is no object of that name."""


class DeleteRefusedError(UsageError):
    """The destination works but may not delete this object: the credentials forbid it, or Object Lock protects it."""
