// Lists the files and folders that the guest may download, and shows the progress of downloads.
import { formatSize } from "../bytes.ts"
import { byId, create, setVisible } from "../dom.ts"
import { showHint } from "../notices.ts"
import { currentRoute, onJson } from "../visit/connection.ts"
import { Kind } from "../visit/protocol.ts"
import { may, on } from "../visit/state.ts"
import { TransferRow, type TransferStatus } from "./transfer-row.ts"
import { isUpload } from "./uploads.ts"

interface ListedFile {
  name: string
  size: number
  folder?: boolean
  /** The number of older files that are not listed. */
  more?: number
}

const running = new Map<string, TransferRow>()
let listed: ListedFile[] = []

function rowsOf({ name, size, folder, more }: ListedFile): HTMLElement[] {
  const link = create("a", { href: currentRoute().filesUrl + encodeURIComponent(name), download: name }, name)
  // For another origin a browser ignores `download`, and the navigation would close the WebSocket.
  if (location.protocol === "file:") link.target = "_blank"
  const row = create(
    "li",
    {},
    link,
    create("span", { className: "muted" }, (folder ? "folder, " : "") + formatSize(size)),
  )
  const rest = `${more} older files are not listed: ask the owner to move some out of the shared directory`
  return more ? [row, create("li", {}, rest)] : [row]
}

function showList(): void {
  byId("kept").replaceChildren(...listed.flatMap(rowsOf))
}

function onStatus({ id, at, size, name, error }: TransferStatus): void {
  if (isUpload(id)) return
  if (error) showHint(`${id}: ${error}`)
  if (!running.has(id) && !listed.some((file) => file.name === id)) return // such as an image for the clipboard
  const row = running.get(id) ?? new TransferRow("downloads", id)
  if (error || name) {
    running.delete(id)
    row.finish(error ?? "downloaded", Boolean(error))
  } else {
    running.set(id, row)
    row.showProgress(at ?? 0, size ?? 0)
  }
}

export function setUpDownloads(): void {
  onJson<ListedFile[]>(Kind.list, (files) => {
    listed = files
    showList()
  })
  onJson(Kind.transfer, onStatus)
  on("welcome", showList) // a new connection can have another URL for files
  on("changed", () => {
    setVisible("kept", may("download"))
    setVisible("no-download", !may("download"))
  })
}
