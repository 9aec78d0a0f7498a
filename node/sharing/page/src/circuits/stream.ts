// The two byte streams of a connection over several circuits, as in node/sharing/circuits/bundle.py.
import { type Bytes, bigEndian, join, viewOf } from "../bytes.ts"
import { PIECE_BYTES, pack, Type } from "./messages.ts"

const HEADER_BYTES = 5
/** PIECE_BYTES_MAX in pipeline/video/fmp4.py. */
const MESSAGE_BYTES_MAX = 1 << 26

/** Keeps what was sent until the desktop acknowledges it, for circuits that have not been given it yet. */
export class Outgoing {
  length = 0
  private unacknowledged: Bytes = new Uint8Array()

  /** Append a message (kind ‖ content). */
  add(message: Bytes): void {
    const size = bigEndian(message.length - 1, 4)
    this.unacknowledged = join(this.unacknowledged, message.subarray(0, 1), size, message.subarray(1))
    this.length += HEADER_BYTES + message.length - 1
  }

  acknowledge(offset: number): void {
    this.unacknowledged = this.from(offset)
  }

  /** Return the pieces that carry the unacknowledged bytes from an offset on. */
  piecesFrom(offset: number): Bytes[] {
    const pieces: Bytes[] = []
    for (let rest = this.from(offset); rest.length; rest = rest.subarray(PIECE_BYTES))
      pieces.push(pack(Type.data, [this.length - rest.length], rest.subarray(0, PIECE_BYTES)))
    return pieces
  }

  private from(offset: number): Bytes {
    return this.unacknowledged.subarray(Math.max(0, offset - this.length + this.unacknowledged.length))
  }
}

/** Drops the bytes that another circuit has already delivered, and cuts the rest into messages. */
export class Incoming {
  received = 0
  private readonly header = new Uint8Array(HEADER_BYTES)
  /** The header or the message that is being filled. */
  private part: Bytes = this.header
  private filled = 0

  /** Return the messages that a piece completes. Throws an error if the desktop violates the protocol. */
  accept(offset: number, piece: Bytes): Bytes[] {
    if (offset > this.received) throw new Error("a piece of the stream is missing")
    const messages: Bytes[] = []
    for (let rest = piece.subarray(this.received - offset); rest.length;) {
      const taken = rest.subarray(0, this.part.length - this.filled)
      this.part.set(taken, this.filled)
      this.filled += taken.length
      this.received += taken.length
      rest = rest.subarray(taken.length)
      if (this.part === this.header && this.filled === HEADER_BYTES) this.beginMessage()
      if (this.filled === this.part.length) {
        messages.push(this.part)
        this.part = this.header
        this.filled = 0
      }
    }
    return messages
  }

  private beginMessage(): void {
    const size = viewOf(this.header).getUint32(1)
    if (size > MESSAGE_BYTES_MAX) throw new Error("a message is too long")
    this.part = new Uint8Array(1 + size)
    this.part.set(this.header.subarray(0, 1))
    this.filled = 1
  }
}
