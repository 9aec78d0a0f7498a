"""The player's audit trail: its sentences, folding, pages and search, and the timeline's geometry."""

import json
import re
from collections.abc import Iterator

import pytest

from consensus.ids import Millis
from node.web.pages.i18n import Localizer
from node.web.playback.timeline import GUEST_LANES_MAX, MARKS, WIDTH, VideoPeriod, idle_spans
from node.web.playback.trail import PAGE_EVENTS, AuditTrail, TrailFilter
from pipeline.sealing.restore import DamagedChunkError
from pipeline.sources.activity.audit_buffer import line
from tests.limits import ROOT
from tests.node.web.trail_sentences import ANN, FILE, SENTENCES

HOURS = VideoPeriod(0, 8 * 3600)
ENGLISH = Localizer("en")


def sentences(trail: AuditTrail, wanted: TrailFilter, language: Localizer = ENGLISH) -> list[str]:
    return [row.sentence for row in trail.page(language, wanted, 0, 0).rows]


@pytest.mark.parametrize(("kind", "fields", "sentence"), SENTENCES)
def test_an_event_is_a_sentence(kind: str, fields: dict[str, object], sentence: str) -> None:
    trail = AuditTrail([line("name", Millis(0), node=ANN, name="Ann"), line(kind, Millis(5_000), **fields)], HOURS)
    english, german = (sentences(trail, TrailFilter(details=True), w)[1] for w in (ENGLISH, Localizer("de")))
    assert english.startswith(sentence)
    assert german != english


def test_every_documented_kind_has_a_sentence() -> None:
    section = (ROOT / "docs/internals/formats/recordings.md").read_text().partition("## Audit trail")[2]
    listed = re.findall(r"^- (`\w+`(?:, `\w+`)*)", section, re.MULTILINE)
    assert {"key", "refused"} < set(re.findall(r"\w+", " ".join(listed))) <= {kind for kind, _, _ in SENTENCES}


def test_a_later_name_does_not_change_earlier_events() -> None:
    lines = [line("guest", Millis(0), node=ANN)]
    for at, name in ((1, "Ann"), (3, "Bob")):
        lines += [line("name", Millis(at), node=ANN, name=name), line("left", Millis(at + 1), node=ANN)]
    assert sentences(AuditTrail(lines, HOURS), TrailFilter())[::2] == ["Ann joined", "Ann left", "Bob left"]
    node = json.loads(lines[0])["node"]
    by_own_name = TrailFilter("accounting", guests=frozenset({node}))
    assert sentences(AuditTrail(lines, HOURS), by_own_name)[0] == "Ann joined"
    assert sentences(AuditTrail(lines, HOURS), TrailFilter("accounting")) == []


def test_bursts_are_folded_and_receipts_are_details() -> None:
    key, receipt = {"n": {"char": 2}, "m": {}}, line("seen", Millis(1), node=ANN, frames=2, digest="d1d1")
    lines = [line("key", Millis(0), **key), receipt, line("button", Millis(8_000), n={"1": 1})]
    lines += [line("key", Millis(60_000), **key), line("resume", Millis(60_001)), line("key", Millis(60_500), **key)]
    trail = AuditTrail(lines, HOURS)
    folded = ["2 key presses, 1 click in 8 seconds", "2 key presses", "Recording resumed", "2 key presses"]
    assert sentences(trail, TrailFilter()) == folded
    assert len(sentences(trail, TrailFilter(details=True))) == 5
    assert [len(sentences(trail, TrailFilter("d1d1", details=details))) for details in (False, True)] == [0, 1]


def test_rows_are_in_the_order_of_their_times() -> None:
    lines = [line("pause", Millis(5_000), reason="lunch"), line("resume", Millis(10_000))]
    lines += [line("gap", Millis(5_001), stream="video", until=10_001, reason="lunch"), line("end", Millis(11_000))]
    lines += [line("key", Millis(1_000), n={"char": 2}, m={})]
    trail = AuditTrail(lines, HOURS)
    for wanted in (TrailFilter(), TrailFilter("e"), TrailFilter(details=True)):
        assert [row.at for row in trail.page(ENGLISH, wanted, 0, 0).rows] == [1_000, 5_000, 5_001, 10_000, 11_000]


def test_damage_and_unreadable_lines_are_reported() -> None:
    def chunks() -> Iterator[bytes]:
        yield b"\xff\n[]\n" + line("end", Millis(10**20)) + line("resume", Millis(1))
        raise DamagedChunkError("audit/1", "it is missing")

    trail = AuditTrail(chunks(), HOURS)
    assert sentences(trail, TrailFilter()) == ["A line of the audit trail cannot be read"] * 3 + ["Recording resumed"]
    assert "audit/1" in trail.damage


@pytest.mark.component
def test_a_long_session_has_bounded_pages_and_a_bounded_timeline() -> None:
    count = 20_000
    lines = [line("guest", Millis(number), node=f"{number:064x}") for number in range(50)]
    lines += [line("upload", Millis(1_440 * n + 50), **FILE | {"name": f"file{n}."}) for n in range(count)]
    trail = AuditTrail([b"".join(lines)], HOURS)
    page = trail.page(ENGLISH, TrailFilter(), None, 14_400)
    assert (len(page.rows), page.matching) == (PAGE_EVENTS, count + 50)
    assert page.rows[0].second == page.since <= 14_400 < page.until
    (last,) = trail.page(ENGLISH, TrailFilter(f"uploaded FILE{count - 1}. (1.2 mb)"), None, 0).rows
    assert json.loads(last.record)["name"] == f"file{count - 1}."
    assert len(sentences(trail, TrailFilter("file7. (1,2 MB) hochgeladen"), Localizer("de"))) == 1
    marks = trail.marks("transfers", ENGLISH)
    assert (len(marks), sum(1 + mark.more for mark in marks)) == (MARKS, count)
    lanes = trail.presence.lanes()
    assert [len(nodes) for nodes, _ in lanes] == [1] * GUEST_LANES_MAX + [50 - GUEST_LANES_MAX]
    assert lanes[0][1] == [(0, WIDTH)]


def test_the_shortest_span_and_the_smallest_amount_are_visible() -> None:
    assert HOURS.spans([(14_400_000, 14_400_001), (10**9, 10**10)]) == [(200, 1), (399, 1)]
    assert HOURS.outline({0: 10**9, 14_400: 1}) == "M0 20H0V0H1V20H200V19H201V20H400V20Z"


def test_idle_time_keeps_a_margin_around_activity() -> None:
    assert idle_spans({1, 9, 30, 31}, 60.5) == [(12, 28), (34, 58)]
