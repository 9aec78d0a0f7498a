// The parts of the viewer that decide what a paste means.
import { setUpCopy } from "../../node/sharing/page/src/clipboard/copy.ts"
import { setUpPaste } from "../../node/sharing/page/src/clipboard/paste.ts"
import { setUpClipboardSource } from "../../node/sharing/page/src/clipboard/source.ts"
import { setUpActions } from "../../node/sharing/page/src/input/actions.ts"
import { setUpDelivery } from "../../node/sharing/page/src/input/delivery.ts"
import { setUpKeyboard } from "../../node/sharing/page/src/input/keyboard.ts"
import { noteFrame } from "../../node/sharing/page/src/video/staleness.ts"
import { onJson, startVisit } from "../../node/sharing/page/src/visit/connection.ts"
import { Kind } from "../../node/sharing/page/src/visit/protocol.ts"
import { setUpRights } from "../../node/sharing/page/src/visit/rights.ts"

export { sequence } from "../../node/sharing/page/src/input/delivery.ts"
export { press } from "../../node/sharing/page/src/input/mouse.ts"
export { Kind }

const PARTS = [setUpRights, setUpActions, setUpKeyboard, setUpClipboardSource, setUpPaste, setUpCopy, setUpDelivery]
for (const setUp of PARTS) setUp()
onJson<number>(Kind.frame, (time) => noteFrame(time, time))
startVisit({ socketUrl: "", filesUrl: "", isLocal: true, accepts: () => true, retry: () => 500, setName() {} })
