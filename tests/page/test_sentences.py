"""The auditor's page words audit events as the web UI's player does, in English and in German."""

import json
import subprocess

import pytest

from node.web.pages.i18n import Localizer
from node.web.playback.sentences import Sentences
from tests.node.web.test_trail import SENTENCES
from tests.page.build import NODE, ROOT

pytestmark = pytest.mark.component

SCRIPT = """const [module, language, events] = process.argv.slice(1)
Object.defineProperty(globalThis, "navigator", { value: { language } })
const { describeEntry } = await import(module)
console.log(JSON.stringify(JSON.parse(events).map((event) => {
  const ann = { name: "Ann" }
  return describeEntry({ event, ...ann, recipients: event.nodes?.map(() => ann) })
})))"""
NOT_COMPARED = {"key", "button", "clock", "agreement"}
"""Input is folded before it is described, and the page has formats of its own for dates and unknown fields."""


@pytest.mark.parametrize("language", ["en", "de"])
def test_page_and_player_use_the_same_sentences(language: str) -> None:
    events = [
        {"k": kind, "t": 0, **fields}
        for kind, fields, sentence in SENTENCES
        if kind not in NOT_COMPARED and "stream" not in fields and not sentence.startswith("Event “")
    ]
    events.append({"k": "upload", "t": 0, "size": 1})
    module = (ROOT / "pipeline/proofs/page/sentences.mjs").as_uri()
    command = [NODE, "--input-type=module", "--eval", SCRIPT, module, language, json.dumps(events)]
    of_page = json.loads(subprocess.run(command, check=True, capture_output=True).stdout)
    of_player = map(Sentences(Localizer(language), lambda _node, _at: "Ann").describe, events)
    assert [" ".join(one.split()) for one in of_page] == [" ".join(one.split()) for one in of_player]
