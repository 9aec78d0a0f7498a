"""The comparison of queries with text, and the Bloom filter that must never hide a match."""

from unicodedata import category, normalize

import pytest
from hypothesis import given
from hypothesis import strategies as st

from node.exits import UsageError
from node.search.matching import QUERY_MAX, SearchQuery, fold, fold_with_variants, gram_filter, split_at_matches

IBAN = "DE89 3704 0044 0532 0130 00"


def finds(query: str, text: str, *, on_screen: bool) -> bool:
    parsed, folded = SearchQuery(query, {}), fold_with_variants(text, on_screen=on_screen)
    is_found = parsed.matches(folded, on_screen=on_screen)
    assert parsed.may_match(gram_filter(folded)) or not is_found
    return is_found


@pytest.mark.parametrize(
    ("query", "text", "is_found"),
    [
        ("MULLER", "Herr Müller", True),
        ("4711 invoice", "Invoice INV-2024-004711", True),
        ("invoice 4712", "Invoice INV-2024-004711", False),
        ("db01.example.org", "ssh dbO1. example,org", True),
        ("portal01", "portalOl1 portalO1", True),
        ("portal", "portal01", True),
        ("100", "look", False),
        ("i7", "17 March", False),
        ("it's", "it’s", True),
        ("a.*z", "abcz", False),
        ('"a" OR (b* -c', 'x "a" or (b* -c', True),
        ("%", "anything", False),
        ("für", "the first", False),
        ('"für Frau Müller"', "fiir Frau Miller", True),
        (r"Local\invoice_2024.pdf", r"C:\Local\invoice 2024, pdf", True),
        ("192.168.100.200", "192. 168.100.200", True),
    ],
)
def test_words_match_anywhere_and_are_no_operators(query: str, text: str, is_found: bool) -> None:
    assert finds(query, text, on_screen=True) is is_found


@pytest.mark.parametrize("on_screen", [False, True])
@pytest.mark.parametrize(
    ("query", "text", "marked"),
    [
        ("12500", "total $12,500.00", ["12,500"]),
        ("12,500", "total 12500", ["12500"]),
        ("1234,56", "1.234,56 EUR", ["1.234,56"]),
        ("1234.56", "1\u202f234,56 €", ["1\u202f234,56"]),
        ("123456", "₹1,23,456 or 123’456", ["1,23,456", "123’456"]),
        ("1250", "12.50 or 12 50", []),
        ("DE89370400440532013000", f"IBAN {IBAN} Bank", [IBAN]),
        ("gb29nwbk60161331926819", "GB29 NWBK 6016 1331 9268 19", ["GB29 NWBK 6016 1331 9268 19"]),
        (f'"{IBAN}"', "DE89370400440532013000", ["DE89370400440532013000"]),
        (IBAN, "DE89370400440532013000.", ["DE89370400440532013000"]),
        ("lodz", "in Łódź", ["Łódź"]),
        ("zoe", "Zoe\u0308!", ["Zoe\u0308"]),
        ("strasse", "Hauptstraße 5", ["straße"]),
        ("发票号码", "的 发票 号 码 是", ["发票 号 码"]),
        ('"Frau Müller"', "Frau Meier, frau\n MULLER", ["frau\n MULLER"]),
        ("„Frau Müller“ sehr", "Sehr geehrte Frau Müller", ["Sehr", "Frau Müller"]),
        ("“Frau Müller”", "Müller und Frau Meier", []),
        ('5" disk', 'a 5" disk', ['5"', "disk"]),
        ("می\u200cخواهم", "میخواهم", ["میخواهم"]),
        ("계약서", "계 약 서 를 확인", ["계 약 서"]),
        ("한국", normalize("NFD", "한국어"), [normalize("NFD", "한국")]),
        ("하", "한국", []),
        ("パス", "バス ハス ﾊﾟｽ", ["ﾊﾟｽ"]),
        ("4711", "رقم ٤٧١١ or ۴۷۱۱ or ४७११", ["٤٧١١", "۴۷۱۱", "४७११"]),
        ("کتاب", "كتـاب", ["كتـاب"]),
        ("ไม้", "ไม่ ไม้", ["ไม้"]),
        ("ปู", "ปี ป่า", []),
        ("क्रम", "करम", []),
        ("ज़रूर", "जरूर", ["जरूर"]),
        ("hop dong", "Hợp đồng", ["Hợp", "đồng"]),
    ],
)
def test_text_is_found_and_marked_however_it_is_written(query, text, marked, on_screen) -> None:
    pieces = split_at_matches(query, text)
    assert (finds(query, text, on_screen=on_screen), pieces[1::2], "".join(pieces)) == (bool(marked), marked, text)


@pytest.mark.parametrize(
    ("query", "read"),
    [  # all are real results of the English model
        ("Müller", "Miller Milller"),
        ("Kündigung", "Kiindigung"),
        ("Gebühren", "Gebiihren Gebihren"),
        ("Größe", "Gré&e GraBe GréBe"),
        ("Hauptstraße", "Hauptstrake Hauptstrabe HauptstraSe"),
        ("señor", "sefior seftor"),
        ("/var/log/nginx/error.log", "/var/loginginx/error.log"),
        ("site-packages/__init__.py", "site-packages/_init_.py"),
    ],
)
def test_misread_words_are_found_only_on_screen(query: str, read: str) -> None:
    for word in read.split():
        assert (finds(query, word, on_screen=True), finds(query, word, on_screen=False)) == (True, False)
        assert split_at_matches(query, f"a {word} b") == ["a ", word, " b"]


def test_a_phrase_that_wraps_is_shown_with_both_lines() -> None:
    assert SearchQuery('"final notice"', {}).snippet("a\nb\nc\nthe final\nnotice is") == "the final\nnotice is"


@pytest.mark.parametrize("text", [" Office\t RUN\n", "O\ufb03ce\u00a0run", " Óffice\t RÜN\n"])
def test_text_folds_alike_with_and_without_accents(text: str) -> None:
    assert fold(text) == "office run"


def test_hebrew_points_and_arabic_vowels_are_optional() -> None:
    assert (fold("שָׁלוֹם"), fold("كِتَاب")) == ("שלום", fold("كتاب"))


def is_whole_letter(character: str) -> bool:
    """Exclude what is composed with the letter before it. A query must not match half of the result."""
    first = fold(character)[:1] or " "
    return not (category(first).startswith("M") or "\u1160" <= first <= "\u11ff")


@given(
    st.text(st.characters(codec="utf-8").filter(is_whole_letter), min_size=1, max_size=60),
    st.integers(0, 59),
    st.integers(1, 20),
)
def test_the_filter_never_excludes_a_match(text: str, start: int, length: int) -> None:
    query = SearchQuery(text[start : start + length], {})
    assert query.matches(fold(text))
    assert query.may_match(gram_filter(fold(text)))


TRICKY = st.text('üßöi10l ,._/\\"发\0\u0308\u200d¨İ', max_size=12)


@given(TRICKY, TRICKY)
def test_any_query_splits_any_text_without_loss(query: str, text: str) -> None:
    finds(query, text, on_screen=True)
    assert "".join(split_at_matches(query, query + text)) == query + text


def test_the_filter_excludes_most_absent_words() -> None:
    bits = gram_filter(" ".join(f"host{number}" for number in range(5000)))
    assert sum(SearchQuery(f"inv-{number}", {}).may_match(bits) for number in range(1000)) < 10


def test_a_snippet_has_the_lines_with_the_words() -> None:
    text = f"first\nthe invoice\nother\n{'x' * 200} Müller {'y' * 200}"
    assert SearchQuery("invoice muller", {}).snippet(text) == f"the invoice\n…{'x' * 69} Müller {'y' * 69}…"


def test_a_long_query_is_refused() -> None:
    assert SearchQuery("x" * QUERY_MAX, {}).words
    with pytest.raises(UsageError, match="at most 500 characters"):
        SearchQuery("x" * (QUERY_MAX + 1), {})
