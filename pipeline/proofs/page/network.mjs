// Reads a network file and checks its author's signature. Its genesis names the voters that a verifier trusts.
import { decode, encode, MalformedError } from "./cbor.mjs"
import { read, unpack } from "./records.mjs"
import { digest, signedBy } from "./signing.mjs"

const HEADERS = ["lucid-network 1", "lucid-network 2", "lucid-network 3", "lucid-network 4", "lucid-network 5"]
const QR_PREFIX = "LUCID-NETWORK:1:"
const LETTERS = "ABCDEFGHIJKLMNOPQRSTUVWXYZ234567"
const VOTERS_HEADER = "lucid-voters 1"
const VOTERS_BYTES_MAX = 32 * 2 ** 20
export const FILE_BYTES_MAX = 4 * 2 ** 20
// A longer file must start with the header, because a proof page or an archive can contain one.
const QUOTED_BYTES = 4 * 65_536

/** Decodes a file as UTF-8 or UTF-16, whichever an editor saved. */
function textOf(data) {
  const isWide = data.length % 2 === 0 && (data[0] === 0xff || data[0] === 0xfe || data[0] === 0 || data[1] === 0)
  return new TextDecoder(!isWide ? "utf-8" : data[0] === 0xfe || data[0] === 0 ? "utf-16be" : "utf-16le").decode(data)
}

/** Returns whether a file is a network file rather than a bundle. */
export function isNetworkFile(data) {
  if (data.length > QUOTED_BYTES) return HEADERS.some((header) => textOf(data.subarray(0, 64)).startsWith(header))
  const text = textOf(data)
  return !text.startsWith("lucid-bundle") && (HEADERS.some((header) => text.includes(header)) || text.trim().toUpperCase().startsWith(QR_PREFIX))
}

/** Returns whether a file (a Blob) is a list of trusted voter sets. */
export const isVoterList = async (file) => (await file.slice(0, VOTERS_HEADER.length).text()) === VOTERS_HEADER

/** Returns the fingerprints in a list of voter sets, or null if it is damaged (node/sessions/onchain/voter_list.py). */
export async function readVoterList(file) {
  if (file.size > VOTERS_BYTES_MAX) return null
  const [header, ...entries] = (await file.text()).split("\n").map((line) => line.split("#")[0].trim()).filter(Boolean)
  const isValid = header === VOTERS_HEADER && entries.length && entries.every((entry) => /^[0-9a-fA-F]{64}$/.test(entry))
  return isValid ? new Set(entries.map((entry) => entry.toLowerCase())) : null
}

function fromBase32(text) {
  const out = []
  let [held, bits] = [0, 0]
  for (const letter of text) {
    const value = LETTERS.indexOf(letter)
    if (value < 0) throw new MalformedError("its body is not base32: it was damaged in transit")
    held = ((held << 5) | value) & 0xfff
    bits += 5
    if (bits >= 8) out.push((held >> (bits -= 8)) & 255)
  }
  return Uint8Array.from(out)
}

function bodyOf(text) {
  if (text.trim().toUpperCase().startsWith(QR_PREFIX)) return text.replace(/\s/g, "").toUpperCase().slice(QR_PREFIX.length)
  const rows = text.split(/\r\n|[\n\r\v\f\x1c-\x1e\x85\u2028\u2029]/).map((row) => row.replace(/^[> \t\u00a0]+|[> \t\u00a0]+$/g, ""))
  const runs = [""]
  for (const row of rows.slice(rows.findIndex((row) => HEADERS.includes(row)) + 1).filter(Boolean)) /^[A-Z2-7]+$/.test(row) ? (runs[runs.length - 1] += row) : runs.push("")
  return runs.reduce((longest, run) => (run.length > longest.length ? run : longest))
}

/** Returns the network's ID and genesis. Throws MalformedError unless the file is signed by its author. */
export function readNetwork(data) {
  const signed = unpack("Signed", fromBase32(bodyOf(textOf(data))))
  const networkSpec = decode(signed.body)
  const encoded = networkSpec instanceof Map ? networkSpec.get("genesis") : null
  const genesis = read("Genesis", encoded)
  const network = digest("genesis", new Uint8Array(32), encode(encoded))
  // The author does not sign the voters' amendment, and no verdict depends on it.
  for (const field of ["amendment", "signatures"]) networkSpec.delete(field)
  if (!signedBy(genesis.author, signed.signature, "network", network, encode(networkSpec))) throw new MalformedError("the signature is not that of the network's author")
  if (!genesis.founders.length) throw new MalformedError("a network needs a founder")
  return { ...genesis, network }
}
