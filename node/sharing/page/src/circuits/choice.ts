// Which circuit carries the picture, and when to dial or close one. node/sharing/circuits/choice.py explains the
// rules and the constants, and a test keeps the two in step.

export const TICK_MS = 100
const PING_MS = 400
const GRACE_MS = 200
const AVOID_MS = 10_000
const DRAIN_MS = 2000
const DEAD_MS = 10_000
export const SHARED_STALL_MS = 2000
const STALLS_KEPT = 16
const SAMPLES_MIN = 4
const SAMPLES_KEPT = 25
const GAIN_MS = 20
const CANDIDATES = 8
const KEPT = 3
const OPEN_MAX = KEPT + 1
const SLOW_DIAL_MS = 10_000
const REPLACE_MS = 60_000
const REPLACE_LAST_SPARE_MS = 10_000
const DOUBLINGS = 5

export interface Step<Key> {
  pings: boolean
  dials: boolean
  closes: Key[]
}

class Candidate<Key> {
  samples: number[] = []
  stalledAt = -Infinity
  leftAt = -Infinity

  /** `answered` is the time of the newest ping that the circuit has answered. */
  constructor(
    readonly key: Key,
    public answered: number,
  ) {}

  get roundTrip(): number {
    return this.samples.length >= SAMPLES_MIN ? Math.min(...this.samples) : Infinity
  }
}

export class CircuitChoice<Key> {
  number = 1
  private current: Candidate<Key>
  private readonly first: Candidate<Key>
  private open: Candidate<Key>[]
  private pingedAt = -Infinity
  private dialledAt = -Infinity
  private sharedStalls: { start: number; end: number }[] = []
  private doubtedAt = Infinity
  private dials = 0
  private readonly dialling: number[] = []
  private failures = 0
  private wasAllSilent = false

  constructor(
    first: Key,
    private heardAt: number,
  ) {
    this.current = this.first = new Candidate(first, heardAt)
    this.open = [this.first]
  }

  get chosen(): Key {
    return this.current.key
  }

  onDialled(now: number, began: number, circuit: Key | null): void {
    this.dialling.splice(this.dialling.indexOf(began), 1)
    if (circuit === null) this.failures++
    else this.open.push(new Candidate(circuit, now))
  }

  onClosed(now: number, circuit: Key): void {
    const closed = this.open.find(({ key }) => key === circuit)
    if (!closed) return
    this.open = this.open.filter((other) => other !== closed)
    if (!closed.samples.length) this.failures++
    const [next] = this.answeringSince(Math.max(...this.open.map(({ answered }) => answered)) - PING_MS)
    if (closed === this.current && next) this.choose(now, next)
  }

  onHeard(now: number, circuit: Key): void {
    if (now - this.heardAt >= SHARED_STALL_MS)
      this.sharedStalls = [...this.sharedStalls, { start: this.heardAt, end: now }].slice(-STALLS_KEPT)
    this.heardAt = now
    if (circuit === this.chosen) this.doubtedAt = Infinity
  }

  onPong(now: number, circuit: Key, sent: number): void {
    const one = this.open.find(({ key }) => key === circuit)
    if (!one || sent < one.answered || sent > now) return
    if (!one.samples.length) this.failures = 0
    one.answered = sent
    one.samples = [...one.samples, now - sent].slice(-SAMPLES_KEPT)
    if (sent > this.current.answered) this.doubtedAt = Math.min(this.doubtedAt, now)
  }

  /** Decide what is due. Call this every TICK_MS, and when a circuit has closed. */
  tick(now: number): Step<Key> {
    if (!this.open.length) return { pings: false, dials: false, closes: [] }
    this.reconsider(now)
    if (this.isSearchFutile()) this.dials = CANDIDATES
    const closes = this.losers(now).map(({ key }) => key)
    for (const circuit of closes) this.onClosed(now, circuit)
    const pings = now - this.pingedAt >= PING_MS
    if (pings) this.pingedAt = now
    const dials = this.mayDial(now)
    if (dials) {
      this.dials++
      this.dialling.push(now)
      this.dialledAt = now
    }
    return { pings, dials, closes }
  }

  private answeringSince(time: number): Candidate<Key>[] {
    const byRoundTrip = (a: Candidate<Key>, b: Candidate<Key>) => a.roundTrip - b.roundTrip || 0
    return this.open.filter(({ answered }) => answered >= time).sort(byRoundTrip)
  }

  private measured(): Candidate<Key>[] {
    return this.answeringSince(-Infinity).filter(({ roundTrip }) => roundTrip < Infinity)
  }

  private candidates(): Candidate<Key>[] {
    return this.measured().filter((one) => one !== this.first)
  }

  private candidatesKept(now: number): number {
    if (this.dials >= CANDIDATES) return KEPT
    const isHeldUp = this.open.includes(this.first) && this.dialling.some((began) => now - began >= SLOW_DIAL_MS)
    return isHeldUp ? 1 : KEPT - 1
  }

  private isFirstUnwanted(): boolean {
    const enough = this.dials < CANDIDATES ? KEPT : KEPT - 1
    return this.open.includes(this.first) && this.candidates().length >= enough
  }

  private isSearchFutile(): boolean {
    const best = this.candidates()
    const spread = (best[KEPT - 1]?.roundTrip ?? Infinity) - (best[0]?.roundTrip ?? 0)
    return this.failures >= KEPT || spread <= GAIN_MS
  }

  private choose(now: number, next: Candidate<Key>): void {
    this.current.leftAt = now
    this.current = next
    this.number++
    this.doubtedAt = Infinity
    this.pingedAt = -Infinity
  }

  private reconsider(now: number): void {
    const { current } = this
    if (now - this.doubtedAt >= GRACE_MS) {
      const ahead = this.answeringSince(current.answered + 1).find(({ samples }) => samples.length)
      if (!ahead) return
      current.stalledAt = now
      this.choose(now, ahead)
      return
    }
    const unwanted = this.isFirstUnwanted() ? this.first : null
    const toBeat = current === unwanted ? Infinity : current.roundTrip - GAIN_MS
    const better = this.answeringSince(current.answered - (current === unwanted ? PING_MS : 0)).find(
      (one) => one !== current && one !== unwanted && now - one.stalledAt >= AVOID_MS && one.roundTrip < toBeat,
    )
    if (better) this.choose(now, better)
  }

  private lag(answered: number, newest: number): number {
    let lag = newest - answered
    for (const { start, end } of this.sharedStalls)
      lag -= Math.max(0, Math.min(end, newest) - Math.max(start, answered))
    return lag
  }

  private losers(now: number): Candidate<Key>[] {
    const newest = Math.max(0, ...this.open.filter(({ samples }) => samples.length).map(({ answered }) => answered))
    const isAllSilent = now - this.heardAt >= SHARED_STALL_MS
    const losers = this.open.filter(({ answered }) => this.lag(answered, newest) > DEAD_MS)
    let ranked = this.measured()
    if (this.isFirstUnwanted()) {
      ranked = this.candidates()
      losers.push(this.first)
    }
    losers.push(...this.candidates().slice(this.candidatesKept(now)))
    if (isAllSilent && !this.wasAllSilent && now - this.dialledAt >= REPLACE_MS)
      losers.push(...ranked.filter((one) => one !== this.current).slice(KEPT - 2))
    this.wasAllSilent = isAllSilent
    return [...new Set(losers)].filter((one) => now - one.leftAt >= DRAIN_MS && one !== this.current)
  }

  private mayDial(now: number): boolean {
    const count = this.open.length + this.dialling.length
    if (this.dials < CANDIDATES) return count < (this.open.includes(this.first) ? OPEN_MAX : KEPT)
    const pause = (count > 1 ? REPLACE_MS : REPLACE_LAST_SPARE_MS) * 2 ** Math.min(this.failures, DOUBLINGS)
    return count < KEPT && now - this.dialledAt >= pause
  }
}
