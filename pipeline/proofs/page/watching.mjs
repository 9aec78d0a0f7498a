// The part of the page that asks for the passphrase, and then shows the recording with its audit trail.
import { VIDEO } from "./archive.mjs"
import { firstFrameTime } from "./bundle.mjs"
import { MalformedError } from "./cbor.mjs"
import { DamagedChunkError, passphraseRecipients, Recording, unlock } from "./decryption.mjs"
import { byId, nextTask } from "./dom.mjs"
import { EventList } from "./event_list.mjs"
import { Excerpt } from "./excerpt.mjs"
import { compareExhibit, ExhibitError } from "./exhibit.mjs"
import { describeFailure, Player, zeroOf } from "./player.mjs"
import { showRemarks } from "./remarks.mjs"
import { label } from "./texts.mjs"
import { readTrail, waitOf } from "./trail.mjs"

let current = new AbortController()

/** Returns whether the page can play a bundle with this verdict. */
export const isPlayable = (verdict) => verdict.kind !== "visit" && !verdict.faults.length && Boolean(verdict.withChunks || verdict.sealedDisclosures) && passphraseRecipients(verdict).length > 0

/** Returns whether a session ended while it was waiting for its first guest. */
export const hasOnlyWaited = ({ manifest, chunks }) => waitOf(manifest) > 0 && !chunks.some(({ stream, plain }) => stream === VIDEO && plain)

/** Stops playback and removes everything that was decrypted. */
export function stopWatching() {
  current.abort()
  for (const id of ["watch", "screen", "stage", "trail", "blurred", "silent"]) byId(id).hidden = true
  for (const id of ["picture", "events", "marks", "unlocking", "failure"]) byId(id).replaceChildren()
  byId("passphrase").value = ""
  showRemarks()
}

/** Asks for the passphrase of a playable bundle. `onLearned` gets the proved `excerpt` if it is one, the `trail`, and then `tailsMatch` or a `failure`.
 * For the files of an `exhibit`, it first gets the `videoDigest` if they match, or else the `mismatch`. */
export function offerToWatch(verdict, exhibit, onLearned) {
  current = new AbortController()
  const { signal } = current
  const [form, field, status] = ["unlock", "passphrase", "unlocking"].map(byId)
  let isBusy = false
  const submit = async (event) => {
    event.preventDefault()
    if (isBusy) return
    isBusy = true
    Object.assign(status, { className: "", textContent: label("unlocking") })
    await nextTask()
    let problem = "wrongPassphrase"
    const secret = await unlock(verdict, field.value).catch(() => void (problem = "noMemory"))
    if (signal.aborted) return
    if (!secret) {
      isBusy = false
      Object.assign(status, { className: "bad", textContent: label(problem) })
      return field.select()
    }
    field.value = ""
    const recording = verdict.sealedDisclosures ? await proveExcerpt(verdict, secret, signal, onLearned) : new Recording(verdict, secret)
    if (recording && exhibit) await compareFiles(exhibit, recording, signal, onLearned)
    if (recording && !signal.aborted) await watch(recording, signal, onLearned, { keepsPosition: Boolean(exhibit || verdict.sealedDisclosures) })
  }
  form.addEventListener("submit", submit, { signal })
  byId("watched").textContent = label(verdict.sealedDisclosures ? "watchExcerpt" : "watch")
  form.hidden = byId("watch").hidden = false
}

/** Returns the excerpt once all its content is proved, or null. */
async function proveExcerpt(verdict, secret, signal, onLearned) {
  const progress = async (fraction) => {
    signal.throwIfAborted()
    byId("unlocking").textContent = label("provingExcerpt", Math.round(100 * fraction))
    await nextTask()
  }
  try {
    const excerpt = await Excerpt.prove(verdict, secret, progress)
    signal.throwIfAborted()
    onLearned({ excerpt })
    byId("result").scrollIntoView() // the verdict has changed
    return excerpt
  } catch (error) {
    if (signal.aborted) return null
    const failure = error instanceof MalformedError ? label("excerptDamaged", error.message) : describeFailure(error)
    byId("unlock").hidden = true
    byId("failure").textContent = failure
    if (error instanceof MalformedError) onLearned({ failure })
    return null
  }
}

/** Compares an exhibit's files with its recording. The proof's own recording can be watched even if they differ. */
async function compareFiles(exhibit, recording, signal, onLearned) {
  const progress = async (fraction) => {
    signal.throwIfAborted()
    byId("unlocking").textContent = label("comparingVideo", Math.round(100 * fraction))
    await nextTask()
  }
  const outcome = await compareExhibit(exhibit, recording, progress).then(
    (videoDigest) => ({ videoDigest }),
    (error) => (error instanceof ExhibitError ? { mismatch: error } : error instanceof DamagedChunkError ? { failure: describeFailure(error) } : {}),
  )
  if (signal.aborted) return
  onLearned(outcome)
  byId("result").scrollIntoView() // the verdict has changed
}

async function watch(recording, closed, onLearned, { keepsPosition }) {
  const playback = new AbortController()
  closed.addEventListener("abort", () => playback.abort())
  const onFailure = (error) => {
    if (playback.signal.aborted) return
    playback.abort()
    byId("stage").hidden = true
    byId("failure").textContent = hasOnlyWaited(recording) ? label("noGuestCame") : describeFailure(error)
    if (error instanceof DamagedChunkError) onLearned({ failure: describeFailure(error) })
  }
  const isWhole = recording instanceof Recording
  let [player, list] = [null, null]
  byId("unlock").hidden = true
  byId("screen").hidden = false
  try {
    const zero = await zeroOf(recording)
    if (closed.aborted) return
    player = new Player(recording, zero, { signal: playback.signal, onTime: (time) => list?.follow(time), onFailure })
    byId("stage").hidden = false
    byId("play").focus({ preventScroll: keepsPosition })
  } catch (error) {
    onFailure(error)
  }
  const onChoose = (time) => {
    if (!player || playback.signal.aborted) return
    player.seek(time - player.zero)
    byId("stage").scrollIntoView({ block: "nearest" })
  }
  // Bookmarks count from the first picture or sound. The player's own clock counts from the opening.
  if (isWhole) showRemarks(recording.opening.session, recording, player && { firstFrame: firstFrameTime(recording) - player.zero, seek: (position) => onChoose(player.zero + position) })
  try {
    const trail = await readTrail(recording, closed)
    if (closed.aborted) return
    onLearned({ trail }) // first, because the report numbers the guests
    list = new EventList(trail, { signal: closed, onChoose })
    byId("trail").hidden = false
    if (!isWhole) return
    await player?.indexed // it opens the video's chunks anyway
    await recording.checkTails(closed)
    if (!closed.aborted) onLearned({ tailsMatch: true })
  } catch (error) {
    if (closed.aborted) return
    onFailure(error)
    onLearned({ failure: describeFailure(error) }) // also if the video has already failed for another reason
  }
}
