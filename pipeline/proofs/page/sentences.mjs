// Audit events as sentences in English and German. tests/page/test_sentences.py compares them with the web UI's.
import { formatEnd, formatLength, formatSize, formatTime, isolated, plainText } from "./dom.mjs"
import { ACTIONS } from "./rights.mjs"
import { counted, label, LANGUAGE } from "./texts.mjs"
import { AWAITING_GUEST } from "./trail.mjs"

const KEY_DIGITS = 8
/** Keys and clicks that took less time are listed without it. */
const BRIEF_MS = 2000

/** Returns the English or the German text. Sentences differ too much in word order to be assembled from labels. */
const say = (english, german) => (LANGUAGE === "de" ? german : english)
const because = (sentence, { reason }) => (reason ? `${sentence}: ${reason}` : sentence)
const files = (count) => say(counted(count, "file", "files"), counted(count, "Datei", "Dateien"))
const characters = (count) => say(counted(count, "character", "characters"), counted(count, "Zeichen", "Zeichen"))
const frames = (count) => say(counted(count, "frame", "frames"), counted(count, "Bild", "Bildern"))
const application = (name) => name || say("An unknown application", "Eine unbekannte Anwendung")

/** Describes a transferred file. Throws if the event names none. */
function sized({ name, size, files: count }) {
  if (name === undefined || typeof size !== "number") throw new TypeError("the event has no file")
  return `${name} (${count === undefined ? "" : `${files(count)}, `}${formatSize(size)})`
}

const resumed = (transfer, { at }) => (at ? say(`${transfer}, resuming at ${formatSize(at)}`, `${transfer}, fortgesetzt bei ${formatSize(at)}`) : transfer)
const action = ({ right }) => (Object.hasOwn(ACTIONS, right) ? say(...ACTIONS[right]) : right)

const UNOBSERVED = new Map([
  ["keys", say("Keys and clicks are not fully recorded", "Tasten und Klicks werden nicht vollständig aufgezeichnet")],
  ["clipboard", say("Clipboard changes are not fully recorded", "Änderungen der Zwischenablage werden nicht vollständig aufgezeichnet")],
  ["programs", say("Started programs are not fully recorded", "Gestartete Programme werden nicht vollständig aufgezeichnet")],
  ["files", say("Opened files are not fully recorded", "Geöffnete Dateien werden nicht vollständig aufgezeichnet")],
])

const ADMITTED = new Map([
  ["", ["", "eingelassen"]],
  ["watch", [" to watch", "zum Zusehen eingelassen"]],
  ["control", [" and chose control", "eingelassen und Steuerung gewählt"]],
  ["full", [" and chose control with clipboard and files", "eingelassen und Steuerung mit Zwischenablage und Dateien gewählt"]],
])

// Each function takes the event, what to call its guest, and what to call the guests in its `nodes`.
const BY_KIND = {
  input({ t, until, keys, clicks, steps, node, sent_through_lucid }, who) {
    const parts = [
      keys && say(counted(keys, "key press", "key presses"), counted(keys, "Tastendruck", "Tastendrücke")),
      clicks && say(counted(clicks, "click", "clicks"), counted(clicks, "Klick", "Klicks")),
      steps && say(counted(steps, "scroll step", "scroll steps"), counted(steps, "Scrollschritt", "Scrollschritte")),
    ]
    const presses = `${parts.filter(Boolean).join(", ")}${until - t < BRIEF_MS ? "" : ` in ${formatLength(until - t)}`}`
    if (node) return say(`${presses}, sent by ${who}`, `${presses}, gesendet von ${who}`)
    return sent_through_lucid === false ? say(`${presses}, not sent through Lucid`, `${presses}, nicht über Lucid gesendet`) : presses
  },
  focus({ class: name, title }) {
    if (!name && !title) return say("No known window is active", "Kein bekanntes Fenster ist aktiv")
    return because(`${application(name)} ${say("became the active window", "wurde zum aktiven Fenster")}`, { reason: title })
  },
  clipboard: ({ class: name, selection }) =>
    `${application(name)} ${selection === "PRIMARY" ? say("selected text", "hat Text markiert") : say("changed the clipboard", "hat die Zwischenablage geändert")}`,
  program: programStarted,
  application: programStarted,
  application_end: programEnded,
  application_kept: ({ name }) =>
    say(`The program ${name} kept running from one visit to the next`, `Das Programm ${name} lief von einem Besuch zum nächsten weiter`),
  file: ({ name, path, write }) =>
    say(`${application(name)} opened ${path} for ${write ? "writing" : "reading"}`, `${application(name)} hat ${path} zum ${write ? "Schreiben" : "Lesen"} geöffnet`),
  dropped: ({ n }) =>
    say(`${counted(n, "event was", "events were")} not recorded because there were too many`, `${counted(n, "Ereignis wurde", "Ereignisse wurden")} nicht aufgezeichnet, weil es zu viele waren`),
  start: () => say("Recording started", "Die Aufzeichnung begann"),
  end: (event) => (event.reason ? because(say("Monitoring of the display ended", "Die Überwachung des Displays endete"), event) : say("Recording ended", "Die Aufzeichnung endete")),
  pause(event) {
    // Signed audit trails have only these texts.
    if (event.reason === "paused by its owner") return say("The owner paused the recording", "Der Eigentümer hat die Aufzeichnung angehalten")
    if (event.reason === AWAITING_GUEST) return say("Nothing is captured until the first guest is admitted", "Bis der erste Gast eingelassen wird, wird nichts aufgezeichnet")
    return because(say("Recording was paused", "Die Aufzeichnung wurde angehalten"), event)
  },
  resume: ({ first }) => (first ? say("Capturing began", "Die Erfassung begann") : say("Recording resumed", "Die Aufzeichnung wurde fortgesetzt")),
  gap: (event) => because(UNOBSERVED.get(event.source) ?? say("Some events are not recorded", "Manche Ereignisse werden nicht aufgezeichnet"), event),
  clock: ({ was, shows }) => say(`The clock was changed from ${formatTime(was)} to ${formatTime(shows)}`, `Die Uhr wurde von ${formatTime(was)} auf ${formatTime(shows)} gestellt`),
  rate: (event) =>
    event.reason
      ? because(say(`The frame rate was limited to ${event.fps} per second`, `Die Bildrate wurde auf ${event.fps} pro Sekunde begrenzt`), event)
      : say("The frame rate is no longer limited", "Die Bildrate ist nicht mehr begrenzt"),
  breach: (event) => because(say("The policy was violated, which ended the session", "Ein Verstoß gegen die Richtlinie beendete die Sitzung"), event),
  arrive: (_, who) => say(`${who} used a link or an invitation`, `${who} hat einen Link oder eine Einladung benutzt`),
  reused: (_, who) => say(`${who} tried a link that was already used`, `${who} hat einen bereits benutzten Link versucht`),
  wait: (_, who) => say(`${who} agreed to the recording and waited`, `${who} hat der Aufzeichnung zugestimmt und gewartet`),
  unanswered({ question }, who) {
    if (question === "consent") return say(`${who} did not answer the recording notice in time`, `${who} hat den Hinweis auf die Aufzeichnung nicht rechtzeitig beantwortet`)
    if (question === "admission") return say(`The owner did not decide in time whether to admit ${who}`, `Der Eigentümer hat nicht rechtzeitig entschieden, ob ${who} eingelassen wird`)
    throw new TypeError("the question is unknown")
  },
  admit({ level }, who) {
    const [english, german] = ADMITTED.get(level ?? "")
    return say(`The owner admitted ${who}${english}`, `Der Eigentümer hat ${who} ${german}`)
  },
  ended: ({ reason }, who) => say(`${who} was shut out with the message “${reason}”`, `${who} wurde mit der Meldung „${reason}“ ausgeschlossen`),
  point: (_, who) => say(`${who} pointed at the screen`, `${who} hat auf den Bildschirm gezeigt`),
  guest: ({ watches }, who) => (watches ? say(`${who} joined to watch only`, `${who} ist nur zum Zusehen beigetreten`) : say(`${who} joined`, `${who} ist beigetreten`)),
  input_lost: (event, who) => because(say(`Input from ${who} was discarded`, `Eingaben von ${who} wurden verworfen`), event),
  left: (event, who) => because(say(`${who} left`, `${who} hat die Sitzung verlassen`), event),
  name: ({ node, name }) => say(`${unnamed(node)} gave the name “${name}” (not verified)`, `${unnamed(node)} hat den Namen „${name}“ angegeben (nicht geprüft)`),
  chat: ({ node, text, after_guest_input }, who) =>
    node === "owner" && after_guest_input
      ? say(`Sent in the owner's name just after a guest's input: “${text}”`, `Im Namen des Eigentümers gesendet, direkt nach einer Eingabe eines Gastes: „${text}“`)
      : say(`${node === "owner" ? "The owner" : who} wrote: “${text}”`, `${node === "owner" ? "Der Eigentümer" : who} schrieb: „${text}“`),
  agreement: ({ until }, who) => say(`${who} was given standing access until ${formatTime(until)}`, `${who} hat dauerhaften Zugang bis ${formatTime(until)} erhalten`),
  again: (_, who) => say(`${who} returned with standing access`, `${who} ist mit dauerhaftem Zugang zurückgekehrt`),
  ask: (event, who) => say(`${who} asked to ${action(event)}`, `${who} wollte ${action(event)}`),
  allow(event, who) {
    const whom = "node" in event ? say(`${who} was`, `${who} darf`) : say("Guests were", "Gäste dürfen")
    return say(`${whom} allowed to ${action(event)}${event.once ? " once" : ""}`, `${whom} jetzt ${event.once ? "einmal " : ""}${action(event)}`)
  },
  deny(event, who) {
    const what = action(event)
    if ("node" in event && event.spent) return say(`${who} used up the permission to ${what} once`, `${who} hat die einmalige Erlaubnis verbraucht: ${what}`)
    if ("node" in event) return say(`${who} may no longer ${what}`, `${who} darf nicht mehr ${what}`)
    if (event.spent) return say(`The permission for guests to ${what} once was used up`, `Die einmalige Erlaubnis für Gäste wurde verbraucht: ${what}`)
    return say(`Guests may no longer ${what}`, `Gäste dürfen nicht mehr ${what}`)
  },
  seen: (event, who) => say(`${who} signed a receipt for seeing ${frames(event.frames)}`, `${who} hat quittiert, ${counted(event.frames, "Bild", "Bilder")} gesehen zu haben`),
  received: (event, who) => say(`${who} signed a receipt for receiving ${frames(event.frames)}`, `${who} hat den Empfang von ${frames(event.frames)} quittiert`),
  paste(event, who) {
    const what = "characters" in event ? characters(event.characters) : "files" in event ? files(event.files) : `${say("the image", "das Bild")} ${sized(event)}`
    return say(`${who} pasted ${what}`, `${who} hat ${what} eingefügt`)
  },
  copy: (event, who, whom) =>
    "characters" in event
      ? say(`${counted(event.characters, "character was", "characters were")} copied to ${whom || "the guests"}`, `${counted(event.characters, "Zeichen wurde", "Zeichen wurden")} zu ${whom || "den Gästen"} kopiert`)
      : resumed(say(`${who} copied the image ${sized(event)}`, `${who} hat das Bild ${sized(event)} kopiert`), event),
  upload: (event, who) => say(`${who} uploaded ${sized(event)}`, `${who} hat ${sized(event)} hochgeladen`),
  download: (event, who) => resumed(say(`${who} downloaded ${sized(event)}`, `${who} hat ${sized(event)} heruntergeladen`), event),
  refused(event, who) {
    const { right, name, size, at, passed, reason } = event
    const isUpload = right === "upload" || right === "paste"
    if (!isUpload && passed && (at || passed >= size)) {
      // The guest may have the whole file.
      const sent = say(`${who} was sent ${formatSize(passed)} of ${sized(event)} without confirming it`, `An ${who} wurden ${formatSize(passed)} von ${sized(event)} ohne Bestätigung gesendet`)
      return because(resumed(sent, event), event)
    }
    const verb = isUpload ? say("upload", "hochladen") : say("download", "herunterladen")
    const partly = passed ? say(` (${formatSize(passed)} had passed)`, ` (${formatSize(passed)} waren übertragen)`) : ""
    return because(say(`${who} could not ${verb} ${name}`, `${who} konnte ${name} nicht ${verb}`) + partly, { reason })
  },
}

let guestNumbers = new Map()

/** Numbers the guests of the current file, because people cannot remember keys. */
export const numberGuests = (keys) => void (guestNumbers = new Map([...new Set(keys)].map((key, at) => [key, at + 1])))

/** Returns what to call a guest whose name is not known. */
export const unnamed = (key) => `${say("Guest", "Gast")} ${guestNumbers.get(key) ?? plainText(key.slice(0, KEY_DIGITS))}`

/** A given `name` must be isolated already. */
const nameOf = ({ guest, name }) => name ?? (guest?.names.length ? isolated(guest.names[0]) : unnamed(guest?.key ?? "?"))

/** Isolates every text of an event. A list or an object in place of a text is covered too. */
const isolatedFields = (event) =>
  Object.fromEntries(Object.entries(event).map(([field, value]) => [field, typeof value === "string" || (value && typeof value === "object") ? isolated(value) : value]))

/** Names what is missing in a gap of the manifest, or in one from `joinGaps`. */
function nothingOf({ stream, streams = [stream] }) {
  const names = new Intl.ListFormat(LANGUAGE, { type: say("disjunction", "conjunction") }).format(streams.map((one) => label("streams")[one]))
  return say(`No ${names}`, names.replace("kein", "Kein"))
}

function programStarted({ name }) {
  return say(`The program ${name} was started`, `Das Programm ${name} wurde gestartet`)
}

function programEnded({ name, status }) {
  if (!status) return say(`The program ${name} ended`, `Das Programm ${name} wurde beendet`)
  return say(`The program ${name} failed with exit status ${status}`, `Das Programm ${name} schlug mit dem Exit-Status ${status} fehl`)
}

/** Describes a gap with its times. */
export function describeGap(gap) {
  const { first, last, reason } = gap
  const period = label("period", formatTime(first), formatEnd(first, last))
  return plainText(because(`${nothingOf(gap)} ${period} (${formatLength(Number(last) - Number(first))})`, { reason }))
}

/** Describes an entry of a trail. An event of an unknown kind or with unexpected fields is listed as it is. */
export function describeEntry({ event, guest, name, gap, recipients = [] }) {
  if (gap?.isUnprovable) return label("unprovable", formatLength(gap.last - gap.first))
  if (gap?.isWithheld) return label("eventsWithheld", formatLength(gap.last - gap.first))
  if (gap) {
    const [nothing, length] = [nothingOf(gap), formatLength(Number(gap.last) - Number(gap.first))]
    return plainText(because(say(`${nothing} for ${length}`, `${length} lang ${nothing.replace("Kein", "kein")}`), gap))
  }
  const { t: _, k: kind, ...fields } = event
  try {
    if (Object.hasOwn(BY_KIND, kind)) return BY_KIND[kind](isolatedFields(event), nameOf({ guest, name }), recipients.map(nameOf).join(", "))
  } catch {} // listed below
  const listed = Object.entries(fields).map(([field, value]) => `${isolated(field)} ${isolated(JSON.stringify(value))}`)
  return because(say(`Event “${isolated(kind)}”`, `Ereignis „${isolated(kind)}“`), { reason: listed.join(", ") })
}
