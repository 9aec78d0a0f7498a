// The auditor's page: accepts files and shows the verdict. Untrusted strings are only ever inserted as text, never as HTML.
import { checkChain } from "./anchors.mjs"
import { bytesOf } from "./archive.mjs"
import { verdictToJson, verifyBundle } from "./bundle.mjs"
import { decode, hex, MalformedError } from "./cbor.mjs"
import { FILE_BYTES_MAX, isNetworkFile, isVoterList, readNetwork, readVoterList } from "./network.mjs"
import { unpack } from "./records.mjs"
import { readRoots } from "./rfc3161.mjs"
import { verify } from "./signing.mjs"
import { LANGUAGE, label, translate } from "./texts.mjs"
import { isVisitFile, verifyVisit } from "./visit.mjs"

const ITEMS_MAX = 50
const DOCTYPE = "<!doctype html>"
// Enough for a proof page with the largest bundle that `export --in-page` embeds.
const PAGE_BYTES = 100_000_000
const KEY = /^[0-9a-f]{64}$/

/** The interface for scripts, such as those run by Node.js. */
globalThis.lucid = {
  /** Verifies a bundle (a Blob) like `lucid-node verify --json`. With a network file's bytes, also verifies its anchors. `roots` is a PEM file's bytes, `voters` those of a list of voter sets. */
  verify: async (bundle, network = null, roots = undefined, voters = undefined) =>
    verdictToJson(await verifyBundle(bundle, network?.length ? readNetwork(network) : null, undefined, readRoots(new TextDecoder().decode(roots)), voters && (await readVoterList(new Blob([voters]))))),
  /** Verifies a visit file (a Blob) like `lucid-node verify --json`. */
  verifyVisit,
  /** Verifies an encoded `ChainProof` from an encoded `TrustPoint`. */
  prove: (proof, trust) => checkChain(decode(proof), unpack("TrustPoint", trust), async () => {}),
  /** Returns whether a key signed a message. */
  isSigned: verify,
}

const createElement = (tag, text = "", props = {}, ...inner) => {
  const element = Object.assign(document.createElement(tag), text === "" ? {} : { textContent: text }, props)
  element.append(...inner)
  return element
}
const formatTime = (ms) => {
  const at = new Date(Number(ms))
  return isNaN(at) ? String(ms) : new Intl.DateTimeFormat(LANGUAGE, { dateStyle: "long", timeStyle: "long" }).format(at)
}
const size = (bytes) => {
  const [unit, of] = bytes < 1e6 ? ["kilobyte", 1e3] : ["megabyte", 1e6]
  return new Intl.NumberFormat(LANGUAGE, { style: "unit", unit, maximumFractionDigits: 1 }).format(Number(bytes) / of)
}
const seconds = (ms) => new Intl.NumberFormat(LANGUAGE).format(Number(ms) / 1000)

const table = (rows) => createElement("dl", "", {}, ...rows.flatMap(([name, value]) => [createElement("dt", label(name)), createElement("dd", value)]))

function list(title, kind, sentences) {
  if (!sentences.length) return []
  const items = sentences.slice(0, ITEMS_MAX).map((sentence) => createElement("li", sentence))
  if (sentences.length > ITEMS_MAX) items.push(createElement("li", `${label("more")} ${sentences.length - ITEMS_MAX}`))
  return [createElement("h3", label(title)), createElement("ul", "", { className: kind }, ...items)]
}

function events({ manifest, deletion }, found) {
  const early = manifest.complete ? [] : [`${label("ended")}: ${manifest.reason}`]
  const gone = deletion ? [`${label("deleted")}: ${formatTime(deletion.at)}. ${deletion.reason}`] : []
  const gaps = manifest.gaps.map((gap) => `${label("streams")[gap.stream]}: ${seconds(Number(gap.last) - Number(gap.first))} ${label("gap")} ${gap.reason}`)
  return [...gone, ...early, ...gaps, ...found.incidents.filter((what) => what !== manifest.reason)]
}

function anchors({ anchored: { level, chain, untrusted } }) {
  if (untrusted) return [createElement("p", label(untrusted), { className: "bad" })]
  if (!chain) return [createElement("p", label(level === "unchecked" && networkSpec ? "other" : level))]
  const at = ({ time_s }) => formatTime(1000 * time_s)
  const sentences = [`${label("opened")} ${at(chain.opened)}`]
  if (chain.heads.size) sentences.push(`${label("headed")} ${chain.heads.size}`)
  if (chain.closed) sentences.push(`${label("closed")} ${at(chain.closed)}`)
  return [createElement("ul", "", { className: "good" }, ...[...sentences, `${label("stretch")} ${chain.stretch}`].map((sentence) => createElement("li", sentence)))]
}

/** Lists each authority's timestamps of the opening, its last head and the manifest. */
function timestamps(all) {
  const trusted = all.filter((stamp) => stamp.trusted)
  const last = new Map(trusted.map((stamp) => [`${stamp.record} ${stamp.root_sha256} ${stamp.authority}`, stamp]))
  const describe = ({ record, no_later_than, authority, root }) => `${label("stamped")[record]} ${formatTime(no_later_than)}. ${label("authority")} ${authority} (${label("stampRoot")[root]})`
  const shown = trusted.length ? list("timestamps", "good", [...last.values()].map(describe)) : all.length ? [createElement("h3", label("timestamps"))] : []
  return trusted.length < all.length ? [...shown, createElement("p", label("unknownRoot"))] : shown
}

function details({ opening, manifest, handover }, found) {
  const rows = [
    ["session", found.session],
    ["key", found.signer],
    ["time", `${formatTime(opening.started)} – ${formatTime(manifest.ended)}, ${label("clock")}`],
    ["chunks", found.bytes ? `${found.chunks} (${size(found.bytes)})` : `${found.chunks}`],
    ["root", found.root],
  ]
  for (const key of new Set(found.guests)) rows.push([found.link_guests.includes(key) ? "linkGuest" : "nodeGuest", key])
  if (handover) rows.push(["playable", handover.recipients.map(({ key }) => (key.length ? hex(key) : label("passphrase"))).join(", ")])
  return table(rows)
}

/** Lists a visit file's chat. Each user's text is isolated, so that its direction marks cannot reorder the rest. */
function chat(lines) {
  if (!lines.length) return []
  const all = createElement("dl", "", { className: "chat" })
  for (const { at, from, name, text } of lines) {
    const sender = from === "owner" ? label("owner") : `${label("guest")} ${from.slice(0, 12)}`
    const chosen = name ? [" (", createElement("bdi", name), ")"] : []
    all.append(createElement("dt", `${formatTime(at)}, ${sender}`, {}, ...chosen), createElement("dd", text))
  }
  return [createElement("h3", label("chat")), all]
}

function showVisit({ name }, found, expected) {
  const result = document.getElementById("result")
  const isTrusted = found.signer === expected
  const [tone, heading, why] = !found.valid
    ? ["bad", "damaged", "visitDamaged"]
    : isTrusted
      ? ["good", "intact", "trusted"]
      : expected
        ? ["bad", "wrongSigner", "visitOtherSigner"]
        : ["open", "intact", "unknown"]
  const title = [createElement("h2", label(heading)), createElement("p", label(why)), createElement("p", name, { className: "dim" })]
  const open = found.not_proven.filter((sentence) => !(isTrusted && sentence.startsWith("who the signer is")))
  const rows = [["session", found.session], ["key", found.signer], [found.by_link ? "linkGuest" : "nodeGuest", found.guest]]
  const rest = found.valid
    ? [createElement("p", label("visit")), ...list("proven", "good", found.proven.map(translate)), ...list("notProven", "open", open.map(translate)), ...list("noted", "open", found.notes.map(translate)), createElement("h3", label("details")), table(rows), ...chat(found.chat)]
    : list("faults", "bad", found.faults.map(({ part, reason }) => `${part}: ${reason}`))
  result.className = tone
  result.replaceChildren(...title, ...rest)
  result.hidden = false
}

function showVerdict({ name, isFromPage }, verdict, expected) {
  const found = verdictToJson(verdict)
  const result = document.getElementById("result")
  const isTrusted = found.signer === expected
  const who = isTrusted ? "trusted" : expected ? "otherSigner" : "unknown"
  result.className = !found.valid || who === "otherSigner" ? "bad" : isTrusted && !verdict.anchored.untrusted ? "good" : "open"
  const isNotBundle = found.faults.some(({ reason }) => reason.startsWith("this is not a readable proof bundle"))
  const why = found.valid ? who : isNotBundle ? "notBundle" : "damagedWhy"
  const heading = !found.valid ? "damaged" : who === "otherSigner" ? "wrongSigner" : "intact"
  const title = [createElement("h2", label(heading)), createElement("p", label(why)), createElement("p", name, { className: "dim" })]
  if (isFromPage) title.push(createElement("p", label("pageOnly")))
  const faults = found.faults.map(({ chunk, part, reason }) => `${chunk ?? part}: ${reason}`)
  const open = found.not_proven.filter((sentence) => !(isTrusted && sentence.startsWith("who the signer is")))
  const rest = found.valid
    ? [...list("proven", "good", found.proven.map(translate)), ...list("notProven", "open", open.map(translate)), ...timestamps(found.timestamps), ...(found.timestamps.length && found.anchored === "none" ? [] : [createElement("h3", label("anchors")), ...anchors(verdict)]), ...list("policy", "good", found.policy ?? []), ...list("noted", "open", events(verdict, found)), createElement("h3", label("details")), details(verdict, found)]
    : list("faults", "bad", faults)
  result.replaceChildren(...title, ...rest)
  result.hidden = false
}

let [bundle, networkSpec, trustedVoters, latest, currentVerdict] = [null, null, null, null, null]
const suppliedRoots = []

/** Replaces the progress bar with a message. */
function stop(sentence, isBad = true) {
  const work = document.getElementById("work")
  const [status, bar] = work.children
  status.className = isBad ? "bad" : ""
  status.textContent = sentence
  bar.hidden = true
  work.hidden = false
}

/** Shows the current verdict for the key in the signer field, without verifying the bundle again. */
function showForSigner() {
  if (!currentVerdict) return
  const expected = document.getElementById("signer").value.replace(/\s/g, "").toLowerCase()
  if (expected && !KEY.test(expected)) {
    document.getElementById("result").hidden = true
    return stop(label("badKey"))
  }
  document.getElementById("work").hidden = true
  const show = currentVerdict.kind === "visit" ? showVisit : showVerdict
  show(bundle, currentVerdict, expected)
}

/** Returns the base64 text of the bundle in a proof page, or null for any other file. The page's code is never run. */
async function embeddedText(file) {
  if ((await file.slice(0, DOCTYPE.length).text()).toLowerCase() !== DOCTYPE) return null
  // The brackets keep this pattern from matching its own text in the page.
  return /<template id=["]carried">([^<]*)/.exec(await file.slice(0, PAGE_BYTES).text())?.[1] ?? null
}

/** Returns whether a file is PEM text. A bundle or a visit file may quote a certificate, but always has a zero byte. */
const isCertificateFile = (data) => !data.includes(0) && readRoots(new TextDecoder().decode(data)).length > 0

function decodeBundle(base64, name) {
  let text = ""
  try {
    text = atob(base64)
  } catch {} // invalid base64 leaves an empty bundle, which verification rejects
  return new File([new Uint8Array(text.length).map((_, at) => text.charCodeAt(at))], name)
}

/** Accepts a bundle or a visit file, a network file or both, and verifies the current bundle or visit file. */
async function acceptFiles(chosen) {
  const [work, result] = ["work", "result"].map((name) => document.getElementById(name))
  const [status, bar] = work.children
  const request = (latest = {})
  const progress = async (done, total) => {
    if (total) {
      status.textContent = `${label("checking")}: ${size(done)} / ${size(total)}`
      bar.value = done / total
    }
    await new Promise((next) => setTimeout(next)) // lets the browser repaint and handle input
    if (latest !== request) throw new DOMException("another file was chosen", "AbortError")
  }
  currentVerdict = null
  result.hidden = true
  work.hidden = bar.hidden = false
  bar.removeAttribute("value")
  status.className = ""
  status.textContent = label("reading")
  try {
    for (const file of chosen) {
      const embedded = await embeddedText(file)
      if (embedded === "") {
        if (chosen.length === 1) return stop(label("blankPage"), false)
        continue
      }
      const data = file.size <= FILE_BYTES_MAX ? await bytesOf(file) : null
      if (embedded) bundle = Object.assign(decodeBundle(embedded, file.name), { isFromPage: true })
      else if (await isVoterList(file)) {
        const listed = await readVoterList(file)
        if (!listed) return stop(label("badVoters"))
        trustedVoters = listed
      } else if (data && isNetworkFile(data)) networkSpec = readNetwork(data)
      else if (data && isCertificateFile(data)) suppliedRoots.push(...readRoots(new TextDecoder().decode(data)))
      else bundle = file
    }
    if (!bundle) return stop(label(networkSpec ? "isNetwork" : trustedVoters ? "isVoters" : "isRoot"), false)
    const verdict = (await isVisitFile(bundle)) ? await verifyVisit(bundle, progress) : await verifyBundle(bundle, networkSpec, progress, suppliedRoots, trustedVoters)
    if (latest !== request) return
    currentVerdict = verdict
    showForSigner()
    if (document.activeElement.id !== "signer") result.focus()
  } catch (error) {
    if (latest !== request) return
    stop(error instanceof MalformedError ? `${label("badNetwork")} (${error.message})` : error instanceof DOMException ? label("unreadable") : String(error))
  }
}

/** Verifies the bundle embedded in the page as base64, and offers it as a download for checking with other tools. */
function openEmbedded(carried) {
  const [file, kept] = [decodeBundle(carried, label("carried")), document.getElementById("kept")]
  kept.firstChild.href = URL.createObjectURL(file)
  kept.hidden = false
  document.querySelector("#drop strong").textContent = label("chooseMore")
  document.querySelector("#drop span").textContent = label("dropMore")
  acceptFiles([file])
}

function init() {
  document.documentElement.lang = LANGUAGE
  document.title = `Lucid: ${label("title")}`
  for (const one of document.querySelectorAll("[data-text]")) one.textContent = label(one.dataset.text)
  const [drop, file] = [document.getElementById("drop"), document.getElementById("file")]
  file.addEventListener("change", () => file.files.length && acceptFiles([...file.files]))
  document.getElementById("signer").addEventListener("input", showForSigner)
  for (const kind of ["dragover", "dragleave", "drop"])
    document.addEventListener(kind, (event) => {
      event.preventDefault()
      drop.classList.toggle("over", kind === "dragover")
      if (kind === "drop" && event.dataTransfer.files.length) acceptFiles([...event.dataTransfer.files])
    })
  const carried = document.getElementById("carried").content.textContent
  if (carried) openEmbedded(carried)
}

if (globalThis.document) init()
