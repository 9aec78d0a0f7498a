"""Labels, notes, names and reasons accept the text that people write, and nothing that controls a terminal."""

import sys
import unicodedata

import pytest
from hypothesis import given
from hypothesis import strategies as st

from node.home.peer_names import PeerNames
from node.sharing.connections.guests import display_name
from node.text import value_parsers
from node.text.console import one_line
from node.text.ordinary_text import clean_line, fold_text, is_ordinary_line, normalise_text, validate_text

PERSIAN = "می\u200cخواهم"
FAMILY = "👩\u200d👩\u200d👧"
NEW_EMOJI = "\U0001fae9"
WRITTEN = f"2:36\u202fAM\t合\u3000同 {PERSIAN} {FAMILY}{NEW_EMOJI}"
STORED = f"2:36 AM 合 同 {PERSIAN} {FAMILY}{NEW_EMOJI}"


@pytest.mark.parametrize(
    ("written", "stored"),
    [
        (WRITTEN, STORED),
        ("שלום\u200f 12", "שלום\u200f 12"),
        ("\ufeff\u202a+49 30\u202c \u202etxt.exe", "+49 30 txt.exe"),
        ("Zoe\u0308\r\nb\u2028c", "Zoë\nb\nc"),
    ],
)
def test_ordinary_text_is_accepted_and_shown_as_it_is(written, stored):
    assert validate_text(written, most=40) == stored
    assert [one_line(line) for line in stored.split("\n")] == stored.split("\n")


def test_every_kind_of_space_becomes_a_plain_one():
    spaces = [letter for letter in map(chr, range(sys.maxunicode)) if unicodedata.category(letter) == "Zs"]
    assert normalise_text("".join(spaces)) == " " * len(spaces)


@pytest.mark.parametrize("control", ["\0", "\a", "\r", "\x1b", "\x7f", "\x85", "\x9b", "\udcff"])
def test_control_characters_are_refused(control):
    with pytest.raises(ValueError, match="must not contain control characters"):
        validate_text(f"a{control}b", most=40)


@given(st.text(st.characters() | st.sampled_from("\u202e\u2066\x1b\n\u0301 e\ud800")))
def test_cleaned_line_is_accepted_unchanged(text):
    cleaned = clean_line(text)
    assert is_ordinary_line(cleaned)
    assert validate_text(cleaned, most=1000) == one_line(cleaned) == cleaned


def test_names_accept_ordinary_text(tmp_path):
    names = PeerNames(tmp_path)
    names.set("ab" * 32, WRITTEN)
    assert names.get("ab" * 32) == value_parsers.display_name(WRITTEN) == display_name(WRITTEN) == STORED


def test_folding_ignores_strokes_and_invisible_characters():
    with_arabic_yeh = "\u0645\u064a\u062e\u0648\u0627\u0647\u0645"
    assert fold_text(f"Łódź \u200f Søren Œuvre Iğdır {PERSIAN}") == f"lodz soren oeuvre igdir {with_arabic_yeh}"


@pytest.mark.component
def test_commands_store_and_log_ordinary_text(recorded, typed):
    for words in (("label", recorded), ("note", recorded), ("hold", recorded, "--reason")):
        assert typed(*words, WRITTEN)[0] == 0
    assert typed("hold", recorded, "--release", "--reason", WRITTEN)[0] == 0
    (row,) = typed("sessions")[1]["sessions"]
    (hold,) = row["released_holds"]
    assert [row["label"], row["notes"][0]["text"], hold["reason"], hold["release_reason"]] == [STORED] * 4
    assert typed("delete", recorded, "--yes", "--reason", WRITTEN)[0] == 0
    assert typed("sessions")[1]["sessions"][0]["deletion"]["reason"] == STORED
