// A connection to the desktop: one WebSocket, or after `spread` several, each on its own Tor circuit.
// Tor Browser uses one circuit per onion address, so the page asks the desktop for a temporary address for each.
// An address is expensive, so that of a discarded circuit is asked for again, and then leads to a new circuit.
import { type Bytes, fromUtf8 } from "../bytes.ts"
import { Kind } from "../visit/protocol.ts"
import { CircuitChoice, SHARED_STALL_MS, TICK_MS } from "./choice.ts"
import { type CircuitMessage, pack, Type, unpack } from "./messages.ts"
import { Incoming, Outgoing } from "./stream.ts"

/** PUBLISH_S in node/sharing/circuits/addresses.py. */
const PUBLISH_MS = 120_000
/** How long tor tries to reach an onion service. */
const DIAL_MS = 120_000

interface Dial {
  began: number
  timer: number
  probe?: AbortController
  socket?: WebSocket
}

export interface BundleListener {
  onOpened(): void
  onMessage(message: Bytes): void
  /** Called once, when the last WebSocket has closed. */
  onClosed(code: number, reason: string): void
}

/** Returns the URL of the WebSocket behind a temporary address, or nothing if the page must not go there. */
export type CircuitUrl = (host: string) => string | undefined

const now = (): number => Math.round(performance.now())
const kindOf = (message: Bytes): string => String.fromCharCode(message[0] ?? 0)

function discard(socket: WebSocket): void {
  socket.onopen = socket.onmessage = socket.onclose = null
  socket.close()
}

export class Bundle {
  private sockets: WebSocket[]
  private readonly choice: CircuitChoice<WebSocket>
  private readonly outgoing = new Outgoing()
  /** The offset up to which each circuit has been given data. */
  private readonly sent = new WeakMap<WebSocket, number>()
  private readonly incoming = new Incoming()
  private urlOf: CircuitUrl | null = null
  private secret: Bytes | null = null
  private ticker = 0
  private addresses = 0
  /** The dials under way, by the number of their address. */
  private readonly dials = new Map<number, Dial>()
  /** The number of each further circuit's address, and when the circuit last delivered a message. */
  private readonly dialled = new Map<WebSocket, { number: number; heardAt: number }>()
  private readonly freeAddresses: number[] = []

  constructor(
    first: WebSocket,
    private readonly listener: BundleListener,
  ) {
    this.sockets = [first]
    this.choice = new CircuitChoice(first, now())
    this.listen(first)
    if (first.readyState === WebSocket.OPEN) queueMicrotask(() => listener.onOpened())
    else first.onopen = () => listener.onOpened()
  }

  /** The URLs of the circuits, starting with the one that carries the picture. */
  get circuits(): string[] {
    return [...new Set([this.choice.chosen, ...this.sockets])].map(({ url }) => url)
  }

  /**
   * Send a message on all circuits, or drop it if the connection is not open. Most messages only confirm a frame, and
   * the spares get those with their next input or ping.
   */
  send(message: Bytes): void {
    if (!this.urlOf) {
      sendOn(this.choice.chosen, message)
      return
    }
    this.outgoing.add(message)
    for (const socket of kindOf(message) === Kind.shown ? [this.choice.chosen] : this.sockets) this.flush(socket)
  }

  /** Start to use several circuits, which the desktop must have offered. */
  spread(urlOf: CircuitUrl): void {
    if (this.urlOf) return
    sendOn(this.choice.chosen, pack(Type.start))
    this.urlOf = urlOf
  }

  close(code = 1000, reason = ""): void {
    clearInterval(this.ticker)
    for (const number of [...this.dials.keys()]) this.failDial(number)
    for (const socket of this.sockets.splice(0)) discard(socket)
    this.listener.onClosed(code, reason)
  }

  private flush(socket: WebSocket): void {
    for (const piece of this.outgoing.piecesFrom(this.sent.get(socket) ?? 0)) sendOn(socket, piece)
    this.sent.set(socket, this.outgoing.length)
  }

  private listen(socket: WebSocket): void {
    socket.binaryType = "arraybuffer"
    socket.onmessage = (event) => this.receive(socket, new Uint8Array(event.data))
    socket.onclose = (event) => {
      if (this.sockets.length === 1) {
        this.close(event.code, event.reason)
        return
      }
      this.drop(socket)
      this.tick()
    }
  }

  private drop(socket: WebSocket): void {
    discard(socket)
    this.sockets = this.sockets.filter((other) => other !== socket)
    this.choice.onClosed(now(), socket)
    const circuit = this.dialled.get(socket)
    if (!circuit) return
    this.dialled.delete(socket)
    // A frozen circuit would not deliver its own end, so the browser would go on using it for that address.
    if (now() - circuit.heardAt < SHARED_STALL_MS) this.freeAddresses.push(circuit.number)
    else this.withdraw(circuit.number)
  }

  private receive(socket: WebSocket, message: Bytes): void {
    this.choice.onHeard(now(), socket)
    const circuit = this.dialled.get(socket)
    if (circuit) circuit.heardAt = now()
    let messages = [message]
    if (this.urlOf && kindOf(message) === Kind.circuit) {
      try {
        messages = this.handle(socket, unpack(message))
      } catch {
        this.close(1002, "the desktop has sent an invalid message")
      }
    }
    for (const complete of messages) if (this.sockets.length) this.listener.onMessage(complete)
  }

  /** Return the ordinary messages that this one completes. */
  private handle(socket: WebSocket, { type, numbers: [first = 0, second = 0], data }: CircuitMessage): Bytes[] {
    if (type === Type.data) return this.incoming.accept(first, data)
    if (type === Type.address) void this.open(first, fromUtf8(data))
    if (type === Type.pong) {
      this.outgoing.acknowledge(first)
      this.choice.onPong(now(), socket, second)
    }
    if (type === Type.start && !this.secret) {
      this.secret = data
      this.ticker = setInterval(() => this.tick(), TICK_MS)
    }
    return []
  }

  private tick(): void {
    const { choice } = this
    const time = now()
    const { pings, dials, closes } = choice.tick(time)
    for (const socket of closes) this.drop(socket)
    for (const socket of pings ? this.sockets : []) {
      sendOn(socket, pack(Type.ping, [this.incoming.received, time, socket === choice.chosen ? choice.number : 0]))
      this.flush(socket)
    }
    if (dials) {
      const number = this.freeAddresses.pop() ?? ++this.addresses
      this.dials.set(number, { began: time, timer: setTimeout(() => this.failDial(number), PUBLISH_MS) })
      sendOn(choice.chosen, pack(Type.address, [number]))
    }
  }

  private async open(number: number, host: string): Promise<void> {
    const dial = this.dials.get(number)
    const url = this.urlOf?.(host)
    if (!dial || dial.probe || !url) return
    clearTimeout(dial.timer)
    dial.timer = setTimeout(() => this.failDial(number), DIAL_MS)
    dial.probe = new AbortController()
    await buildCircuit(host, dial.probe.signal)
    if (dial.probe.signal.aborted) return
    const socket = new WebSocket(url)
    dial.socket = socket
    socket.onclose = () => this.failDial(number)
    socket.onopen = () => {
      this.endDial(number, socket)
      this.dialled.set(socket, { number, heardAt: -Infinity })
      this.sockets.push(socket)
      this.listen(socket)
      sendOn(socket, pack(Type.join, [], this.secret ?? undefined))
      this.flush(socket)
    }
  }

  private failDial(number: number): void {
    const dial = this.dials.get(number)
    dial?.probe?.abort()
    if (dial?.socket) discard(dial.socket)
    this.endDial(number, null)
    this.withdraw(number)
  }

  private endDial(number: number, socket: WebSocket | null): void {
    const dial = this.dials.get(number)
    if (!dial) return
    clearTimeout(dial.timer)
    this.dials.delete(number)
    this.choice.onDialled(now(), dial.began, socket)
  }

  private withdraw(number: number): void {
    sendOn(this.choice.chosen, pack(Type.withdraw, [number]))
  }
}

/**
 * Make tor connect to a host. Firefox abandons a WebSocket after 20 seconds, but waits for a request. The first one may
 * meet the address's former circuit as it closes. If both fail, the browser may block requests only.
 */
async function buildCircuit(host: string, signal: AbortSignal): Promise<void> {
  const probe = () => fetch(`http://${host}/probe`, { mode: "no-cors", cache: "no-store", signal })
  await probe()
    .catch(probe)
    .catch(() => {})
}

function sendOn(socket: WebSocket, message: Bytes): void {
  if (socket.readyState === WebSocket.OPEN) socket.send(message)
}
