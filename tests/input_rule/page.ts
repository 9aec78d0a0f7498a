// The parts of the viewer that input passes through. Only the video decoder is replaced.
import { setUpPaste } from "../../node/sharing/page/src/clipboard/paste.ts"
import { setUpClipboardSource } from "../../node/sharing/page/src/clipboard/source.ts"
import { setUpResuming } from "../../node/sharing/page/src/files/resuming.ts"
import { setUpUploads } from "../../node/sharing/page/src/files/uploads.ts"
import { setUpActions } from "../../node/sharing/page/src/input/actions.ts"
import { setUpBanner } from "../../node/sharing/page/src/input/banner.ts"
import { setUpDelivery } from "../../node/sharing/page/src/input/delivery.ts"
import { setUpFocus } from "../../node/sharing/page/src/input/focus.ts"
import { setUpKeyboard } from "../../node/sharing/page/src/input/keyboard.ts"
import { setUpMouse } from "../../node/sharing/page/src/input/mouse.ts"
import { setUpPointer } from "../../node/sharing/page/src/input/pointer.ts"
import { setUpRights } from "../../node/sharing/page/src/visit/rights.ts"
import { noteFrame, setUpStaleness } from "../../node/sharing/page/src/video/staleness.ts"
import { onMessage, send, startVisit } from "../../node/sharing/page/src/visit/connection.ts"
import { Kind } from "../../node/sharing/page/src/visit/protocol.ts"

const PARTS = [
  ...[setUpRights, setUpStaleness, setUpActions, setUpFocus, setUpKeyboard, setUpMouse, setUpPointer],
  ...[setUpClipboardSource, setUpPaste, setUpResuming, setUpUploads, setUpDelivery, setUpBanner],
]
for (const setUp of PARTS) setUp()

onMessage(Kind.frame, (content) => {
  const view = new DataView(content.buffer, content.byteOffset)
  noteFrame(view.getUint32(0), view.getUint32(content.length - 4)) // a simulated picture is its own time
  send(Kind.shown, content.subarray(0, 4))
})
startVisit({ socketUrl: "", filesUrl: "", isLocal: true, accepts: () => true, retry: () => 500, setName() {} })
