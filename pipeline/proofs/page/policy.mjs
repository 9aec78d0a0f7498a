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

function hours({ days, first, end }) {
  const named = DAYS.filter((_, bit) => (days >> bit) & 1)
  const overnight = end > 0 && end <= first ? " the next day" : ""
  return `${named.length === 7 ? "every day" : named.join(" ")} ${minute(first)}–${minute(end)}${overnight}`
}

function* sentences(policy) {
  const { rights, begin, files, no_files: never, file_bytes: maxBytes, guests, visit_s: visit, covered, applications, zones } = policy
  const others = RIGHTS.filter((right) => !rights.includes(right))
  yield `Guests can be allowed: ${rights.join(", ") || "nothing (view only)"}.`
  if (others.length) yield `Never allowed: ${others.join(", ")}.`
  yield `Granted by the policy itself: ${begin.join(", ") || "nothing"}. The owner can change rights within its limits, even before a guest joins.`
  const rules = []
  if (files.length) rules.push(`only ${quoteAll(files)}`)
  if (never.length) rules.push(`never ${quoteAll(never)}`)
  if (maxBytes) rules.push(`at most ${size(maxBytes)}`)
  if (rules.length) yield `File transfers: ${rules.join("; ")}.`
  if (guests.length) yield `Only these nodes may connect: ${guests.map(hex).join(", ")}.`
  if (policy.hours.length) yield `Guests may connect ${policy.hours.map(hours).join("; ")} (${policy.clock}).`
  if (visit) yield `A visit ends after ${clock(Number(visit))}.`
  if (covered.length) yield `Windows that are covered with stripes: ${quoteAll(covered)}.`
  const ends = policy.ends ? "; the session ends when another one comes to the front" : ""
  if (applications.length) yield `Only these applications are visible: ${quoteAll(applications)}${ends}.`
  const parts = zones.map(({ x, y, width, height }) => `${width}×${height} from ${x}, ${y}`)
  if (parts.length) yield `Areas of the screen that are covered: ${parts.join("; ")}.`
}

export const describePolicy = (policy) => [...sentences(policy)].map((sentence) => sentence.trim().replace(/\s+/g, " "))
