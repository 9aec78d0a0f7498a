// The marks of guests by link in a manifest. The sentences must equal those of pipeline/proofs/link_guests.py.
import { hex } from "./cbor.mjs"

const MARK = /^guest ([0-9a-f]{64}) came by link: /

export const isLinkGuestNote = ({ what }) => MARK.test(what)

/** Returns the keys, in hex, of the participants who came by link. */
export function linkParticipants({ incidents, participants }) {
  const marked = new Set(incidents.map(({ what }) => MARK.exec(what)?.[1]))
  return [...new Set(participants.map(({ key }) => hex(key)))].filter((key) => marked.has(key))
}

export const unprovenByLink = (key) =>
  `that the guest by link with key ${key} agreed to or saw anything: the owner served the page that made this key, so its signatures prove nothing against the guest`
