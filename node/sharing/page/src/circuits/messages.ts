// The messages of node/sharing/circuits/messages.py: a letter, some 64-bit numbers, and data.
import { type Bytes, bigEndian, join, utf8, viewOf } from "../bytes.ts"
import { Kind } from "../visit/protocol.ts"

export const PIECE_BYTES = 8 << 10
export const Type = { start: "s", join: "j", data: "d", ping: "p", pong: "q", address: "a", withdraw: "w" } as const
const NUMBERS: Record<string, number> = { [Type.data]: 1, [Type.pong]: 2, [Type.address]: 1 }

export interface CircuitMessage {
  type: string
  numbers: number[]
  data: Bytes
}

export function pack(type: string, numbers: number[] = [], data: Bytes = new Uint8Array()): Bytes {
  return join(utf8(Kind.circuit + type), ...numbers.map((number) => bigEndian(number, 8)), data)
}

/** Decode a WebSocket message from the desktop. Throws an error if it is too short. */
export function unpack(message: Bytes): CircuitMessage {
  const type = String.fromCharCode(message[1] ?? 0)
  const view = viewOf(message)
  const numbers = Array.from({ length: NUMBERS[type] ?? 0 }, (_, index) => Number(view.getBigUint64(2 + 8 * index)))
  return { type, numbers, data: message.subarray(2 + 8 * numbers.length) }
}
