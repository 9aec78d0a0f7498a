"""The page's dials, with a mock clock, a mock desktop and Firefox's timeout for opening a WebSocket."""

import json
import subprocess

import pytest

from node.sharing.circuits.choice import CANDIDATES, KEPT
from tests.page.build import NODE
from tests.viewer.build import bundle

pytestmark = pytest.mark.component

SCRIPT = """
const { timers } = require("node:test").mock
timers.enable({ apis: ["setTimeout", "setInterval", "Date"] })
performance.now = () => Date.now()
const asked = [], withdrawn = [], built = new Set(), sockets = []
globalThis.fetch = url => new Promise(resolve => setTimeout(() => resolve(built.add(new URL(url).host)), DIAL_MS))
globalThis.WebSocket = class {
  static OPEN = 1
  constructor(url) {
    this.url = url
    this.roundTrip = 1000 - 100 * sockets.push(this) % 1000
    if (built.has(new URL(url).host) || DIAL_MS < 20000) setTimeout(() => { this.readyState = 1; this.onopen() }, 100)
    else setTimeout(() => this.onclose?.({}), 20000)
  }
  close() { this.readyState = 3 }
  answer(...parts) {
    const data = Buffer.concat(parts.map(part => Buffer.from(part)))
    setTimeout(() => this.isFrozen || this.onmessage?.({ data }), this.roundTrip)
  }
  send(message) {
    const type = String.fromCharCode(message[1]), number = message[9]
    if (type === "s") this.answer("ms", "secret")
    if (type === "p") this.answer("mq", message.subarray(2, 18))
    if (type === "w") withdrawn.push(number)
    if (type === "a") {
      asked.push(number)
      built.delete(`host${number}`)
      this.answer(message, `host${number}`)
    }
  }
}
async function pass(seconds) {
  for (let step = 0; step < 20 * seconds; step++) { timers.tick(50); await new Promise(setImmediate) }
  console.log(JSON.stringify([asked, withdrawn, connection.circuits]))
}
built.add("link")
const onOpened = () => connection.spread(host => `ws://${host}/desk`)
const connection = new viewer.Bundle(new WebSocket("ws://link/desk"), { onOpened })
pass(240).then(() => { sockets.at(-1).isFrozen = true; return pass(120) })
"""


@pytest.mark.parametrize("dial_ms", [2_000, 22_000])
def test_page_tries_all_candidates_on_three_addresses_and_gives_up_that_of_a_frozen_circuit(dial_ms):
    source = (
        bundle("circuits/bundle.ts", "--format=iife", "--global-name=viewer") + f"const DIAL_MS = {dial_ms}{SCRIPT}"
    )
    settled, after_freeze = map(json.loads, subprocess.check_output([NODE], input=source, text=True).splitlines())
    asked, withdrawn, circuits = settled
    assert (len(asked), len({*asked}), withdrawn, len(circuits)) == (CANDIDATES, KEPT, [], KEPT)
    assert after_freeze[:2] == [[*asked, KEPT + 1], asked[-1:]]
    assert len(after_freeze[2]) == KEPT
