// Describes a signed policy. The sentences must equal those of node/sharing/policies/policy.py.
import { hex } from "./cbor.mjs"
import { RIGHTS } from "./rights.mjs"

const DAYS = ["Mon", "Tue", "Wed", "Thu", "Fri", "Sat", "Sun"]
const two = (number) => String(number).padStart(2, "0")
const minute = (of) => `${two(Math.floor(of / 60))}:${two(of % 60)}`

function size(bytes) {
  let count = Number(bytes)
  for (const unit of ["B", "kB", "MB", "GB"]) {
    if (count < 1000) return `${count.toFixed(unit === "B" ? 0 : 1)} ${unit}`
    count /= 1000
  }
  return `${count.toFixed(1)} TB`
}

function clock(seconds) {
  const [hours, minutes, rest] = [Math.floor(seconds / 3600), Math.floor(seconds / 60) % 60, seconds % 60]
  return hours ? `${hours}:${two(minutes)}:${two(rest)}` : `${minutes}:${two(rest)}`
}

// Characters that look like the end of a quotation, or reorder the text around them.
const MISLEADING = /[\u201c-\u201f\u202a-\u202e\u2066-\u2069]/g
const quoted = (pattern) => JSON.stringify(pattern).replace(MISLEADING, (found) => `\\u${found.charCodeAt(0).toString(16)}`)
const quoteAll = (patterns) => patterns.map(quoted).join(", ")

function hours({ days, first, end }, _) {
  const named = DAYS.filter((_day, bit) => (days >> bit) & 1).map((day) => _(day))
  const times = `${named.length === 7 ? _("every day") : named.join(" ")} ${minute(first)}–${minute(end)}`
  return end > 0 && end <= first ? _("{times} the next day", { times }) : times
}

function* sentences(policy, _, decimalMark) {
  const { rights, begin, files, no_files: never, file_bytes: maxBytes, guests, visit_s: visit, covered, applications, zones } = policy
  const namesOf = (some) => some.map((right) => (RIGHTS.includes(right) ? _(right) : right)).join(", ")
  const others = RIGHTS.filter((right) => !rights.includes(right))
  yield _("Guests can be allowed: {rights}.", { rights: namesOf(rights) || _("nothing (view only)") })
  if (others.length) yield _("Never allowed: {rights}.", { rights: namesOf(others) })
  yield _("Granted by the policy itself: {rights}. The owner can change rights within its limits, even before a guest joins.", {
    rights: namesOf(begin) || _("nothing"),
  })
  const rules = []
  if (files.length) rules.push(_("only {patterns}", { patterns: quoteAll(files) }))
  if (never.length) rules.push(_("never {patterns}", { patterns: quoteAll(never) }))
  if (maxBytes) rules.push(_("at most {size}", { size: size(maxBytes).replace(".", decimalMark) }))
  if (rules.length) yield _("File transfers: {rules}.", { rules: rules.join("; ") })
  if (guests.length) yield _("Only these nodes may connect: {nodes}.", { nodes: guests.map(hex).join(", ") })
  const times = policy.hours.map((one) => hours(one, _)).join("; ")
  if (times) yield _("Guests may connect {times} ({zone}).", { times, zone: policy.clock })
  if (visit) yield _("A visit ends after {duration}.", { duration: clock(Number(visit)) })
  if (covered.length) yield _("Windows that are covered with stripes: {patterns}.", { patterns: quoteAll(covered) })
  const patterns = quoteAll(applications)
  if (patterns && policy.ends)
    yield _("Only these applications are visible: {patterns}; the session ends when another one comes to the front.", { patterns })
  else if (patterns) yield _("Only these applications are visible: {patterns}.", { patterns })
  const areas = zones.map((zone) => _("{width}×{height} from {x}, {y}", zone)).join("; ")
  if (areas) yield _("Areas of the screen that are covered: {areas}.", { areas })
}

const inEnglish = (text, values = {}) => text.replace(/\{(\w+)\}/g, (_placeholder, name) => values[name])

/** `translate` takes an English text and the values of its placeholders. The viewer passes one for its guest's language. */
export const describePolicy = (policy, translate = inEnglish, decimalMark = ".") =>
  [...sentences(policy, translate, decimalMark)].map((sentence) => sentence.trim().replace(/\s+/g, " "))
