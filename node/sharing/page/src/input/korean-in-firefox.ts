// Keeps Firefox from discarding Korean letters on a busy computer.
//
// When the caret moves outside a composition, Firefox tells its own main process, which talks to the input method. If
// the next composition has begun by then, it resets the input method at the end of that one (`OnSelectionChange` in
// widget/gtk/IMContextWrapper.cpp). A Korean syllable ends only with the first letter of the next, so the reset discards
// that letter. The caret moves in this way for every space, and with ibus for every finished syllable.
//
// So while the guest types Korean, such text goes to the desktop without entering the field, and only compositions move
// the caret. The price is that a conversion to Hanja sees the earlier syllables without their spaces, or with ibus not
// at all. Other scripts are left alone, because some input methods revise the text before the caret all the time.

import { keyboardField } from "../dom.ts"
import { usesTouch } from "./focus.ts"

const IS_FIREFOX = "mozInnerScreenX" in globalThis
const HANGUL = /\p{Script=Hangul}/u
const OTHER_LETTER = /(?!\p{Script=Hangul})\p{L}/u

let isTypingKorean = false

/** Hand over the plain text between Korean compositions, instead of letting it into the field. */
export function divertKoreanText(take: (text: string) => void): void {
  if (!IS_FIREFOX) return
  keyboardField.addEventListener("compositionupdate", ({ data }) => {
    if (data) isTypingKorean = HANGUL.test(data)
  })
  keyboardField.addEventListener("beforeinput", (event) => {
    if (event.inputType !== "insertText" || !event.data || !event.cancelable) return
    if (OTHER_LETTER.test(event.data)) isTypingKorean = false
    if (!isTypingKorean || usesTouch()) return
    event.preventDefault()
    take(event.data)
  })
}
