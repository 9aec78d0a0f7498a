"""The base class of Lucid's exceptions."""


class LucidError(Exception):
    """Base class of every exception that Lucid defines."""
