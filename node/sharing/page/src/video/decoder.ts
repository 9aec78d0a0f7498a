// What the three video decoders have in common.
import type { Frame, Segment } from "../mp4.ts"

/** A decoded frame. */
export interface Picture {
  width: number
  height: number
  /** The frame's time in the recording. */
  time: number
  /** Draw the picture at its natural size, with its top left corner at this position. */
  draw(context: CanvasRenderingContext2D, x: number, y: number): void
  close(): void
}

/** Receives a decoder's results. */
export interface DecoderOutput {
  /** Take a frame that is to be drawn and acknowledged in its turn. */
  decoded(number: number, picture: Picture): void
  /** Acknowledge a frame that a video element has accepted. */
  received(number: number): void
  /** Draw what a video element shows now, which is one of the frames with the numbers `first` to `last`. */
  playing(picture: Picture, first: number, last: number): void
  failed(reason: string): void
}

/** Decodes one segment. */
export interface Decoder {
  decode(frame: Frame): void
  /** Stop decoding. No output follows. */
  close(): void
}

/** A way to decode that works in this browser. */
export interface DecoderKind {
  name: "WebCodecs" | "WebAssembly" | "Media Source"
  supports(segment: Segment): boolean
  open(segment: Segment, output: DecoderOutput): Decoder
}

/** Constrained Baseline at level 3.1, with which a browser is asked whether it has H.264 at all. */
export const PROBE_CODEC = "avc1.42e01f"
