"""The comparison of a query with text: words and quoted phrases match anywhere, ignoring case and accents.

A text is stored folded, followed by its variants, such as 12500 for 12,500. A term of a query has several spellings,
and matches if one of them occurs there. Increase `FOLDING` whenever the stored form changes.
"""

import re
import unicodedata
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from functools import cached_property, partial
from itertools import accumulate, pairwise
from typing import Final, NamedTuple
from zlib import crc32

from node.exits import ErrorId, UsageError
from node.text.ordinary_text import fold_accents, fold_text

FOLDING: Final = 3
"""The version of the rules by which indexed text is folded."""
QUERY_MAX: Final = 500
"""The most characters in a query."""
GUEST_DIGITS: Final = 12
"""The length of the prefix of a guest's node ID that is indexed."""
_SNIPPET_LINES: Final = 3
_CONTEXT: Final = 70
_GRAM_BYTES: Final = 4
_BITS_PER_GRAM: Final = 6
_MULTIPLIERS: Final = (0x9E3779B1, 0x85EBCA77, 0xC2B2AE3D)
_TYPOGRAPHY: Final = str.maketrans("‘’“”–—", "''\"\"--")
_QUOTES: Final = '"“”„«»「」'
_TERM: Final = re.compile(rf"[{_QUOTES}]([^{_QUOTES}]+)[{_QUOTES}](?!\S)|(\S+)")
_LOOKALIKES: Final = str.maketrans("o@li|", "00111")
_UNSPACED: Final = "[\u0e00-\u0eff\u2e80-\u9fff\uac00-\ud7a3\U00020000-\U0003ffff]"
"""The letters of Thai, Lao, Chinese and Japanese, which are written without spaces, and of Korean, which OCR spaces."""
_LETTER: Final = re.compile(r"(\s+)|.[\u0300-\u036f\u1160-\u11ff\u3099\u309a\uff9e\uff9f]*")
"""White space, or a letter with the accents, Korean jamo or Japanese voicing marks that belong to it."""
_GROUPING: Final = re.compile(
    r"\b[a-z01]{2}\d\d \w{4}(?: (?=[a-z]{0,3}\d)\w{1,4}){2,7}\b"  # an IBAN
    r"|(?<=\d)(?:[.'](?=(?:\d\d\.){0,3}\d{3}(?!\d))| (?=\d{3}))"
    rf"|(?<={_UNSPACED}) (?={_UNSPACED})"
)
_MISREAD_LETTERS: Final = {
    "ä": "[aed4]",
    "å": "[aed4]",
    "ö": "[oea6]",
    "ø": "[oe@9]",
    "ü": "(?:u|i[il]?|[lt]i)",
    "ß": "(?:ss|[bkrs&8])",
    "ñ": "(?:n|f[it])",
    "ł": "[lt]",
}
"""What Tesseract's English model makes of letters that it does not know, after folding."""
_MISREAD_IN_PATHS: Final = {
    "/": " ?+[/ij|] ?+",
    "\\": r" ?+[\\|] ?+",
    "_": "[_ ]{1,4}+",
    ".": " ?+[.,] ?+",
    "-": " ?+- ?+",
}
_MISREAD_LETTER: Final = re.compile(f"([{''.join(_MISREAD_LETTERS)}])")
_MISREAD_IN_PATH: Final = re.compile(rf"({_MISREAD_LETTER.pattern[1:-1]}|(?<=.)[/\\._-](?=.))(?:(?<=_)_+)?")
_WHOLE_WORD_BELOW: Final = 6
"""A shorter term counts as misread only if it is a whole word, or "für" would find "first"."""

# Each step derives a variant from the previous one. It keeps the length, and puts _GAP where it removes a character,
# so that a match can be traced back to the original text.
_GAP: Final = "\0"
_Step = Callable[[str], str]
_use_dots: Final[_Step] = partial(re.compile(r"\b[.,]+\b").sub, lambda run: ".".ljust(len(run[0]), _GAP))
_join_punctuation: Final[_Step] = partial(re.compile(r" (?=[-./:_@\\])|(?<=[-./:_@\\]) ").sub, _GAP)
_use_digits: Final[_Step] = partial(
    re.compile(r"[\do@li|]{2,}").sub, lambda run: run[0].translate(_LOOKALIKES) if re.search(r"\d", run[0]) else run[0]
)
_join_groups: Final[_Step] = partial(_GROUPING.sub, lambda run: re.sub("[ .']", _GAP, run[0]))
_WRITTEN_STEPS: Final = (_use_dots, _join_groups)
_SCREEN_STEPS: Final = (_use_dots, _join_punctuation, _use_digits, _join_groups)
"""OCR confuses digits with letters and dots with commas, and sees spaces in a monospaced host name or path."""


def fold(text: str) -> str:
    """Return a text as it is compared: on one line, without case, accents or typographic punctuation."""
    return fold_text(text).translate(_TYPOGRAPHY)


def fold_with_variants(text: str, *, on_screen: bool = False) -> str:
    """Fold a text, and append the other ways to write its words. Tabs keep a phrase from matching across these."""
    folded = fold(text)
    variants = _variants(folded, _SCREEN_STEPS if on_screen else _WRITTEN_STEPS)
    words = {word for variant in variants - {folded} for word in variant.split()}
    return "\t".join([folded, *sorted(words.difference(folded.split()))])


def _variants(folded: str, steps: Sequence[_Step]) -> set[str]:
    return set(accumulate(steps, lambda text, step: step(text).replace(_GAP, ""), initial=folded))


def gram_filter(folded: str) -> bytes:
    """Return a Bloom filter of all pieces of up to four bytes of a text's words."""
    grams = {gram for word in set(folded.encode(errors="replace").split()) for gram in _grams(word)}
    bits = bytearray(8 + len(grams) * _BITS_PER_GRAM // 8)
    for value in _hashes(grams):
        byte, bit = divmod(value % (8 * len(bits)), 8)
        bits[byte] |= 1 << bit
    return bytes(bits)


def _grams(word: bytes) -> list[bytes]:
    """Return the pieces of a word, beginning with the longest, which exclude the most."""
    return [word[at : at + size] for size in range(_GRAM_BYTES, 0, -1) for at in range(len(word) - size + 1)]


def _hashes(grams: Iterable[bytes]) -> list[int]:
    return [value * multiplier >> 16 for value in map(crc32, grams) for multiplier in _MULTIPLIERS]


def _has_bits(bits: bytes, hashes: list[int]) -> bool:
    size = 8 * len(bits)
    for value in hashes:
        bit = value % size
        if not bits[bit >> 3] >> (bit & 7) & 1:
            return False
    return True


class _Term(NamedTuple):
    """A word or a phrase of a query."""

    written: re.Pattern[str]
    on_screen: re.Pattern[str]
    hashes: list[list[int]]
    """For each spelling, the bits that it sets in a `gram_filter`."""
    guests: list[str]
    """The guests whose name or ID this is."""


def _parse_term(typed: str, names: Mapping[str, str], *, is_for_old_index: bool) -> _Term:
    folded = fold(typed)
    guests = [node for node, name in names.items() if folded in fold(name)]
    if re.fullmatch("[0-9a-f]{64}", folded):
        guests.append(folded)
    spellings = (
        {
            *_variants(folded, _WRITTEN_STEPS),
            *(_variants(folded, _SCREEN_STEPS) if len(folded) > 3 else ()),  # "i7" must not find every 17
            *(_old_spellings(typed) if is_for_old_index else ()),
            *(node[:GUEST_DIGITS] for node in guests),
        }
        - {""}
    )
    written = on_screen = "|".join(map(re.escape, sorted(spellings, key=len, reverse=True)))
    if misread := _misread(typed):
        on_screen = f"{written}|{misread[0]}"
        spellings.add(misread[1])
    words = [spelling.encode(errors="replace").split() for spelling in spellings]
    hashes = [_hashes(gram for word in spelling for gram in _grams(word)) for spelling in words]
    return _Term(re.compile(written), re.compile(on_screen), hashes, guests)


def _old_spellings(typed: str) -> tuple[str, str]:
    """Return a term as versions 1 and 2 of the folding stored it."""
    return fold_accents(typed).translate(_TYPOGRAPHY), fold_accents(fold(typed))


def _misread(typed: str) -> tuple[str, str] | None:
    """Return a pattern for the usual misreadings of a term, and the pieces that all of them contain, if it has any."""
    term = unicodedata.normalize("NFC", " ".join(typed.lower().split()))
    pieces = (_MISREAD_IN_PATH if re.search(r"[/\\_]", term) else _MISREAD_LETTER).split(term)
    certain = [fold(f"|{piece}|")[1:-1] for piece in pieces[::2]]  # the bars keep the spaces at both ends
    if len(pieces) == 1 or not any(map(str.isalnum, "".join(certain))) or re.search("[üß]{3}", term):
        return None  # misreadings of ü and ß vary in length, so a run of them would make the pattern backtrack
    uncertain = [(_MISREAD_LETTERS | _MISREAD_IN_PATHS)[letter] for letter in pieces[1::2]]
    pattern = "".join(re.escape(piece) + after for piece, after in zip(certain, [*uncertain, ""], strict=True))
    return rf"(?<!\w){pattern}(?!\w)" if len(term) < _WHOLE_WORD_BELOW else pattern, " ".join(certain)


class SearchQuery:
    """The words and phrases to find. `names` are the owner's names for guests, by node ID. Raises UsageError."""

    def __init__(self, text: str, names: Mapping[str, str], *, is_for_old_index: bool = False) -> None:
        if len(text) > QUERY_MAX:
            raise UsageError(
                f"a search can have at most {QUERY_MAX} characters: use fewer words",
                ErrorId.TEXT_TOO_LONG,
                count=QUERY_MAX,
            )
        self.words = [term for term in dict.fromkeys(map("".join, _TERM.findall(text))) if fold(term)]
        self._terms = [_parse_term(term, names, is_for_old_index=is_for_old_index) for term in self.words]
        self._text, self._names = text, names

    @cached_property
    def for_old_index(self) -> "SearchQuery":
        """The same query for an index that has not been folded again yet. It is less exact."""
        return SearchQuery(self._text, self._names, is_for_old_index=True)

    def guests(self) -> list[str]:
        """Return the guests whose name or ID matches the whole query."""
        return sorted(set.intersection(*(set(term.guests) for term in self._terms))) if self._terms else []

    def may_match(self, bits: bytes) -> bool:
        """Return False if the text of a `gram_filter` cannot contain all terms."""
        for term in self._terms:
            for hashes in term.hashes:
                if _has_bits(bits, hashes):
                    break
            else:
                return False
        return True

    def matches(self, folded: str, *, on_screen: bool = False) -> bool:
        """Return whether a result of `fold_with_variants` contains all terms."""
        return all((term.on_screen if on_screen else term.written).search(folded) for term in self._terms)

    def snippet(self, text: str) -> str:
        """Return the first lines of a text that contain a term, shortened to the terms' surroundings."""
        lines = text.splitlines()
        folded = [fold_with_variants(line, on_screen=True) for line in lines]
        indexes = [
            [at for at, line in enumerate(folded) if term.on_screen.search(line)] or _wrapped(term, lines)
            for term in self._terms
        ]
        everywhere = set(range(len(lines))).intersection(*indexes)
        chosen = everywhere or {spans[0] for spans in indexes if spans} or range(len(lines))
        return "\n".join(self._shorten(lines[at]) for at in sorted(chosen)[:_SNIPPET_LINES])

    def _shorten(self, line: str) -> str:
        if len(line) <= 2 * _CONTEXT:
            return line
        first, after = min(self.spans(line), default=(0, _CONTEXT))
        start, end = max(0, first - _CONTEXT), after + _CONTEXT
        return f"{'…' * (start > 0)}{line[start:end]}{'…' * (end < len(line))}"

    def spans(self, text: str) -> Iterator[tuple[int, int]]:
        """Yield the start and end of each occurrence of a term in an unfolded text. They may overlap."""
        letters = list[tuple[str, int, int]]()
        for run in _LETTER.finditer(text):
            letters += [(letter, *run.span()) for letter in (" " if run[1] else fold(run[0]))]
        variant = "".join(letter for letter, _, _ in letters)
        for step in (str, *_SCREEN_STEPS):
            marked = step(variant)
            letters = [each for each, letter in zip(letters, marked, strict=True) if letter != _GAP]
            variant = marked.replace(_GAP, "")
            for term in self._terms:
                for match in re.finditer(f"(?=({term.on_screen.pattern}))", variant):
                    yield letters[match.start(1)][1], letters[match.end(1) - 1][2]


def _wrapped(term: _Term, lines: Sequence[str]) -> list[int]:
    """Return the first two lines across which a term runs, if there are any."""
    for at, pair in enumerate(pairwise(lines)):
        if term.on_screen.search(fold_with_variants(" ".join(pair), on_screen=True)):
            return [at, at + 1]
    return []


def split_at_matches(query: str, snippet: str) -> list[str]:
    """Split a snippet so that the pieces that match a query are at the odd places. Raises UsageError."""
    cuts = [0]
    for start, end in sorted(SearchQuery(query, {}).spans(snippet)):
        if len(cuts) > 1 and start <= cuts[-1]:
            cuts[-1] = max(cuts[-1], end)
        else:
            cuts += [start, end]
    return [snippet[start:end] for start, end in pairwise([*cuts, len(snippet)])]
