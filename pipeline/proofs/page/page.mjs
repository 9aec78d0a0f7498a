// The auditor's page: accepts files, verifies them, and shows the report.
import { checkChain } from "./anchors.mjs"
import { bytesOf } from "./archive.mjs"
import { unreadVerdict, verdictToJson, verifyBundle } from "./bundle.mjs"
import { decode, hex, MalformedError } from "./cbor.mjs"
import { Recording, unlock } from "./decryption.mjs"
import { byId, createElement, enclosedText, formatSize, nextTask } from "./dom.mjs"
import { Excerpt } from "./excerpt.mjs"
import { declaredByExcerpt, readExcerpt } from "./excerpt_file.mjs"
import { LATEST_VERSION } from "./exhibit.mjs"
import { fingerprint, parseSigner } from "./fingerprint.mjs"
import { followLinksInFrame, isOutside, openFrame } from "./frame.mjs"
import { FILE_BYTES_MAX, isNetworkFile, isVoterList, readNetwork, readVoterList } from "./network.mjs"
import { decodeEmbedded, kindOf, unpackBundle } from "./packaging.mjs"
import { unpack } from "./records.mjs"
import { showRemarks } from "./remarks.mjs"
import { bundleReport, visitReport } from "./report.mjs"
import { readRootFile } from "./rfc3161.mjs"
import { verify } from "./signing.mjs"
import { LANGUAGE, label, PACKAGING_REASONS } from "./texts.mjs"
import { hasStatement, isVisitFile, verifyVisit } from "./visit.mjs"
import { isPlayable, offerToWatch, stopWatching } from "./watching.mjs"

/** Verifies the result of `unpackBundle` with `verifyBundle` or `readExcerpt`, which gets the other arguments. */
async function verifyUnpacked(verifier, { data, failure, members }, ...rest) {
  if (failure) return unreadVerdict([{ part: "packaging", reason: PACKAGING_REASONS[failure.problem](failure.detail), chunk: null }])
  return { ...(await verifier(data, ...rest)), members }
}

/** Returns the verdict on a valid file, and the secret that the passphrase opens. Throws otherwise. */
async function verifyAndUnlock(verifier, file, passphrase) {
  const verdict = await verifyUnpacked(verifier, await unpackBundle(file))
  if (verdict.faults.length) throw new MalformedError(verdict.faults[0].reason)
  const secret = await unlock(verdict, new TextDecoder().decode(passphrase))
  if (!secret) throw new MalformedError("the passphrase is wrong")
  return [verdict, secret]
}

/** The interface for scripts, such as those run by Node.js. */
globalThis.lucid = {
  /** Verifies a bundle (a Blob) like `lucid-node verify --json`. With a network file's bytes, also verifies its anchors. `roots` is a certificate file's bytes, `voters` those of a list of voter sets. */
  verify: async (bundle, network = null, roots = new Uint8Array(), voters = undefined) =>
    verdictToJson(await verifyUnpacked(verifyBundle, await unpackBundle(bundle), network?.length ? readNetwork(network) : null, undefined, readRootFile(roots), voters && (await readVoterList(new Blob([voters]))))),
  /** Verifies an excerpt (a Blob), which `verify` refuses, with its passphrase (UTF-8). Returns what it proves, or throws. */
  verifyExcerpt: async (...given) => (await Excerpt.prove(...(await verifyAndUnlock(readExcerpt, ...given)))).summary(),
  /** Verifies and decrypts a playable bundle (a Blob) with its passphrase (UTF-8). Returns each stream's BLAKE3, or throws. */
  verifyPlayable: async (...given) => new Recording(...(await verifyAndUnlock(verifyBundle, ...given))).digests(),
  /** Verifies a visit file (a Blob) like `lucid-node verify --json`. */
  verifyVisit,
  /** Verifies an encoded `ChainProof` from an encoded `TrustPoint`. */
  prove: (proof, trust) => checkChain(decode(proof), unpack("TrustPoint", trust), async () => {}),
  /** Returns whether a key signed a message. */
  isSigned: verify,
  /** Returns the fingerprint of a key's bytes. */
  fingerprint: (key) => fingerprint(hex(key)),
  /** Returns the fingerprint or key in a typed text (UTF-8), or null. */
  parseSigner: (typed) => parseSigner(new TextDecoder().decode(typed)).expected ?? null,
}

/** The bundle or visit file: its `name`, the result of unpacking it, and what was `learned` by decrypting it. */
let current = null
let [networkSpec, trustedVoters, latest, currentVerdict] = [null, null, null, null]
const suppliedRoots = []

/** Replaces the progress bar with a message. */
function stop(sentence, isBad = true) {
  const [status, bar] = byId("work").children
  status.className = isBad ? "bad" : ""
  status.textContent = sentence
  bar.hidden = true
  byId("work").hidden = false
}

/** Shows the current verdict for the fingerprint in the signer field, without verifying the bundle again. */
function showReport() {
  if (!currentVerdict) return
  const typed = byId("signer").value.trim()
  const { expected, problem, count } = typed ? parseSigner(typed) : {}
  const report = currentVerdict.kind === "visit" ? visitReport : bundleReport
  const { tone, opening, rest, match } = report(current, currentVerdict, { expected, hasNetwork: Boolean(networkSpec), ...current.learned })
  const isWrong = problem ? problem !== "tooShort" : match === "differs"
  const status = problem ?? match
  Object.assign(byId("typed"), { className: isWrong ? "bad" : "", textContent: status ? label(status, count) : "" })
  byId("signer").ariaInvalid = String(isWrong)
  byId("opening").replaceChildren(...opening)
  byId("answers").replaceChildren(...(rest ?? []))
  byId("expected").hidden = !rest
  Object.assign(byId("result"), { className: tone, hidden: false })
  byId("lead").hidden = true
  byId("giver").hidden = Boolean(rest)
}

/** Takes note of one chosen file. Returns the name of a message if it is a file that cannot be used. */
async function accept(file, progress) {
  if (!(await kindOf(file))) {
    if (await isVoterList(file)) {
      const listed = await readVoterList(file)
      if (!listed) return "badVoters"
      return void (trustedVoters = listed)
    }
    const data = file.size <= FILE_BYTES_MAX ? await bytesOf(file) : null
    if (data && isNetworkFile(data)) return void (networkSpec = readNetwork(data))
    const roots = data ? readRootFile(data) : []
    if (roots.length) return void suppliedRoots.push(...roots)
  }
  const unpacked = await unpackBundle(file, progress)
  await progress()
  if (unpacked.failure?.problem === "emptyPage") return "blankPage"
  stopWatching()
  current = { name: file.name, ...unpacked, learned: null }
}

/** Accepts a bundle or a visit file, a network file or both, and verifies the current bundle or visit file. */
async function acceptFiles(chosen) {
  const [status, bar] = byId("work").children
  const request = (latest = {})
  const progress = async (done, total) => {
    if (total) {
      status.textContent = `${label("checking")}: ${formatSize(done)} / ${formatSize(total)}`
      bar.value = done / total
    }
    await nextTask()
    if (latest !== request) throw new DOMException("another file was chosen", "AbortError")
  }
  currentVerdict = null
  byId("result").hidden = true
  byId("work").hidden = bar.hidden = false
  bar.removeAttribute("value")
  status.className = ""
  status.textContent = label("reading")
  try {
    for (const file of chosen) {
      const problem = await accept(file, progress)
      if (problem === "badVoters" || (problem && chosen.length === 1)) return stop(label(problem), problem === "badVoters")
    }
    if (!current) return stop(label(networkSpec ? "isNetwork" : trustedVoters ? "isVoters" : suppliedRoots.length ? "isRoot" : "blankPage"), false)
    const isVisit = !current.layers.length && (await isVisitFile(current.data))
    const verifier = (await declaredByExcerpt(current.data)) ? readExcerpt : verifyBundle
    const verdict = isVisit ? await verifyVisit(current.data, progress) : await verifyUnpacked(verifier, current, networkSpec, progress, suppliedRoots, trustedVoters, current.exhibit?.version > 1)
    if (isVisit && !verdict.valid) verdict.isOrdinaryVideo = !(await hasStatement(current.data, progress))
    if (latest === request) conclude(verdict)
  } catch (error) {
    if (latest !== request) return
    stop(error instanceof MalformedError ? `${label("badNetwork")} (${error.message})` : error instanceof DOMException ? label("unreadable") : String(error))
  }
}

function conclude(verdict) {
  const file = current
  currentVerdict = verdict
  const { exhibit } = file
  if (!isPlayable(verdict) || exhibit?.faults.length || exhibit?.version > LATEST_VERSION) {
    stopWatching()
    file.learned = null
    if (verdict.kind !== "visit" && !verdict.faults.length) showRemarks(verdict.opening.session)
  } else if (!file.learned) {
    file.learned = {}
    if (!verdict.sealedDisclosures) showRemarks(verdict.opening.session)
    offerToWatch(verdict, exhibit, (facts) => {
      Object.assign(file.learned, facts)
      showReport()
    })
  }
  byId("work").hidden = true
  showChooser(label("chooseMore"), label("dropMore"))
  showReport()
  if (document.activeElement.id !== "signer") byId("result").focus()
}

function showChooser(title, hint) {
  document.querySelector("#drop strong").textContent = title
  document.querySelector("#drop span").textContent = hint
}

/** Verifies the bundle embedded in the page as base64, and offers it as a download for checking with other tools. */
function openEmbedded(carried) {
  const name = label("carried")
  let file
  try {
    file = new File([decodeEmbedded(carried)], name)
  } catch (failure) {
    if (!failure.problem) throw failure
    current = { name, data: new Blob(), layers: [], failure }
    return acceptFiles([])
  }
  byId("kept").firstChild.href = URL.createObjectURL(file)
  byId("kept").hidden = false
  acceptFiles([file])
}

/** A printed report cannot be unfolded, so it contains everything. This is for a browser that prints the frame alone. */
function unfoldForPrinting() {
  let closed = []
  addEventListener("beforeprint", () => {
    closed = [...document.querySelectorAll("details:not([open])")]
    for (const details of closed) details.open = true
  })
  addEventListener("afterprint", () => closed.forEach((details) => (details.open = false)))
}

function init() {
  document.documentElement.lang = LANGUAGE
  document.title = `Lucid: ${label("title")}`
  for (const one of document.querySelectorAll("[data-text]")) one.textContent = label(one.dataset.text)
  for (const one of document.querySelectorAll("[data-label]")) one.ariaLabel = label(one.dataset.label)
  byId("file").addEventListener("change", ({ target }) => target.files.length && acceptFiles([...target.files]))
  byId("signer").addEventListener("input", showReport)
  for (const kind of ["dragover", "dragleave", "drop"])
    document.addEventListener(kind, (event) => {
      event.preventDefault()
      byId("drop").classList.toggle("over", kind === "dragover")
      if (kind === "drop" && event.dataTransfer.files.length) acceptFiles([...event.dataTransfer.files])
    })
  unfoldForPrinting()
  followLinksInFrame()
  const carried = enclosedText("carried")
  const beside = createElement("textarea", "", { innerHTML: enclosedText("beside") }).value // it only decodes the entities
  if (carried) openEmbedded(carried)
  else if (beside) showChooser(label("chooseBeside", beside), label("dropBeside"))
}

if (globalThis.document) isOutside() ? openFrame() : init()
