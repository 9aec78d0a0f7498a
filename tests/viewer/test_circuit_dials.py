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
  pieces = []
  answer(...parts) {
    const data = Buffer.concat(parts.map(part => Buffer.from(part)))
    setTimeout(() => this.isFrozen || this.onmessage?.({ data }), this.roundTrip)
  }
  send(message) {
    const type = String.fromCharCode(message[1]), number = message[9]
    if (type === "s") this.answer("ms", "secret")
    if (type === "p") this.answer("mq", message.subarray(2, 18))
    if (type === "d") this.pieces.push(Buffer.from(message.subarray(10)).toString())
    if (type === "w") withdrawn.push(number)
    if (type === "a") {
      asked.push(number)
      built.delete(`host${number}`)
      if (number <= ADDRESSES) this.answer(message, `host${number}`)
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
"""


def play(steps, *, dial_ms=2_000, addresses=99):
    page = bundle("circuits/bundle.ts", "--format=iife", "--global-name=viewer")
    source = f"{page}const DIAL_MS = {dial_ms}, ADDRESSES = {addresses}{SCRIPT};{steps}"
    return map(json.loads, subprocess.check_output([NODE], input=source, text=True).splitlines())


@pytest.mark.parametrize("dial_ms", [2_000, 22_000])
def test_page_tries_all_candidates_on_three_addresses_and_gives_up_that_of_a_frozen_circuit(dial_ms):
    steps = "pass(240).then(() => { sockets.at(-1).isFrozen = true; return pass(120) })"
    settled, after_freeze = play(steps, dial_ms=dial_ms)
    asked, withdrawn, circuits = settled
    assert (len(asked), len({*asked}), withdrawn, len(circuits)) == (CANDIDATES, KEPT, [], KEPT)
    assert after_freeze[:2] == [[*asked, KEPT + 1], asked[-1:]]
    assert len(after_freeze[2]) == KEPT


def test_page_tries_candidates_on_two_addresses_while_it_waits_for_the_third():
    ((asked, withdrawn, circuits),) = play("pass(100)", addresses=2)
    assert (len(asked), asked.count(3), withdrawn) == (CANDIDATES, 1, [])
    assert sorted(circuits) == ["ws://host1/desk", "ws://host2/desk"]


def test_spares_get_confirmations_of_frames_only_with_the_next_input_or_ping():
    steps = """pass(60).then(async () => {
      const open = sockets.filter(socket => socket.readyState === 1)
      const report = () => console.log(JSON.stringify(open.map(socket => socket.pieces.splice(0)).sort()))
      for (const message of ["S1", "S2", "Ia", "S3"]) connection.send(Buffer.from(message))
      report()
      await pass(1)
      report()
    })"""
    one, two, key, three = (f"{kind}\0\0\0\1{content}" for kind, content in ["S1", "S2", "Ia", "S3"])
    _, at_once, _, later = play(steps)
    assert at_once == [[one, two, key, three], [one + two + key], [one + two + key]]
    assert later == [[], [three], [three]]
