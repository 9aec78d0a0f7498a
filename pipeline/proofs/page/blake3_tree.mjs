// Computes a keyed BLAKE3 hash from some blocks of a message and the hashes of the rest, which no library offers.
// Source: the BLAKE3 specification §2.1 to §2.5, which calls these blocks "chunks".
import { MalformedError } from "./cbor.mjs"

export const BLOCK_BYTES = 1024
const [HASH_BYTES, STEP_BYTES] = [32, 64]
const [START, END, PARENT, ROOT, KEYED] = [1, 2, 4, 8, 16]
const IV = Int32Array.of(0x6a09e667, 0xbb67ae85, 0x3c6ef372, 0xa54ff53a)
const PERMUTATION = [2, 6, 3, 10, 7, 0, 4, 13, 1, 11, 12, 5, 9, 14, 15, 8]
/** The order of the message's words in each round. */
const ROUNDS = [[...PERMUTATION.keys()]]
while (ROUNDS.length < 7) ROUNDS.push(PERMUTATION.map((at) => ROUNDS.at(-1)[at]))

const state = new Int32Array(16)
const rotate = (word, bits) => (word >>> bits) | (word << (32 - bits))

/** Returns little-endian words, filled up with zeros. */
function wordsOf(bytes, count = 8) {
  const words = new Int32Array(count)
  for (let at = 0; at < bytes.length; at++) words[at >> 2] |= bytes[at] << (8 * (at & 3))
  return words
}

function mix(a, b, c, d, first, second) {
  state[a] += state[b] + first
  state[d] = rotate(state[d] ^ state[a], 16)
  state[c] += state[d]
  state[b] = rotate(state[b] ^ state[c], 12)
  state[a] += state[b] + second
  state[d] = rotate(state[d] ^ state[a], 8)
  state[c] += state[d]
  state[b] = rotate(state[b] ^ state[c], 7)
}

function compress(node, message, counter, size, flags) {
  state.set(node)
  state.set(IV, 8)
  state.set([counter, 0, size, flags | KEYED], 12)
  for (const order of ROUNDS)
    for (let step = 0; step < 8; step++) {
      const slant = step >> 2 // four columns, then four diagonals
      mix(step & 3, 4 + ((step + slant) & 3), 8 + ((step + 2 * slant) & 3), 12 + ((step + 3 * slant) & 3), message[order[2 * step]], message[order[2 * step + 1]])
    }
  return node.map((_, at) => state[at] ^ state[at + 8])
}

function hashBlock(key, block, number, lastFlags) {
  let node = key
  for (let at = 0; at < block.length; at += STEP_BYTES) {
    const step = block.subarray(at, at + STEP_BYTES)
    node = compress(node, wordsOf(step, 16), number, step.length, (at ? 0 : START) | (at + STEP_BYTES < block.length ? 0 : END | lastFlags))
  }
  return node
}

/**
 * Returns the hash of a message of `size` bytes. `numbers` are those of the joined `blocks`: at least one, ascending, and
 * within the message. Throws MalformedError unless the blocks and the `siblings` have exactly the required lengths.
 */
export function rootHash(key, size, numbers, blocks, siblings) {
  const keyWords = wordsOf(key)
  let [next, blocksRead, siblingsRead] = [0, 0, 0]
  const subtree = (first, after, flags) => {
    if (next === numbers.length || numbers[next] >= after) return wordsOf(siblings.subarray(siblingsRead, (siblingsRead += HASH_BYTES)))
    if (after - first === 1) {
      const block = blocks.subarray(blocksRead, (blocksRead += Math.min(BLOCK_BYTES, size - first * BLOCK_BYTES)))
      return hashBlock(keyWords, block, numbers[next++], flags)
    }
    const middle = first + 2 ** (31 - Math.clz32(after - first - 1))
    return compress(keyWords, Int32Array.of(...subtree(first, middle, 0), ...subtree(middle, after, 0)), 0, STEP_BYTES, PARENT | flags)
  }
  const root = subtree(0, Math.ceil(size / BLOCK_BYTES), ROOT)
  if (blocksRead !== blocks.length || siblingsRead !== siblings.length) throw new MalformedError("its blocks or hashes have the wrong length")
  return Uint8Array.from({ length: HASH_BYTES }, (_, at) => root[at >> 2] >> (8 * (at & 3)))
}
