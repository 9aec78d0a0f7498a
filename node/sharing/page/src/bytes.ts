// Conversions between bytes, text and sizes.
import * as cbor from "../../../../pipeline/proofs/page/cbor.mjs"

export type Bytes = Uint8Array<ArrayBuffer>

export const hex: (bytes: Bytes) => string = cbor.hex
export const unhex: (text: string) => Bytes = cbor.unhex
export const join: (...parts: ArrayLike<number>[]) => Bytes = cbor.join
export const same: (a: Bytes, b: Bytes) => boolean = cbor.same
export const bigEndian: (value: number, width: number) => Bytes = cbor.bigEndian

export const utf8 = (text: string): Bytes => new TextEncoder().encode(text)
export const fromUtf8 = (bytes: Bytes): string => new TextDecoder().decode(bytes)
export const viewOf = (bytes: Bytes): DataView => new DataView(bytes.buffer, bytes.byteOffset, bytes.length)
export const randomBytes = (count: number): Bytes => crypto.getRandomValues(new Uint8Array(count))
export const isZero = (bytes: Bytes): boolean => bytes.every((byte) => byte === 0)

/** Format a number of bytes in decimal units. */
export function formatSize(bytes: number): string {
  if (bytes < 1e3) return `${bytes} B`
  if (bytes < 1e6) return `${Math.ceil(bytes / 1e3)} kB`
  return bytes < 1e9 ? `${(bytes / 1e6).toFixed(1)} MB` : `${(bytes / 1e9).toFixed(2)} GB`
}
