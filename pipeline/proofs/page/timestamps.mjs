// A bundle's RFC 3161 timestamps and what they prove. The messages must equal those of pipeline/proofs/timestamps.py.
import { sha256 } from "@noble/hashes/sha2.js"
import { MalformedError } from "./cbor.mjs"
import { pack, unpack } from "./records.mjs"
import { readRoots, readToken, trustedRoot } from "./rfc3161.mjs"

export const KINDS = ["opening", "head", "manifest"]
/* global TIMESTAMP_ROOTS */ // defined by the build as the text of pipeline/proofs/timestamp_roots.pem
const PINNED = readRoots(TIMESTAMP_ROOTS)

function recordOf({ opening, heads, manifest }, kind, number) {
  if (kind === "head" && number < heads.length) return pack("Signed", heads[number])
  if (kind === "head" || number !== 0) throw new MalformedError("the session has no such record")
  return kind === "opening" ? opening : manifest
}

/**
 * Verifies `timestamps.cbor` against the pinned and the `supplied` roots, and returns the entries of `verify --json`.
 * Throws MalformedError if it is damaged. `pause` is awaited now and then, so that the browser stays responsive.
 */
export async function verifyTimestamps(encoded, records, supplied, pause) {
  const [checked, digests] = [[], {}]
  for (const { kind: index, number, response } of unpack("Timestamps", encoded).tokens) {
    const kind = KINDS[index]
    let token = null
    try {
      const digest = (digests[`${kind} ${number}`] ??= sha256(recordOf(records, kind, number)))
      token = readToken(response, digest)
    } catch (error) {
      if (!(error instanceof MalformedError)) throw error
      throw new MalformedError(`${kind === "head" ? `head ${number}` : kind}: ${error.message}`)
    }
    const root = trustedRoot(token, [...PINNED, ...supplied])
    checked.push({
      record: kind,
      head: kind === "head" ? number : null,
      trusted: Boolean(root),
      no_later_than: root ? 1000 * token.latest : null,
      authority: token.authority,
      root: !root ? "unknown" : PINNED.includes(root) ? "pinned" : "supplied",
      root_sha256: root?.fingerprint ?? null,
    })
    if (checked.length % 16 === 0) await pause()
  }
  return checked
}

/** Returns the statements that checked timestamps prove, and those that they do not. */
export function timestampConclusions(checked) {
  const trusted = checked.filter((one) => one.trusted).sort((a, b) => a.no_later_than - b.no_later_than)
  const lastHead = trusted.reduce((last, { head }) => Math.max(last, head ?? -1), -1)
  const manifest = trusted.find(({ record }) => record === "manifest")
  const proven = [
    ["the session's opening", trusted.find(({ record }) => record === "opening")],
    [`the recording up to head ${lastHead}`, trusted.find(({ head }) => head === lastHead)],
    ["the whole recording", manifest],
  ]
    .filter(([, stamp]) => stamp)
    .map(([part, stamp]) => `that ${part} existed no later than ${formatTime(stamp.no_later_than)}, according to a timestamp authority`)
  const notProven = []
  if (trusted.length) {
    notProven.push("that it was not recorded earlier, or that no other version of it was timestamped too")
    notProven.push("that the timestamp authority was honest and its certificate has not been revoked")
    if (!manifest) notProven.push("when the recording was finished: its manifest has no timestamp from a trusted authority")
  }
  const unknown = checked.length - trusted.length
  if (unknown) notProven.push(`anything by the timestamps that lead to no trusted root certificate (${unknown})`)
  return { proven, notProven }
}

const formatTime = (ms) => `${new Date(ms).toISOString().replace(/T(.*)\..*/, " $1")} UTC`
