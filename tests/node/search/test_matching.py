"""The comparison of queries with text, and the Bloom filter that must never hide a match."""

import pytest
from hypothesis import given
from hypothesis import strategies as st

from node.exits import UsageError
from node.search.matching import QUERY_MAX, SearchQuery, fold, fold_recognised, gram_filter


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
    ],
)
def test_words_match_anywhere_and_are_never_syntax(query: str, text: str, is_found: bool) -> None:
    assert SearchQuery(query, {}).matches(fold_recognised(text)) is is_found


@pytest.mark.parametrize("text", [" Office\t RUN\n", "O\ufb03ce\u00a0run", " Óffice\t RÜN\n"])
def test_text_folds_alike_with_and_without_accents(text: str) -> None:
    assert fold(text) == "office run"


@given(st.text(min_size=1, max_size=60), st.integers(0, 59), st.integers(1, 20))
def test_the_filter_never_excludes_a_match(text: str, start: int, length: int) -> None:
    query = SearchQuery(text[start : start + length], {})
    assert query.matches(fold(text))
    assert query.may_match(gram_filter(fold(text)))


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
