// A guest with two clipboards, a browser and a desktop on a virtual clock. `PAGE` is the bundle of paste_page.ts.
const TICK_MS = 100
const LATENCY_MS = 200
/** A desktop reports a selection only after it has acknowledged the click. */
const SELECTION_MS = 100

class World {
  now = 0
  stalledUntil = 0
  session = 0
  copies = 0
  texts = 0
  isFocused = true
  clipboards = { guest: "the link", desktop: "" }
  /** The guest's last copy, on either side. */
  meant = { side: "guest", text: "the link" }
  lastOwnText = "the link"
  expected = []
  delivered = []
  questions = []
  storage = new Map()

  constructor({ isChromium, mayCopy }) {
    Object.assign(this, { isChromium, mayCopy })
    this.open()
  }

  // ------------------------------------------------------------------ the browser

  open() {
    const world = this
    this.elements = new Map()
    this.timers = []
    this.hasPastedText = false
    this.underway = []
    const byId = (id) => this.element(id)
    const writeText = async (text) => {
      if (!this.isFocused) throw new Error("the document is not focused")
      this.clipboards.guest = text
      if (this.isChromium) this.fire("system-clipboard", "clipboardchange")
    }
    const clipboard = Object.assign(byId("system-clipboard"), { writeText }, this.isChromium && { onclipboardchange: 0 })
    const globals = {
      document: Object.assign(byId("document"), { getElementById: byId, body: byId("body") }),
      navigator: { languages: ["en"], platform: "Linux", clipboard },
      location: { pathname: "/" },
      performance: { now: () => this.now },
      sessionStorage: { getItem: (key) => this.storage.get(key), setItem: (key, text) => this.storage.set(key, text) },
      addEventListener: byId("window").addEventListener,
      matchMedia: () => ({ matches: false }),
      setInterval: (callback) => this.timers.push(callback),
      setTimeout() {},
      InputEvent: Object,
      WebSocket: class {
        static OPEN = 1
        readyState = 1
        constructor() {
          world.socket = this
        }
        send(message) {
          const text = Buffer.from(message).toString()
          if (text[0] === world.page.Kind.input) world.later(LATENCY_MS, () => world.apply(JSON.parse(text.slice(1))))
        }
      },
    }
    for (const kind of ["", "Button", "Canvas", "Dialog", "Input", "Select", "TextArea"])
      globals[`HTML${kind}Element`] = Object
    World.load ??= new Function(...Object.keys(globals), `${PAGE}; return viewer`)
    this.page = World.load(...Object.values(globals))
    this.welcome()
  }

  element(id) {
    if (!this.elements.has(id)) {
      const listeners = []
      this.elements.set(id, {
        ...{ listeners, value: "", style: {}, dataset: {}, classList: { toggle() {} } },
        addEventListener: (type, listener) => listeners.push([type, listener]),
        hasFocus: () => this.isFocused,
        querySelector: () => null,
        querySelectorAll: () => [],
        setAttribute() {},
      })
    }
    return this.elements.get(id)
  }

  fire(id, type, fields) {
    const event = { type, target: this.element("text"), preventDefault() {}, getModifierState: () => false, ...fields }
    for (const [heard, listener] of this.element(id).listeners) if (heard === type) listener(event)
  }

  // ------------------------------------------------------------------ the connection and the desktop

  later(ms, call) {
    this.underway.push({ due: this.now + ms, call })
  }

  async pass(ms) {
    for (const end = this.now + ms; this.now < end; ) {
      this.now += TICK_MS
      if (this.now > 3_600_000) throw new Error("the input is still waiting after an hour")
      if (this.now % 500 === 0) this.send("frame", this.now)
      const due = this.now < this.stalledUntil ? [] : this.underway.filter((item) => item.due <= this.now)
      this.underway = this.underway.filter((item) => !due.includes(item))
      for (const { call } of due) await call()
      for (const timer of this.timers) timer()
    }
  }

  send(kind, content) {
    const data = Buffer.from(this.page.Kind[kind] + JSON.stringify(content))
    this.later(LATENCY_MS, () => this.socket.onmessage({ data }))
  }

  welcome() {
    this.send("welcome", { session: `${this.session}`, features: ["sequence"] })
    this.sendRights()
  }

  sendRights() {
    this.send("rights", { allowed: ["keyboard", "mouse", "paste"], copies: this.copies })
  }

  /** A copy has the text that the guest typed before it. */
  apply({ stream, epoch, n, do: actions }) {
    if (!actions || this.closed === `${stream} ${epoch}`) return
    for (const [type, value, ...rest] of actions) {
      if (type === "u") {
        this.closed = `${stream} ${epoch}`
        return this.send("applied", { stream, epoch, applied: n - 1, lost: "a paste failed" })
      }
      if (type === "t") this.typed = value
      else if (type === "p") this.clipboards.desktop = value
      else if (type === "k" && ["v", "Insert"].includes(value)) this.delivered.push(this.clipboards.desktop)
      else if (type === "k" && value === "x") this.copyOnDesktop(0)
      else if (type === "b" && !rest[0] && rest[1]) this.copyOnDesktop(SELECTION_MS)
    }
    this.send("applied", { stream, epoch, applied: n, copies: this.copies })
  }

  copyOnDesktop(delayMs) {
    const text = (this.clipboards.desktop = this.typed)
    const report = () => {
      this.copies++
      this.sendRights()
      if (this.mayCopy) this.send("copied", text)
    }
    if (delayMs) this.later(delayMs, report)
    else report()
  }

  // ------------------------------------------------------------------ what the guest does

  async look(change) {
    this.isFocused = false
    this.fire("window", "blur")
    await this.pass(3000)
    this.isFocused = true
    if (change === undefined) return
    this.meant = { side: "guest", text: (this.clipboards.guest = change) }
    if (this.isChromium) this.fire("system-clipboard", "clipboardchange")
  }

  copy = () => this.look((this.lastOwnText = `own ${++this.texts}`))
  copyAgain = () => this.look(this.lastOwnText)
  interrupt = () => this.fire("document", "keydown", { key: "c", ctrlKey: true })

  /** Firefox can notice an empty clipboard only if it had content at this page's last paste. */
  async pasteUnreadable() {
    await this.look(this.isChromium || this.hasPastedText ? "" : undefined)
    this.paste()
  }

  click(held = "") {
    for (const isDown of [true, false]) this.page.press(1, isDown, held)
  }

  typeNewText() {
    this.meant = { side: "desktop", text: `remote ${++this.texts}` }
    this.element("text").value += this.meant.text
    this.fire("text", "input")
  }

  select() {
    this.typeNewText()
    this.click("s")
  }

  cut() {
    this.typeNewText()
    this.fire("document", "keydown", { key: "x", ctrlKey: true })
  }

  paste(keys = { key: "v", ctrlKey: true }) {
    this.expected.push(this.meant.text)
    this.hasPastedText = Boolean(this.clipboards.guest)
    this.fire("document", "keydown", keys)
    if (this.clipboards.guest) this.fire("text", "paste", { clipboardData: { getData: () => this.clipboards.guest } })
    this.fire("text", "keyup", keys)
  }

  insert = () => this.paste({ key: "Insert", shiftKey: true })

  stall() {
    this.stalledUntil = Math.max(this.stalledUntil, this.now + 6000)
  }

  async drain() {
    do await this.pass(1000)
    while (this.now < this.stalledUntil + 1000 || this.page.sequence.waiting)
  }

  async reload() {
    await this.drain()
    if (this.page.sequence.loss) return
    this.open()
    await this.pass(1000)
  }

  /** The desktop keeps running, and the session that shares it is a new one. */
  async signInAgain() {
    await this.drain()
    this.session++
    this.copies = 0
    this.welcome()
    await this.pass(1000)
  }

  /** Make some gestures, and then answer a question about the last of them, or else copy afresh. */
  async work(gestures, restMs = () => 1500) {
    await this.pass(1000)
    for (const gesture of gestures) {
      await this[gesture]()
      await this.pass(restMs())
    }
    await this.drain()
    const { loss } = this.page.sequence
    if (!loss) return
    this.questions.push(loss.reason)
    this.page.sequence.resume()
    const missing = this.expected.splice(this.delivered.length)
    if (missing.length === 1 && gestures.at(-1) === "paste" && loss.reason.includes("unclear") && !loss.keys) {
      if (this.meant.side === "desktop") this.fire("clipboard", "click")
    } else await this.copy()
    this.paste()
    await this.drain()
  }
}

/** Return the texts that the guest meant, those that programs received, and the reasons of all stops. */
async function play(options, rounds) {
  const world = new World(options)
  let rests = 0
  for (const gestures of rounds) await world.work(gestures, options.rests && (() => options.rests[rests++]))
  return { expected: world.expected, delivered: world.delivered, questions: world.questions }
}
