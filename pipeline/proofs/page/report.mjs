// Turns a verdict into the report: a headline, answers to an auditor's questions, and the technical details.
import { VIDEO } from "./archive.mjs"
import { lengthOf, NO_SIGNER, UNREADABLE_JOURNAL, verdictToJson } from "./bundle.mjs"
import { hex } from "./cbor.mjs"
import { createElement, formatClock, formatEnd, formatLength, formatSize, formatTime, isolated, plainText } from "./dom.mjs"
import { excerptItems, excerptTimes, excerptVerdict, notProvenBy } from "./excerpt_report.mjs"
import { LATEST_VERSION } from "./exhibit.mjs"
import { fingerprint } from "./fingerprint.mjs"
import { describeEntry, describeGap, numberGuests, unnamed } from "./sentences.mjs"
import { label, translate } from "./texts.mjs"
import { isWait, joinGaps, stayedOutside, waitOf } from "./trail.mjs"
import { hasOnlyWaited, isPlayable } from "./watching.mjs"

/** Further items of a list are folded away. */
const ITEMS_MAX = 50

const paragraph = (text, className = "") => createElement("p", text, { className })
const section = (title, ...content) => createElement("section", "", {}, createElement("h3", label(title)), ...content)
const folded = (title, ...content) => createElement("details", "", {}, createElement("summary", title), ...content)
const table = (rows) => createElement("dl", "", {}, ...rows.flatMap(([name, value]) => [createElement("dt", name), createElement("dd", value)]))
const withoutSigner = (statements, isTrusted) => statements.filter((sentence) => !(isTrusted && sentence === NO_SIGNER))

/** Returns a list of items, each a kind ("good", "open", "bad" or "plain") and a sentence. */
function list(items) {
  const bullets = (some) => {
    const all = createElement("ul")
    for (const [kind, sentence] of some) all.append(createElement("li", sentence, { className: kind }))
    return all
  }
  const more = items.length > ITEMS_MAX ? [folded(label("more", items.length - ITEMS_MAX), bullets(items.slice(ITEMS_MAX)))] : []
  return items.length ? [bullets(items.slice(0, ITEMS_MAX)), ...more] : []
}

const titledList = (title, kind, sentences) => (sentences.length ? [section(title, ...list(sentences.map((sentence) => [kind, sentence])))] : [])
const faultList = (faults) => titledList("faults", "bad", faults.map(({ chunk, part, reason }) => `${chunk ?? part}: ${reason}`))

/** Returns the tone for a valid file, and the names of the headline, its explanation and the note on what was typed. */
function judge(signer, expected, isOnlyProof = false) {
  if (!expected) return isOnlyProof ? ["open", "proofIntact", "excerptUnconfirmed"] : ["open", "unconfirmed", "unknown"]
  if (![signer, fingerprint(signer)].includes(expected)) return ["bad", "wrongSigner", "otherSigner", "differs"]
  return isOnlyProof ? ["good", "proofIntact", "excerptConfirmed", "matches"] : ["good", "confirmed", "trusted", "matches"]
}

/** Shows only the fingerprint that was entered, so that nobody confirms the file by copying from it. */
function whoRecorded(signer, expected, title) {
  if (!expected) return section(title, paragraph(label("byHolder")))
  const [actual, entered] = [fingerprint(signer), expected.includes(" ") ? expected : fingerprint(expected)].map((one) => one.split(" "))
  const groups = entered.flatMap((group, at) => [group === actual[at] ? group : createElement("mark", group), " "])
  return section(title, paragraph(label(String(actual) === String(entered) ? "byExpected" : "byOther")), createElement("p", "", {}, createElement("code", "", { className: "key" }, ...groups)))
}

function source({ name, layers, members = [], exhibit }) {
  if (exhibit) [layers, members] = [[], []] // the verdict says which of its files were compared
  const inside = members.length ? [paragraph(plainText(label("member", members.map((one) => JSON.stringify(one)).join(" → "))), "dim")] : []
  const packed = layers.some((layer) => layer !== "page") ? [paragraph(label("unpacked"), "dim")] : []
  return [paragraph(label("checked", name, formatTime(Date.now())), "dim"), ...inside, ...packed]
}

function anchorItems({ level, chain, untrusted }, hasNetwork) {
  if (untrusted) return [["bad", label(untrusted)]]
  if (!chain) return [["open", label(level === "unchecked" && hasNetwork ? "other" : level)]]
  const at = ({ time_s }) => formatTime(1000 * time_s)
  if (chain.isLate) return [["open", label("anchoredLate")], chain.closed ? ["good", label("existed", at(chain.closed))] : ["open", label("notClosed")]]
  const closed = chain.closed ? ["good", label("closed", at(chain.closed))] : ["open", label("notClosed")]
  return [["good", label("opened", at(chain.opened))], closed, ["plain", label("stretch", chain.heads.size, formatLength(1000 * chain.stretch))]]
}

/** Lists each authority's timestamps of the opening, its last head and the manifest. */
function timestampItems(all) {
  const trusted = all.filter((stamp) => stamp.trusted)
  const last = new Map(trusted.map((stamp) => [`${stamp.record} ${stamp.root_sha256} ${stamp.authority}`, stamp]))
  const describe = ({ record, no_later_than, authority, root }) => ["good", `${label("stamped")[record]} ${formatTime(no_later_than)}. ${label("authority")} ${authority} (${label("stampRoot")[root]}).`]
  return [...[...last.values()].map(describe), ...(trusted.length < all.length ? [["open", label("unknownRoot")]] : [])]
}

function timeItems({ contradictions, tolerance_s, unconfirmed_until, ends_before }) {
  const describe = ({ source, record, claimed, no_later_than }) =>
    label("contradiction", label("datedPart")[record], formatTime(claimed), label("timeSource")[source], formatTime(no_later_than), tolerance_s / 60)
  const late = unconfirmed_until === null ? [] : [["open", label("confirmedLate", formatTime(unconfirmed_until))]]
  const inconsistent = ends_before ? [["bad", label("endsBefore", label("datedPart")[ends_before.record], formatTime(ends_before.at))]] : []
  return [...inconsistent, ...contradictions.map((one) => ["bad", describe(one)]), ...late]
}

function when(verdict, found, hasNetwork, excerpt) {
  const { opening: { started }, manifest: { ended }, anchored } = verdict
  const period = label("period", formatTime(started), formatEnd(started, ended))
  const anchors = found.timestamps.length && found.anchored === "none" ? [] : anchorItems(anchored, hasNetwork)
  return section("when", paragraph(label("recorded", period, formatClock(lengthOf(verdict)))), ...list([...excerptTimes(excerpt), ...timeItems(found.times), ...timestampItems(found.timestamps), ...anchors]))
}

const withNames = (key, guest) => (guest?.names.length ? label("named", [...new Set(guest.names)].map(isolated).join(" / "), unnamed(key)) : unnamed(key))

function describeGuest(key, found, guest) {
  const visits = (guest?.visits ?? []).map(({ joined, left, watches }) => {
    const period = left === null ? label("untilEnd", formatTime(joined)) : label("period", formatTime(joined), formatEnd(joined, left))
    return watches ? `${period} ${label("watchedOnly")}` : period
  })
  const consent = label(found.link_guests.includes(key) ? "cameByLink" : found.guests.includes(key) ? "cameByNode" : "onlyInTrail")
  return ["plain", `${withNames(key, guest)}${visits.length ? ` ${label("wasPresent", visits.join("; "))}` : ""}. ${consent}`]
}

function whoWasPresent(verdict, found, trail, everyone) {
  const keys = everyone.filter((key) => !stayedOutside(trail?.guests.get(key)))
  const outsiders = [...(trail?.guests.values() ?? [])].filter(stayedOutside).map((one) => {
    const hasAgreed = one.agreed || found.guests.includes(one.key)
    return ["plain", `${withNames(one.key, one)} ${label(hasAgreed ? "neverJoined" : "neverAgreed")}`]
  })
  const outside = outsiders.length ? [paragraph(label("outsiders")), ...list(outsiders)] : []
  const known = !everyone.length ? [] : [paragraph(label(verdict.sealedDisclosures ? "excerptGuests" : trail ? "namesUnverified" : isPlayable(verdict) ? "namesLocked" : "namesAbsent"))]
  const guests = list(keys.map((key) => describeGuest(key, found, trail?.guests.get(key))))
  return section("present", paragraph(keys.length ? label("guests", keys.length) : label("noGuests")), ...guests, ...outside, ...known, paragraph(label("bystanders")))
}

/** A guest may have joined or left at a withheld time, so an excerpt's trail gives names but no periods. */
function whoWasPresentInExcerpt(verdict, found, trail, everyone) {
  const keys = everyone.filter((key) => found.guests.includes(key) || trail.guests.get(key).visits.length)
  return whoWasPresent(verdict, found, { guests: new Map(keys.map((key) => [key, { names: trail?.guests.get(key)?.names ?? [] }])) }, keys)
}

/** Lists what the recording lacks, and last what the recorder noted without losing anything. */
function missingItems({ manifest, deletion, withChunks, sealedDisclosures }, found, trail) {
  const sentences = []
  if (deletion) sentences.push([label("deleted", formatTime(deletion.at)), ...(deletion.reason ? [label("deletedWhy", isolated(deletion.reason))] : [])].join(" "))
  else if (!withChunks && !sealedDisclosures) sentences.push(label("recordsOnly"))
  if (!manifest.complete) sentences.push(`${label("ended")}: ${isolated(manifest.reason)}`)
  for (const event of trail?.unobserved ?? []) sentences.push(`${formatTime(event.t)}: ${describeEntry({ event })}`)
  if (trail?.dropped) sentences.push(describeEntry({ event: { k: "dropped", n: trail.dropped } }))
  if (trail?.unreadable) sentences.push(label("unreadableLines", trail.unreadable))
  const gaps = joinGaps(manifest.gaps).map(describeGap)
  const notes = found.incidents.filter((what) => what !== manifest.reason).map((what) => ["plain", `${label("recorderNoted")} ${isolated(what)}`])
  return [...[...sentences, ...gaps].map((sentence) => ["open", sentence]), ...notes]
}

/** Returns the sentence about a manifest's gaps. The wait for the first picture interrupts nothing. */
function gapSummary({ gaps: all, ended }) {
  const gaps = all.filter((gap) => !isWait(gap))
  if (!gaps.length) return null
  const [{ stream, offset, first, last }] = gaps
  const isLateStart = gaps.length === 1 && stream === VIDEO && Number(offset) === 0 && Number(last) - Number(first) < Number(ended) - Number(last)
  return isLateStart ? label("startsLate", formatLength(Number(last) - Number(first))) : label("hasGaps", joinGaps(gaps).length)
}

function waitSummary(verdict) {
  if (hasOnlyWaited(verdict)) return [label("noGuestCame")]
  return waitOf(verdict.manifest) ? [label("waited", formatLength(waitOf(verdict.manifest)))] : []
}

/** Returns the sentences under the headline that say whether the recording is complete. */
function completeness({ manifest, deletion, withChunks }, trail) {
  const lacks = [deletion ? label("wasDeleted") : !withChunks && label("notIncluded"), gapSummary(manifest), !manifest.complete && label("endedEarly")]
  const whole = lacks.some(Boolean) ? lacks.filter(Boolean).join(" ") : label("noGaps")
  return trail?.unobserved.length || trail?.dropped || trail?.unreadable ? `${whole} ${label("trailHasGaps")}` : whole
}

function whatToTrust({ anchored }, found, isTrusted) {
  const isStamped = found.timestamps.some((stamp) => stamp.trusted)
  const names = [
    isTrusted ? "trustKeySource" : "trustKey",
    "trustScreen",
    anchored.chain && "trustVoters",
    isStamped && "trustAuthority",
    (anchored.chain && !anchored.chain.isLate) || isStamped ? "trustClockBetween" : "trustClock",
    found.guests.length && "trustGuests",
    "giver",
  ]
  return section("trust", ...list(names.filter(Boolean).map((name) => ["plain", label(name)])))
}

const identifiers = ({ session, signer }, guests) => [[label("session"), session], [label("key"), signer], [label("fingerprint"), fingerprint(signer)], ...guests.map((key) => [unnamed(key), plainText(key)])]

function technicalDetails({ handover, manifest }, found, isTrusted, everyone) {
  const rows = [...identifiers(found, everyone), [label("chunks"), found.bytes ? `${found.chunks} (${formatSize(found.bytes)})` : `${found.chunks}`], [label("root"), found.root]]
  if (handover) rows.push([label("playable"), handover.recipients.map(({ key }) => (key.length ? hex(key) : label("passphrase"))).join(", ")])
  const open = withoutSigner(found.not_proven, isTrusted).map(translate)
  return folded(label("details"), table(rows), ...titledList("streamGaps", "plain", manifest.gaps.map(describeGap)), ...titledList("proven", "good", found.proven.map(translate)), ...titledList("notProven", "open", open))
}

/** Explains faults by the rule of pipeline/proofs/unsealed_loss.py, or returns null if it does not cover them all. */
function describeLoss(faults, withChunks) {
  const losses = faults.map(({ reason }) => UNREADABLE_JOURNAL.exec(reason))
  if (!losses.length || !losses.every(Boolean)) return null
  const counted = losses.reduce((sum, [, bytes]) => sum + Number(bytes ?? 0), 0)
  return label("lostUnsealed", withChunks, losses.every(([, bytes]) => bytes) ? counted : label("lostMore", counted))
}

function whyNotValid({ withChunks }, found) {
  const loss = describeLoss(found.faults, withChunks)
  return loss ? [paragraph(loss), table(identifiers(found, []))] : [paragraph(label("damagedWhy"))]
}

/** Returns a headline with what was and was not compared of an exhibit's files, and the items that explain it. */
function exhibitVerdict({ isInExhibit, exhibit }, verdict, headline, videoDigest) {
  if (!isInExhibit) return [headline, []]
  if (!videoDigest) return [label("videoUnchecked", headline), [["open", label(exhibit && isPlayable(verdict) ? "exhibitLocked" : "inExhibit")]]]
  const compared = label("videoMatches", headline)
  const items = [["good", label("exhibitCompared", videoDigest)], ["open", label("exhibitProse")]]
  return [exhibit.enclosures.length ? plainText(label("notCovered", compared, exhibit.enclosures.map((name) => JSON.stringify(name)).join(", "))) : compared, items]
}

/** Sums up the input of each origin. The list of events has each burst. */
function whoTyped(trail) {
  if (!trail?.inputs.size) return []
  const items = [...trail.inputs.values()].map(({ first, last, event, guest }) => {
    const sum = describeEntry({ event, name: guest && withNames(guest.key, guest) })
    return ["plain", `${sum}, ${label("period", formatTime(first), formatEnd(first, last))}`]
  })
  return [section("typed", ...list(items), paragraph(label("typedLimits")))]
}

function howToWatch(verdict, excerpt) {
  const action = excerpt ? "watchExcerpt" : verdict.sealedDisclosures ? "unlockExcerpt" : "watch"
  const href = action === "unlockExcerpt" ? "#passphrase" : "#watch"
  if (isPlayable(verdict)) return [createElement("p", "", { className: "screen" }, createElement("a", label(action), { href }))]
  return verdict.withChunks ? [paragraph(label(verdict.handover ? "forIdentity" : "notPlayable"))] : []
}

/**
 * Returns the `tone` of a bundle's report, its `opening` part, which ends with the signer, and the `rest`, which is null
 * if there is no signer to compare. `match` names the note on the `expected` fingerprint or key.
 * `excerpt`, `trail`, `tailsMatch`, `videoDigest`, `mismatch` and `failure` are known only after the passphrase was entered.
 */
export function bundleReport(file, verdict, { expected, hasNetwork, excerpt, trail, tailsMatch, videoDigest, mismatch, failure }) {
  const isExcerpt = Boolean(verdict.sealedDisclosures)
  const found = verdictToJson(isExcerpt ? { ...verdict, notProven: notProvenBy(excerpt, verdict) } : verdict)
  const brief = (tone, heading, ...content) => ({ tone, opening: [createElement("h2", label(heading)), ...content], rest: null })
  if (file.failure) {
    const { problem, detail } = file.failure
    return brief("open", "notChecked", paragraph(plainText(label("packaging")[problem](detail))), paragraph(label("packagingOnly")), paragraph(file.name, "dim"))
  }
  if (file.exhibit?.version > LATEST_VERSION) return brief("open", "newerFormat", paragraph(label("newerExhibit", file.exhibit.version)), paragraph(file.name, "dim"))
  if (verdict.isNewer) return brief("open", "newerFormat", paragraph(label("newerBundle")), paragraph(file.name, "dim"))
  if (verdict.isNotBundle) return brief("open", "noProof", paragraph(label("notBundle")), ...source(file))
  if (!found.valid) return brief("bad", "damaged", ...whyNotValid(verdict, found), ...source(file), ...faultList(found.faults))
  if (failure) return brief("bad", "damaged", paragraph(failure), ...source(file))
  const wrongFiles = (mismatch ? [mismatch] : (file.exhibit?.faults ?? [])).map(({ file: name, problem }) => plainText(`${JSON.stringify(name)}: ${label("exhibitProblems")[problem]}`))
  if (wrongFiles.length) return brief("bad", "damaged", paragraph(label("exhibitChanged")), ...source(file), ...titledList("faults", "bad", wrongFiles))
  const everyone = [...new Set([...found.guests, ...(trail?.guests.keys() ?? [])])]
  numberGuests(everyone)
  const [tone, heading, why, match] = judge(found.signer, expected, file.isInExhibit && !isExcerpt)
  const isTrusted = tone === "good"
  const loss = describeLoss(verdict.losses ?? [], true)
  const isMisdated = found.times.contradictions.length > 0
  const [headline, ...explanation] = isExcerpt
    ? [...excerptVerdict(excerpt, heading, isPlayable(verdict)), gapSummary(verdict.manifest)].filter(Boolean)
    : [label(isMisdated && tone !== "bad" ? "misdated" : heading), label(why), ...waitSummary(verdict), !loss && !hasOnlyWaited(verdict) && completeness(verdict, trail)].filter(Boolean)
  const [title, compared] = exhibitVerdict(file, verdict, loss && heading === "proofIntact" && !isMisdated ? label("restIntact") : headline, videoDigest)
  const unchecked = [...compared, ...(file.layers.includes("page") ? [["open", label("pageOnly")]] : [])]
  const timeNotices = [isMisdated && "misdatedWhy", found.times.ends_before && "inconsistentTimes"].filter(Boolean).map((name) => label(name))
  const summary = [...(loss ? [loss] : []), ...timeNotices, ...explanation, ...(verdict.anchored.untrusted ? [label("timesUnverified")] : [])]
  const changes = [["good", label(verdict.withChunks ? "unchanged" : "recordsUnchanged")], ...(loss || hasOnlyWaited(verdict) || gapSummary(verdict.manifest) ? [] : [["good", label("noGaps")]])]
  if (tailsMatch) changes.push(["good", label("tailsMatch")])
  if (verdict.forwardedBy && verdict.withChunks) changes.push(["plain", label("forwarded")])
  if (isExcerpt) changes.push(...excerptItems(excerpt))
  const caveat = loss ? "lostData" : !file.isInExhibit && !isExcerpt && !verdict.withChunks && "withoutRecording"
  const isOpen = file.isInExhibit || verdict.anchored.untrusted || found.times.ends_before || (isExcerpt && (!excerpt || excerpt.weaknesses.length > 0))
  return {
    match,
    tone: isMisdated ? "bad" : isTrusted && isOpen ? "open" : tone,
    opening: [createElement("h2", caveat ? label(caveat, title) : title), paragraph(summary.join(" "), "summary"), ...list(unchecked), ...howToWatch(verdict, excerpt), whoRecorded(found.signer, expected, "who")],
    rest: [
      when(verdict, found, hasNetwork, excerpt),
      isExcerpt ? whoWasPresentInExcerpt(verdict, found, trail, everyone) : whoWasPresent(verdict, found, trail, everyone),
      ...whoTyped(trail),
      ...titledList("policy", "plain", found.policy ?? []),
      section("missing", ...list([...changes, ...missingItems(verdict, found, trail)])),
      whatToTrust(verdict, found, isTrusted),
      technicalDetails(verdict, found, isTrusted, everyone),
      ...source(file),
    ],
  }
}

/** Lists a visit file's chat. Each user's text is isolated, so that its direction marks cannot reorder the rest. */
function chat(lines) {
  if (!lines.length) return []
  const all = createElement("dl", "", { className: "chat" })
  for (const { at, from, name, text } of lines) {
    const sender = from === "owner" ? label("owner") : unnamed(from)
    const chosen = name ? [" (", createElement("bdi", name), ")"] : []
    all.append(createElement("dt", `${formatTime(at)}, ${sender}`, {}, ...chosen), createElement("dd", text))
  }
  return [section("chat", all)]
}

/** Returns the report on a visit file, in the same parts as `bundleReport`. */
export function visitReport(file, found, { expected }) {
  if (found.isOrdinaryVideo) return { tone: "open", opening: [createElement("h2", label("noProof")), paragraph(label("ordinaryVideo")), paragraph(file.name, "dim")], rest: null }
  if (!found.valid) return { tone: "bad", opening: [createElement("h2", label("damaged")), paragraph(label("visitDamaged")), ...source(file), ...faultList(found.faults)], rest: null }
  const [tone, heading, why, match] = judge(found.signer, expected)
  const everyone = [...new Set([found.guest, ...found.chat.map(({ from }) => from).filter((from) => from !== "owner")])]
  numberGuests(everyone)
  const rows = [...identifiers(found, everyone), [label(found.by_link ? "linkGuest" : "nodeGuest"), unnamed(found.guest)]]
  return {
    match,
    tone,
    opening: [createElement("h2", label(heading)), paragraph(label(why), "summary"), paragraph(label("visit")), whoRecorded(found.signer, expected, "whoSent")],
    rest: [
      ...titledList("proven", "good", found.proven.map(translate)),
      ...titledList("notProven", "open", withoutSigner(found.not_proven, tone === "good").map(translate)),
      ...titledList("noted", "open", found.notes.map(translate)),
      ...chat(found.chat),
      section("trust", ...list([["plain", label("giver")]])),
      folded(label("details"), table(rows)),
      ...source(file),
    ],
  }
}
