// The encodings of the chain's payloads: RLP, the Merkle Patricia trie (yellow paper, appendix D), receipts and events.
import { keccak_256 } from "@noble/hashes/sha3.js"
import { hex, MalformedError, number, same } from "./cbor.mjs"

const DEPTH_MAX = 16
const ANCHORS = "4c75636964000000000000000000000000000001"
const topic = (event) => hex(keccak_256(new TextEncoder().encode(event)))
const EVENTS = {
  [topic("SessionOpened(bytes32,address,bytes16,bytes32,bytes32)")]: "opened",
  [topic("HeadAnchored(bytes32,uint32,bytes32)")]: "headed",
  [topic("SessionClosed(bytes32,bytes32,bytes32,uint32,uint32)")]: "closed",
}

const rlpError = () => new MalformedError("the bytes are not valid RLP")
const receiptError = () => new MalformedError("the proof nodes do not lead to a receipt")

/** Decodes RLP to bytes and nested arrays. Throws MalformedError. */
function decodeRlp(data) {
  const [item, end] = itemOf(data, 0, DEPTH_MAX)
  if (end !== data.length) throw rlpError()
  return item
}

function itemOf(data, at, depth) {
  const head = data[at]
  if (head === undefined || depth < 0) throw rlpError()
  if (head < 0x80) return [data.subarray(at, at + 1), at + 1]
  const isList = head >= 0xc0
  let [start, size] = [at + 1, head - (isList ? 0xc0 : 0x80)]
  if (size > 55) {
    const wide = size - 55
    size = Number(number(data.subarray(start, start + wide)))
    if (size < 56 || data[start] === 0) throw rlpError()
    start += wide
  }
  const end = start + size
  if (end > data.length) throw rlpError()
  if (!isList) {
    if (size === 1 && data[start] < 0x80) throw rlpError()
    return [data.subarray(start, end), end]
  }
  const items = []
  for (let next = start; next < end; ) {
    const [item, after] = itemOf(data.subarray(0, end), next, depth - 1)
    items.push(item)
    next = after
  }
  return [items, end]
}

const rlpOf = (value) => {
  const bytes = []
  for (let rest = BigInt(value); rest; rest >>= 8n) bytes.unshift(Number(rest & 255n))
  return bytes.length === 1 && bytes[0] < 0x80 ? Uint8Array.from(bytes) : Uint8Array.of(0x80 + bytes.length, ...bytes)
}
const nibbles = (bytes) => Array.from(bytes, (byte) => [byte >> 4, byte & 15]).flat()

/** Looks up a key in a trie proof. The result is empty if the key is absent. Throws MalformedError. */
function lookUpProof(root, key, nodes) {
  const known = new Map(nodes.map((node) => [hex(keccak_256(node)), decodeRlp(node)]))
  const follow = (named) => {
    const node = Array.isArray(named) ? named : known.get(hex(named)) // a short node is embedded in its parent
    if (node?.length !== 17 && node?.length !== 2) throw receiptError()
    return node
  }
  let [node, path] = [follow(root), nibbles(key)]
  for (;;) {
    if (node.length === 17) {
      if (!path.length) return node[16]
      const child = node[path.shift()]
      if (!child.length) return child
      node = follow(child)
      continue
    }
    const [flag, ...rest] = nibbles(node[0])
    const part = flag & 1 ? rest : rest.slice(1)
    const isLeaf = Boolean(flag & 2)
    if (part.some((one, at) => one !== path[at]) || (isLeaf && part.length !== path.length)) return new Uint8Array()
    if (isLeaf) return node[1]
    path = path.slice(part.length)
    node = follow(node[1])
  }
}

/** Returns the session events that the LucidAnchors contract logged in a transaction's receipt. */
export function eventsOf(root, at, nodes) {
  const data = lookUpProof(root, rlpOf(at), nodes)
  if (!(data instanceof Uint8Array)) throw receiptError()
  const receipt = decodeRlp(data[0] < 0x7f ? data.subarray(1) : data)
  if (!Array.isArray(receipt) || receipt.length !== 4 || !Array.isArray(receipt[3])) throw receiptError()
  if (!same(receipt[0], [1])) return []
  return receipt[3].flatMap(([address, [name, session, second] = [], data]) => {
    const kind = hex(address) === ANCHORS && name && EVENTS[hex(name)]
    const word = (place) => data.subarray(32 * place, 32 * place + 32)
    if (kind === "opened") return { kind, session, owner: second.subarray(12), uuid: word(0).subarray(0, 16), ephemeral: word(1), policy: word(2) }
    if (kind === "headed") return { kind, session, number: number(second), head: word(0) }
    return kind ? { kind, session, manifest: word(0), root: word(1), chunks: number(word(2)), heads: number(word(3)) } : []
  })
}

/** Returns the receipts root and timestamp of a payload header. Throws MalformedError unless its hash is `name`. */
export function headerOf(header, name) {
  if (!same(keccak_256(header), name)) throw new MalformedError("the header does not match its hash")
  const fields = decodeRlp(header)
  if (fields.length <= 11 || fields.some(Array.isArray)) throw new MalformedError("the header is missing fields")
  return { receipts: fields[5], time: number(fields[11]) }
}
