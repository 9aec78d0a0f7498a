// The route through the guest's own node (`lucid-node connect`), which holds the key and does all the signing.
import { bigEndian, join } from "../bytes.ts"
import { notify } from "../notices.ts"
import { onJson, type Route, send } from "./connection.ts"
import { askConsent } from "./consent.ts"
import { Kind } from "./protocol.ts"
import { type Outcome, on, update } from "./state.ts"

const RETRY_MAX_MS = 1000
/** What follows a frame's number, so that the node knows which receipt it may sign. */
const SUFFIXES: Record<Outcome, number[]> = { shown: [], unseen: [0], received: [1] }
const TERMS = "This session is recorded on these terms. If you agree, your node signs the recording notice."

/** Create the route, and handle the messages that only the node sends. */
export function nodeRoute(): Route {
  on("frameDone", (number, outcome) => send(Kind.shown, join(bigEndian(number, 4), SUFFIXES[outcome])))
  onJson<{ code: string }>(Kind.link, ({ code }) => update({ code }))
  onJson<string>(Kind.again, (instructions) => notify(instructions, true))
  onJson<string[]>(Kind.terms, (policy) =>
    askConsent({ terms: TERMS, policy, onAgree: () => send(Kind.consent, ""), onDecline: () => send(Kind.no, "") }),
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
        const advice = "Check that the desktop is still being shared, and that your node has joined the same network"
        notify(`Cannot connect: ${reason}. ${advice} as its owner's. Retrying.`, true)
      }
      return Math.min(RETRY_MAX_MS, 100 * 2 ** attempts)
    },
  }
}
