// One line in a list of transfers: a name, a progress bar and the state.

import { byId, create, showText } from "../dom.ts"
import { _ } from "../language/catalogue.ts"
import { formatSize } from "../language/formats.ts"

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
  private readonly state = create("span", { className: "muted" }, _("waiting"))
  private readonly bar: HTMLProgressElement
  private readonly cancel: HTMLButtonElement

  constructor(list: string, name: string, onCancel?: () => void) {
    this.bar = create("progress", { value: 0, ariaLabel: name })
    this.cancel = create(
      "button",
      { hidden: !onCancel, onclick: onCancel, ariaLabel: _("Cancel {name}", { name }) },
      _("Cancel"),
    )
    byId(list).append(create("li", {}, create("bdi", {}, name), this.state, this.bar, this.cancel))
  }

  showProgress(at: number, size: number, detail = ""): void {
    if (this.isFinished) return
    this.bar.value = size ? at / size : 0
    this.state.textContent = _("{done} of {size}", { done: formatSize(at), size: formatSize(size) }) + detail
  }

  showLost(): void {
    if (!this.isFinished) this.state.textContent = _("the connection was lost; waiting to resume")
  }

  /** Show the result. The first one stays. */
  finish(result: string, hasFailed = false): void {
    if (this.isFinished) return
    this.isFinished = true
    showText(this.state, result)
    this.state.className = hasFailed ? "problem" : "muted"
    this.bar.remove()
    this.cancel.remove()
  }
}
