// Collects the guest's actions into messages. Pointer movements and wheel steps are coalesced per tick.
import type { InputAction } from "../visit/protocol.ts"
import { sendInput } from "./staleness.ts"

const TICK_MS = 33
const STEPS_MAX = 20

let moved: InputAction | null = null
/** Fractions of a step, down and to the right, which a touchpad reports. */
let wheel: [number, number] = [0, 0]
let wheelModifiers = ""

/** Send a button, key or text at once, after the movements that preceded it. */
export function act(action: InputAction): void {
  flush()
  sendInput([action])
}

export function movePointer([x, y]: [number, number]): void {
  moved = ["m", x, y]
}

export function turnWheel(right: number, down: number, modifiers = ""): void {
  if (modifiers !== wheelModifiers) {
    flush()
    wheel = [0, 0]
  }
  wheelModifiers = modifiers
  wheel = [wheel[0] + down, wheel[1] + right]
}

/** Express steps as buttons 4 to 7, which every release of Lucid accepts, because "w" has no modifiers. */
function wheelButtons(steps: number, firstButton: number): InputAction[] {
  const button = firstButton + Number(steps > 0)
  const length = 2 * Math.min(Math.abs(steps), STEPS_MAX)
  return Array.from({ length }, (_, at) => ["b", button, at % 2 === 0, wheelModifiers])
}

function flush(): void {
  const actions: InputAction[] = moved ? [moved] : []
  const down = Math.trunc(wheel[0])
  const right = Math.trunc(wheel[1])
  if (wheelModifiers) actions.push(...wheelButtons(down, 4), ...wheelButtons(right, 6))
  else if (down || right) actions.push(["w", down, right])
  moved = null
  wheel = [wheel[0] - down, wheel[1] - right]
  if (actions.length) sendInput(actions)
}

export function setUpActions(): void {
  setInterval(flush, TICK_MS)
}
