// One finger: a tap clicks, a long press right-clicks, and a drag holds the left button. Two fingers scroll, zoom, or
// move a picture that is larger than its room.
import { _ } from "../language/catalogue.ts"
import { showHint } from "../notices.ts"
import { canPan, desktopPosition, type Point, panBy, zoomBy } from "../video/view.ts"
import { may } from "../visit/state.ts"
import { movePointer, turnWheel } from "./actions.ts"
import { cancelDrag, isAnyPressed, press, releaseButtons } from "./mouse.ts"

const LONG_PRESS_MS = 500
const STILL_PX = 10
/** A finger that comes down this soon after a tap, and this close to it, means the same pixel. */
const DOUBLE_TAP_MS = 300
const DOUBLE_TAP_PX = 20
/** Two fingers never land at once, so the first starts no drag for this long. */
const SECOND_FINGER_MS = 100
/** The movement that makes one step of the wheel. */
const STEP_PX = 30

interface Finger {
  from: Point
  now: Point
}

const fingers = new Map<number, Finger>()
/** Whether there is only one finger, and it can still click or drag. */
let canClick = false
let longPress = 0
let gesture: "scroll" | "pan" | "zoom" | "" = ""
/** When the newest finger came down. */
let landedAt = 0
let lastTap: { point: Point; at: number } | null = null
let hasExplained = false

const minus = ([x, y]: Point, [a, b]: Point): Point => [x - a, y - b]
const middle = ([x, y]: Point, [a, b]: Point): Point => [(x + a) / 2, (y + b) / 2]
const distance = (a: Point, b: Point): number => Math.hypot(...minus(a, b))

/** Tell whether two fingers move in the same direction or apart. One of them may be still. */
function detectGesture(moving: Finger, before: Point, other: Finger, hasRested: boolean): typeof gesture {
  const a = minus(moving.now, moving.from)
  const b = minus(other.now, other.from)
  const lengths = [Math.hypot(...a), Math.hypot(...b)]
  // Fingers are reported in turn, so in a fast swipe the other seems still until this one is reported again.
  if (Math.min(...lengths) <= STILL_PX) return distance(before, moving.from) > 4 * STILL_PX ? "zoom" : ""
  if (a[0] * b[0] + a[1] * b[1] <= 0) return "zoom"
  return canPan(middle(a, b)) && !hasRested ? "pan" : "scroll"
}

function onTwoFingers(moving: Finger, before: Point, other: Finger, at: number): void {
  const origin = middle(moving.from, other.from)
  const centre = middle(moving.now, other.now)
  const [x, y] = minus(centre, gesture ? middle(before, other.now) : origin)
  const span = gesture ? distance(before, other.now) : distance(moving.from, other.from)
  gesture ||= detectGesture(moving, before, other, at - landedAt >= LONG_PRESS_MS)
  if (gesture === "zoom") zoomBy(distance(moving.now, other.now) / (span || 1), centre)
  else if (gesture === "scroll") {
    movePointer(desktopPosition(origin))
    turnWheel(-x / STEP_PX, -y / STEP_PX)
  } else if (gesture === "pan") {
    panBy([x, y])
    if (!hasExplained && may("mouse")) showHint(_("to scroll a window, rest two fingers on it before you move them"))
    hasExplained = true
  }
}

function onTap(point: Point, at: number): void {
  const recent = lastTap && landedAt - lastTap.at <= DOUBLE_TAP_MS ? lastTap.point : point
  lastTap = { point: distance(recent, point) <= DOUBLE_TAP_PX ? recent : point, at }
  movePointer(desktopPosition(lastTap.point))
  press(1, true, "", at)
  press(1, false, "", at)
}

function onOneFinger({ from, now }: Finger, isLifted: boolean, at: number): void {
  if (!isAnyPressed() && distance(now, from) > STILL_PX) {
    clearTimeout(longPress)
    if (!isLifted && at - landedAt < SECOND_FINGER_MS) return
    movePointer(desktopPosition(from))
    press(1, true, "", at)
  }
  if (isAnyPressed()) movePointer(desktopPosition(now))
  else if (isLifted) onTap(from, at)
}

/** End what a single finger has begun, without a click or a drop. */
function abandonOneFinger(): void {
  clearTimeout(longPress)
  cancelDrag()
  canClick = false
}

function onFingerDown(id: number, point: Point, at: number): void {
  abandonOneFinger()
  for (const finger of fingers.values()) finger.from = finger.now
  fingers.set(id, { from: point, now: point })
  landedAt = at
  gesture = ""
  canClick = fingers.size === 1
  if (!canClick) return
  longPress = setTimeout(() => {
    movePointer(desktopPosition(point))
    press(3, true)
    releaseButtons()
    canClick = false
  }, LONG_PRESS_MS)
}

/** Handle any pointer event of a finger. */
export function onTouch({ type, pointerId, clientX, clientY, timeStamp }: PointerEvent): void {
  const finger = fingers.get(pointerId)
  if (type === "pointerdown") onFingerDown(pointerId, [clientX, clientY], timeStamp)
  if (type === "pointerdown" || !finger) return
  const before = finger.now
  finger.now = [clientX, clientY]
  const [first, second] = fingers.values()
  if (type === "pointercancel") abandonOneFinger()
  else if (first && second) {
    if (finger === first || finger === second)
      onTwoFingers(finger, before, finger === first ? second : first, timeStamp)
  } else if (canClick) onOneFinger(finger, type === "pointerup", timeStamp)
  if (type === "pointermove") return
  clearTimeout(longPress)
  releaseButtons()
  fingers.delete(pointerId)
}
