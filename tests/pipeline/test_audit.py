import json
from collections import Counter

import pytest
from hypothesis import given
from hypothesis import strategies as st

from consensus.ids import Millis
from pipeline.sources.activity.audit_buffer import LINES_MAX, AuditBuffer, key_class, line

texts = st.text(max_size=20)


@given(
    st.integers(0, 1 << 48),
    st.dictionaries(texts.filter(lambda name: name not in {"kind", "t", "k"}), texts | st.integers()),
)
def test_entry_is_one_json_line_with_the_given_fields(t: int, fields: dict[str, str | int]) -> None:
    try:
        text = line("focus", Millis(t), **fields)
    except UnicodeEncodeError:
        pytest.fail("no text of a window may break the audit")
    assert text.count(b"\n") == 1
    assert text.endswith(b"}\n")
    assert json.loads(text) == {**fields, "t": t, "k": "focus"}


def test_entry_encoding_is_canonical() -> None:
    assert (
        line("focus", Millis(5), title="a Ü\n", pid=None)
        == '{"k":"focus","pid":null,"t":5,"title":"a Ü\\n"}\n'.encode()
    )


presses = st.lists(
    st.tuples(st.integers(0, 700), st.sampled_from(["char", "edit", "nav", "mod"]), st.booleans(), st.booleans()),
    max_size=60,
)


@given(presses)
def test_keys_are_counted_per_window_without_loss_or_timestamps(events: list[tuple[int, str, bool, bool]]) -> None:
    time = 1_700_000_000_123
    log = AuditBuffer(lambda: Millis(time), 500)
    fragments, truth, held = [], Counter[str](), Counter[str]()
    for wait, what, with_modifier, look in events:
        time += wait
        log.count("key", what, held=with_modifier)
        truth[what] += 1
        held[what] += with_modifier
        fragments += [log.take()] if look else []
    fragments.append(log.take(everything=True))
    parsed = [json.loads(text) for fragment in fragments if fragment for text in fragment.data.splitlines()]
    assert sum((Counter(entry["n"]) for entry in parsed), Counter()) == truth
    assert sum((Counter(entry["m"]) for entry in parsed), Counter()) == +held
    assert [set(entry) for entry in parsed] == [{"t", "k", "w", "n", "m"}] * len(parsed)
    # Windows are aligned to the wall clock and emitted once, when they end, so no keystroke time is revealed.
    starts = [entry["t"] for entry in parsed]
    assert starts == sorted(set(starts))
    assert all(start % 500 == 0 for start in starts)


def test_window_is_emitted_only_after_it_ends() -> None:
    time = 1_000
    log = AuditBuffer(lambda: Millis(time), 500)
    log.count("button", "1")
    log.add("focus", pid=7)
    time = 1_499
    fragment = log.take()
    assert fragment is not None
    assert fragment.data == b'{"k":"focus","pid":7,"t":1000}\n'
    assert log.take() is None
    time = 1_500
    fragment = log.take()
    assert fragment is not None
    assert (fragment.data, fragment.first, fragment.last) == (
        b'{"k":"button","n":{"1":1},"t":1000,"w":500}\n',
        1_000,
        1_500,
    )


def test_excess_entries_are_dropped_and_counted() -> None:
    log = AuditBuffer(lambda: Millis(7), 500)
    for _ in range(LINES_MAX + 5):
        log.add("focus", pid=1)
    fragment = log.take()
    assert fragment is not None
    parsed = [json.loads(text) for text in fragment.data.splitlines()]
    assert Counter(entry["k"] for entry in parsed) == {"focus": LINES_MAX, "dropped": 1}
    assert {"k": "dropped", "n": 5, "t": 7} in parsed


@pytest.mark.parametrize(
    ("keysym", "name"),
    [
        (0x61, "char"), (0x20, "char"), (0xDF, "char"), (0x6C1, "char"), (0x0100_1E9E, "char"), (0xFE51, "char"),
        (0xFFB5, "char"), (0xFF0D, "enter"), (0xFF8D, "enter"), (0xFF08, "edit"), (0xFFFF, "edit"), (0xFF09, "edit"),
        (0xFF51, "nav"), (0xFF96, "nav"), (0xFFE1, "mod"), (0xFE03, "mod"), (0xFF7F, "mod"), (0xFFBE, "fn"),
        (0xFF1B, "other"), (0, "other"), (0x1008FF11, "other"),
    ],
)  # fmt: skip
def test_keysyms_are_classified(keysym: int, name: str) -> None:
    assert key_class(keysym) == name


def test_guests_keys_that_xwayland_reports_too_are_counted_once() -> None:
    log = AuditBuffer(lambda: Millis(1000), 500)
    for what, origin in (("char", "a1"), ("char", ""), ("enter", "")):
        log.count("key", what, origin=origin)
    lines = [*map(json.loads, log.take(everything=True).data.splitlines())]
    assert [(entry["n"], entry.get("node")) for entry in lines] == [({"char": 1}, "a1"), ({"enter": 1}, None)]
