// Lists the files and folders that the guest may download, and shows the progress of downloads.

import { byId, create, setText, setVisible } from "../dom.ts"
import { _ } from "../language/catalogue.ts"
import { formatSize } from "../language/formats.ts"
import { received } from "../language/received.ts"
import { showHint } from "../notices.ts"
import { currentRoute, onJson } from "../visit/connection.ts"
import { Kind } from "../visit/protocol.ts"
import { may, on } from "../visit/state.ts"
import { PageDownload } from "./page-download.ts"
import { TransferRow, type TransferStatus } from "./transfer-row.ts"
import { isUpload } from "./uploads.ts"

interface ListedFile {
  name: string
  size: number
  folder?: boolean
  /** How many of a folder's entries its archive lacks or renames. Release 0.5.0 does not count them. */
  omitted?: number
  renamed?: number
  /** The number of older files that are not listed. */
  more?: number
}

/** A larger file is left to the browser, which writes it straight to the disk. */
const IN_PAGE_BYTES_MAX = 500_000_000
/** The progress of the browser's download is reported several times a second. */
const SILENCE_MS = 30_000
const NO_NEWS = _("progress is no longer reported: see your browser's list of downloads")

const inBrowser = new Map<string, { row: TransferRow; result: string; silence: number }>()
const inPage = new Map<string, PageDownload>()
/** The files whose last download the page made itself. */
const wasInPage = new Set<string>()
/** The page downloads one file at a time, which leaves the desktop room for an upload. */
let queue = Promise.resolve()
let listed: ListedFile[] = []

function changesOf(name: string): string {
  const { folder, omitted, renamed } = listed.find((file) => file.name === name) ?? {}
  if (folder && omitted === undefined) return _("; any dotfiles and links are left out")
  const lacking = omitted
    ? _("; left out: {count} (dotfiles, links, empty folders or forbidden files)", { count: omitted })
    : ""
  return lacking + (renamed ? _("; names changed: {count}", { count: renamed }) : "")
}

function rowsOf({ name, size, folder, more }: ListedFile): HTMLElement[] {
  const link = create("a", { href: currentRoute().filesUrl + encodeURIComponent(name), download: name }, name)
  // For another origin a browser ignores `download`, and the navigation would close the WebSocket.
  if (location.protocol === "file:") link.target = "_blank"
  link.onclick = (event) => {
    wasInPage.delete(name)
    if (currentRoute().isLocal || size > IN_PAGE_BYTES_MAX) return
    event.preventDefault()
    wasInPage.add(name)
    downloadInPage(name)
  }
  const row = create(
    "li",
    {},
    link,
    create("span", { className: "muted" }, (folder ? _("folder, ") : "") + formatSize(size) + changesOf(name)),
  )
  const rest = _("{count} older files are not listed: ask the owner to move some out of the shared directory", {
    count: more ?? 0,
  })
  return more ? [row, create("li", {}, rest)] : [row]
}

function showList(): void {
  byId("kept").replaceChildren(...listed.flatMap(rowsOf))
}

function downloadInPage(name: string): void {
  if (inPage.get(name)?.isCancelled === false) return
  const download = new PageDownload(name, _("downloaded") + changesOf(name))
  inPage.set(name, download)
  queue = queue.then(async () => {
    await download.run()
    if (inPage.get(name) === download) inPage.delete(name)
  })
}

function finishInBrowser(name: string, result: string, hasFailed: boolean): void {
  const download = inBrowser.get(name)
  clearTimeout(download?.silence)
  download?.row.finish(result, hasFailed)
  inBrowser.delete(name)
}

function onStatus(status: TransferStatus): void {
  const { id, at, size, name, lost } = status
  const error = status.error && received(status.error)
  if (isUpload(id)) return
  inPage.get(id)?.onStatus(status)
  if (inPage.has(id)) return
  if (error && (inBrowser.has(id) || !wasInPage.has(id))) showHint(`${id}: ${error}`)
  // An image for the clipboard is not listed, and a status can arrive after the page has finished a download itself.
  if (!inBrowser.has(id) && (wasInPage.has(id) || !listed.some((file) => file.name === id))) return
  const known = inBrowser.get(id)
  const row = known?.row ?? new TransferRow("downloads", id)
  const result = known?.result ?? _("downloaded") + changesOf(id)
  clearTimeout(known?.silence)
  inBrowser.set(id, { row, result, silence: setTimeout(() => finishInBrowser(id, NO_NEWS, true), SILENCE_MS) })
  if (lost)
    finishInBrowser(id, _("{reason}: retry it in your browser's list of downloads", { reason: error ?? "" }), true)
  else if (error || name) finishInBrowser(id, error ?? result, Boolean(error))
  else row.showProgress(at ?? 0, size ?? 0)
}

export function setUpDownloads(): void {
  onJson<ListedFile[]>(Kind.list, (files) => {
    listed = files
    showList()
  })
  onJson(Kind.transfer, onStatus)
  on("welcome", ({ transfers = "" }) => {
    setText("transfers-path", transfers)
    setVisible("transfers", Boolean(transfers))
    showList() // a new connection can have another URL for files
  })
  on("changed", () => {
    setVisible("kept", may("download"))
    setVisible("no-download", !may("download"))
  })
}
