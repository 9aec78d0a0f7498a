// One line in a list of transfers: a name, a progress bar and the state.
import { formatSize } from "../bytes.ts"
import { byId, create } from "../dom.ts"

/** The progress or the result of a transfer. */
export interface TransferStatus {
  id: string
  at?: number
  size?: number
  name?: string
  error?: string
  /** Whether the error is a broken connection, after which the transfer can be resumed. */
  lost?: boolean
}

/** Where the guest sees how a transfer is doing. */
export interface Progress {
  showProgress(at: number, size: number, detail?: string): void
  showLost(): void
  finish(result: string, hasFailed?: boolean): void
}

export class TransferRow implements Progress {
  private isFinished = false
  private readonly state = create("span", { className: "muted" }, "waiting")
  private readonly bar: HTMLProgressElement
  private readonly cancel: HTMLButtonElement

  constructor(list: string, name: string, onCancel?: () => void) {
    this.bar = create("progress", { value: 0, ariaLabel: name })
    this.cancel = create("button", { hidden: !onCancel, onclick: onCancel, ariaLabel: `Cancel ${name}` }, "Cancel")
    byId(list).append(create("li", {}, create("bdi", {}, name), this.state, this.bar, this.cancel))
  }

  showProgress(at: number, size: number, detail = ""): void {
    if (this.isFinished) return
    this.bar.value = size ? at / size : 0
    this.state.textContent = `${formatSize(at)} of ${formatSize(size)}${detail}`
  }

  showLost(): void {
    if (!this.isFinished) this.state.textContent = "the connection was lost; waiting to resume"
  }

  /** Show the result. The first one stays. */
  finish(result: string, hasFailed = false): void {
    if (this.isFinished) return
    this.isFinished = true
    this.state.textContent = result
    this.state.className = hasFailed ? "problem" : "muted"
    this.bar.remove()
    this.cancel.remove()
  }
}
