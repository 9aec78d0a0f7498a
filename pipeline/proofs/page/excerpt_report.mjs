// The parts of the report that differ for an excerpt. `excerpt` is undefined until its content has been proved.
import { AUDIT, SOUND, VIDEO } from "./archive.mjs"
import { ONLY_RECORDS } from "./bundle.mjs"
import { formatClock, formatEnd, formatLength, formatSpans, formatTime } from "./dom.mjs"
import { label, translate } from "./texts.mjs"

const SIGNER_TEXTS = { confirmed: "excerptConfirmed", unconfirmed: "excerptUnconfirmed", wrongSigner: "otherSigner" }

/** Names the spans of the picture, and how much of each other stream is withheld beside them. */
function excerptHeadline({ spans, withheld, origin, length }) {
  const besidePicture = (gap) => spans[VIDEO].map(({ first, last }) => Math.max(0, Math.min(origin + last, gap.last) - Math.max(origin + first, gap.first)))
  const shortfalls = [SOUND, AUDIT].flatMap((stream) => {
    const missing = withheld.filter((gap) => gap.stream === stream && !gap.isUnprovable).flatMap(besidePicture)
    const seconds = Math.ceil(missing.reduce((sum, ms) => sum + ms, 0) / 1000)
    if (!seconds) return []
    return spans[stream].length ? label("lessOfStream", seconds, stream) : label("noneOfStream")[stream]
  })
  return label("excerpt", formatSpans(spans[VIDEO]), formatClock(length) + (shortfalls.length ? ` (${shortfalls.join(", ")})` : ""))
}

/** Returns the headline and the sentences under it. `signer` names the headline that a whole recording would get. */
export function excerptVerdict(excerpt, signer, hasPassphrase) {
  const headline = excerpt ? excerptHeadline(excerpt) : label("excerptLocked")
  const open = excerpt ? excerpt.weaknesses.map((statement) => `${label("notProven")}: ${translate(statement)}.`) : [label(hasPassphrase ? "excerptUnlock" : "excerptForIdentity")]
  return [signer === "wrongSigner" ? label("excerptWrongSigner") : headline, label("excerptWhy"), ...open, label(SIGNER_TEXTS[signer])]
}

/** Describes times that an excerpt lacks, each with its length, which shows even a cut of less than a second. */
export function describeOmission(gaps, origin) {
  const describe = ({ first, last }) => `${formatSpans([{ first: first - origin, last: last - origin }])} (${formatLength(last - first)})`
  const kinds = { withheld: gaps.filter((gap) => !gap.isUnprovable), unprovable: gaps.filter((gap) => gap.isUnprovable) }
  return Object.entries(kinds).flatMap(([kind, listed]) => (listed.length ? label(kind, listed.map(describe).join(", ")) : [])).join(". ")
}

/** Lists what is shown and what is withheld of each stream. */
export function excerptItems(excerpt) {
  if (!excerpt) return [["open", `${label("excerptLocked")}.`]]
  const streams = excerpt.opening.streams.map((stream) => {
    const withheld = excerpt.withheld.filter((gap) => gap.stream === stream)
    const shown = `${label("streamNames")[stream]}: ${formatSpans(excerpt.spans[stream]) || label("nothingShown")}.`
    return withheld.length ? ["open", `${shown} ${describeOmission(withheld, excerpt.origin)}.`] : ["good", shown]
  })
  return [["good", label("excerptUnchanged")], ...streams, ["plain", label("quietTrail")]]
}

/** Lists the date and time of each span of the picture. */
export function excerptTimes(excerpt) {
  return (excerpt?.spans[VIDEO] ?? []).map((span) => {
    const [first, last] = [excerpt.origin + span.first, excerpt.origin + span.last]
    return ["plain", label("spanRecorded", formatSpans([span]), label("period", formatTime(first), formatEnd(first, last)))]
  })
}

/** Returns what an excerpt does not prove, given the verdict on its records. */
export const notProvenBy = (excerpt, { notProven }) => [...(excerpt?.notProven ?? []), ...notProven.filter((statement) => statement !== ONLY_RECORDS)]
