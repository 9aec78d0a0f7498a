// Compares the times that a recording claims with each other and with independent ones, as pipeline/proofs/times.py does.
import { unpack } from "./records.mjs"
import { KINDS } from "./timestamps.mjs"

const EPHEMERAL = 0
const CLOCK_TOLERANCE_S = 300
const TIME_MAX = 253_402_300_799_000
export const NO_TIMES = { tolerance_s: CLOCK_TOLERANCE_S, contradictions: [], unconfirmed_until: null, ends_before: null }

function boundsOf({ anchored: { chain }, timestamps = [] }, networkSpec) {
  const anchors = chain ? [["opening", null, chain.opened], ...[...chain.heads].map((entry) => ["head", ...entry]), ["manifest", null, chain.closed]] : []
  const inOrder = (bounds) => bounds.sort((a, b) => KINDS.indexOf(a.record) - KINDS.indexOf(b.record) || a.head - b.head)
  const ofAnchor = ([record, head, { time_s }]) => ({ source: "anchor", record, head, no_later_than: 1000 * (Number(time_s) + networkSpec.timing.slot_s) })
  const ofTimestamp = ({ record, head, no_later_than }) => ({ source: "timestamp", record, head, no_later_than })
  return [...inOrder(anchors.filter(([, , block]) => block).map(ofAnchor)), ...inOrder(timestamps.filter(({ trusted }) => trusted).map(ofTimestamp))]
}

function latestClaim({ opening, manifest, heads, chunks }, { record, head }) {
  const timeOf = ({ body }) => unpack("Head", body).at
  if (record === "opening") return opening.started
  if (record === "head") return timeOf(heads[head])
  const periods = [...chunks, ...manifest.gaps].flatMap(({ first, last }) => [first, last])
  const claims = [opening.started, manifest.ended, ...heads.slice(-1).map(timeOf), ...periods, ...manifest.incidents.map(({ at }) => at)]
  return claims.reduce((latest, claim) => (claim > latest ? claim : latest))
}

/** A recovered session ends with its last content, so its heads may be later. */
function recordAfterEnd(verdict) {
  const { heads, manifest } = verdict
  const subject = heads.length && manifest.closer === EPHEMERAL ? { record: "head", head: heads.length - 1 } : { record: "opening", head: null }
  const at = latestClaim(verdict, subject)
  return at > manifest.ended ? { ...subject, at } : null
}

/** Returns the field `times` of `verify --json` for a valid session. */
export function compareTimes(verdict, networkSpec) {
  const bounds = boundsOf(verdict, networkSpec)
  const ownTimes = { ...NO_TIMES, ends_before: recordAfterEnd(verdict) }
  if (!bounds.length) return ownTimes
  const tolerance = 1000 * CLOCK_TOLERANCE_S
  const ahead = ({ claimed, no_later_than }) => claimed - no_later_than
  const [claims, largest] = [{}, {}]
  for (const bound of bounds) {
    const key = `${bound.source} ${bound.record}`
    const claimed = (claims[bound.head ?? bound.record] ??= Math.min(Number(latestClaim(verdict, bound)), TIME_MAX))
    const candidate = { ...bound, claimed }
    if (ahead(candidate) > (largest[key] ? ahead(largest[key]) : tolerance)) largest[key] = candidate
  }
  const earliest = bounds.reduce((least, { no_later_than }) => Math.min(least, no_later_than), Infinity)
  return { ...ownTimes, contradictions: Object.values(largest), unconfirmed_until: earliest > Number(verdict.opening.started) + tolerance ? earliest : null }
}
