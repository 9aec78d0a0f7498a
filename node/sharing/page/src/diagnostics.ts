// A read-only view of the viewer's state as `window.lucid`, for tests, benchmarks and bug reports.
import { pastesDesktop } from "./clipboard/source.ts"
import { sequence } from "./input/delivery.ts"
import { decoderName } from "./video/playback.ts"
import { newest } from "./video/staleness.ts"
import { monitors, zoom } from "./video/view.ts"
import { circuits } from "./visit/connection.ts"
import { visitFile } from "./visit/evidence.ts"
import { type Outcome, on, visit } from "./visit/state.ts"

export function setUpDiagnostics(): void {
  const frames: Record<Outcome, number> = { shown: 0, unseen: 0, received: 0 }
  on("frameDone", (_number, outcome) => frames[outcome]++)
  const snapshot = () => ({
    ...visit,
    circuits: circuits(),
    decoder: decoderName(),
    fileBytes: visitFile.size,
    frames,
    heldInput: sequence.waiting,
    inputLoss: sequence.loss,
    monitors,
    newest,
    pastesDesktop: pastesDesktop(),
    zoom,
  })
  Object.defineProperty(window, "lucid", { get: () => structuredClone(snapshot()) })
}
