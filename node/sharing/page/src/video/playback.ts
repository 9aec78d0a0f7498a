// Chooses a decoder for each segment, and feeds it the desktop's frames.

import { messageOf, setText } from "../dom.ts"
import { _ } from "../language/catalogue.ts"
import { received } from "../language/received.ts"
import { type Frame, parseFrame, parseSegment, pictureOf, type Segment } from "../mp4.ts"
import { notify, setStatus } from "../notices.ts"
import { TileLayer } from "../tiles/layer.ts"
import { payloadsOf } from "../tiles/update.ts"
import { closeConnection, endVisit, onMessage } from "../visit/connection.ts"
import { Kind } from "../visit/protocol.ts"
import { emit, on, visit } from "../visit/state.ts"
import type { Decoder, DecoderKind, DecoderOutput } from "./decoder.ts"
import { probeMediaSource } from "./media-source.ts"
import { drawLateTiles, drawPicture, forgetPictures, queuePicture } from "./painter.ts"
import { probeWasm } from "./wasm.ts"
import { probeWebCodecs } from "./webcodecs.ts"

/** A decoder is given up after failing this often in a row without a picture. */
const FAILURES_MAX = 3
/** Tile updates do not wait longer for their frame, because a video element in a hidden tab reports none. */
const TILES_LAG_FRAMES = 250

/** The probes that have not run yet, best first. */
const probes = [probeWebCodecs, probeWasm, probeMediaSource]
let kind: DecoderKind | null = null
let current: { segment: Segment; decoder: Decoder; tiles: TileLayer } | null = null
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
  if (!isFound)
    endVisit(
      _("this browser cannot decode the video ({reason}): use a current Firefox, Chromium or Safari", { reason }),
    )
  closeConnection()
}

function onFailure(reason: string): void {
  stopDecoder()
  if (++failures >= FAILURES_MAX) void switchDecoder(reason)
  else {
    closeConnection() // a new connection starts with a keyframe
    setStatus(_("the video could not be decoded ({reason}); reconnecting", { reason }))
  }
}

function outputWith(tiles: TileLayer): DecoderOutput {
  return {
    decoded(number, picture) {
      failures = 0
      queuePicture(number, picture, tiles)
    },
    received: (number) => emit("frameDone", number, "received"),
    playing(picture, first, last) {
      failures = 0
      drawPicture(picture, tiles, first, last)
    },
    failed: (reason) => onFailure(received(reason)),
  }
}

function createTileLayer(): TileLayer {
  let isReported = false
  return new TileLayer({
    caughtUp: drawLateTiles,
    failed(reason) {
      if (!isReported)
        notify(
          _("Small text may be blurred, because its lossless copy cannot be read ({reason}).", {
            reason: received(reason),
          }),
        )
      isReported = true
    },
  })
}

function stopDecoder(): void {
  current?.decoder.close()
  current = null
}

function startSegment(segment: Segment): void {
  stopDecoder()
  if (visit.isOver || isSwitching) return
  if (kind?.supports(segment)) {
    const tiles = createTileLayer()
    current = { segment, tiles, decoder: kind.open(segment, outputWith(tiles)) }
  } else void switchDecoder(_("it lacks {codec}", { codec: segment.codec }))
}

function decode(frame: Frame): void {
  if (!current) return
  const { segment, tiles, decoder } = current
  try {
    decoder.decode(frame)
    tiles.add({ position: frame.number, size: segment, isKey: frame.isKey, payloads: payloadsOf(pictureOf(frame)) })
    tiles.advance(frame.number - TILES_LAG_FRAMES)
  } catch (error) {
    onFailure(messageOf(error))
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
