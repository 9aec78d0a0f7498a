// Conversions between bytes and text.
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
