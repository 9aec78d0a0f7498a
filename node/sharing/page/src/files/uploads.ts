// Uploads the guest's files and folders, one file at a time.

import { fromUtf8, hex, randomBytes, utf8 } from "../bytes.ts"
import { messageOf } from "../dom.ts"
import { _ } from "../language/catalogue.ts"
import { received } from "../language/received.ts"
import { openPanel } from "../panels/panels.ts"
import { onJson } from "../visit/connection.ts"
import { Kind, type Right } from "../visit/protocol.ts"
import { requestRight } from "../visit/rights.ts"
import { may, offers, on, visit } from "../visit/state.ts"
import { FinalError, Resumption, VISIT_ENDED } from "./resuming.ts"
import { type Progress, TransferRow, type TransferStatus } from "./transfer-row.ts"

export interface UploadOptions {
  right?: Right
  /** Takes the place of a row in the Files panel. */
  progress?: Progress
  /** Return the extra fields of the next file's request. */
  fields?(): Record<string, unknown>
  /** Take a file's name on the desktop. */
  onUploaded?(name: string): void
  /** Take the reason why a file was not uploaded. */
  onFailed?(reason: string): void
}

/** A file with the names of the directories above it. The list is empty for a file on its own. */
export interface Entry {
  file: File
  directory: string[]
}

/** The file that is being sent, and the last that the desktop has said about it. */
interface Current {
  requests: Resumption
  status?: TransferStatus
}

const EXAMPLES_MAX = 3

/** A file or a folder, which has one row in the list. */
class Upload {
  readonly right: Right
  readonly row: Progress
  private readonly batch = randomId()
  private readonly size: number
  private current: Current | null = null
  private isCancelled = false
  private done = { files: 0, bytes: 0 }
  /** The files and directories that got another name on the desktop, by their path there. */
  private readonly renamed = new Map<string, string>()

  constructor(
    name: string,
    private readonly entries: Entry[],
    private readonly options: UploadOptions,
    private readonly emptyFolders: number | null = 0,
  ) {
    this.right = options.right ?? "upload"
    this.size = entries.reduce((sum, { file }) => sum + file.size, 0)
    this.row = options.progress ?? new TransferRow("sent", wellFormed(name), () => this.cancel())
  }

  async run(): Promise<void> {
    let failures = 0
    for (const entry of this.entries) {
      const { name, error } = await this.put(entry)
      if (this.isCancelled) return
      this.done = { files: this.done.files + 1, bytes: this.done.bytes + entry.file.size }
      if (name) this.options.onUploaded?.(name)
      else {
        failures++
        this.options.onFailed?.(String(error))
      }
      if (!entry.directory.length) {
        this.row.finish(name ? _("uploaded as {name}", { name }) : String(error), !name)
        return
      }
      if (name) this.noteNames(entry, name)
      else new TransferRow("sent", [...entry.directory, entry.file.name].join("/")).finish(String(error), true)
      if (!may(this.right) || visit.isOver) break
    }
    const count = this.done.files - failures
    this.row.finish(
      _("uploaded {count} of {total} files", { count, total: this.entries.length }) + this.changes(),
      count < this.entries.length,
    )
  }

  private noteNames({ directory, file }: Entry, stored: string): void {
    const names = stored.split("/")
    for (const [depth, sent] of [...directory, file.name].entries())
      if (sent.normalize() !== names[depth])
        this.renamed.set(
          names.slice(0, depth + 1).join("/"),
          _("{sent} is now {stored}", { sent, stored: names[depth] ?? "" }),
        )
  }

  private changes(): string {
    const count = this.renamed.size
    const examples = [...this.renamed.values()].slice(0, EXAMPLES_MAX).join(", ") + (count > EXAMPLES_MAX ? ", …" : "")
    const names = count ? _("; names changed: {count} ({examples})", { count, examples }) : ""
    if (this.emptyFolders === null) return names + _("; any empty folders are left out")
    return names + (this.emptyFolders ? _("; empty folders left out: {count}", { count: this.emptyFolders }) : "")
  }

  onStatus(status: TransferStatus): void {
    if (status.id !== this.current?.requests.key) return
    this.current.status = status
    if (status.at === undefined) return
    this.current.requests.at = status.at
    const detail =
      this.entries.length > 1
        ? _(", file {number} of {total}", { number: this.done.files + 1, total: this.entries.length })
        : ""
    this.row.showProgress(this.done.bytes + status.at, this.size, detail)
  }

  private cancel(): void {
    this.isCancelled = true
    this.options.onFailed?.(_("you cancelled the upload"))
    void this.current?.requests.cancel()
    waiting = waiting.filter((upload) => upload !== this)
    this.row.finish(
      this.done.files
        ? _("cancelled after {count} files", { count: this.done.files }) + this.changes()
        : _("cancelled"),
    )
  }

  private async put(entry: Entry): Promise<Partial<TransferStatus>> {
    const current: Current = { requests: new Resumption(newUploadId(), () => this.row.showLost()) }
    this.current = current
    try {
      const { name, error } = await current.requests.run((signal) => this.request(entry, current, signal))
      return { name, error: error && received(error) }
    } catch (error) {
      return { error: messageOf(error) }
    }
  }

  private async request({ file, directory }: Entry, current: Current, signal: AbortSignal): Promise<TransferStatus> {
    const { requests } = current
    // A refusal can break a request, and its reason then arrives on the WebSocket.
    if (current.status?.error || current.status?.name) return current.status
    // An earlier release would store the rest of a file as the whole.
    if (requests.at && !offers("resume")) throw new FinalError(_("the connection was lost: send the file again"))
    const place = directory.length ? { directory: directory.map(wellFormed), batch: this.batch } : {}
    const query = Object.entries({ ...this.options.fields?.(), ...place, ...(requests.at ? { at: requests.at } : {}) })
      .map(([key, value]) => `${key}=${encodeURIComponent(JSON.stringify(value))}`)
      .join("&")
    const url = `${requests.url}/${encodeURIComponent(wellFormed(file.name))}?${query}`
    const body = requests.at ? file.slice(requests.at) : file
    try {
      return await (await fetch(url, { method: "PUT", body, signal })).json()
    } catch (error) {
      if (current.status?.error || current.status?.name) return current.status
      await checkReadable(file)
      throw error
    }
  }
}

/** A browser reports a file that it cannot read as a network error. */
async function checkReadable(file: File): Promise<void> {
  try {
    await file.slice(-1).arrayBuffer()
  } catch (error) {
    throw new FinalError(_("cannot be read: {reason}", { reason: messageOf(error) }))
  }
}

const ids = new Set<string>()
let waiting: Upload[] = []
let running: Upload | null = null

const randomId = (): string => hex(randomBytes(16))
/** Replace lone surrogates, which a URL cannot hold. */
const wellFormed = (name: string): string => fromUtf8(utf8(name))

function newUploadId(): string {
  const id = randomId()
  ids.add(id)
  return id
}

export const isUpload = (id: string): boolean => ids.has(id)

function enqueue(uploads: Upload[]): void {
  waiting.push(...uploads)
  if (uploads[0]?.row instanceof TransferRow) openPanel("folder")
  const right = uploads[0]?.right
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

/** Queue the files of a folder. The number of its empty folders is null if the browser does not report them. */
export function uploadFolder(name: string, entries: Entry[], emptyFolders: number | null): void {
  enqueue([new Upload(`${name}/`, entries, {}, emptyFolders)])
}

export function setUpUploads(): void {
  on("rights", runNext)
  on("ended", () => {
    for (const upload of waiting.splice(0)) upload.row.finish(VISIT_ENDED, true)
  })
  onJson<TransferStatus>(Kind.transfer, (status) => running?.onStatus(status))
}
