// Chooses a decoder for each segment, and feeds it the desktop's frames.
import { messageOf, setText } from "../dom.ts"
import { type Frame, parseFrame, parseSegment, type Segment } from "../mp4.ts"
import { setStatus } from "../notices.ts"
import { closeConnection, endVisit, onMessage } from "../visit/connection.ts"
import { Kind } from "../visit/protocol.ts"
import { emit, on, visit } from "../visit/state.ts"
import type { Decoder, DecoderKind, DecoderOutput } from "./decoder.ts"
import { probeMediaSource } from "./media-source.ts"
import { drawPicture, forgetPictures, queuePicture } from "./painter.ts"
import { probeWasm } from "./wasm.ts"
import { probeWebCodecs } from "./webcodecs.ts"

/** A decoder is given up after failing this often in a row without a picture. */
const FAILURES_MAX = 3

/** The probes that have not run yet, best first. */
const probes = [probeWebCodecs, probeWasm, probeMediaSource]
let kind: DecoderKind | null = null
let decoder: Decoder | null = null
let failures = 0
let isSwitching = false

export const decoderName = (): string => kind?.name ?? ""

/** Move on to the next decoder that works in this browser, and return whether there is one. */
export async function findDecoder(): Promise<boolean> {
  kind = null
  failures = 0
  while (!kind && probes.length)
    kind =
      (await probes
        .shift()?.()
        .catch(() => null)) ?? null
  setText("decoder", decoderName())
  return kind !== null
}

/** Replace the decoder, and reconnect to get a keyframe for the new one. */
async function switchDecoder(reason: string): Promise<void> {
  isSwitching = true
  const isFound = await findDecoder()
  isSwitching = false
  if (!isFound) endVisit(`this browser cannot decode the video (${reason}): use a current Firefox, Chromium or Safari`)
  closeConnection()
}

const output: DecoderOutput = {
  decoded(number, picture) {
    failures = 0
    queuePicture(number, picture)
  },
  received: (number) => emit("frameDone", number, "received"),
  playing(picture) {
    failures = 0
    drawPicture(picture)
  },
  failed(reason) {
    stopDecoder()
    if (++failures >= FAILURES_MAX) void switchDecoder(reason)
    else {
      closeConnection() // a new connection starts with a keyframe
      setStatus(`the video could not be decoded (${reason}); reconnecting`)
    }
  },
}

function stopDecoder(): void {
  decoder?.close()
  decoder = null
}

function startSegment(segment: Segment): void {
  stopDecoder()
  if (visit.isOver || isSwitching) return
  if (kind?.supports(segment)) decoder = kind.open(segment, output)
  else void switchDecoder(`it lacks ${segment.codec}`)
}

function decode(frame: Frame): void {
  try {
    decoder?.decode(frame)
  } catch (error) {
    output.failed(messageOf(error))
  }
}

export function setUpPlayback(): void {
  onMessage(Kind.segment, (header) => emit("segment", parseSegment(header)))
  onMessage(Kind.frame, (message) => emit("frame", parseFrame(message)))
  on("segment", startSegment)
  on("frame", decode)
  for (const event of ["closed", "ended"] as const)
    on(event, () => {
      stopDecoder()
      forgetPictures() // frame numbers are not valid on another connection
    })
}
