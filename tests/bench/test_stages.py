"""The stages of a key follow the first frame that shows it, and add up to its delay."""

import pytest

from tests.bench.stages import STAGES, Event, follow_key

LOG = """
0 grabbing 00000000, 1 grabbed, 2 encoded old, 3 offered old 7, 4 taken 7,
11 sent a, 161 received a, 163 injected a, 164 drawn a, 165 arrived 7, 166 decoding 7,
169 grabbing 00000001, 170 grabbed, 174 encoded new, 175 offered new 8, 176 taken 8, 177 painting 7, 178 painted 7,
326 arrived 8, 327 decoding 8, 333 decoded 8, 334 converted 8, 390 painting 9, 392 painted 9, 410 seen 1
"""
EVENTS = [Event(int(at) / 1000, name, values) for at, name, *values in map(str.split, LOG.split(","))]
PRESSED = Event(0.01, "pressed", ["a"])


def test_key_follows_its_frame_or_the_one_painted_in_its_place():
    expected = [1, 150, 2, 1, 5, 1, 4, 1, 1, 150, 1, 6, 1, 56, 2, 18]
    assert follow_key(EVENTS, PRESSED) == pytest.approx(dict(zip(STAGES, expected, strict=True)))


def test_key_that_never_appears_has_no_stages():
    assert follow_key(EVENTS[:-1], PRESSED) is None
