// Unattended access: exchanges a device's link and its second factor for the link to one visit.
// The messages are those of node/sharing/links/sign_in_messages.py.

import { hex, unhex } from "../bytes.ts"
import { element, messageOf, onClick, onSubmit, setEnabled, setText, setVisible } from "../dom.ts"
import { _ } from "../language/catalogue.ts"
import { formatUtc } from "../language/formats.ts"
import { received } from "../language/received.ts"
import { asSentence, showCard } from "../notices.ts"
import { recall, remember } from "../storage.ts"
import { onJson } from "../visit/connection.ts"
import { Kind } from "../visit/protocol.ts"
import { on } from "../visit/state.ts"
import type { DeviceLink, Link } from "./address.ts"

/** How long tor tries to reach an onion service. */
const SIGN_IN_MS = 120_000
const GONE = 410
const TERMS = _(
  "The owner records this session: the screen, your actions on it, file transfers and chat. " +
    "If you sign in, this page signs that you have been informed of this.",
)
const UNREACHABLE = _("the machine does not answer: try again, or choose “New Tor circuit for this site”")

type Ticket = Partial<Record<"visit" | "secret" | "owner" | "name" | "error", string>>

function requestTicket({ host, deviceSecret }: DeviceLink, password: string): Promise<Ticket> {
  const body = JSON.stringify({ secret: hex(deviceSecret), password })
  return fetch(`http://${host}/access`, {
    method: "POST",
    body,
    signal: AbortSignal.timeout(SIGN_IN_MS),
  })
    .then((response) => response.json())
    .catch(() => ({}))
}

/** Return the link to a ticket's visit. Throws the machine's refusal. */
function linkOf(host: string, ticket: Ticket): Link {
  const { visit, secret, owner, name = "", error } = ticket
  if (!visit || !secret || !owner) throw new Error(error ? received(error) : UNREACHABLE)
  const path = `/visit/${encodeURIComponent(visit)}`
  return { host, secret: unhex(secret), ownerPrefix: unhex(owner), device: { path, name } }
}

/** Withdraw the offer to sign in again if a visit has ended with the revocation of its device. */
function watchForRevocation(link: Link): Link {
  on("ended", async () => {
    const response = await fetch(`http://${link.host}${link.device?.path}/`, { cache: "no-store" }).catch(() => null)
    if (response?.status === GONE) setVisible("here", false)
  })
  return link
}

/**
 * Ask for the second factor until the machine accepts it, unless this tab was reloaded during a visit.
 * A ticket is worthless once the machine has ended its visit, and the guest is then told why.
 */
export function signIn(link: DeviceLink): Promise<Link> {
  const key = `${link.host}/${hex(link.deviceSecret)}/ticket`
  on("ended", () => remember(key, ""))
  const kept = recall(key)
  if (kept) return Promise.resolve(watchForRevocation(linkOf(link.host, JSON.parse(kept))))
  const field = element("factor", HTMLInputElement)
  showCard(_("Sign in"), TERMS)
  setVisible("sign-in", true)
  field.focus()
  return new Promise((resolve) => {
    onSubmit("sign-in", async () => {
      setEnabled("sign-in-submit", false)
      setText("sign-in-problem", "")
      try {
        const ticket = await requestTicket(link, field.value)
        const visit = linkOf(link.host, ticket)
        remember(key, JSON.stringify(ticket))
        field.value = ""
        setVisible("sign-in", false)
        resolve(watchForRevocation(visit))
      } catch (error) {
        setText("sign-in-problem", asSentence(messageOf(error)))
        setEnabled("sign-in-submit", true)
        field.select()
      }
    })
  })
}

/** Show the link with which the owner lets this guest return. */
export function setUpDeviceOffer(): void {
  const dialog = element("device", HTMLDialogElement)
  onClick("device-close", () => dialog.close())
  onJson<{ link: string; password: string; until: number }>(Kind.device, ({ link, password, until }) => {
    setText("device-until", formatUtc(until))
    element("device-link", HTMLInputElement).value = link
    element("device-password", HTMLInputElement).value = password
    setVisible("device-browser", Boolean(password))
    setVisible("device-node", !password)
    if (!dialog.open) dialog.showModal()
  })
}
