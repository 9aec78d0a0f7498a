// The one sequence of a guest's input. It numbers each entry, and keeps it until the desktop has applied it.
//
// The desktop decides what is lost. A loss closes the epoch, and only `resume` opens the next. There is no DOM and no
// timer here, so that tests can drive it.
import { _ } from "../language/catalogue.ts"
import type { Applied, InputAction, InputEntry, InputMessage } from "../visit/protocol.ts"

/** Even if JSON escapes every character, a part fits in a message. */
const PART_CHARACTERS = 32_000
/** The desktop refuses input that has waited longer for an upload. */
const RESERVED_MS = 120_000
/** The time that a program gets to react to input, for example by copying. */
const REACTION_MS = 300
/** A later copy is no longer taken for a reaction: COPY_S in node/sharing/clipboards/paste_check.py. */
const COPY_MS = 3000
const DOUBLE_CLICK_MS = 300
const DOUBLE_CLICK_PX = 5
/** A delay that would split a double click, and how long another is expected after one. */
const JITTER_MS = 250
const JITTER_MEMORY_MS = 60_000
/** The desktop cancels the drag of a guest who is silent. */
const DRAG_KEEPALIVE_MS = 5000

export interface Environment {
  send(message: InputMessage): void
  /** Return the milliseconds of a monotonic clock. */
  now(): number
  randomId(): string
}

/** How much did not arrive. It never holds the text, which may be a password. */
export interface Loss {
  reason: string
  /** False if the desktop could not say what it has applied. */
  isCertain: boolean
  keys: number
  clicks: number
  drags: number
  scrolls: number
  pastes: number
}

/** Whether the desktop has applied the input before a paste, and whether it has also had time to report its effects. */
export interface EarlierInput {
  isApplied: boolean
  isSettled: boolean
}
export type PasteOutcome = InputAction[] | { failure: string }
/** Called repeatedly once it is a paste's turn. While it returns null, all later input waits. */
export type PendingPaste = (earlier: EarlierInput) => PasteOutcome | null

interface Entry {
  at: number
  seen: number
  actions: InputAction[]
  /** Whether it only moves a pointer that has no button down. */
  isHover?: boolean
  isPaste?: boolean
  pending?: PendingPaste
  failure?: string
  /** Set on an entry that is never sent, and only waits for the input before it. */
  onSettled?: () => void
}

const isWheelButton = (button: number): boolean => button >= 4 && button <= 7
const isLeftPress = (action: InputAction): boolean => action[0] === "b" && action[1] === 1 && action[2]

/** Divide actions into lists that each fit in a message. */
function divide(actions: InputAction[]): InputAction[][] {
  const lists: InputAction[][] = []
  let current: InputAction[] = []
  for (const action of actions) {
    if (action[0] === "t" || action[0] === "p") {
      const characters = [...action[1]]
      while (characters.length > PART_CHARACTERS) {
        const part = characters.splice(0, PART_CHARACTERS).join("")
        lists.push([...current, action[0] === "p" ? ["p", part, true] : ["t", part]])
        current = []
      }
      current.push([action[0], characters.join("")])
    } else current.push(action)
  }
  return [...lists, current]
}

export class InputSequence {
  /** Set from a loss until `resume`. What the guest does meanwhile is added to it. */
  loss: Loss | null = null
  isConnected = false
  private stream: string
  private epoch = 0
  /** The number of acknowledged entries in this epoch. `sent` follows them, and `unsent` follows that. */
  private applied = 0
  private sent: Entry[] = []
  private unsent: Entry[] = []
  private frame = { number: 0, at: -Infinity }
  private readonly pressed = new Set<number>()
  private addedAt = 0
  private actedAt = -Infinity
  private appliedAt = -Infinity
  private jitterAt = -Infinity
  private leftPressAt = -Infinity

  constructor(private readonly environment: Environment) {
    this.stream = environment.randomId()
  }

  /** The number of entries that the desktop has yet to apply, apart from hovering. */
  get waiting(): number {
    return [...this.sent, ...this.unsent].filter((entry) => !entry.isHover).length
  }

  /** How long the oldest of them has waited. */
  get waitedMs(): number {
    const oldest = [...this.sent, ...this.unsent].find((entry) => !entry.isHover)
    return oldest ? this.environment.now() - oldest.at : 0
  }

  /** Return whether a copy that is reported now results from input, all of which was made before a time. */
  isCopyFromBefore(time: number): boolean {
    const isReacting = this.sent.some((entry) => !entry.isHover) || this.environment.now() - this.appliedAt < COPY_MS
    return isReacting && this.actedAt <= time
  }

  /** Note the frame that the guest sees, and by how much it came later than frames usually do. */
  noteFrame(number: number, lateMs = 0): void {
    this.frame = { number, at: this.environment.now() }
    if (lateMs > JITTER_MS) this.jitterAt = this.frame.at
  }

  /** Append what the guest did at the time `at`. */
  add(actions: InputAction[], at = this.environment.now()): void {
    const isHover = !this.pressed.size && actions.every(([type]) => type === "m")
    if (!isHover) this.actedAt = at
    for (const action of actions) {
      if (action[0] === "b" && action[2]) this.pressed.add(action[1])
      else if (action[0] === "b") this.pressed.delete(action[1])
    }
    // The pointer's path and its rests open submenus, so movements are merged only once they would arrive too late.
    const isOverdue = at - (this.unsent[0]?.at ?? at) > RESERVED_MS
    if (isHover && isOverdue && this.unsent.at(-1)?.isHover) this.unsent.pop()
    for (const part of divide(actions)) this.append({ at, seen: this.frame.number, actions: part, isHover })
  }

  /** Append a paste, whose content may depend on earlier input or need an upload. */
  paste(pending: PendingPaste): void {
    this.append({ at: this.environment.now(), seen: this.frame.number, actions: [], isPaste: true, pending })
  }

  /** Call back once the desktop has reported the effects of all input so far, or has lost it. Later input waits. */
  afterSettling(onSettled: () => void): void {
    if (this.loss) onSettled()
    else this.append({ at: this.environment.now(), seen: this.frame.number, actions: [], onSettled })
  }

  /** Append a loss that only the viewer knows of. The desktop stops there. */
  interrupt(failure: string): void {
    this.append({ at: this.environment.now(), seen: this.frame.number, actions: [["u", false]], failure })
  }

  /** Start on a new connection. The desktop ignores the entries that it already has. */
  connect(): void {
    this.isConnected = true
    this.environment.send({ stream: this.stream })
    for (const message of this.sent.map((entry, index) => this.messageOf(entry, index))) this.environment.send(message)
    this.flush()
  }

  disconnect(): void {
    this.isConnected = false
  }

  onApplied({ stream, epoch, applied, lost, partial }: Applied): void {
    if (stream !== this.stream || epoch !== this.epoch || this.loss) return
    const done = this.sent.splice(0, applied - this.applied)
    this.applied += done.length
    if (done.some((entry) => !entry.isHover)) this.appliedAt = this.environment.now()
    if (lost) this.close(this.sent[0]?.failure ?? lost, true, partial)
    else this.flush()
  }

  /** Start a new stream, because the desktop cannot account for this one. Unacknowledged input counts as lost. */
  restart(reason: string, isLost = this.waiting > 0): void {
    if (isLost && !this.loss) this.close(reason, false)
    this.stream = this.environment.randomId()
    this.epoch = this.loss ? -1 : 0 // a stream starts with epoch 0, which `resume` then opens
    this.applied = this.frame.number = 0
    this.sent = []
    for (const entry of this.unsent.splice(0)) entry.onSettled?.()
  }

  /** Open the next epoch, because the guest has seen the loss and chosen to continue. */
  resume(): void {
    if (!this.loss) return
    this.loss = null
    this.epoch++
    this.applied = 0
    this.pressed.clear()
    this.add([])
  }

  /** Send what has become ready. Call this many times a second. */
  tick(): void {
    if (this.pressed.size && this.environment.now() - this.addedAt > DRAG_KEEPALIVE_MS) this.add([])
    this.flush()
  }

  private append(entry: Entry): void {
    this.addedAt = this.environment.now()
    if (this.loss) countLost(this.loss, entry)
    else this.unsent.push(entry)
    this.flush()
  }

  private flush(): void {
    for (let next = this.unsent[0]; next && this.isConnected; next = this.unsent[0]) {
      if (next.pending || next.onSettled) {
        if (!this.resolve(next)) return
        continue
      }
      if (next.actions.some(isLeftPress)) {
        if (this.awaitsSecondClick(next)) return
        this.leftPressAt = next.at
      }
      this.unsent.shift()
      this.sent.push(next)
      this.environment.send(this.messageOf(next, this.sent.length - 1))
    }
  }

  /** Replace the first unsent entry with its actions, if any. Return false if it has to go on waiting. */
  private resolve({ at, seen, pending }: Entry): boolean {
    const isApplied = this.sent.every((entry) => entry.isHover)
    // Only a later frame shows that no report is stuck in a stall.
    const isSettled = isApplied && this.frame.at - this.appliedAt >= REACTION_MS
    if (!pending) {
      if (isSettled) this.unsent.shift()?.onSettled?.()
      return isSettled
    }
    const hasExpired = this.environment.now() - at > RESERVED_MS
    const outcome = hasExpired
      ? { failure: _("a paste took more than two minutes") }
      : pending({ isApplied, isSettled })
    if (!outcome) return false
    if ("failure" in outcome) this.unsent[0] = { at, seen, actions: [["u", false]], isPaste: true, ...outcome }
    else {
      const parts = divide(outcome)
      this.unsent.splice(0, 1, ...parts.map((actions) => ({ at, seen, actions, isPaste: actions === parts.at(-1) })))
    }
    return true
  }

  /** On a jittery connection a first click waits briefly, so that a double click travels in one piece. */
  private awaitsSecondClick(press: Entry): boolean {
    const now = this.environment.now()
    if (now - this.jitterAt > JITTER_MEMORY_MS || now - press.at > DOUBLE_CLICK_MS) return false
    if (press.at - this.leftPressAt <= DOUBLE_CLICK_MS) return false
    const [, x, y] = press.actions.find((action) => action[0] === "m") ?? ["m", 0, 0]
    const isPartOfClick = (action: InputAction): boolean =>
      action[0] === "m" ? Math.hypot(action[1] - x, action[2] - y) <= DOUBLE_CLICK_PX : action[0] === "b" && !action[2]
    return this.unsent.slice(1).every((entry) => !entry.isPaste && entry.actions.every(isPartOfClick))
  }

  private messageOf({ at, seen, actions }: Entry, index: number): InputEntry {
    const { stream, epoch } = this
    return { stream, epoch, n: this.applied + index + 1, at: Math.round(at), seen, do: actions }
  }

  private close(reason: string, isCertain: boolean, partial = 0): void {
    const entries = [...this.sent.splice(0), ...this.unsent.splice(0)]
    const firstButton = entries
      .flatMap(eventsOf)
      .slice(partial)
      .find((event) => event[0] === "b")
    const wasDragging = firstButton ? !firstButton[2] : this.pressed.size > 0
    this.loss = { reason, isCertain, keys: 0, clicks: 0, drags: Number(wasDragging), scrolls: 0, pastes: 0 }
    for (const [index, entry] of entries.entries()) countLost(this.loss, entry, index ? 0 : partial)
    for (const entry of entries) entry.onSettled?.()
  }
}

/** List an entry's events as the desktop counts them: one for each action, or for each character of a text. */
function eventsOf({ actions }: Entry): InputAction[] {
  return actions.flatMap((action): InputAction[] =>
    action[0] === "t" ? Array.from(action[1], () => action) : [action],
  )
}

function countLost(loss: Loss, entry: Entry, appliedEvents = 0): void {
  if (entry.isPaste) loss.pastes++
  else
    for (const event of eventsOf(entry).slice(appliedEvents)) {
      if (event[0] === "k" || event[0] === "t") loss.keys++
      else if (event[0] === "w") loss.scrolls += Math.abs(event[1]) + Math.abs(event[2])
      else if (event[0] === "b" && event[2]) loss[isWheelButton(event[1]) ? "scrolls" : "clicks"]++
    }
}
