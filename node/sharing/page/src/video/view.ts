// How the canvas is shown: fitted or at 1:1, zoomed by fingers, one monitor or all, and in full screen.

import { byId, canvas, element, onClick, setVisible, stage } from "../dom.ts"
import { _ } from "../language/catalogue.ts"
import { showHint } from "../notices.ts"
import { recall, remember } from "../storage.ts"
import { onJson } from "../visit/connection.ts"
import { Kind, type Monitor } from "../visit/protocol.ts"

const ZOOM_MAX = 6
/** Enlarging by less than this would only blur the text. Without a GPU, scaling also takes 30 ms per frame. */
const SHARP_SCALE = 1.15
const TOLERANCE_PX = 2

export type Point = [x: number, y: number]

const monitorList = element("monitors", HTMLSelectElement)
export let monitors: Monitor[] = []
export let zoom = 1
let shift: Point = [0, 0]
let isActualSize = false

/**
 * Return how many of the desktop's pixels make one CSS pixel at the actual size. A dense screen counts as an ordinary
 * one: the desktop's text would be tiny on it, and Tor Browser reports a ratio of 2 for every screen.
 */
export const pixelRatio = (): number => (devicePixelRatio < 2 ? devicePixelRatio : 1)

/** Return the monitor that is shown alone, if any. */
export const selectedMonitor = (): Monitor | undefined => monitors[monitorList.selectedIndex - 1]

/** Size the canvas for the current mode. */
export function fit(): void {
  const room = stage.getBoundingClientRect()
  const fitting = Math.min(room.width / canvas.width, room.height / canvas.height) * pixelRatio()
  const scale = isActualSize || (fitting >= 1 && fitting < SHARP_SCALE) ? 1 : fitting
  canvas.style.width = `${(canvas.width * scale) / pixelRatio()}px`
  zoomBy(1, [0, 0])
}

/** Turn smoothing off if each of the desktop's pixels covers a whole number of the screen's. */
function chooseSmoothing(): void {
  // A ratio of 2 may be Tor Browser's on an ordinary screen, so the scale has to be whole for both.
  const screenWidth = canvas.getBoundingClientRect().width * (devicePixelRatio === 2 ? 1 : devicePixelRatio)
  const isWhole = Math.abs(screenWidth - Math.round(screenWidth / canvas.width) * canvas.width) < 1
  canvas.style.imageRendering = isWhole && !isUnscaledInFirefox() ? "pixelated" : ""
}

/**
 * Return whether Firefox shows the canvas pixel for pixel. Smoothing then changes nothing, and without a GPU turning it
 * off takes 10 ms per frame. Tor Browser hides the pixel ratio, but the thinnest line is one of the screen's pixels wide.
 */
function isUnscaledInFirefox(): boolean {
  canvas.style.columnRule = "0.01px solid" // which a canvas never draws
  const isOrdinaryScreen = CSS.supports("-moz-appearance", "none") && getComputedStyle(canvas).columnRuleWidth === "1px"
  return isOrdinaryScreen && zoom === 1 && canvas.style.width === `${canvas.width}px`
}

/** Return the desktop's pixel under a position in the window. */
export function desktopPosition([clientX, clientY]: Point): Point {
  const shown = canvas.getBoundingClientRect()
  const { x, y } = selectedMonitor() ?? { x: 0, y: 0 }
  const pixel = (offset: number, size: number, pixels: number) =>
    Math.max(0, Math.min(pixels - 1, Math.floor((offset * pixels) / size)))
  return [
    x + pixel(clientX - shown.left, shown.width, canvas.width),
    y + pixel(clientY - shown.top, shown.height, canvas.height),
  ]
}

/** Return whether the whole picture is on the guest's screen. Only such frames are signed for as shown. */
export function isFullyVisible(): boolean {
  const shown = canvas.getBoundingClientRect()
  const room = stage.getBoundingClientRect()
  const overhang = Math.max(
    room.left - shown.left,
    room.top - shown.top,
    shown.right - room.right,
    shown.bottom - room.bottom,
  )
  const isCovered = [...document.querySelectorAll("dialog, .overlay")].some((one) => {
    const cover = one.getBoundingClientRect()
    const overlapsAcross = cover.left < shown.right && cover.right > shown.left
    return cover.width > 0 && overlapsAcross && cover.top < shown.bottom && cover.bottom > shown.top
  })
  const isHidden = document.hidden || canvas.style.visibility === "hidden" || shown.width === 0
  const isPartial = Boolean(selectedMonitor()) || overhang >= TOLERANCE_PX || (window.visualViewport?.scale ?? 1) > 1
  return !isHidden && !isPartial && !isCovered
}

/** Zoom by a factor, and keep the point under the fingers in place. */
export function zoomBy(factor: number, [x, y]: Point): void {
  const next = Math.max(1, Math.min(ZOOM_MAX, zoom * factor))
  const { left, top, width, height } = canvas.getBoundingClientRect()
  const along = (shifted: number, fromCentre: number, size: number, room: number) => {
    const overhang = Math.max(0, size * next - Math.max(size, room)) / 2
    return Math.max(-overhang, Math.min(overhang, shifted + fromCentre * (1 - next / zoom)))
  }
  shift = [
    along(shift[0], x - left - width / 2, width / zoom, stage.clientWidth),
    along(shift[1], y - top - height / 2, height / zoom, stage.clientHeight),
  ]
  zoom = next
  canvas.style.transform = zoom > 1 ? `translate(${shift[0]}px, ${shift[1]}px) scale(${zoom})` : ""
  chooseSmoothing()
}

/** Return whether moving the picture in a movement's main direction would show more of it. */
export function canPan([x, y]: Point): boolean {
  const shown = canvas.getBoundingClientRect()
  const room = stage.getBoundingClientRect()
  const hiddenAcross = x > 0 ? room.left - shown.left : shown.right - room.right
  const hiddenDown = y > 0 ? room.top - shown.top : shown.bottom - room.bottom
  return (Math.abs(x) > Math.abs(y) ? hiddenAcross : hiddenDown) >= TOLERANCE_PX
}

/** Move a picture that is larger than its room. */
export function panBy([x, y]: Point): void {
  const wanted: Point = [shift[0] + x, shift[1] + y]
  shift = wanted
  zoomBy(1, [0, 0])
  if (isActualSize) stage.scrollBy(shift[0] - wanted[0], shift[1] - wanted[1])
}

function toggleActualSize(): void {
  isActualSize = !isActualSize
  byId("scale").setAttribute("aria-pressed", String(isActualSize))
  stage.classList.toggle("actual-size", isActualSize)
  zoomBy(0, [0, 0])
  fit()
}

async function toggleFullScreen(): Promise<void> {
  if (document.fullscreenElement) return document.exitFullscreen()
  // With a lock, the browser passes on Esc and Ctrl+W. Only a browser that knows the option reads it.
  let isLocked = false
  const options = {
    get keyboardLock() {
      isLocked = true
      return "browser" as const
    },
  }
  await document.documentElement.requestFullscreen(options).catch(() => {
    isLocked = false
    return document.documentElement.requestFullscreen()
  })
  const hasChromiumLock = await navigator.keyboard?.lock?.().then(
    () => true,
    () => false,
  )
  showHint(
    isLocked || hasChromiumLock
      ? _("Esc now goes to the desktop: to leave full screen, hold it down or press Full screen")
      : _("in this browser Esc leaves full screen and Ctrl+W closes the tab, so send them from the Keys panel"),
  )
}

function setMonitors(all: Monitor[]): void {
  if (JSON.stringify(all) === JSON.stringify(monitors)) return // the guest may have the list open
  monitors = all
  const names = all.length > 1 ? ["All monitors", ...all.map((one) => one.name)] : []
  const labels = [_("All monitors"), ...all.map((one) => one.name)]
  monitorList.replaceChildren(
    ...names.map((name, at) => new Option(labels[at], name, false, name === recall("monitor"))),
  )
  monitorList.hidden = !names.length
}

export function setUpView(): void {
  onJson(Kind.monitors, setMonitors)
  monitorList.addEventListener("change", () => remember("monitor", monitorList.value))
  new ResizeObserver(fit).observe(stage)
  addEventListener("resize", fit) // the pixel ratio may have changed
  onClick("scale", toggleActualSize)
  onClick("fullscreen", () => toggleFullScreen().catch(() => showHint(_("the browser does not allow full screen"))))
  setVisible("fullscreen", Boolean(document.fullscreenEnabled))
  document.addEventListener("fullscreenchange", () =>
    byId("fullscreen").setAttribute("aria-pressed", String(Boolean(document.fullscreenElement))),
  )
}
