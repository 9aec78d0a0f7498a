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
}

export class TransferRow {
  private readonly state = create("span", { className: "muted" }, "waiting")
  private readonly bar: HTMLProgressElement
  private readonly cancel: HTMLButtonElement

  constructor(list: string, name: string, onCancel?: () => void) {
    this.bar = create("progress", { value: 0, ariaLabel: name })
    this.cancel = create("button", { hidden: !onCancel, onclick: onCancel, ariaLabel: `Cancel ${name}` }, "Cancel")
    byId(list).append(create("li", {}, create("bdi", {}, name), this.state, this.bar, this.cancel))
  }

  showProgress(at: number, size: number, detail = ""): void {
    this.bar.value = size ? at / size : 0
    this.state.textContent = `${formatSize(at)} of ${formatSize(size)}${detail}`
  }

  finish(result: string, hasFailed = false): void {
    this.state.textContent = result
    this.state.className = hasFailed ? "problem" : "muted"
    this.bar.remove()
    this.cancel.remove()
  }
}
