// As much of a browser as page.ts needs, on a virtual clock. Each line of standard input has the time and a call, and
// is answered with what the page has sent and what its banner shows.
const timers = new Map()
const elements = new Map()
const sent = []
const uploads = []
let now = 0
let timerCount = 0
let socket, finishUpload

class FakeElement {
  listeners = []
  style = { setProperty() {} }
  dataset = {}
  classList = { toggle() {}, add() {}, remove() {} }
  hidden = true
  value = ""
  width = 30_000
  height = 30_000
  addEventListener = (type, listener) => this.listeners.push([type, listener])
  getBoundingClientRect = () => ({ left: 0, top: 0, width: this.width, height: this.height })
  hasFocus = () => true
  matches = () => false
  hasPointerCapture = () => false
  querySelector = () => null
  querySelectorAll = () => []
  setAttribute(name, value) {
    this[name] = value
  }
  focus() {}
  blur() {}
  setSelectionRange() {}
  setPointerCapture() {}
}

function getElementById(id) {
  if (!elements.has(id)) elements.set(id, new FakeElement())
  return elements.get(id)
}

function addTimer(callback, delay, period) {
  timers.set(++timerCount, { callback, due: now + delay, period })
  return timerCount
}

function advance(until) {
  for (;;) {
    const [id, timer] = [...timers].reduce((first, other) => (other[1].due < first[1].due ? other : first))
    if (timer.due > until) break
    now = timer.due
    if (timer.period) timer.due += timer.period
    else timers.delete(id)
    timer.callback()
  }
  now = until
}

const globals = {
  document: Object.assign(getElementById("document"), { getElementById, body: new FakeElement() }),
  navigator: { languages: ["en"], platform: "Linux", clipboard: Object.assign(getElementById("system-clipboard"), { onclipboardchange: null }) },
  location: { pathname: "/" },
  performance: { now: () => now },
  addEventListener: getElementById("window").addEventListener,
  matchMedia: () => ({ matches: false }),
  setTimeout: (callback, delay) => addTimer(callback, delay),
  setInterval: (callback, period) => addTimer(callback, period, period),
  clearTimeout: (id) => timers.delete(id),
  clearInterval: (id) => timers.delete(id),
  InputEvent: Object,
  WebSocket: class {
    static OPEN = 1
    static CONNECTING = 0
    readyState = 1
    constructor() {
      socket = this
    }
    send = (message) => sent.push(Buffer.from(message).toString("hex"))
    close() {}
  },
  fetch: (_url, { body }) =>
    new Promise((resolve) => {
      uploads.push(body.size)
      finishUpload = (status) => resolve({ json: () => status })
    }),
}
for (const kind of ["", "Button", "Canvas", "Dialog", "Input", "Select", "TextArea"])
  globals[`HTML${kind}Element`] = FakeElement
for (const [name, value] of Object.entries(globals)) Object.defineProperty(globalThis, name, { value })

const calls = {
  wait() {},
  receive: (hex) => socket.onmessage({ data: Buffer.from(hex, "hex") }),
  close: () => socket.onclose({ code: 1006, reason: "" }),
  finishUpload: (status) => finishUpload(status),
  fire(id, type, fields) {
    const target = getElementById(id)
    const event = { type, target, timeStamp: now, preventDefault() {}, getModifierState: () => false, ...fields }
    const listeners = [...(type === "keydown" ? document.listeners : []), ...target.listeners]
    for (const [heard, listener] of listeners) if (heard === type) listener(event)
  },
  type(text, isComposing) {
    getElementById("text").value += text
    calls.fire("text", "input", { isComposing })
  },
  paste(content) {
    const isText = typeof content === "string"
    const files = isText ? [] : [{ name: "image.png", type: "image/png", size: content }]
    calls.fire("text", "keydown", { key: "v", ctrlKey: true })
    calls.fire("text", "paste", { clipboardData: { files, getData: () => (isText ? content : "") } })
  },
}

require("node:readline")
  .createInterface({ input: process.stdin })
  .on("line", (line) => {
    const [time, name, ...values] = JSON.parse(line)
    advance(time)
    calls[name](...values)
    const text = ["loss-reason", "loss-amount"].map((id) => getElementById(id).textContent).join(" ")
    const report = getElementById("continue")["aria-disabled"] === "false" ? text : ""
    setImmediate(() => console.log(JSON.stringify([sent.splice(0), uploads.splice(0), report])))
  })
