"""The language of the sentences that commands and the web UI share. Commands use English."""

from typing import Final, Protocol

from node.text.console import size, span


class Language(Protocol):
    """A language, with its formats of sizes and durations."""

    def gettext(self, english: str, **values: object) -> str:
        """Translate a text and fill in its placeholders."""

    def ngettext(self, singular: str, plural: str, count: int, **values: object) -> str:
        """Translate a text in the plural form for `count`."""

    def size(self, count: int, /) -> str:
        """Format a number of bytes."""

    def length(self, ms: int, /) -> str:
        """Format a duration."""


class _English:
    size = staticmethod(size)
    length = staticmethod(span)

    def gettext(self, english: str, **values: object) -> str:
        return english.format(**values) if values else english

    def ngettext(self, singular: str, plural: str, count: int, **values: object) -> str:
        return (singular if count == 1 else plural).format(count=f"{count:,}", **values)


ENGLISH: Final[Language] = _English()
