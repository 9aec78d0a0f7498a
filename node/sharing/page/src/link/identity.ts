// The key that the page makes for one link, and what else it must remember across a reload.

import { ed25519 } from "@noble/curves/ed25519.js"
import { type Bytes, hex, join, randomBytes, unhex, utf8, viewOf } from "../bytes.ts"
import { _ } from "../language/catalogue.ts"
import { hash, type Session } from "../proofs.ts"
import { recall, remember } from "../storage.ts"
import type { Link } from "./address.ts"

// The default table takes half a second to compute, which would delay the first picture.
ed25519.Point.BASE.precompute(4)

/** The guest's identity for one link. It ends with the tab. */
export class Identity {
  readonly key: Bytes
  /** A value that is committed to before the owner's nonce is known, so that neither side can choose the code. */
  readonly reveal: Bytes
  private readonly seed: Bytes
  private readonly prefix: string

  constructor(link: Link) {
    this.prefix = `${link.host}/${hex(link.secret)}`
    this.seed = unhex(this.pin("seed", hex(randomBytes(32))))
    this.key = ed25519.getPublicKey(this.seed).slice()
    this.reveal = hash([utf8("lucid/link-reveal/v1"), this.seed])
  }

  get name(): string {
    return recall(`${this.prefix}/name`) ?? ""
  }

  set name(name: string) {
    remember(`${this.prefix}/name`, name)
  }

  sign(domain: string, network: Bytes, message: Bytes): Bytes {
    return ed25519.sign(join(utf8(`lucid/${domain}/v1`), network, message), this.seed).slice()
  }

  /** Return the code that both sides compare. Throws if an earlier connection had another one. */
  verificationCode(of: Session, nonce: Bytes): string {
    const digest = hash([utf8("lucid/link-code/v1"), of.owner, this.key, of.session, nonce, this.reveal])
    const digits = String(viewOf(digest).getBigUint64(0) % 1_000_000n).padStart(6, "0")
    if (this.pin("code", hex(digest)) !== hex(digest))
      throw new Error(
        _("the verification code has changed, so this may be another desktop: ask the owner for a new link"),
      )
    return `${digits.slice(0, 3)} ${digits.slice(3)}`
  }

  /** Return the first value that was given for a name. */
  private pin(name: string, value: string): string {
    const pinned = recall(`${this.prefix}/${name}`) ?? value
    remember(`${this.prefix}/${name}`, pinned)
    return pinned
  }
}
