// Signs for runs of consecutive frames, as node/sharing/view_receipts.py does for a guest with a node.
import { type Bytes, hex } from "../bytes.ts"
import type { Frame } from "../mp4.ts"
import { hash, receiptMessage, type Session } from "../proofs.ts"
import { sendJson } from "../visit/connection.ts"
import { digestOf } from "../visit/digests.ts"
import { Kind } from "../visit/protocol.ts"
import type { Outcome } from "../visit/state.ts"
import type { Identity } from "./identity.ts"

export const RECEIPT_MS = 5000
const FRAMES_MAX = 1000
const RECEIPTS_BURST = 10

interface Run {
  claim: Exclude<Outcome, "unseen">
  first: number
  last: Frame
  digests: Bytes[]
}

/** The receipts of one connection. */
export class Receipts {
  private waiting: Frame[] = []
  private run: Run | null = null
  private budget = RECEIPTS_BURST
  private budgetAt = performance.now()

  constructor(
    private readonly identity: Identity,
    private readonly of: Session,
  ) {}

  recordReceived(frame: Frame): void {
    if (this.waiting.push(frame) > FRAMES_MAX) this.waiting.shift()
  }

  recordDone(number: number, outcome: Outcome): void {
    const frame = this.waiting.find((one) => one.number === number)
    this.waiting = this.waiting.filter((one) => one.number > number)
    if (this.run && (outcome !== this.run.claim || number !== this.run.last.number + 1)) {
      if (this.spend()) this.sign()
      this.run = null
    }
    if (!frame || outcome === "unseen") return
    this.run ??= { claim: outcome, first: frame.time, last: frame, digests: [] }
    this.run.last = frame
    this.run.digests.push(digestOf(frame))
  }

  /** Send a receipt for the current run, if there is one. */
  sign(): void {
    if (!this.run) return
    const { claim, first, last, digests } = this.run
    this.run = null
    const seen = { first, last: last.time, frames: digests.length, digest: hash(digests) }
    const message = receiptMessage({ ...seen, session: this.of.session })
    const signature = this.identity.sign(claim === "shown" ? "seen" : "received", this.of.network, message)
    sendJson(Kind.receipt, { ...seen, digest: hex(seen.digest), signature: hex(signature), claim, stream: 0 })
  }

  /** Return whether an extra receipt may be sent. A desktop disconnects a guest who sends more than one a second. */
  private spend(): boolean {
    const now = performance.now()
    this.budget = Math.min(RECEIPTS_BURST, this.budget + (now - this.budgetAt) / 1000)
    this.budgetAt = now
    if (this.budget < 1) return false
    this.budget--
    return true
  }
}
