// The route straight to the owner's gateway. The page does a node's work: the handshake, consent and receipts.

import { type Bytes, bigEndian, fromUtf8, hex, isZero, join, same, unhex, utf8 } from "../bytes.ts"
import { messageOf } from "../dom.ts"
import { _ } from "../language/catalogue.ts"
import { dismissNote, isNoteShown, notify, setStatus, showCard } from "../notices.ts"
import { consentMessage, hash, isSignedByOwner, openPolicy, policySentences, type Session } from "../proofs.ts"
import { closeConnection, endVisit, type Failure, onMessage, type Route, send, sendJson } from "../visit/connection.ts"
import { askConsent } from "../visit/consent.ts"
import { Kind, type Welcome } from "../visit/protocol.ts"
import { on, update, visit } from "../visit/state.ts"
import { isAlike, type Link } from "./address.ts"
import { Identity } from "./identity.ts"
import { RECEIPT_MS, Receipts } from "./receipts.ts"
import { NEW_CIRCUIT, SilenceWatch } from "./silence.ts"

const RETRY_MAX_MS = 5000
const PROBABLY_ENDED_MS = 120_000
const SLOW_RETRY_MS = 30_000
/** Firefox has forgotten a single failed WebSocket after this time. */
const FORGOTTEN_MS = 61_000
/** How long tor tries to reach an onion service. */
const PROBE_MS = 120_000
const TERMS = _(
  "The owner records this session: the screen, your actions on it, file transfers and chat. " +
    "If you agree, this page signs that you have been informed of this.",
)
const SILENT = _("Nothing arrives from the desktop, so the Tor circuit may be stuck. If this lasts, {advice}", {
  advice: NEW_CIRCUIT,
})
const SEEMS_ENDED = _(
  "The desktop has not answered for two minutes. The Tor circuit may be stuck: {advice} If that does not help, the session may have ended.",
  { advice: NEW_CIRCUIT },
)
const UNREACHABLE = _(
  "A new link can take a minute to become reachable, and it works only in Tor Browser. This page keeps trying. " +
    "If this lasts, choose “New Tor circuit for this site” in Tor Browser's menu.",
)

type Challenge = Record<"owner" | "session" | "network" | "nonce" | "challenge" | "signature" | "files", string> & {
  /** The message of this kind that will follow, so that the guest can be asked a round trip sooner. */
  terms?: Terms
}

interface Terms {
  session: string
  network: string
  policy: string
  started: number
  signed: string
  archives?: string[]
}

function stop(reason: string, title: string, button = ""): void {
  endVisit(reason, { title, button })
  closeConnection()
}

function showSilence(isSilent: boolean): void {
  if (isSilent) notify(SILENT, true)
  else if (isNoteShown(SILENT)) dismissNote()
}

/** Handle a JSON message, and end the visit if that fails. */
function onChecked<Content>(kind: Kind, handler: (content: Content) => void): void {
  onMessage(kind, (content) => {
    try {
      handler(JSON.parse(fromUtf8(content)))
    } catch (error) {
      stop(messageOf(error), _("This desktop cannot be trusted"))
    }
  })
}

export class LinkRoute implements Route {
  readonly socketUrl: string
  readonly isLocal = false
  readonly signOut?: () => void
  filesUrl = ""
  private readonly identity: Identity
  private readonly address: Bytes
  private readonly base: string
  /** Set once the owner has proved their key on the current connection. */
  private proven: { of: Session; receipts: Receipts } | null = null
  private hasSentName = false
  private hasAsked = false
  private seemsEnded = false
  private closedAt = 0
  private isPaused = false
  private readonly silence = new SilenceWatch(showSilence)

  constructor(private readonly link: Link) {
    this.base = link.host + (link.device?.path ?? "")
    this.socketUrl = `ws://${this.base}/desk`
    this.identity = new Identity(link)
    if (link.device) {
      this.identity.name = link.device.name
      // If this request is lost, the visit ends for lack of a connection.
      this.signOut = () => void fetch(`http://${this.base}/`, { method: "DELETE" }).catch(() => {})
    }
    this.address = utf8(link.host)
    on("opened", () => sendJson(Kind.link, this.greet()))
    on("closed", () => {
      this.closedAt = performance.now()
      this.proven = null
      this.hasSentName = this.hasAsked = false
    })
    onChecked<Challenge>(Kind.link, (challenge) => this.answer(challenge))
    onChecked<Terms>(Kind.terms, (terms) => this.askConsent(terms))
    on("welcome", (welcome) => this.onWelcome(welcome))
    on("received", (kind) => this.noteActivity(kind === Kind.terms))
    on("rights", (rights) => {
      this.isPaused = Boolean(rights.paused)
      this.noteActivity()
    })
    on("ended", () => this.silence.stop())
    on("frame", (frame) => this.proven?.receipts.recordReceived(frame))
    on("frameDone", (number, outcome) => {
      send(Kind.shown, bigEndian(number, 4))
      this.proven?.receipts.recordDone(number, outcome)
    })
    on("ended", () => this.proven?.receipts.sign())
    setInterval(() => this.proven?.receipts.sign(), RECEIPT_MS)
  }

  readonly circuitUrl = (host: string): string | undefined =>
    isAlike(host, this.link.host) ? `ws://${host}${this.link.device?.path ?? ""}/desk` : undefined

  accepts(kind: string): boolean {
    return kind === Kind.no || (this.proven ? kind !== Kind.link : kind === Kind.link)
  }

  async greetAhead(): Promise<Bytes> {
    const response = await fetch(`http://${this.base}/desk`, { method: "POST", body: JSON.stringify(this.greet()) })
    if (!response.ok) throw new Error(_("the desktop has answered with status {status}", { status: response.status }))
    return new Uint8Array(await response.arrayBuffer())
  }

  setName(name: string): void {
    this.identity.name = name
    if (visit.isAdmitted || visit.isWaiting) send(Kind.hello, name)
  }

  retry({ attempts, elapsedMs, hasResponded }: Failure): number {
    if (!hasResponded) showCard(_("Cannot reach the desktop"), UNREACHABLE)
    if (elapsedMs < PROBABLY_ENDED_MS) return Math.min(RETRY_MAX_MS, 250 * 2 ** attempts)
    setStatus(_("no answer, so try a new Tor circuit; still trying to connect"))
    if (!this.seemsEnded) notify(SEEMS_ENDED, true)
    this.seemsEnded = true
    return SLOW_RETRY_MS
  }

  /**
   * Firefox delays a WebSocket by up to a minute after repeated failures, and abandons it after 20 seconds. It does
   * neither to a request, and any answer to that will do.
   */
  async isWorthTrying(): Promise<boolean> {
    const options = { mode: "no-cors", cache: "no-store", signal: AbortSignal.timeout(PROBE_MS) } as const
    try {
      await fetch(`http://${this.link.host}/probe`, options)
      return true
    } catch {
      return performance.now() - this.closedAt > FORGOTTEN_MS // the browser may block requests only
    }
  }

  private noteActivity(opensDialog = false): void {
    if (!visit.isOver) this.silence.restart(opensDialog || this.isPaused)
  }

  /** Return the handshake's first message, and start to wait for its answer. */
  private greet(): object {
    this.noteActivity()
    const { key, reveal } = this.identity
    return { secret: hex(this.link.secret), key: hex(key), commitment: hex(hash([reveal])), node: false }
  }

  private answer(challenge: Challenge): void {
    const { identity, address, link } = this
    const of = { owner: unhex(challenge.owner), session: unhex(challenge.session), network: unhex(challenge.network) }
    const nonce = unhex(challenge.nonce)
    const question = unhex(challenge.challenge)
    const isOwner =
      [of.session, of.network, nonce, question].every((value) => value.length === 32) &&
      same(of.owner.subarray(0, link.ownerPrefix.length), link.ownerPrefix) &&
      isSignedByOwner(of, "link-owner", join(address, of.session, identity.key, nonce), unhex(challenge.signature))
    if (!isOwner)
      throw new Error(
        _(
          "this desktop does not have the key that the link names: check it for a typo, or ask the owner for a new link",
        ),
      )
    update({ code: identity.verificationCode(of, nonce) })
    const signature = identity.sign("link-guest", of.network, join(address, of.session, question))
    sendJson(Kind.link, { challenge: challenge.challenge, signature: hex(signature), reveal: hex(identity.reveal) })
    send(Kind.hello, link.secret)
    this.filesUrl = `http://${this.base}/files/${encodeURIComponent(challenge.files)}/`
    this.proven = { of, receipts: new Receipts(identity, of) }
    if (challenge.terms) this.askConsent(challenge.terms)
  }

  private askConsent(terms: Terms): void {
    if (this.hasAsked) return
    this.hasAsked = true
    const of = this.proven?.of
    if (!of || terms.session !== hex(of.session) || terms.network !== hex(of.network))
      throw new Error(_("this desktop asks for a signature for another session: ask the owner for a new link"))
    const named = unhex(terms.policy)
    let policy: string[]
    try {
      policy = isZero(named) ? [] : policySentences(openPolicy(of, unhex(terms.signed), named))
    } catch {
      throw new Error(
        _(
          "this desktop's policy is not signed by its owner or does not match the session: ask the owner for a new link",
        ),
      )
    }
    const { archives = [] } = terms
    const onAgree = (name: string): void => {
      this.identity.name = this.link.device?.name ?? name
      this.noteActivity()
      send(Kind.consent, this.identity.sign("consent", of.network, consentMessage(of.session, named, terms.started)))
      this.sendName() // the owner is asked about this guest at once
    }
    showCard(_("Connecting…"), "")
    if (this.link.device && !policy.length && !archives.length) {
      onAgree("") // the sign-in form has shown the terms
      return
    }
    askConsent({
      terms: TERMS,
      policy,
      archives,
      ...(this.link.device ? {} : { owner: hex(of.owner) }),
      onAgree,
      onDecline: () =>
        stop(_("you did not agree to the recording, so you were not admitted"), _("Declined"), _("Retry")),
    })
  }

  /** Check the keys in the welcome, because the delivery statements are verified with them. */
  private onWelcome(welcome: Welcome): void {
    const expected = { ...this.proven?.of, guest: this.identity.key }
    const names = ["owner", "session", "network", "guest"] as const
    if (welcome.features && names.some((name) => welcome[name] !== hex(expected[name] ?? new Uint8Array()))) {
      stop(
        _("this desktop names other keys than it has proved: ask the owner for a new link"),
        _("This desktop cannot be trusted"),
      )
      return
    }
    if (this.seemsEnded) dismissNote()
    this.seemsEnded = false
    this.sendName()
  }

  private sendName(): void {
    if (this.identity.name && !this.hasSentName) send(Kind.hello, this.identity.name)
    this.hasSentName = true
  }
}
