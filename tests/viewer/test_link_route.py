"""The viewer's connection to a link, on a mock clock and against a gateway that can fall silent."""

import json
import subprocess
from functools import cache

import pytest

from tests.page.build import NODE
from tests.viewer.build import bundle_script

pytestmark = pytest.mark.component
BROWSER = """
let now = 0, lastTimer = 0
const timers = new Map(), performance = {now: () => now}
const setInterval = (call, ms) => setTimeout(() => { call(); setInterval(call, ms) }, ms)
const setTimeout = (call, ms = 0) => (timers.set(++lastTimer, {call, at: now + ms}), lastTimer)
const clearTimeout = id => timers.delete(id)
const pass = async seconds => {
  for (const end = now + 1000 * seconds; now < end; now += 250) {
    for (const [id, {call, at}] of timers) if (at <= now) { timers.delete(id); call() }
    await new Promise(setImmediate)
  }
}
const elements = {}, $ = id => elements[id] ??= new HTMLElement()
class HTMLElement {
  hidden = true; textContent = ""; dataset = {}; classList = {toggle() {}}; addEventListener() {}
}
const [HTMLCanvasElement, HTMLTextAreaElement, HTMLDialogElement] = Array(3).fill(HTMLElement)
const document = {getElementById: $}, note = () => $("note").hidden ? "" : $("note-text").textContent
const gateway = {isUp: true, allowsFetch: true}
let socket, delay = 0, failedAt = 0
// As in Firefox's WebSocketChannel.cpp: each failure delays the next opening by half as much again, up to a minute.
class WebSocket {
  static CONNECTING = 0
  static OPEN = 1
  constructor() {
    socket = this
    if (now - failedAt >= 60000 + delay) delay = 0
    setTimeout(() => {
      this.isOpen = gateway.isUp
      delay = this.isOpen ? 0 : Math.min(60000, 1.5 * delay || 400)
      if (this.isOpen) return this.onopen()
      failedAt = now
      this.onclose({code: 1006, reason: ""})
    }, Math.max(0, failedAt + delay - now))
  }
  send() {}
  close() { this.isOpen = false }
}
let fetch = async () => { if (!gateway.isUp || !gateway.allowsFetch) throw new TypeError("NetworkError") }
const receive = (kind, fields) => socket.onmessage({data: Buffer.from(kind + JSON.stringify(fields))})
"""
START = """
await module.loadHash()
const route = new module.LinkRoute({host: "127.0.0.1:1", secret: new Uint8Array(16)})
route.accepts = () => true  // the system tests cover the handshake
route.askConsent = () => {}
module.startVisit(route)
await pass(1)
"""
ADVICE = "press Save to keep your video, then choose “New Tor circuit for this site”"


@cache
def viewer():
    return bundle_script("../../../../tests/viewer/link_route.ts", "--global-name=module")


def run(steps, before=""):
    """Run statements once the first WebSocket is open, and return their result."""
    script = (
        f"(async () => {{{BROWSER}{before}{viewer()}{START}{steps}}})().then(it => console.log(JSON.stringify(it)))"
    )
    return json.loads(subprocess.run([NODE], input=script, check=True, stdout=subprocess.PIPE, text=True).stdout)


@pytest.mark.parametrize(
    ("last", "deadline_s"),
    [("'R', {}", 60), ("'R', {waiting: true}", 60), ("'R', {paused: true}", 660), ("'T', {}", 660)],
    ids=["admitted", "waiting", "paused", "consent"],
)
def test_guest_is_told_what_to_press_while_the_circuit_is_silent(last, deadline_s):
    before, during, after = run(f"""
        await pass(50); receive({last})
        await pass({deadline_s - 1}); const before = note()
        await pass(2); const during = note()
        receive("R", {{}}); return [before, during, note()]""")
    assert (before, ADVICE in during, after) == ("", True, "")


def test_silence_after_the_visit_is_not_reported():
    assert run("module.endVisit('left'); receive('R', {}); await pass(700); return note()") == ""


def test_viewer_closes_for_good_when_the_desktop_ends_the_visit():
    assert run("receive('N', 'ended'); await pass(700); return [socket.isOpen, note()]") == [False, ""]


def reconnection_s(outage_s, allows_fetch="true"):
    """Return how long after an outage the viewer is connected again."""
    return run(f"""
        Object.assign(gateway, {{isUp: false, allowsFetch: {allows_fetch}}}); socket.onclose({{code: 1006}})
        await pass({outage_s}); gateway.isUp = true
        let waited = 0
        for (; !socket.isOpen && waited < 300; waited++) await pass(1)
        return waited""")


@pytest.mark.parametrize(("outage_s", "most_s"), [(80, 6), (115, 6), (240, 31)])
def test_firefox_does_not_delay_the_connection_after_an_outage(outage_s, most_s):
    assert reconnection_s(outage_s) <= most_s


def test_viewer_reconnects_if_the_browser_blocks_its_other_requests():
    assert reconnection_s(10, allows_fetch="false") <= 70


def test_page_that_never_gets_an_answer_advises_a_new_circuit():
    texts = run("""
        gateway.isUp = false; socket.onclose({code: 1006}); const card = $("card-text").textContent
        await pass(180); return [card, note(), $("state").textContent]""")
    assert all("new tor circuit" in text.lower() for text in texts), texts


def test_round_trip_is_hidden_during_a_silence():
    assert run("""
        module.setUpSession(); receive("R", {guests: 2, ms: 153})
        await pass(10); const before = $("line").textContent
        await pass(10); return [before, $("line").textContent]""") == ["2 guests · 153 ms", "2 guests"]


EARLY = """
const sent = [], posted = []
const early = globalThis.earlySocket = {url: "ws://127.0.0.1:1/desk", readyState: 0, close() {}}
early.send = message => sent.push(String.fromCharCode(message[0]))
fetch = async (url, {body}) => (posted.push(Object.keys(JSON.parse(body))[0]), RESPONSE)
"""


def test_handshake_begins_while_the_websocket_opens_and_its_messages_wait_for_that():
    response = "{ok: true, arrayBuffer: async () => Buffer.from('T{}')}"
    assert run(
        """module.send("C", "agreed"); const before = [...sent]
        early.readyState = 1; early.onopen(); return [posted, before, sent]""",
        EARLY.replace("RESPONSE", response),
    ) == [["secret"], [], ["C"]]


def test_failed_request_leaves_the_handshake_to_a_new_websocket():
    assert run("await pass(2); return [posted, socket.isOpen]", EARLY.replace("RESPONSE", "{ok: false}")) == [
        ["secret"],
        True,
    ]
