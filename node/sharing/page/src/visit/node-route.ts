// The route through the guest's own node (`lucid-node connect`), which holds the key and does all the signing.

import { bigEndian, join, unhex } from "../bytes.ts"
import { _ } from "../language/catalogue.ts"
import { received } from "../language/received.ts"
import { notify } from "../notices.ts"
import { policySentences } from "../proofs.ts"
import { onJson, type Route, send } from "./connection.ts"
import { askConsent } from "./consent.ts"
import { Kind } from "./protocol.ts"
import { type Outcome, on, update } from "./state.ts"

const RETRY_MAX_MS = 1000
/** What follows a frame's number, so that the node knows which receipt it may sign. */
const SUFFIXES: Record<Outcome, number[]> = { shown: [], unseen: [0], received: [1] }
const TERMS = _("This session is recorded on these terms. If you agree, your node signs the recording notice.")

/** What the node asks about. It has checked the policy, which is encoded and in hex, or empty. */
interface Conditions {
  policy: string
  archives: string[]
}

/** Create the route, and handle the messages that only the node sends. */
export function nodeRoute(): Route {
  on("frameDone", (number, outcome) => send(Kind.shown, join(bigEndian(number, 4), SUFFIXES[outcome])))
  onJson<{ code: string }>(Kind.link, ({ code }) => update({ code }))
  onJson<string>(Kind.again, (instructions) => notify(received(instructions), true))
  onJson<Conditions>(Kind.terms, ({ policy, archives }) =>
    askConsent({
      terms: TERMS,
      policy: policy ? policySentences(unhex(policy)) : [],
      archives,
      onAgree: () => send(Kind.consent, ""),
      onDecline: () => send(Kind.no, ""),
    }),
  )
  return {
    socketUrl: `ws://${location.host}${location.pathname}desk`,
    filesUrl: "files/",
    isLocal: true,
    accepts: () => true,
    setName: (name) => send(Kind.hello, name),
    retry({ reason, attempts, hasResponded }) {
      // Until the desktop first responds, the screen is empty and the status line is too short for the reason.
      if (reason && !hasResponded) {
        const advice = _(
          "Check that the desktop is still being shared, and that your node has joined the same network as its owner's.",
        )
        notify(_("Cannot connect: {reason}. {advice} Retrying.", { reason, advice }), true)
      }
      return Math.min(RETRY_MAX_MS, 100 * 2 ** attempts)
    },
  }
}
