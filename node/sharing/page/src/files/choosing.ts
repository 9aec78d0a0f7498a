// Takes the files and folders that the guest chooses or drops on the page.

import { element, messageOf, onClick, setVisible } from "../dom.ts"
import { _ } from "../language/catalogue.ts"
import { notify } from "../notices.ts"
import { offers, on, visit } from "../visit/state.ts"
import { type Entry, uploadFiles, uploadFolder } from "./uploads.ts"

/** Add a folder's files to `entries`, and return the number of its empty folders. */
async function listFolder(folder: FileSystemDirectoryEntry, above: string[], entries: Entry[]): Promise<number> {
  const directory = [...above, folder.name]
  const reader = folder.createReader()
  for (let empty = 0, isFirst = true; ; isFirst = false) {
    const children = await new Promise<FileSystemEntry[]>((resolve, reject) => reader.readEntries(resolve, reject))
    if (!children.length) return isFirst ? 1 : empty // each call returns only some of them
    for (const child of children) {
      if (child.isDirectory) {
        empty += await listFolder(child as FileSystemDirectoryEntry, directory, entries)
      } else {
        const file = await new Promise<File>((resolve, reject) => (child as FileSystemFileEntry).file(resolve, reject))
        entries.push({ file, directory })
      }
    }
  }
}

async function dropFolder(folder: FileSystemDirectoryEntry): Promise<void> {
  try {
    if (!offers("folders")) throw new Error(_("this desktop accepts only files, so pack it into an archive"))
    const entries: Entry[] = []
    const emptyFolders = await listFolder(folder, [], entries)
    if (!entries.length) throw new Error(_("it contains no files"))
    uploadFolder(folder.name, entries, emptyFolders)
  } catch (error) {
    notify(_("The folder {name} was not uploaded: {reason}.", { name: folder.name, reason: messageOf(error) }))
  }
}

function onDrop(event: DragEvent): void {
  event.preventDefault()
  if (!visit.isAdmitted || visit.isOver) return
  const files: File[] = []
  for (const item of event.dataTransfer?.items ?? []) {
    const entry = item.webkitGetAsEntry()
    const file = item.getAsFile()
    if (entry?.isDirectory) void dropFolder(entry as FileSystemDirectoryEntry)
    else if (file) files.push(file)
  }
  if (files.length) uploadFiles(files)
}

function onChosen(id: string, take: (files: File[]) => void): void {
  const field = element(id, HTMLInputElement)
  onClick(`${id}-button`, () => field.click())
  field.addEventListener("change", () => {
    take([...(field.files ?? [])])
    field.value = ""
  })
}

export function setUpChoosing(): void {
  onChosen("choose", uploadFiles)
  onChosen("choose-folder", (files) => {
    const entries = files.map((file) => ({ file, directory: file.webkitRelativePath.split("/").slice(0, -1) }))
    const name = entries[0]?.directory[0]
    if (name) uploadFolder(name, entries, null)
    else notify(_("The folder was not uploaded: it contains no files."))
  })
  on("changed", () => setVisible("choose-folder-button", offers("folders")))
  document.addEventListener("dragover", (event) => event.preventDefault())
  document.addEventListener("drop", onDrop)
}
