// Notices that nothing arrives from the desktop. A page cannot get a new circuit alone, so only the guest can act on that.
import { _ } from "../language/catalogue.ts"

/** As in node/sharing/guest/silence.py. The desktop sends its status every 5 seconds. */
const SILENCE_MS = 60_000
/** The desktop sends nothing while the consent dialog is open, for up to ten minutes, or after Ctrl-Z. */
const EXPECTED_MS = 600_000 + SILENCE_MS

export const NEW_CIRCUIT = _(
  "press Save to keep your video, then choose “New Tor circuit for this site” in Tor Browser's menu. " +
    "The link still works in this tab.",
)

/** Reports each silence once, and its end. The connection stays open, because a large frame may still be arriving. */
export class SilenceWatch {
  private timer = 0
  private isSilent = false

  constructor(private readonly onChange: (isSilent: boolean) => void) {}

  /** Start the deadline again. `expectsSilence` says that the desktop may have a reason to send nothing. */
  restart(expectsSilence: boolean): void {
    this.stop()
    this.timer = setTimeout(() => this.report(true), expectsSilence ? EXPECTED_MS : SILENCE_MS)
  }

  stop(): void {
    clearTimeout(this.timer)
    this.report(false)
  }

  private report(isSilent: boolean): void {
    if (isSilent !== this.isSilent) this.onChange(isSilent)
    this.isSilent = isSilent
  }
}
