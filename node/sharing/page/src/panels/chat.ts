// The Chat panel. A line appears only when the desktop has recorded it and sent it back.

import { byId, create, element, onClick, onSubmit, setText, setVisible, showText } from "../dom.ts"
import { _ } from "../language/catalogue.ts"
import { received } from "../language/received.ts"
import { dismissNote, isNoteShown, notify } from "../notices.ts"
import { showTitle } from "../title.ts"
import { onJson, send } from "../visit/connection.ts"
import { Kind } from "../visit/protocol.ts"
import { on, visit } from "../visit/state.ts"
import { isOpen } from "./panels.ts"

const CHARACTERS_MAX = 2000
const PREVIEW_CHARACTERS = 160
/** Of the notices that are written within this time, the first is the most important. */
const TOGETHER_MS = 1000

interface ChatLine {
  n: number
  at: number
  /** "owner", or a guest's key in hex. */
  from: string
  name: string
  text: string
  /** Whether the owner's machine has written it, for example about a time limit. */
  notice?: boolean
}

const field = element("chat-text", HTMLInputElement)
const known = new Set<number>()
let unread = 0
let announcement = ""
let noticeAt = -Infinity

/** Name the sender. A guest chooses their name freely, so it never stands alone. */
function senderOf({ from, name, notice }: ChatLine): string {
  if (from === "owner") return notice ? _("Automatic notice") : _("Owner")
  if (from === visit.guestKey) return _("You")
  const key = from.slice(0, 8)
  return name ? _("Guest {key} (“{name}”)", { key, name }) : _("Guest {key}", { key })
}

function setUnread(count: number): void {
  unread = count
  setText("unread", String(count))
  setVisible("unread", count > 0)
  showTitle(count)
}

function scrollToEnd(): void {
  byId("chat-log").scrollTop = byId("chat-log").scrollHeight
}

function onLine(line: ChatLine): void {
  if (known.has(line.n)) return // the last lines are sent again on each connection
  known.add(line.n)
  const isOwn = line.from === visit.guestKey
  const sender = create("bdi", { className: "muted" }, senderOf(line))
  const text = line.notice ? received(line.text) : line.text
  const paragraph = create("p", { dir: "auto" }, text)
  if (line.notice) showText(paragraph, text)
  byId("chat-log").append(create("div", { className: isOwn ? "own" : "" }, sender, paragraph))
  scrollToEnd()
  if (isOwn || isOpen("chat-panel")) return
  setUnread(unread + 1)
  const isUrgent = line.notice && line.at - noticeAt > TOGETHER_MS
  if (line.notice) noticeAt = line.at
  if (!byId("note").hidden && !isUrgent) return
  const characters = [...text]
  const preview = characters.slice(0, PREVIEW_CHARACTERS).join("") + (characters.length > PREVIEW_CHARACTERS ? "…" : "")
  if (line.from !== "owner") announcement = _("New message in Chat from another guest.")
  else announcement = line.notice ? preview : _("Chat from the owner: {text}", { text: preview })
  notify(announcement)
}

function refusal(text: string): string {
  if (!visit.isAdmitted || visit.isOver) return _("Not sent: there is no connection.")
  const length = [...text].length
  return length > CHARACTERS_MAX
    ? _("Not sent: this has {count} characters, and the limit is {limit}.", { count: length, limit: CHARACTERS_MAX })
    : ""
}

function submit(): void {
  const text = field.value.trim()
  const problem = refusal(text)
  setText("chat-problem", problem)
  if (problem || !text) return
  send(Kind.chat, text)
  field.value = ""
}

export function setUpChat(): void {
  onJson(Kind.chat, onLine)
  onSubmit("chat-form", submit)
  on("changed", () => setVisible("chat-form", !visit.isOver))
  onClick("chat", () => {
    if (!isOpen("chat-panel")) return
    if (isNoteShown(announcement)) dismissNote()
    setUnread(0)
    scrollToEnd()
    field.focus()
  })
}
