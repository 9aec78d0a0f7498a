// Sizes, lists and times in the guest's language.
import { language } from "./catalogue.ts"

/** Lucid's English is British. */
const locale = language === "en" ? "en-GB" : language

export const DECIMAL_MARK = (1.5).toLocaleString(locale).charAt(1)

const decimal = (value: number, digits: number): string => value.toFixed(digits).replace(".", DECIMAL_MARK)

/** Format a number of bytes in decimal units. */
export function formatSize(bytes: number): string {
  if (bytes < 1e3) return `${bytes} B`
  if (bytes < 1e6) return `${Math.ceil(bytes / 1e3)} kB`
  return bytes < 1e9 ? `${decimal(bytes / 1e6, 1)} MB` : `${decimal(bytes / 1e9, 2)} GB`
}

/** Join items as "A, B and C". */
export const formatList = (items: string[]): string => new Intl.ListFormat(locale).format(items)

/** Tor Browser's clock is UTC, so the zone is named. English leaves the 12 or 24 hours to the browser's region. */
export const formatTimeOfDay = (ms: number): string =>
  new Date(ms).toLocaleTimeString(language === "en" ? [] : language, { timeZoneName: "short" })

export const formatUtc = (ms: number): string =>
  new Date(ms).toLocaleString(locale, { dateStyle: "medium", timeStyle: "long", timeZone: "UTC" })
