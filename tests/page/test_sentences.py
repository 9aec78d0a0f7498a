"""The auditor's page words audit events as the web UI's player does, in English and in German."""

import json
import subprocess

import pytest

from node.web.pages.i18n import Localizer
from node.web.playback.sentences import INPUT, Sentences
from tests.node.web.trail_sentences import ANN, SENTENCES
from tests.page.build import NODE, ROOT

pytestmark = pytest.mark.component

SCRIPT = """const [module, language, events] = process.argv.slice(1)
Object.defineProperty(globalThis, "navigator", { value: { language } })
const { describeEntry, numberGuests } = await import(module)
numberGuests(["a1".repeat(32)])
console.log(JSON.stringify(JSON.parse(events).map((event) => {
  const ann = { name: "Ann" }
  return describeEntry({ event, ...ann, recipients: event.nodes?.map(() => ann) })
})))"""
NOT_COMPARED = {"key", "button", "clock", "agreement"}
"""Input is folded before it is described, and the page has formats of its own for dates and unknown fields."""


def test_only_overlapping_gaps_with_one_reason_are_joined() -> None:
    gaps = [(1, 12, 19, "paused"), (0, 10, 20, "paused"), (2, 0, 99, "no device"), (0, 20, 30, "paused")]
    gaps += [(2, 100, 110, "paused"), (0, 101, 111, "paused; the process that sees the screen was still starting")]
    given = [dict(zip(("stream", "first", "last", "reason"), gap, strict=True)) for gap in gaps]
    module = (ROOT / "pipeline/proofs/page/trail.mjs").as_uri()
    script = f"import {{ joinGaps }} from '{module}'; console.log(JSON.stringify(joinGaps({json.dumps(given)})))"
    joined = json.loads(subprocess.check_output([NODE, "--input-type=module", "--eval", script]))
    assert [[*gap.values()] for gap in joined] == [
        [[2], 0, 99, "no device"],
        [[0, 1], 10, 20, "paused"],
        [[0], 20, 30, "paused"],
        [[0, 2], 100, 111, "paused"],
    ]


@pytest.mark.parametrize("language", ["en", "de"])
def test_page_and_player_use_the_same_sentences(language: str) -> None:
    events = [
        {"k": kind, "t": 0, **fields}
        for kind, fields, sentence in SENTENCES
        if kind not in NOT_COMPARED and "stream" not in fields and not sentence.startswith("Event “")
    ]
    burst = {"k": "input", "t": 0, "until": 0, "keys": 2, "clicks": 0, "scrolls": 0}
    events += [burst, burst | {"node": ANN}, burst | {"sent_through_lucid": False}]
    events.append({"k": "upload", "t": 0, "size": 1})
    events.append({"k": "chat", "t": 0, "node": ANN, "text": "أرسل report.pdf \u2069الآن"})
    module = (ROOT / "pipeline/proofs/page/sentences.mjs").as_uri()
    command = [NODE, "--input-type=module", "--eval", SCRIPT, module, language, json.dumps(events)]
    of_page = json.loads(subprocess.run(command, check=True, capture_output=True).stdout)
    events = [event | {"k": INPUT} if event["k"] == "input" else event for event in events]
    of_player = map(Sentences(Localizer(language), lambda _node, _at: "Ann", {ANN: 1}).describe, events)
    assert "\u2068أرسل report.pdf \ufffdالآن\u2069" in of_page[-1]
    assert [" ".join(one.split()) for one in of_page] == [" ".join(one.split()) for one in of_player]
