// One finger: a tap clicks, a long press right-clicks, and a drag holds the left button. Two fingers scroll or zoom.
import { desktopPosition, type Point, panBy, zoomBy } from "../video/view.ts"
import { movePointer, turnWheel } from "./actions.ts"
import { isAnyPressed, press, releaseButtons } from "./mouse.ts"

const LONG_PRESS_MS = 500
const STILL_PX = 10
/** The movement that makes one step of the wheel. */
const STEP_PX = 30

interface Finger {
  from: Point
  now: Point
}

const fingers = new Map<number, Finger>()
/** Where the only finger came down, as long as it can still click or drag. */
let start: Point | null = null
let longPress = 0
let gesture: "scroll" | "zoom" | "" = ""

const minus = ([x, y]: Point, [a, b]: Point): Point => [x - a, y - b]
const middle = ([x, y]: Point, [a, b]: Point): Point => [(x + a) / 2, (y + b) / 2]
const distance = (a: Point, b: Point): number => Math.hypot(...minus(a, b))

/** Tell whether two fingers move in the same direction or apart. One of them may be still. */
function detectGesture(one: Finger, other: Finger): typeof gesture {
  const a = minus(one.now, one.from)
  const b = minus(other.now, other.from)
  const lengths = [Math.hypot(...a), Math.hypot(...b)]
  if (Math.min(...lengths) > STILL_PX) return a[0] * b[0] + a[1] * b[1] > 0 ? "scroll" : "zoom"
  return Math.max(...lengths) > 4 * STILL_PX ? "zoom" : ""
}

function onTwoFingers(moving: Finger, before: Point, other: Finger): void {
  gesture ||= detectGesture(moving, other)
  const centre = middle(moving.now, other.now)
  const [x, y] = minus(centre, middle(before, other.now))
  if (gesture === "zoom") zoomBy(distance(moving.now, other.now) / (distance(before, other.now) || 1), centre)
  else if (gesture && !panBy([x, y])) turnWheel(-x / STEP_PX, -y / STEP_PX)
}

function onOneFinger(from: Point, now: Point, isLifted: boolean): void {
  if (!isAnyPressed() && (isLifted || distance(now, from) > STILL_PX)) {
    clearTimeout(longPress)
    movePointer(desktopPosition(from))
    press(1, true)
  }
  if (isAnyPressed()) movePointer(desktopPosition(now))
}

function onFingerDown(id: number, at: Point): void {
  fingers.set(id, { from: at, now: at })
  clearTimeout(longPress)
  releaseButtons()
  gesture = ""
  start = fingers.size === 1 ? at : null
  if (!start) return
  longPress = setTimeout(() => {
    movePointer(desktopPosition(at))
    press(3, true)
    releaseButtons()
    start = null
  }, LONG_PRESS_MS)
}

/** Handle any pointer event of a finger. */
export function onTouch(event: PointerEvent): void {
  const at: Point = [event.clientX, event.clientY]
  const finger = fingers.get(event.pointerId)
  if (event.type === "pointerdown") onFingerDown(event.pointerId, at)
  if (event.type === "pointerdown" || !finger) return
  const before = finger.now
  finger.now = at
  const [first, second] = fingers.values()
  if (first && second) {
    if (finger === first || finger === second) onTwoFingers(finger, before, finger === first ? second : first)
  } else if (start) onOneFinger(start, at, event.type === "pointerup")
  if (event.type === "pointermove") return
  clearTimeout(longPress)
  releaseButtons()
  fingers.delete(event.pointerId)
}
