// Checks the owner's delivery statements against what has arrived, and lets the guest save both as a file.

import { type Bytes, hex, isZero, join, same, unhex } from "../bytes.ts"
import { byId, messageOf, onClick, saveFile, setEnabled, setText, setVisible } from "../dom.ts"
import { _ } from "../language/catalogue.ts"
import { formatSize } from "../language/formats.ts"
import { type Frame, taggedBox } from "../mp4.ts"
import { dismissNote, notify } from "../notices.ts"
import { type Delivery, hash, openDelivery, type Session } from "../proofs.ts"
import { onMessage } from "./connection.ts"
import { digestOf } from "./digests.ts"
import { Kind, type Welcome } from "./protocol.ts"
import { offers, on, visit } from "./state.ts"
import { FILE_BYTES_MAX, PART_BYTES, VisitFile } from "./visit-file.ts"

/** A statement is due every 5 seconds. It is overdue after this much video, which a stalled connection never adds. */
const OVERDUE_MS = 30_000
const UNSIGNED_BYTES_MAX = 64_000_000
/** Such as 20261231T120000Z. It keeps the files apart, because a reload numbers the parts from 1 again. */
const LOADED = new Date().toISOString().replace(/[-:]|\.\d+/g, "")

/** A frame with the segment header that it needs, or a chat line. */
interface Item {
  content: Bytes
  video?: { frame: Frame; header: Bytes }
}

export const visitFile = new VisitFile()
/** The session of the current connection, or null if its items are not collected. */
let session: Session | null = null
let sessionName = ""
let header: Bytes = new Uint8Array()
let unsigned: Item[] = []
let unsignedBytes = 0
let hasAskedToSave = false
let hasDropped = false
let problem = ""
let onStatement: (delivery: Delivery) => void = () => {}

function reportProblem(cause: string): void {
  if (cause === problem) return
  problem = cause
  const message = _("Your file of this visit is incomplete: {reason}. It holds only what the owner has signed.", {
    reason: cause,
  })
  setText("evidence-problem", message)
  notify(message, true)
}

function onWelcome(welcome: Welcome): void {
  if (!offers("delivery") || !welcome.owner || !welcome.session) return
  session = { owner: unhex(welcome.owner), session: unhex(welcome.session), network: unhex(welcome.network) }
  sessionName = welcome.session.slice(0, 12)
}

function stopCollecting(): void {
  session = null
  unsigned = []
  unsignedBytes = 0
  visitFile.interrupt()
}

function addItem(item: Item): void {
  if (!session) return
  unsigned.push(item)
  unsignedBytes += item.content.length
  const oldest = unsigned.find((one) => one.video)?.video
  const isOverdue = oldest && item.video && item.video.frame.time - oldest.frame.time > OVERDUE_MS
  const isFull = unsignedBytes > UNSIGNED_BYTES_MAX
  // A pause makes the video's time jump, and leaves only a few frames unsigned.
  if (isFull || (isOverdue && unsigned.length > OVERDUE_MS / 1000))
    reportProblem(_("the owner is not signing what is sent to you"))
  if (isFull) stopCollecting()
}

/** Throw unless a statement describes exactly these items of this visit. */
function check(delivery: Delivery, of: Session, items: Item[]): void {
  const names = ["owner", "session", "network"] as const
  if (!names.every((name) => same(delivery[name], of[name])) || hex(delivery.guest) !== visit.guestKey)
    throw new Error(_("it is for another visit"))
  const digest = hash(items.map((item) => (item.video ? digestOf(item.video.frame) : hash([item.content]))))
  if (items.length !== delivery.items || !same(digest, delivery.digest))
    throw new Error(_("it does not match what you received"))
  const videos = items.flatMap((item) => item.video ?? [])
  const headers = [...new Set(videos.map((video) => video.header))]
  const isRight = headers.length ? headers.every((one) => same(hash([one]), delivery.header)) : isZero(delivery.header)
  if (!isRight || delivery.keyframe !== Boolean(videos[0]?.frame.isKey)) throw new Error(_("it describes other video"))
}

function onDelivery(signed: Bytes): void {
  if (!session) return
  try {
    const delivery = openDelivery(session, signed)
    const items = unsigned.splice(0, delivery.items)
    for (const item of items) unsignedBytes -= item.content.length
    check(delivery, session, items)
    store(delivery, items, signed)
    onStatement(delivery)
  } catch (error) {
    // The next statement's items can no longer be told, so only a new connection starts afresh.
    stopCollecting()
    reportProblem(_("the owner sent an invalid statement ({reason})", { reason: messageOf(error) }))
  }
}

function store(delivery: Delivery, items: Item[], signed: Bytes): void {
  const isDropping = visitFile.add({
    header: items.find((item) => item.video)?.video?.header ?? null,
    startsWithKeyframe: delivery.keyframe,
    content: join(...items.map((item) => item.content), taggedBox("lucid-dv", signed)),
  })
  if (isDropping && !hasDropped) {
    hasDropped = true
    const limit = formatSize(FILE_BYTES_MAX)
    notify(
      _("Your file of this visit has reached {size}, so its oldest video is being dropped. Press Save.", {
        size: limit,
      }),
      true,
    )
  } else if (visitFile.size >= PART_BYTES && !hasAskedToSave && !visitFile.isUnconfirmed) {
    hasAskedToSave = true
    notify(
      _("Your file of this visit has reached {size}. Press Save to store this part.", { size: formatSize(PART_BYTES) }),
      true,
    )
  }
  show()
}

function show(): void {
  setEnabled("save", visitFile.hasVideo)
  setVisible("saved", visitFile.isUnconfirmed)
  setVisible("evidence", visitFile.hasVideo || Boolean(problem))
  setVisible("card-evidence", visitFile.hasVideo && visit.isOver)
  setText("evidence-size", formatSize(visitFile.size))
  byId("save").classList.toggle("attention", hasAskedToSave)
}

function save(): void {
  const { part, content } = visitFile.save(visit.isOver)
  saveFile(`lucid-visit-${sessionName}-${LOADED}-part${part}.mp4`, content)
  hasAskedToSave = hasDropped = false
  if (visitFile.isUnconfirmed)
    notify(
      _("Once part {part} is on your disk, press “Part is saved” to free its memory. Otherwise save again.", { part }),
      true,
    )
  show()
}

function confirmSaved(): void {
  visitFile.confirmSaved()
  dismissNote()
  show()
}

/** Wait for a statement that covers everything received so far and countersigns a receipt, or for the timeout. */
export function awaitLastStatement(timeoutMs: number): Promise<void> {
  return new Promise((resolve) => {
    const last = unsigned.at(-1)
    if (!session) resolve()
    setTimeout(resolve, timeoutMs)
    onStatement = (delivery) => {
      if (delivery.receipts.length && !(last && unsigned.includes(last))) resolve()
    }
  })
}

export function setUpEvidence(): void {
  on("welcome", onWelcome)
  on("closed", stopCollecting)
  on("changed", show)
  on("segment", (segment) => {
    header = segment.header
  })
  on("frame", (frame) => addItem({ content: frame.fragment, video: { frame, header } }))
  onMessage(Kind.chat, (line) => addItem({ content: taggedBox("lucid-ch", line) }))
  onMessage(Kind.delivery, onDelivery)
  for (const id of ["save", "card-save"]) onClick(id, save)
  onClick("saved", confirmSaved)
}
