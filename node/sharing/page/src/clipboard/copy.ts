// Puts what was copied on the desktop on the guest's clipboard.

import { byId, element, onClick, setVisible } from "../dom.ts"
import { _ } from "../language/catalogue.ts"
import { formatSize } from "../language/formats.ts"
import { showHint } from "../notices.ts"
import { currentRoute, onJson } from "../visit/connection.ts"
import { Kind } from "../visit/protocol.ts"
import { fingerprint, noteDesktopCopy, noteMirror } from "./source.ts"

const copiedText = element("clipboard-in", HTMLTextAreaElement)

async function writeText(text: string): Promise<void> {
  await navigator.clipboard.writeText(text)
  noteMirror(fingerprint(text))
}

function onText(text: string): void {
  copiedText.value = text
  void writeOrOffer(() => writeText(text), noteDesktopCopy())
}

async function onImage({ most }: { most?: number }): Promise<void> {
  const isNewest = noteDesktopCopy()
  if (most) {
    showHint(
      _("the content copied on the remote desktop is larger than {size} and was not transferred", {
        size: formatSize(most),
      }),
    )
    return
  }
  const response = await fetch(`${currentRoute().filesUrl}picture.png?as=${encodeURIComponent('"image/png"')}`)
  if (!response.ok) return
  const image = new Blob([await response.blob()], { type: "image/png" })
  await writeOrOffer(async () => {
    await navigator.clipboard.write([new ClipboardItem({ "image/png": image })])
    noteMirror(null)
  }, isNewest)
}

function isGranted(): Promise<boolean> {
  return navigator.permissions.query({ name: "clipboard-read" as PermissionName }).then(
    ({ state }) => state === "granted",
    () => false,
  )
}

/** Write to the clipboard, or show a button for it if the browser requires a click or it may hold a newer copy. */
async function writeOrOffer(write: () => Promise<void>, isNewest: boolean): Promise<void> {
  const attempt = () =>
    write().then(
      () => setVisible("take", false),
      () => setVisible("take", true),
    )
  byId("take").onclick = attempt
  // Without a recent key or click, Chromium opens a permission prompt that takes the keyboard.
  if (!isNewest || (navigator.userActivation?.isActive === false && !(await isGranted()))) setVisible("take", true)
  else await attempt()
}

function copyFromPanel(): void {
  if (!copiedText.value) showHint(_("there is nothing to copy: no text has arrived from the desktop"))
  else
    writeText(copiedText.value).then(
      () => showHint(_("copied the text to this computer's clipboard")),
      () => showHint(_("the browser does not allow copying: select the text and copy it yourself")),
    )
}

export function setUpCopy(): void {
  onJson(Kind.copied, onText)
  onJson(Kind.image, onImage)
  onClick("clipboard-copy", copyFromPanel)
}
