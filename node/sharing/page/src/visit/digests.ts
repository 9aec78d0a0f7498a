// The hashes of frames. Receipts and delivery statements both need them, and hashing is slow without WebAssembly.
import type { Bytes } from "../bytes.ts"
import type { Frame } from "../mp4.ts"
import { hash } from "../proofs.ts"

const known = new WeakMap<Frame, Bytes>()

/** Return the BLAKE3 of a frame's fragment. */
export function digestOf(frame: Frame): Bytes {
  const digest = known.get(frame) ?? hash([frame.fragment])
  known.set(frame, digest)
  return digest
}
