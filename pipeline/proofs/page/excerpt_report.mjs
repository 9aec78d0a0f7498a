// The parts of the report that differ for an excerpt. `excerpt` is undefined until its content has been proved.
import { VIDEO } from "./archive.mjs"
import { ONLY_RECORDS } from "./bundle.mjs"
import { formatClock, formatEnd, formatLength, formatSpans, formatTime } from "./dom.mjs"
import { label, translate } from "./texts.mjs"

const SIGNER_TEXTS = { confirmed: "excerptConfirmed", unconfirmed: "excerptUnconfirmed", wrongSigner: "otherSigner" }

/** Returns the headline and the sentences under it. `signer` names the headline that a whole recording would get. */
export function excerptVerdict(excerpt, signer, hasPassphrase) {
  const headline = excerpt ? label("excerpt", formatSpans(excerpt.spans[VIDEO]), formatClock(excerpt.length)) : label("excerptLocked")
  const open = excerpt ? excerpt.weaknesses.map((statement) => `${label("notProven")}: ${translate(statement)}.`) : [label(hasPassphrase ? "excerptUnlock" : "excerptForIdentity")]
  return [signer === "wrongSigner" ? label("excerptWrongSigner") : headline, label("excerptWhy"), ...open, label(SIGNER_TEXTS[signer])]
}

/** Describes a withheld time with its length, which shows even a cut of less than a second. */
export function describeWithheld({ first, last }, origin) {
  return `${formatSpans([{ first: first - origin, last: last - origin }])} (${formatLength(last - first)})`
}

/** Lists what is shown and what is withheld of each stream. */
export function excerptItems(excerpt) {
  if (!excerpt) return [["open", `${label("excerptLocked")}.`]]
  const streams = excerpt.opening.streams.map((stream) => {
    const withheld = excerpt.withheld.filter((gap) => gap.stream === stream).map((gap) => describeWithheld(gap, excerpt.origin))
    const shown = `${label("streamNames")[stream]}: ${formatSpans(excerpt.spans[stream]) || label("nothingShown")}.`
    return withheld.length ? ["open", `${shown} ${label("withheld", withheld.join(", "))}.`] : ["good", shown]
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
