// Parses a link: http://HOST/#FRAGMENT, where the fragment is the base32 of a secret and the start of the owner's key.
import type { Bytes } from "../bytes.ts"

const BASE32 = "abcdefghijklmnopqrstuvwxyz234567"
/** Messengers and mail programs often take the punctuation after a link for a part of it. */
const FRAGMENT = /^#([a-z2-7]{52})[^a-z0-9]*$/
const HOST = /^([a-z2-7]{56}\.onion|127\.0\.0\.1)$/

export interface Link {
  host: string
  secret: Bytes
  /** The first 16 bytes of the owner's public key. */
  ownerPrefix: Bytes
}

function fromBase32(text: string): Bytes {
  const bits = [...text].map((letter) => BASE32.indexOf(letter).toString(2).padStart(5, "0")).join("")
  return Uint8Array.from(bits.match(/.{8}/g) ?? [], (byte) => Number.parseInt(byte, 2))
}

/** Parse a link. Throws an error with a message for the guest. */
export function parseLink(text: string): Link {
  let url: URL
  try {
    url = new URL(decodeURIComponent(text).trim().toLowerCase())
  } catch {
    throw new Error("this is not a link: paste the whole link, which starts with http://")
  }
  if (url.protocol !== "http:" || !HOST.test(url.hostname))
    throw new Error("this is not a Lucid link: it must start with http:// and an address that ends in .onion")
  const fragment = FRAGMENT.exec(decodeURIComponent(url.hash))?.[1]
  if (!fragment) throw new Error("the link is incomplete: copy all of it, including the 52 characters after the #")
  const bytes = fromBase32(fragment)
  return { host: url.host, secret: bytes.slice(0, 16), ownerPrefix: bytes.slice(16, 32) }
}
