// Opens a playable bundle with its passphrase, and decrypts its chunks. Implements "Handover" and "Sealed chunk" in
// docs/internals/formats.md, with the checks of pipeline/sealing/restore.py.
import { xchacha20poly1305 } from "@noble/ciphers/chacha.js"
import { argon2idAsync } from "@noble/hashes/argon2.js"
import { blake2b } from "@noble/hashes/blake2.js"
import { blake3 } from "@noble/hashes/blake3.js"
import { expand, extract } from "@noble/hashes/hkdf.js"
import { Decompress } from "fzstd"
import { argon2id } from "hash-wasm"
import { bytesOf, STREAMS } from "./archive.mjs"
import { HEADER_BYTES, headerOf, nameOf, RAW } from "./bundle.mjs"
import { bigEndian, encode, hex, join, same } from "./cbor.mjs"
import { unpack } from "./records.mjs"
import { hasher } from "./signing.mjs"

const [NONCE_BYTES, SALT_BYTES] = [24, 16]
const ARGON2_MEMORY_MIN = 8192
const [ZSTD_MAGIC, ZSTD_SINGLE_SEGMENT, ZSTD_CHECKSUM, ZSTD_RLE_BLOCK] = [0xfd2fb528, 0x20, 0x04, 1]
const INVISIBLE = /[\u00ad\u200b\u200e\u200f\u202a-\u202e\u2060\u2066-\u2069\ufeff]/g

const utf8 = (text) => new TextEncoder().encode(text)

/** A chunk cannot be shown. `problem` names a text in texts.mjs. */
export class DamagedChunkError extends Error {
  constructor(chunk, problem) {
    super(problem)
    Object.assign(this, { chunk: nameOf(chunk), problem })
  }
}

/** Returns the recipients of a verified bundle whose secret a passphrase protects. */
export const passphraseRecipients = ({ handover }) => handover?.recipients.filter(({ key }) => !key.length) ?? []

/** Returns the secret in a verified bundle or excerpt, or null if the passphrase is wrong. */
export async function unlock(verdict, typed) {
  const phrase = utf8(typed.replace(INVISIBLE, "").replace(/\p{Zs}/gu, " ").normalize("NFC").trim()) // as value_parsers.line
  for (const recipient of phrase.length ? passphraseRecipients(verdict) : []) {
    const { passes, memory, salt, sealed } = recipient
    if (!passes || memory < ARGON2_MEMORY_MIN || salt.length !== SALT_BYTES || sealed.length < NONCE_BYTES) continue // as libsodium
    const associated = encode(["lucid/handover/v1", verdict.opening.session, passes, memory, salt])
    const cipher = xchacha20poly1305(await stretch(phrase, recipient), sealed.subarray(0, NONCE_BYTES), associated)
    try {
      return cipher.decrypt(sealed.subarray(NONCE_BYTES))
    } catch {} // it may be another recipient's passphrase
  }
  return null
}

/** Derives a key with Argon2id. It falls back to JavaScript if a strict security level disables WebAssembly. */
async function stretch(password, { passes, memory, salt }) {
  const kibibytes = Math.floor(memory / 1024)
  try {
    return await argon2id({ password, salt, iterations: passes, memorySize: kibibytes, parallelism: 1, hashLength: 32, outputType: "binary" })
  } catch {
    return argon2idAsync(password, salt, { t: passes, m: kibibytes, p: 1, dkLen: 32 })
  }
}

/** Returns whether a payload is one Zstandard frame that states this size and has no checksum (RFC 8878, 3.1.1). The library accepts more. */
function isOneFrame(packed, size) {
  const littleEndian = (at, count) => packed.subarray(at, at + count).reduceRight((sum, byte) => 256 * sum + byte, 0)
  const descriptor = packed[4]
  const hasWindow = !(descriptor & ZSTD_SINGLE_SEGMENT)
  const sizeAt = 5 + hasWindow + [0, 1, 2, 4][descriptor & 3]
  const sizeBytes = [hasWindow ? 0 : 1, 2, 4, 8][descriptor >> 6]
  const statedSize = littleEndian(sizeAt, sizeBytes) + (sizeBytes === 2 ? 256 : 0)
  let [at, isLast] = [sizeAt + sizeBytes, false]
  while (!isLast && at < packed.length) {
    const block = littleEndian(at, 3)
    isLast = Boolean(block & 1)
    at += 3 + (((block >> 1) & 3) === ZSTD_RLE_BLOCK ? 1 : block >> 3)
  }
  return littleEndian(0, 4) === ZSTD_MAGIC && !(descriptor & ZSTD_CHECKSUM) && statedSize === size && isLast && at === packed.length
}

function decompress(packed, size) {
  if (!isOneFrame(packed, size)) throw new RangeError("the payload is not one frame of the signed size")
  const plain = new Uint8Array(size)
  let at = 0
  new Decompress((piece) => {
    plain.set(piece, at) // throws beyond the size that was signed
    at += piece.length
  }).push(packed, true)
  if (at !== size) throw new RangeError("the payload is too short")
  return plain
}

export async function digestOf(data, key) {
  const hash = await hasher(key)
  hash.begin()
  hash.update(data)
  return hash.end()
}

const positionOf = ({ stream, index }) => join([stream], bigEndian(index, 8))

/** Derives a chunk's encryption `key` and its `commitment` key. */
export function chunkKeys(secret, { session }, chunk) {
  const both = expand(blake2b, extract(blake2b, secret, session), join(utf8("lucid/chunk/v1"), positionOf(chunk)), 64)
  return { key: both.subarray(0, 32), commitment: both.subarray(32) }
}

/** Returns the plaintext of a sealed chunk, or null if it cannot be decrypted. */
export function openSealed(key, sealed) {
  try {
    const header = headerOf(sealed, sealed.length)
    const { version, network, session, flags, gaps, plain } = header
    const associated = join(utf8(`lucid/chunk/v${version}`), network, session, positionOf(header), [flags], bigEndian(gaps, 4), bigEndian(plain, 8))
    const payload = xchacha20poly1305(key, sealed.subarray(HEADER_BYTES - NONCE_BYTES, HEADER_BYTES), associated).decrypt(sealed.subarray(HEADER_BYTES))
    return flags & RAW ? payload : decompress(payload, plain)
  } catch {
    return null
  }
}

/** Returns what the heads signed of each chunk while it was being filled, by the chunk's name. */
export function tailsByChunk(heads) {
  const tails = new Map()
  for (const tail of heads.flatMap(({ body }) => unpack("Head", body).tails)) {
    if (!tails.has(nameOf(tail))) tails.set(nameOf(tail), [])
    tails.get(nameOf(tail)).push(tail)
  }
  return tails
}

/** A verified session with the secret that decrypts it. It keeps no chunk in memory. */
export class Recording {
  /** Only an excerpt withholds anything. */
  withheld = []
  #secret
  /** The tails that have not been checked yet. */
  #tails

  constructor({ opening, manifest, chunks, heads, findChunk }, secret) {
    Object.assign(this, { opening, manifest, chunks, findChunk })
    this.#secret = secret
    this.#tails = tailsByChunk(heads)
  }

  chunksOf(stream) {
    return this.chunks.filter((chunk) => chunk.stream === stream)
  }

  /** Decrypts the remarks that a page carries. Throws if they were changed. */
  openRemarks(sealed) {
    const purpose = utf8("lucid/remarks/v1")
    const key = expand(blake2b, extract(blake2b, this.#secret, this.opening.session), purpose, 32)
    return xchacha20poly1305(key, sealed.subarray(0, NONCE_BYTES), purpose).decrypt(sealed.subarray(NONCE_BYTES))
  }

  /** Compares the heads' tails with every chunk that playback has not opened. Throws DamagedChunkError. */
  async checkTails(signal) {
    for (const chunk of this.chunks) if (!signal.aborted && this.#tails.has(nameOf(chunk))) await this.open(chunk)
  }

  /** Returns the BLAKE3 of each stream's plaintext, by the stream's name. Throws DamagedChunkError. */
  async digests() {
    const [hash, digests] = [await hasher(), {}]
    for (const [stream, name] of STREAMS.entries()) {
      hash.begin()
      for (const chunk of this.chunksOf(stream)) hash.update(await this.open(chunk))
      digests[name] = hex(hash.end())
    }
    return digests
  }

  /** Reads, verifies and decrypts a chunk. It is hashed again, because the file may have changed since the verdict. */
  async open(chunk) {
    const sealed = await bytesOf(this.findChunk(chunk))
    if (!same(await digestOf(sealed), chunk.file)) throw new DamagedChunkError(chunk, "changed")
    const { key, commitment } = chunkKeys(this.#secret, this.opening, chunk)
    if (!same(blake3(commitment), chunk.commitment)) throw new DamagedChunkError(chunk, "otherKey")
    const plain = openSealed(key, sealed)
    if (!plain) throw new DamagedChunkError(chunk, "undecryptable")
    for (const { size, digest } of this.#tails.get(nameOf(chunk)) ?? [])
      if (!same(await digestOf(plain.subarray(0, size), commitment), digest)) throw new DamagedChunkError(chunk, "otherContent")
    this.#tails.delete(nameOf(chunk)) // the same hash means the same content next time
    return plain
  }
}
