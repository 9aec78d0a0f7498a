// The worker that decodes H.264 with tinyh264 and converts the pictures to RGBA. It is bundled separately.
import load, { type TinyH264 } from "tinyh264/es/TinyH264.js"
import { type Bytes, join, viewOf } from "../bytes.ts"
import { isSei, unitsOf } from "../mp4.ts"
import { chooseConversion } from "./simd-colours.ts"

const PICTURE_READY = 1
const START_CODE = [0, 0, 0, 1]
const SPARE_BUFFERS = 3

const toRgba = chooseConversion()

interface SegmentRequest {
  type: "segment"
  segment: number
  description: Bytes
  width: number
  height: number
}

interface FrameRequest {
  type: "frame"
  number: number
  time: number
  units: Bytes
}

export type WorkerRequest = SegmentRequest | FrameRequest | { type: "recycle"; pixels: ArrayBuffer }

export type WorkerResult =
  | { type: "ready" }
  | { type: "failed"; segment: number; reason: string }
  | { type: "picture"; segment: number; number: number; time: number; pixels: ArrayBuffer }

function post(result: WorkerResult, transfer: Transferable[] = []): void {
  self.postMessage(result, { transfer })
}

/** Return the one sequence parameter set and the one picture parameter set of an `avcC` box as an Annex B stream. */
function parameterSets(description: Bytes): Bytes {
  const view = viewOf(description)
  const end = 8 + view.getUint16(6)
  const picture = description.subarray(end + 3, end + 3 + view.getUint16(end + 1))
  return join(START_CODE, description.subarray(8, end), START_CODE, picture)
}

/** Put a start code before each NAL unit that the decoder needs. */
function toAnnexB(picture: Bytes): Bytes {
  return join(...[...unitsOf(picture)].flatMap((unit) => (isSei(unit) ? [] : [START_CODE, unit])))
}

/** Decodes the frames of one segment. */
class SegmentDecoder {
  private readonly storage: number
  /** Three integers that the library fills in: the picture's address, its coded width and its coded height. */
  private readonly results: number
  private readonly spare: ArrayBuffer[] = []

  constructor(
    private readonly library: TinyH264,
    private readonly of: SegmentRequest,
  ) {
    this.storage = library._h264bsdAlloc()
    this.results = library._malloc(12)
    library._h264bsdInit(this.storage, 0)
    this.feed(parameterSets(of.description))
  }

  decode({ number, time, units }: FrameRequest): void {
    const { library, results } = this
    const { segment, width, height } = this.of
    const status = this.feed(toAnnexB(units))
    if (status !== PICTURE_READY) throw new Error(`a frame was refused with status ${status}`)
    const result = (index: number) => library.getValue(results + 4 * index, "i32")
    const pixels = this.spare.pop() ?? new ArrayBuffer(4 * width * height)
    toRgba(library.HEAPU8.subarray(result(0)), result(1), result(2), new Int32Array(pixels), width, height)
    post({ type: "picture", segment, number, time, pixels }, [pixels])
  }

  /** Keep a buffer that the page has drawn, because allocating one for each frame keeps the garbage collector busy. */
  recycle(pixels: ArrayBuffer): void {
    const fits = pixels.byteLength === 4 * this.of.width * this.of.height
    if (fits && this.spare.length < SPARE_BUFFERS) this.spare.push(pixels)
  }

  close(): void {
    this.library._h264bsdShutdown(this.storage)
    this.library._h264bsdFree(this.storage)
    this.library._free(this.results)
  }

  private feed(stream: Bytes): number {
    const { library, storage, results } = this
    const input = library._malloc(stream.length)
    library.HEAPU8.set(stream, input)
    const status = library._h264bsdDecode(storage, input, stream.length, results, results + 4, results + 8)
    library._free(input)
    return status
  }
}

function serve(library: TinyH264): void {
  let decoder: SegmentDecoder | null = null
  let segment = 0
  self.onmessage = ({ data: request }: MessageEvent<WorkerRequest>) => {
    try {
      if (request.type === "frame") decoder?.decode(request)
      else if (request.type === "recycle") decoder?.recycle(request.pixels)
      else {
        segment = request.segment
        decoder?.close()
        decoder = null
        decoder = new SegmentDecoder(library, request)
      }
    } catch (error) {
      post({ type: "failed", segment, reason: String(error) })
    }
  }
  post({ type: "ready" })
}

/** The decoder's module in gzip and base64, which the build inserts. */
declare const DECODER_GZIP: string

async function loadDecoder(): Promise<TinyH264> {
  const packed = new Blob([Uint8Array.from(atob(DECODER_GZIP), (character) => character.charCodeAt(0))])
  const unpacked = packed.stream().pipeThrough(new DecompressionStream("gzip"))
  return load({ wasmBinary: await new Response(unpacked).arrayBuffer() })
}

loadDecoder().then(serve, (error) => post({ type: "failed", segment: 0, reason: String(error) }))
