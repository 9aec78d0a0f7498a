// The viewer's entry point. It checks the browser, and then connects in one of three modes:
//
//   connect      served by the guest's own node at http://127.0.0.1:PORT/TOKEN/
//   link         served by the owner's gateway at http://ONION/#FRAGMENT, or at http://ONION/access#FRAGMENT
//   standalone   opened as a file, and given a link by the guest

import { setUpCopy } from "./clipboard/copy.ts"
import { setUpPaste } from "./clipboard/paste.ts"
import { setUpClipboardSource } from "./clipboard/source.ts"
import { setUpDiagnostics } from "./diagnostics.ts"
import { messageOf, setVisible } from "./dom.ts"
import { setUpChoosing } from "./files/choosing.ts"
import { setUpDownloads } from "./files/downloads.ts"
import { setUpResuming } from "./files/resuming.ts"
import { setUpUploads } from "./files/uploads.ts"
import { setUpActions } from "./input/actions.ts"
import { setUpBanner } from "./input/banner.ts"
import { setUpDelivery } from "./input/delivery.ts"
import { setUpFocus } from "./input/focus.ts"
import { setUpKeyboard } from "./input/keyboard.ts"
import { setUpModifiers } from "./input/modifiers.ts"
import { setUpMouse } from "./input/mouse.ts"
import { setUpPointer } from "./input/pointer.ts"
import { setUpPointing } from "./input/pointing.ts"
import { _ } from "./language/catalogue.ts"
import { translatePage } from "./language/static-texts.ts"
import { parseLink } from "./link/address.ts"
import { LinkRoute } from "./link/link-route.ts"
import { setUpDeviceOffer, signIn } from "./link/sign-in.ts"
import { askForLink } from "./link/standalone.ts"
import { setStatus, setUpNotices, showCard } from "./notices.ts"
import { setUpChat } from "./panels/chat.ts"
import { setUpPanels } from "./panels/panels.ts"
import { setUpSession } from "./panels/session.ts"
import { setUpSpecialKeys } from "./panels/special-keys.ts"
import { loadHash } from "./proofs.ts"
import { setUpSound } from "./sound/speaker.ts"
import { setUpTitle } from "./title.ts"
import { decoderName, findDecoder, setUpPlayback } from "./video/playback.ts"
import { setUpResize } from "./video/resize.ts"
import { setUpStaleness } from "./video/staleness.ts"
import { setUpView } from "./video/view.ts"
import { type Route, startVisit } from "./visit/connection.ts"
import { setUpConsent } from "./visit/consent.ts"
import { setUpEvidence } from "./visit/evidence.ts"
import { setUpLeaving } from "./visit/leaving.ts"
import { nodeRoute } from "./visit/node-route.ts"
import { setUpRights } from "./visit/rights.ts"

/** The parts of the page. Listeners of the same event run in this order. */
const PARTS = [
  ...[setUpNotices, setUpTitle, setUpConsent, setUpRights, setUpEvidence, setUpLeaving, setUpDiagnostics],
  ...[setUpStaleness, setUpView, setUpPlayback, setUpResize, setUpSound],
  ...[setUpActions, setUpModifiers, setUpFocus, setUpKeyboard, setUpMouse, setUpPointer, setUpPointing],
  ...[setUpClipboardSource, setUpPaste, setUpCopy, setUpResuming, setUpUploads, setUpChoosing, setUpDownloads],
  ...[setUpDelivery, setUpBanner],
  ...[setUpPanels, setUpSpecialKeys, setUpChat, setUpSession, setUpDeviceOffer],
]

async function chooseRoute(): Promise<Route> {
  const isFile = location.protocol === "file:"
  // A messenger may have escaped the # of a link, which makes the fragment a path.
  if (!isFile && !/^\/(access\/?)?($|%)/.test(location.pathname)) return nodeRoute()
  const link = isFile ? await askForLink() : parseLink(location.href)
  return new LinkRoute("deviceSecret" in link ? await signIn(link) : link)
}

/**
 * Wait until the page is in view. Firefox loads visited pages again, hidden, to make their thumbnails. Through the
 * guest's node, such a page would sign the recording notice and take the desktop from the guest's tab.
 */
async function waitUntilShown(): Promise<void> {
  while (document.hidden)
    await new Promise((resolve) => document.addEventListener("visibilitychange", resolve, { once: true }))
}

async function main(): Promise<void> {
  translatePage()
  for (const setUp of PARTS) setUp()
  addEventListener("hashchange", () => location.reload()) // the guest has entered another link
  showCard(_("Connecting…"), "")
  // The first message uses up a link, and changing the security level restarts Tor Browser, so this comes first.
  const [canDecode] = await Promise.all([findDecoder(), loadHash()])
  if (!canDecode) {
    showCard(
      _("This browser cannot show the desktop"),
      _("It blocks or lacks every video decoder that the viewer can use"),
    )
    setVisible("advice", true)
    return
  }
  for (const id of ["consent-slow", "slow"]) setVisible(id, decoderName() === "Media Source")
  const route = await chooseRoute()
  showCard(_("Connecting…"), "")
  setStatus(_("connecting"))
  setVisible("toolbar", true)
  if (route.isLocal) await waitUntilShown()
  startVisit(route)
}

main().catch((error) => showCard(_("Cannot open the desktop"), messageOf(error)))
