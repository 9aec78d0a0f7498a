// Repeats a transfer's HTTP request after a broken connection. node/sharing/guest/guest_files.py describes the requests.

import { messageOf } from "../dom.ts"
import { _ } from "../language/catalogue.ts"
import { currentRoute } from "../visit/connection.ts"
import { on, visit } from "../visit/state.ts"

/** The number of requests in a row that may fail without progress, although the viewer is connected. */
const FAILURES_MAX = 8
const RETRY_MS = 1000
export const VISIT_ENDED = _("the visit has ended")

/** A failure that another request would not cure. */
export class FinalError extends Error {}

const active = new Set<Resumption>()
const sleep = (ms: number): Promise<void> => new Promise((resolve) => setTimeout(resolve, ms))

/** The requests for one file. `key` is an upload's ID or a download's name. */
export class Resumption {
  /** The number of bytes that have arrived. */
  at = 0
  private request = new AbortController()
  private isCancelled = false

  constructor(
    public key: string,
    private readonly onLost: () => void,
  ) {}

  get url(): string {
    return currentRoute().filesUrl + encodeURIComponent(this.key)
  }

  /** Return the result of the first attempt that succeeds. Throws an error with a message for the guest. */
  async run<Result>(attempt: (signal: AbortSignal) => Promise<Result>): Promise<Result> {
    active.add(this)
    try {
      for (let failures = 0; ;) {
        await this.awaitConnection()
        const before = this.at
        this.request = new AbortController()
        try {
          return await attempt(this.request.signal)
        } catch (error) {
          if (error instanceof FinalError) throw error
          failures = this.at > before ? 0 : failures + Number(visit.isAdmitted)
          if (failures === FAILURES_MAX)
            throw new FinalError(_("the connection keeps failing ({reason})", { reason: messageOf(error) }))
        }
        this.onLost()
        await sleep(RETRY_MS * failures)
      }
    } finally {
      active.delete(this)
    }
  }

  /** Give up the current request, so that another follows. */
  interrupt(): void {
    this.request.abort()
  }

  /** Tell the desktop first, because it takes a request that merely ends for a lost connection. */
  async cancel(): Promise<void> {
    this.isCancelled = true
    await fetch(this.url, { method: "DELETE" }).catch(() => {})
    this.interrupt()
  }

  private async awaitConnection(): Promise<void> {
    while (!visit.isAdmitted && !visit.isOver && !this.isCancelled) await sleep(RETRY_MS)
    if (this.isCancelled) throw new FinalError(_("cancelled"))
    if (visit.isOver) throw new FinalError(VISIT_ENDED)
  }
}

export function setUpResuming(): void {
  // A request through Tor shares its circuit with the WebSocket, and may hang for minutes once that has broken.
  on("closed", () => {
    if (!currentRoute().isLocal) for (const one of active) one.interrupt()
  })
}
