// Typed access to the records, hashes and signatures that the viewer shares with the auditor's page.

import { encode } from "../../../../pipeline/proofs/page/cbor.mjs"
import { describePolicy } from "../../../../pipeline/proofs/page/policy.mjs"
import { pack, unpack } from "../../../../pipeline/proofs/page/records.mjs"
import { digest, hasher, signedBy } from "../../../../pipeline/proofs/page/signing.mjs"
import { type Bytes, same } from "./bytes.ts"
import { _ } from "./language/catalogue.ts"
import { DECIMAL_MARK } from "./language/formats.ts"

/** The desktop's owner and session, which every signature refers to. */
export interface Session {
  owner: Bytes
  session: Bytes
  network: Bytes
}

/** See pipeline/proofs/delivery.py. */
export interface SeenFrames {
  session: Bytes
  first: number
  last: number
  frames: number
  digest: Bytes
}

/** See pipeline/proofs/delivery.py. */
export interface Delivery extends Session {
  guest: Bytes
  header: Bytes
  keyframe: boolean
  items: number
  digest: Bytes
  receipts: { seen: SeenFrames }[]
}

interface Signed {
  body: Bytes
  signature: Bytes
}

let blake3: Awaited<ReturnType<typeof hasher>>

/** Load the fastest BLAKE3 that the browser allows. `hash` needs it. */
export async function loadHash(): Promise<void> {
  blake3 = await hasher()
}

/** Return the BLAKE3 of the concatenated parts. */
export function hash(parts: Bytes[]): Bytes {
  blake3.begin()
  for (const part of parts) blake3.update(part)
  return blake3.end()
}

/** Return whether the session's owner has signed a message. */
export function isSignedByOwner(of: Session, domain: string, message: Bytes, signature: Bytes): boolean {
  return signedBy(of.owner, signature, domain, of.network, message)
}

function openSigned(of: Session, domain: string, signed: Bytes): Bytes {
  const { body, signature } = unpack("Signed", signed) as Signed
  if (!isSignedByOwner(of, domain, body, signature)) throw new Error(_("the owner's signature is wrong"))
  return body
}

/** Decode a delivery statement. Throws unless the owner has signed it. */
export function openDelivery(of: Session, signed: Bytes): Delivery {
  return unpack("Delivery", openSigned(of, "delivery", signed)) as Delivery
}

/** Return an encoded policy. Throws unless the owner has signed it and its digest is `named`. */
export function openPolicy(of: Session, signed: Bytes, named: Bytes): Bytes {
  const body = openSigned(of, "policy", signed)
  if (!same(digest("policy", of.network, body), named)) throw new Error(_("the policy is not that of the session"))
  return body
}

/** Describe an encoded policy in the guest's language, with the sentences that `verify` prints in English. */
export const policySentences = (policy: Bytes): string[] => describePolicy(unpack("Policy", policy), _, DECIMAL_MARK)

export const receiptMessage = (seen: SeenFrames): Bytes => pack("SeenFrames", seen)
export const consentMessage = (session: Bytes, policy: Bytes, started: number): Bytes =>
  encode([session, policy, started])
