// Parses a link: http://HOST/#FRAGMENT, where the fragment is the base32 of a secret and the start of the owner's key.
// A device's link for unattended access is http://HOST/access#FRAGMENT, and its fragment is one secret.

import { sha3_256 } from "@noble/hashes/sha3.js"
import { type Bytes, join, same, utf8 } from "../bytes.ts"
import { _ } from "../language/catalogue.ts"

const BASE32 = "abcdefghijklmnopqrstuvwxyz234567"
/** The grammar of node/sharing/links/link.py. A gateway without Tor, as in tests, has a loopback address. */
const LINK = /(?:([a-z2-7]{56})\.onion(?::80)?|(127\.0\.0\.1:\d+))(\/access)?\/?(?:\?[^#]*)?#([a-z2-7]{52})/

export interface Link {
  host: string
  secret: Bytes
  /** The first 16 bytes of the owner's public key. */
  ownerPrefix: Bytes
  /** For the visit of a device that has signed in: what precedes the gateway's paths, and the device's name. */
  device?: { path: string; name: string }
}

export interface DeviceLink {
  host: string
  deviceSecret: Bytes
}

function fromBase32(text: string): Bytes {
  const bits = [...text].map((letter) => BASE32.indexOf(letter).toString(2).padStart(5, "0")).join("")
  return Uint8Array.from(bits.match(/.{8}/g) ?? [], (byte) => Number.parseInt(byte, 2))
}

/** Undo what messengers do to a link: escaping, even repeatedly, wrapping, quoting and invisible characters. */
function restore(text: string): string {
  const unescaped = text.replace(/%(?:25)*([0-9a-f]{2})/gi, (_, code) => String.fromCharCode(Number.parseInt(code, 16)))
  return unescaped.replace(/=\r?\n|[^!-~]|>/g, "").toLowerCase()
}

/** Return whether an onion address has the checksum of its key, and version 3. */
function isOnion(address: Bytes): boolean {
  const checksum = sha3_256(join(utf8(".onion checksum"), address.subarray(0, 32), [3])).subarray(0, 2)
  return same(address.slice(32), join(checksum, [3]))
}

/** Find the link in a text. Throws an error with a message for the guest. */
export function parseLink(text: string): Link | DeviceLink {
  const [, onion, loopback = "", access, fragment] = LINK.exec(restore(text)) ?? []
  if (!fragment) throw new Error(_("this is not a complete link: copy all of it, including the 52 characters after #"))
  if (onion && !isOnion(fromBase32(onion)))
    throw new Error(_("the link's onion address contains a typo: copy the link again"))
  const bytes = fromBase32(fragment)
  const host = onion ? `${onion}.onion` : loopback
  if (access) return { host, deviceSecret: bytes }
  return { host, secret: bytes.slice(0, 16), ownerPrefix: bytes.slice(16, 32) }
}

/** Return whether a host from the desktop is of the same kind as the link's, so that it cannot lead out of Tor. */
export function isAlike(host: string, linkHost: string): boolean {
  return (linkHost.endsWith(".onion") ? /^[a-z2-7]{56}\.onion$/ : /^127\.0\.0\.1:\d+$/).test(host)
}
