// Collects the guest's actions into entries of the sequence. Pointer movements and wheel steps are coalesced per tick.
import type { InputAction } from "../visit/protocol.ts"
import { visit } from "../visit/state.ts"
import { sequence } from "./delivery.ts"
import type { PendingPaste } from "./sequence.ts"

const TICK_MS = 33
const STEPS_MAX = 20

let moved: InputAction | null = null
/** Where the guest last pointed on the desktop. */
export let position: [number, number] = [0, 0]
/** Fractions of a step, down and to the right, which a touchpad reports. */
let wheel: [number, number] = [0, 0]
let wheelModifiers = ""

const isListening = (): boolean => !visit.isObserver && !visit.isOver && !visit.isWaiting

/** Add a button, key or text at once, after the movements that preceded it. `at` is the time of its event. */
export function act(action: InputAction, at?: number): void {
  flush([action], at)
}

/** Give a paste its place in the sequence. */
export function addPaste(pending: PendingPaste): void {
  flush()
  if (isListening()) sequence.paste(pending)
}

export function movePointer([x, y]: [number, number]): void {
  if (wheel.some(Math.trunc) && (x !== position[0] || y !== position[1])) flush() // they belong to the old position
  position = [x, y]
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

function flush(following: InputAction[] = [], at?: number): void {
  const actions: InputAction[] = moved ? [moved] : []
  const down = Math.trunc(wheel[0])
  const right = Math.trunc(wheel[1])
  if (wheelModifiers) actions.push(...wheelButtons(down, 4), ...wheelButtons(right, 6))
  else if (down || right) actions.push(["w", down, right])
  moved = null
  wheel = [wheel[0] - down, wheel[1] - right]
  actions.push(...following)
  if (actions.length && isListening()) sequence.add(actions, at)
}

export function setUpActions(): void {
  setInterval(() => {
    flush()
    sequence.tick()
  }, TICK_MS)
}
