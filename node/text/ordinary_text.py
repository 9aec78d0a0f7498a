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
_BASE_LETTERS: Final = str.maketrans(
    dict(zip("łøđðħŧıæœ", [*"loddhti", "ae", "oe"], strict=True))
    | dict(zip("\u06a9\u06cc\u0649\u06d5\u0640", [*"\u0643\u064a\u064a\u0647", ""], strict=True))
)
"""The letters that Unicode does not decompose into a base letter and an accent. Persian and Arabic keyboards also have
different characters for kaf, yeh and heh, which look alike within a word, and a tatweel only stretches a word.
"""
_OPTIONAL_MARKS: Final = re.compile(
    "[\u0300-\u036f\u0483-\u0487\u1ab0-\u1aff\u1dc0-\u1dff\u20d0-\u20ff\ufe20-\ufe2f"  # Latin, Greek and Cyrillic
    "\u0591-\u05bd\u05bf\u05c1\u05c2\u05c4\u05c5\u05c7"  # Hebrew points
    "\u0610-\u061a\u064b-\u065f\u0670\u06d6-\u06dc\u06df-\u06e4\u06e7\u06e8\u06ea-\u06ed\u0730-\u074a"  # Arabic, Syriac
    "\u093c]"  # the nukta of Hindi
)
"""The marks that people leave out when they type. In Thai, Japanese and Indic scripts, any other makes another word."""
_OTHER_DIGIT: Final = re.compile(r"[^\D0-9]")
_RIGHT_TO_LEFT: Final = re.compile(
    "[\u0590-\u08ff\u200f\ufb1d-\ufdff\ufe70-\ufefe\U00010800-\U00010fff\U0001e800-\U0001efff]"
)
_ISOLATE: Final = "\u2068"
_END_ISOLATE: Final = "\u2069"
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


def isolated(text: str) -> str:
    """Prepare a text for a sentence, so that neither reorders the other if it runs from right to left."""
    is_done = text.startswith(_ISOLATE) and text.endswith(_END_ISOLATE)
    return f"{_ISOLATE}{text}{_END_ISOLATE}" if _RIGHT_TO_LEFT.search(text) and not is_done else text


def fold_text(text: str) -> str:
    """Normalise text for comparison: ignore case, accents, invisible characters, spacing and the script of digits.

    Letters are composed again at the end, because a Korean syllable must not match the start of another.
    """
    plain = unicodedata.normalize("NFKD", text.casefold())
    if not plain.isascii():
        plain = _OPTIONAL_MARKS.sub("", _INVISIBLE.sub("", plain)).translate(_BASE_LETTERS)
        plain = unicodedata.normalize("NFC", _OTHER_DIGIT.sub(lambda digit: str(int(digit[0])), plain))
    return " ".join(plain.split())


def fold_accents(text: str) -> str:
    """Remove case, all combining marks and repeated whitespace, as versions 1 and 2 of the search index did."""
    plain = unicodedata.normalize("NFKD", text.casefold())
    if plain.isascii():  # it has no accents, and looking at each letter is slow
        return " ".join(plain.split())
    return " ".join("".join([letter for letter in plain if not unicodedata.combining(letter)]).split())
