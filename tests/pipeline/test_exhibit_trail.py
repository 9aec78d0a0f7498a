"""The texts of an exhibit, as a court reads them."""

import zipfile
from operator import length_hint

from pipeline.exhibits import texts
from tests.vectors.make_exhibit import DIRECTORY


def test_known_events_are_in_words_and_in_order():
    events = zipfile.Path(DIRECTORY / "session.zip", "trail.txt").read_text("utf-8").partition("EVENTS\n")[2]
    times = [line[:19] for line in events.splitlines() if line.startswith("2023")]
    assert times == sorted(times)
    for words in (
        '"written late"  stream: trail  until: 2023-11-14 22:13:2',
        "Keys pressed  count: 3 character  within ms: 1000",
        "of these, with Ctrl, Alt or Super: 1 character",
        "view only: yes",
    ):
        assert words in events


def test_the_facts_of_an_excerpt_tell_it_from_its_session():
    page = zipfile.Path(DIRECTORY / "excerpt.zip", "facts.html").read_text("utf-8")
    for words in ("The whole session: 2023", "It ends at 2023-11-14 22:14:0", " of picture, 0:00:", " of trail."):
        assert words in page


def test_sorting_holds_back_a_bounded_amount_and_loses_nothing():
    large = "x" * (texts._SORTED_CHARACTERS // 2 - 10)
    events = iter([(2, "b"), (None, "c"), (1, "a"), (3, large), (4, large), (5, large), (0, "too late")])
    ordered = texts._in_order(events)
    assert (next(ordered), length_hint(events)) == ("a", 1)
    assert [text[:8] for text in ordered] == ["b", "c", large[:8], "too late", large[:8], large[:8]]
