// Uploads the guest's files and folders, one file at a time.
import { fromUtf8, hex, randomBytes, utf8 } from "../bytes.ts"
import { messageOf } from "../dom.ts"
import { openPanel } from "../panels/panels.ts"
import { currentRoute, onJson } from "../visit/connection.ts"
import { Kind, type Right } from "../visit/protocol.ts"
import { requestRight } from "../visit/rights.ts"
import { may, on } from "../visit/state.ts"
import { TransferRow, type TransferStatus } from "./transfer-row.ts"

export interface UploadOptions {
  right?: Right
  /** Return the extra fields of the next file's request. */
  fields?(): Record<string, unknown>
  /** Take a file's name on the desktop. */
  onUploaded?(name: string): void
}

/** A file with the names of the directories above it. The list is empty for a file on its own. */
export interface Entry {
  file: File
  directory: string[]
}

/** A file or a folder, which has one row in the list. */
class Upload {
  readonly right: Right
  private readonly batch = randomId()
  private readonly abort = new AbortController()
  private readonly row: TransferRow
  private readonly size: number
  private current: { id: string; status?: TransferStatus } | null = null
  private done = { files: 0, bytes: 0 }

  constructor(
    name: string,
    private readonly entries: Entry[],
    private readonly options: UploadOptions,
  ) {
    this.right = options.right ?? "upload"
    this.size = entries.reduce((sum, { file }) => sum + file.size, 0)
    this.row = new TransferRow("sent", wellFormed(name), () => this.cancel())
  }

  async run(): Promise<void> {
    let failures = 0
    for (const entry of this.entries) {
      const { name, error } = await this.put(entry)
      if (this.abort.signal.aborted) return
      this.done = { files: this.done.files + 1, bytes: this.done.bytes + entry.file.size }
      if (name) this.options.onUploaded?.(name)
      else failures++
      if (!entry.directory.length) {
        this.row.finish(name ? `uploaded as ${name}` : String(error), !name)
        return
      }
      if (!name) new TransferRow("sent", [...entry.directory, entry.file.name].join("/")).finish(String(error), true)
      if (!may(this.right)) break
    }
    const count = this.done.files - failures
    this.row.finish(`uploaded ${count} of ${this.entries.length} files`, count < this.entries.length)
  }

  onStatus(status: TransferStatus): void {
    if (status.id !== this.current?.id || this.abort.signal.aborted) return
    this.current.status = status
    const detail = this.entries.length > 1 ? `, file ${this.done.files + 1} of ${this.entries.length}` : ""
    if (status.at !== undefined) this.row.showProgress(this.done.bytes + status.at, this.size, detail)
  }

  private cancel(): void {
    this.abort.abort()
    waiting = waiting.filter((upload) => upload !== this)
    this.row.finish(this.done.files ? `cancelled after ${this.done.files} files` : "cancelled")
  }

  private async put({ file, directory }: Entry): Promise<Partial<TransferStatus>> {
    const current: typeof this.current = { id: randomId() }
    this.current = current
    ids.add(current.id)
    const place = directory.length ? { directory: directory.map(wellFormed), batch: this.batch } : {}
    const query = Object.entries({ ...this.options.fields?.(), ...place })
      .map(([key, value]) => `${key}=${encodeURIComponent(JSON.stringify(value))}`)
      .join("&")
    const url = `${currentRoute().filesUrl}${current.id}/${encodeURIComponent(wellFormed(file.name))}?${query}`
    try {
      return await (await fetch(url, { method: "PUT", body: file, signal: this.abort.signal })).json()
    } catch (error) {
      // A refusal can break the request, and its reason then arrives on the WebSocket.
      if (current.status?.error || current.status?.name) return current.status
      return { error: `cannot be read or sent: ${messageOf(error)}` }
    }
  }
}

const ids = new Set<string>()
let waiting: Upload[] = []
let running: Upload | null = null

const randomId = (): string => hex(randomBytes(16))
/** Replace lone surrogates, which a URL cannot hold. */
const wellFormed = (name: string): string => fromUtf8(utf8(name))

export const isUpload = (id: string): boolean => ids.has(id)

function enqueue(uploads: Upload[]): void {
  waiting.push(...uploads)
  const right = uploads[0]?.right
  if (right === "upload") openPanel("folder")
  if (right && !may(right)) requestRight(right)
  void runNext()
}

async function runNext(): Promise<void> {
  const next = waiting.find((upload) => may(upload.right))
  if (running || !next) return
  waiting = waiting.filter((upload) => upload !== next)
  running = next
  await next.run()
  running = null
  void runNext()
}

/** Queue files, and ask for the right to upload them if necessary. */
export function uploadFiles(files: File[], options: UploadOptions = {}): void {
  enqueue(files.map((file) => new Upload(file.name, [{ file, directory: [] }], options)))
}

/** Queue the files of a folder. */
export function uploadFolder(name: string, entries: Entry[]): void {
  enqueue([new Upload(`${name}/`, entries, {})])
}

export function setUpUploads(): void {
  on("rights", runNext)
  onJson<TransferStatus>(Kind.transfer, (status) => running?.onStatus(status))
}
