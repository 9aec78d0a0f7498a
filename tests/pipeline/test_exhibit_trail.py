"""The texts of an exhibit, as a court reads them."""

import re
import zipfile
from operator import length_hint

from node.web.playback import trail as player
from pipeline.exhibits import texts
from pipeline.exhibits.trail_sentences import TrailSentences, fold_input
from tests.node.web.trail_sentences import ANN, SENTENCES
from tests.vectors.make_exhibit import DIRECTORY, DIRECTORY_V2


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


def test_version_2_names_the_guest_and_who_typed():
    trail = zipfile.Path(DIRECTORY_V2 / "session.zip", "trail.txt").read_text("utf-8")
    for words in (
        '"Bob" (Guest 1), key ea4a6c63',
        ": signed consent to the recording\n",
        '0:00:17  10 key presses in 0:00:02, sent by "Bob" (Guest 1)\n',
        "0:00:22  14 key presses in 0:00:03, not sent through Lucid\n",
        '"Not sent through Lucid" does not prove that the owner typed',
        "0:00:30  No picture, sound or trail for 0:00:03: the screen was locked\n",
    ):
        assert words in trail


def test_version_2_has_the_words_of_the_player():
    def words(sentence):
        """Leave out what the two format differently: quotation marks, a guest's number, sizes and hashes."""
        sentence = re.sub(r" \(Guest 1\)|, BLAKE3 \S+\"|, origin not recorded", "", sentence)
        return re.sub(r"[\"“”]|(byte )?[\d,.]+(\u00a0[kM]B| bytes)|byte [\d,]+", "", sentence)

    unlike = {"gap", "seen", "received", "chat", "teleport"}  # in another place, left out, or quoted as JSON
    for kind, fields, sentence in SENTENCES:
        if kind not in unlike and "\ufffd" not in sentence and not sentence.startswith("Event"):
            sentences = TrailSentences([ANN, "b2" * 32], [{"k": "name", "node": ANN, "name": "Ann"}])
            (event,) = fold_input([{"k": kind, "t": 5000, **fields}])
            assert words(sentences.describe(event)).startswith(words(sentence))


def test_a_burst_ends_where_the_player_ends_it():
    def bursts(*times):
        return [event["keys"] for event in fold_input({"k": "key", "t": at, "n": {"char": 1}} for at in times)]

    assert bursts(0, player.QUIET_MS, 2 * player.QUIET_MS + 1) == [2, 1]
    assert bursts(*range(0, player.FOLD_MS + 1, 1000)) == [player.FOLD_MS // 1000, 1]


def test_the_facts_of_an_excerpt_tell_it_from_its_session():
    page = zipfile.Path(DIRECTORY / "excerpt.zip", "facts.html").read_text("utf-8")
    for words in ("The whole session: 2023", "It ends at 2023-11-14 22:14:0", " of picture, 0:00:", " of trail."):
        assert words in page


def test_sorting_holds_back_a_bounded_amount_and_loses_nothing():
    large = "x" * (texts._SORTED_CHARACTERS // 2 - 10)
    events = iter([(2, "b"), (None, "c"), (1, "a"), (3, large), (4, large), (5, large), (0, "too late")])
    ordered = texts.in_order(events)
    assert (next(ordered), length_hint(events)) == ("a", 1)
    assert [text[:8] for text in ordered] == ["b", "c", large[:8], "too late", large[:8], large[:8]]
