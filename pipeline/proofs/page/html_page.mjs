// Finds the bundle in a proof page, whose code is never run. The rules are those of pipeline/proofs/html_page.py.
// The brackets in these patterns keep them from matching their own text in the page.
import { bytesOf } from "./archive.mjs"
import { PackagingError } from "./repacked.mjs"

const PAGE_BYTES = 150_000_000
const START_BYTES = 4096
const EMBEDDED_MARK = /<template id=["]carried">/g
const SLOT = /<template id=["](carried|beside|remarks)">([^<]*)<\/template>/g
const MAIL_HEADER = /(?:^|\n)(?:mime-version|content-type|received|return-path):/i
const ATTRIBUTE = /[ \t\n]+([^\0- "'<>/=]+)(?:[ \t\n]*=[ \t\n]*(?:"([^"]*)"|'([^']*)'|([^\0- "'<>=]+)))?/g
const TOKEN = new RegExp(`[^<]+|<(?![a-z!/?])|<[!]--(?:-?>|.*?--!?>)|<!(?!--)[^>]*>|<(/?[a-z][^\\0- />]*)((?:${ATTRIBUTE.source}){0,64})[ \t\n]*/?>`, "isy")
const RAW_TEXT = ["script", "style", "title", "textarea", "xmp", "iframe", "noembed", "noframes", "noscript", "template"]
const MARKUP = /<(?!\/?(?:p|code)(?: class="bad")?>)[a-z!/?]/i
const OTHER_SYNTAX = ["svg", "math", "frameset", "plaintext"]
const SLOT_IDS = ["carried", "beside", "remarks", "enclosed"]
const SAVED_FRAME = '<template shadowrootmode="open"><iframe title="Lucid" part="view" allowfullscreen=""></iframe></template>'
const OTHER_CHARSET = /&(?!#39;)|charset(?!=["']?(?:utf-?(?:8|16)|unicode))/i

const damaged = () => new PackagingError("damaged", "web page")

function ensure(condition) {
  if (!condition) throw new PackagingError("ambiguous")
}

async function decoded(data) {
  const bytes = await bytesOf(data)
  return new TextDecoder({ "255,254": "utf-16le", "254,255": "utf-16be" }[bytes.subarray(0, 2).join()] ?? "utf-8").decode(bytes)
}

const pageText = async (data) => (await decoded(data.slice(0, PAGE_BYTES))).replace(/\r\n?/g, "\n")

/** Returns whether a Blob is text with the place for a bundle, and no e-mail message. */
export async function isPage(data) {
  const start = await decoded(data.slice(0, START_BYTES))
  return !start.includes("\0") && !MAIL_HEADER.test(start) && (await pageText(data)).search(EMBEDDED_MARK) >= 0
}

/** Returns whether a Blob has the name of a web page, and a script that a browser might run. */
export const hasScript = async (name, data) => /\.(x?html?|mht(ml)?|svg)$/i.test(name) && /<[s]cript/i.test(await pageText(data))

function* tags(text) {
  ensure(!text.includes("\0") && !text.includes("\x1b"))
  for (let at = 0; at < text.length; ) {
    TOKEN.lastIndex = at
    const match = TOKEN.exec(text)
    if (!match) throw text.includes(">", at) ? new PackagingError("ambiguous") : damaged()
    at = TOKEN.lastIndex
    if (!match[1]) continue
    const name = match[1].toLowerCase()
    ensure(!OTHER_SYNTAX.includes(name) && !(name === "meta" && OTHER_CHARSET.test(match[0])))
    const content = RAW_TEXT.includes(name) ? rawText(name, text, at) : ""
    at += content.length
    if (name === "lucid-page" && text.startsWith(SAVED_FRAME, at)) at += SAVED_FRAME.length
    const attributes = [...match[2].matchAll(ATTRIBUTE)].reverse()
    yield { name, content, source: match[0], attributes: new Map(attributes.map(([, key, ...value]) => [key.toLowerCase(), value.join("")])) }
  }
}

function rawText(name, text, start) {
  const end = Object.assign(new RegExp(`</${name}[ \t\n\f/>]`, "gi"), { lastIndex: start }).exec(text)
  const content = text.slice(start, end?.index)
  if (!end && (name !== "script" || content.search(EMBEDDED_MARK) >= 0)) throw damaged()
  ensure(!(name === "script" ? /<[!]--/ : MARKUP).test(content))
  return content
}

/** Returns the base64 text in a page (a Blob). Throws PackagingError, also if a browser lost it in saving the page. */
export async function embeddedText(data) {
  if (data.size > PAGE_BYTES) throw new PackagingError("largePage")
  const text = await pageText(data)
  ensure(text.match(EMBEDDED_MARK)?.length === 1)
  const holders = []
  let hadBundle = false
  for (const tag of tags(text)) {
    const id = tag.attributes.get("id") ?? ""
    ensure(!id.includes("&"))
    if (SLOT_IDS.includes(id)) holders.push({ ...tag, id })
    hadBundle ||= tag.attributes.get("download") === "proof.tar" && tag.attributes.has("href")
  }
  const isEnclosed = holders.length === 1 && holders[0].name === "script" && holders[0].id === "enclosed"
  ensure(isEnclosed || (!/id=["]enclosed"/.test(text) && holders.every(({ name }) => name === "template")))
  const written = isEnclosed ? holders[0].content : holders.map(({ source, content }) => `${source}${content}</template>`).join("")
  const slots = [...written.matchAll(SLOT)].map(([, name, content]) => [name, content])
  const contents = new Map(slots)
  ensure(contents.size === slots.length && contents.has("carried") && !/[^ \t\n]/.test(written.replace(SLOT, "")))
  const base64 = contents.get("carried").replace(/[ \t\n]/g, "")
  if (!base64) throw new PackagingError(hadBundle ? "savedEmpty" : "emptyPage")
  return base64
}
