// Shows the owner's label and bookmarks. Nobody signed them, so they stay outside the report and cannot change it.
// See "Remarks" in docs/internals/formats.md.
import { same } from "./cbor.mjs"
import { byId, createElement, enclosedText, formatClock, plainText } from "./dom.mjs"
import { label } from "./texts.mjs"

const [PLAIN, ENCRYPTED] = [0, 1]
const BODY_AT = 33

const asText = (tag, text) => createElement(tag, plainText(text), { dir: "auto" })

function row([sinceFirstFrame, text], player) {
  const position = sinceFirstFrame + (player?.firstFrame ?? 0)
  const content = [createElement("time", formatClock(position)), " ", asText("span", text)]
  return createElement("li", "", {}, player ? createElement("button", "", { type: "button", onclick: () => player.seek(position) }, ...content) : createElement("div", "", {}, ...content))
}

/** Returns the elements for the remarks in this page, or none if they are about another session. Throws for damage. */
function render(session, recording, player) {
  const bytes = Uint8Array.from(atob(enclosedText("remarks")), (letter) => letter.charCodeAt(0))
  if (!same(bytes.subarray(1, BODY_AT), session)) return []
  if (bytes[0] === ENCRYPTED && !recording) return [createElement("p", label("remarksLocked"))]
  if (bytes[0] !== ENCRYPTED && bytes[0] !== PLAIN) throw new RangeError("an unknown kind of remarks")
  const body = bytes.subarray(BODY_AT)
  const remarks = JSON.parse(new TextDecoder().decode(bytes[0] === PLAIN ? body : recording.openRemarks(body)))
  const rows = remarks.bookmarks.map((bookmark) => row(bookmark, player))
  const parts = [["sessionLabel", remarks.label && asText("p", remarks.label)], ["bookmarks", rows.length && createElement("ol", "", {}, ...rows)]]
  return parts.flatMap(([title, part]) => (part ? [createElement("h3", label(title)), part] : []))
}

/** Shows the remarks on a verified session, or removes them. A `recording` decrypts them; a `player` has `seek` and the position of its `firstFrame`. */
export function showRemarks(session = null, recording = null, player = null) {
  let content
  try {
    content = session ? render(session, recording, player) : []
  } catch {
    content = [createElement("p", label("remarksDamaged"))]
  }
  byId("remarked").replaceChildren(...content)
  byId("unproven").hidden = !content.length
}
