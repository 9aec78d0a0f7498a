// Decodes Constrained Baseline with tinyh264, in the worker of worker.ts.
import { byId } from "../dom.ts"
import { pictureOf, type Segment } from "../mp4.ts"
import type { Decoder, DecoderKind, DecoderOutput } from "./decoder.ts"
import type { WorkerRequest, WorkerResult } from "./worker.ts"

let segments = 0

function open(worker: Worker, { description, width, height }: Segment, output: DecoderOutput): Decoder {
  const segment = ++segments // the worker may still be busy with frames of the previous one
  const post = (request: WorkerRequest, transfer: Transferable[] = []) => worker.postMessage(request, transfer)
  worker.onerror = (event) => output.failed(event.message)
  worker.onmessage = ({ data: result }: MessageEvent<WorkerResult>) => {
    if (result.type === "ready" || result.segment !== segment) return
    if (result.type === "failed") {
      output.failed(result.reason)
      return
    }
    const image = new ImageData(new Uint8ClampedArray(result.pixels), width, height)
    output.decoded(result.number, {
      width,
      height,
      time: result.time,
      draw: (context, x, y) => context.putImageData(image, x, y),
      close: () => post({ type: "recycle", pixels: result.pixels }, [result.pixels]),
    })
  }
  post({ type: "segment", segment, description, width, height })
  return {
    decode(frame) {
      const units = pictureOf(frame).slice()
      post({ type: "frame", number: frame.number, time: frame.time, units }, [units.buffer])
    },
    close() {
      worker.onmessage = worker.onerror = null
    },
  }
}

/** Start the worker, and return this decoder if the browser lets it run. */
export async function probeWasm(): Promise<DecoderKind | null> {
  if (typeof WebAssembly === "undefined") return null
  const worker = new Worker(URL.createObjectURL(new Blob([byId("worker").textContent], { type: "text/javascript" })))
  const isReady = await new Promise<boolean>((resolve) => {
    worker.onmessage = ({ data }: MessageEvent<WorkerResult>) => resolve(data.type === "ready")
    worker.onerror = () => resolve(false)
  })
  if (!isReady) {
    worker.terminate()
    return null
  }
  return {
    name: "WebAssembly",
    supports: (segment) => segment.isBaseline,
    open: (segment, output) => open(worker, segment, output),
  }
}
