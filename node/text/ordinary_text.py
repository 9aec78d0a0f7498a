"""The text that people write, such as labels, notes, names and reasons: what it may contain, and how it is compared.

Everything is ordinary except a fixed list of control characters. `str.isprintable` is not that test: it refuses
no-break spaces, the joiners of Persian and of emoji, and every character that is newer than Python's Unicode tables.
"""

import re
import unicodedata
from typing import Final

from node.exits import ErrorId, IdentifiedError

_OVERRIDES: Final = "\u202a-\u202e\u2066-\u2069"
CONTROLS: Final = re.compile(f"[\x00-\x1f\x7f-\x9f\u2028\u2029{_OVERRIDES}]")
"""Control characters, line and paragraph separators, and direction embeddings, overrides and isolates."""
_REFUSED: Final = re.compile(f"{CONTROLS.pattern}|[\ud800-\udfff]")  # a surrogate stands for a byte that is not UTF-8
_COPIED_ALONG: Final = re.compile(f"[\ufeff{_OVERRIDES}]")
_SPACES: Final = re.compile("[\t\u00a0\u1680\u2000-\u200a\u202f\u205f\u3000]")
_LINE_BREAKS: Final = re.compile("\r\n|[\u2028\u2029]")
_BASE_LETTERS: Final = str.maketrans(dict(zip("łøđðħŧıæœ", [*"loddhti", "ae", "oe"], strict=True)))
"""The letters that Unicode does not decompose into a base letter and an accent."""
_INVISIBLE: Final = re.compile(f"[\u00ad\u061c\u200b-\u200f\u2060\ufe0e\ufe0f\ufeff{_OVERRIDES}]")


class InvalidTextError(IdentifiedError, ValueError):
    """A text is empty or too long, or contains control characters."""


def normalise_text(text: str) -> str:
    """Compose letters (NFC), use plain spaces and line feeds, and remove direction overrides.

    Overrides are not refused, because programs put them around dates and names, where nobody can see or remove them.
    """
    return unicodedata.normalize("NFC", _LINE_BREAKS.sub("\n", _SPACES.sub(" ", _COPIED_ALONG.sub("", text))))


def is_ordinary_line(text: str) -> bool:
    """Return whether a text is one line without control characters."""
    return _REFUSED.search(text) is None


def validate_text(text: str, *, most: int, least: int = 0) -> str:
    """Return a text of any number of lines, normalised. Raises ValueError."""
    text = normalise_text(text)
    if not least <= len(text) <= most:
        raise InvalidTextError(
            f"the text must have {f'{least} to' if least else 'at most'} {most} characters",
            ErrorId.TEXT_TOO_LONG if len(text) > most else ErrorId.TEXT_EMPTY,
            count=most,
        )
    if not is_ordinary_line(text.replace("\n", "")):
        raise InvalidTextError("the text must not contain control characters", ErrorId.TEXT_HAS_CONTROLS)
    return text


def clean_line(text: str) -> str:
    """Reduce a text that cannot be refused, such as a guest's name, to one normalised line."""
    return " ".join(normalise_text(_REFUSED.sub("", " ".join(text.split()))).split())


def fold_text(text: str) -> str:
    """Normalise text for comparison: ignore case, accents, invisible characters and repeated whitespace."""
    plain = fold_accents(text)
    return plain if plain.isascii() else " ".join(_INVISIBLE.sub("", plain).translate(_BASE_LETTERS).split())


def fold_accents(text: str) -> str:
    """Remove case, combining accents and repeated whitespace. Version 1 of the search index folds no further."""
    plain = unicodedata.normalize("NFKD", text.casefold())
    if plain.isascii():  # it has no accents, and looking at each letter is slow
        return " ".join(plain.split())
    return " ".join("".join([letter for letter in plain if not unicodedata.combining(letter)]).split())
