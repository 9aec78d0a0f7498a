"""Input is padded only if it closely follows another message, and continuous input only once."""

import pytest

from tests.viewer.scripts import run

pytestmark = pytest.mark.component

SEND = """
const sizes = []
globalThis.WebSocket = class {
  static OPEN = 1
  readyState = 1
  send = (message) => sizes.push(message.length)
}
viewer.startVisit({ socketUrl: "" })
for (const [time, isInput] of [[0, true], [500, false], [550, true], [560, false], [580, true], [700, true]]) {
  performance.now = () => time
  if (isInput) viewer.sendPromptly("I", 1)
  else viewer.send("S", "")
}
console.log(JSON.stringify(sizes))
"""
PAGE = """--banner:js=class HTMLElement {}
var HTMLCanvasElement = HTMLElement, HTMLTextAreaElement = HTMLElement
var document = { getElementById: () => new HTMLElement() }"""


def test_padding():
    assert run("visit/connection.ts", SEND, PAGE) == [2, 1, 1101, 1, 2, 2]
