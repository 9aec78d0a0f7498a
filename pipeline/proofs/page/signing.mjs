// Domain-separated hashes and signatures, and Merkle trees, built on published libraries.
import { ed25519 } from "@noble/curves/ed25519.js"
import { blake3 } from "@noble/hashes/blake3.js"
import { sha512 } from "@noble/hashes/sha2.js"
import { createBLAKE3 } from "hash-wasm"
import { bigEndian, join, number, same } from "./cbor.mjs"

const { Point } = ed25519
const ORDER = Point.Fn.ORDER

const domain = (name, network) => join(new TextEncoder().encode(`lucid/${name}/v1`), network)
export const digest = (name, network, message) => blake3(join(domain(name, network), message))
export const signedBy = (key, signature, name, network, message) => verify(key, signature, join(domain(name, network), message))

/** Verifies a signature exactly like libsodium's crypto_sign_open. Libraries differ on small-order keys and the cofactor. */
export function verify(key, signature, message) {
  if (key.length !== 32 || signature.length !== 64) return false
  const [r, s] = [signature.subarray(0, 32), BigInt(number(signature.slice(32).reverse()))]
  if (s >= ORDER) return false
  try {
    const a = Point.fromBytes(key)
    if (a.isSmallOrder()) return false
    const k = BigInt(number(sha512(join(r, key, message)).reverse())) % ORDER
    const found = Point.BASE.multiplyUnsafe(s).subtract(a.multiplyUnsafe(k))
    return same(found.toBytes(), r) && !found.isSmallOrder()
  } catch {
    return false // not a point on the curve
  }
}

/** Creates an incremental BLAKE3 hasher, keyed or not. It falls back to JavaScript if a strict security level disables WebAssembly. */
export async function hasher(key = undefined) {
  try {
    const fast = await createBLAKE3(256, key)
    return { begin: () => fast.init(), update: (data) => fast.update(data), end: () => fast.digest("binary") }
  } catch {
    let plain = null
    return { begin: () => (plain = blake3.create({ key })), update: (data) => plain.update(data), end: () => plain.digest() }
  }
}

export const leafOf = (content) => blake3(join([0], content))

function levels(leaves) {
  const all = [leaves]
  for (let below = leaves; below.length > 1; all.push(below)) {
    const above = []
    for (let at = 0; at + 1 < below.length; at += 2) above.push(blake3(join([1], below[at], below[at + 1])))
    if (below.length % 2) above.push(below[below.length - 1])
    below = above
  }
  return all
}

export const rootOf = (leaves) => blake3(join([2], bigEndian(leaves.length, 8), leaves.length ? levels(leaves).pop()[0] : []))

export function proofsOf(leaves) {
  const below = levels(leaves).slice(0, -1)
  return leaves.map((_, index) => below.map((level, height) => level[(index >> height) ^ 1]).filter((sibling) => sibling !== undefined))
}
