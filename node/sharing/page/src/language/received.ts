// Translates what the desktop, the guest's node or a decoder reports. Every release sends such messages in English.
import { desktopEntries, fill, language } from "./catalogue.ts"
import { markAsEnglish } from "./english-parts.ts"

/** The placeholders that stand for other listed texts. The rest stand for names and numbers, which stay as they are. */
const NESTED = ["reason", "right"]

function patternOf(english: string): RegExp {
  const literal = english.replace(/[$()*+.?[\\\]^|]/g, "\\$&")
  return new RegExp(`^${literal.replace(/\{(\w+)\}/g, "(?<$1>.+?)")}$`)
}

const known = desktopEntries.map(([english, translation = english]) => ({ pattern: patternOf(english), translation }))

/** Translate one of the sentences in tools/desktop_sentences.py, and mark any other as English. */
export function received(message: string): string {
  if (language === "en" || !message) return message
  for (const { pattern, translation } of known) {
    const match = pattern.exec(message)
    if (!match) continue
    const values = { ...match.groups }
    for (const name of NESTED) if (values[name]) values[name] = received(values[name])
    return fill(translation, values)
  }
  return markAsEnglish(message)
}
