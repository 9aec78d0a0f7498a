// Downloads a file into the page's memory and then saves it, because a browser does not resume its own downloads.

import { messageOf, saveFile } from "../dom.ts"
import { _ } from "../language/catalogue.ts"
import { received } from "../language/received.ts"
import { FinalError, Resumption } from "./resuming.ts"
import { TransferRow, type TransferStatus } from "./transfer-row.ts"

/** Chunks are joined into blobs of this size, which a browser can move to its disk. */
const BLOB_BYTES = 8_000_000

export class PageDownload {
  isCancelled = false
  private readonly row: TransferRow
  private readonly requests: Resumption
  private blobs: Blob[] = []
  private version: string | null = null
  private refusal = ""

  /** `result` is shown once the file is saved. */
  constructor(
    private readonly name: string,
    private readonly result: string,
  ) {
    this.row = new TransferRow("downloads", name, () => this.cancel())
    this.requests = new Resumption(name, () => this.row.showLost())
  }

  async run(): Promise<void> {
    try {
      await this.requests.run((signal) => this.request(signal))
      if (!this.isCancelled) saveFile(this.name, new Blob(this.blobs, { type: "application/octet-stream" }))
      this.row.finish(this.result)
    } catch (error) {
      this.row.finish(messageOf(error), true)
    }
    this.blobs = []
  }

  /** Take the reason why a response has ended early. */
  onStatus({ error, lost }: TransferStatus): void {
    if (error && !lost) this.refusal = received(error)
  }

  private cancel(): void {
    this.isCancelled = true
    this.row.finish(_("cancelled"))
    void this.requests.cancel()
  }

  private async request(signal: AbortSignal): Promise<void> {
    if (this.refusal) throw new FinalError(this.refusal)
    const { requests } = this
    const headers = this.version ? { range: `bytes=${requests.at}-`, "if-range": this.version } : undefined
    const response = await fetch(requests.url, { headers, signal })
    if (response.status === 409) throw new FinalError(received((await response.text()).trim()))
    if (!response.ok || !response.body) throw new Error(_("status {status}", { status: response.status }))
    if (response.status !== 206) {
      this.blobs = []
      requests.at = 0
    }
    this.version = response.headers.get("etag")
    const size = requests.at + Number(response.headers.get("content-length"))
    await this.receive(response.body, size)
    if (requests.at !== size) throw new Error(_("the response has ended early"))
  }

  private async receive(body: NonNullable<Response["body"]>, size: number): Promise<void> {
    const reader = body.getReader()
    const chunks: BlobPart[] = []
    let joinedAt = this.requests.at
    try {
      for (let part = await reader.read(); !part.done; part = await reader.read()) {
        chunks.push(part.value)
        this.requests.at += part.value.length
        this.row.showProgress(this.requests.at, size)
        if (this.requests.at - joinedAt < BLOB_BYTES) continue
        this.blobs.push(new Blob(chunks.splice(0)))
        joinedAt = this.requests.at
      }
    } finally {
      this.blobs.push(new Blob(chunks))
    }
  }
}
