// Asks a desktop that can change its size to match the guest's window.
import { byId, element, setVisible } from "../dom.ts"
import { sendJson } from "../visit/connection.ts"
import { Kind } from "../visit/protocol.ts"
import { offers, on, visit } from "../visit/state.ts"
import { pixelRatio } from "./view.ts"

const SETTLE_MS = 400

const toggle = element("resize", HTMLInputElement)
const isOffered = (): boolean => offers("resize") && !visit.isObserver

/** Send the room for the picture. An open panel does not count, so that it does not rearrange the desktop. */
function requestSize(): void {
  if (!toggle.checked || !isOffered() || !visit.isAdmitted || visit.isOver) return
  const { width, height } = byId("workspace").getBoundingClientRect()
  sendJson(Kind.resize, { width: Math.floor(width * pixelRatio()), height: Math.floor(height * pixelRatio()) })
}

export function setUpResize(): void {
  let timer = 0
  toggle.checked = !matchMedia("(pointer: coarse)").matches // a desktop of a phone's size is of little use
  toggle.addEventListener("change", requestSize)
  on("changed", () => setVisible("resizing", isOffered()))
  on("admitted", requestSize)
  addEventListener("resize", () => {
    clearTimeout(timer)
    timer = setTimeout(requestSize, SETTLE_MS)
  })
}
