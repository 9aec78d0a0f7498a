// Chooses the guest's language and translates the viewer's own texts, which are written in English.
// `python -m tools.catalogues` collects the literals of `_` and `ngettext` into the web UI's gettext catalogues.

/** Pairs of an English text and its translation. Only a text with a plural has several. */
type Entries = [english: string, ...translations: string[]][]

/** The viewer's part of each catalogue, by language, which the build inserts. */
declare const CATALOGUES: Record<string, { viewer: Entries; desktop: Entries }>

export type Values = Record<string, string | number>

/** The order of the plural forms in a gettext catalogue. */
const PLURAL_ORDER = ["zero", "one", "two", "few", "many", "other"] as const

function chooseLanguage(tags: readonly string[]): string {
  const wanted = tags.map((tag) => tag.toLowerCase().split("-")[0] ?? "")
  return wanted.find((one) => one === "en" || Object.hasOwn(CATALOGUES, one)) ?? "en"
}

export const language = chooseLanguage(navigator.languages)
export const desktopEntries: Entries = CATALOGUES[language]?.desktop ?? []
const translations = new Map(CATALOGUES[language]?.viewer.map(([english, ...forms]) => [english, forms]))

/** Replace `{placeholders}` in one pass, so that braces in a value stay as they are. */
export function fill(text: string, values: Values): string {
  return text.replace(/\{(\w+)\}/g, (placeholder, name) =>
    Object.hasOwn(values, name) ? `${values[name]}` : placeholder,
  )
}

/** Translate a text and fill in its `{placeholders}`. Without a translation, it stays English. */
export function _(english: string, values: Values = {}): string {
  return fill(translations.get(english)?.[0] ?? english, values)
}

/** Translate a text in the plural form for `count`, which also fills in `{count}`. */
export function ngettext(singular: string, plural: string, count: number): string {
  const forms = translations.get(singular)
  if (!forms) return fill(count === 1 ? singular : plural, { count })
  const rules = new Intl.PluralRules(language)
  const categories = PLURAL_ORDER.filter((one) => rules.resolvedOptions().pluralCategories.includes(one))
  return fill(forms[Math.min(categories.indexOf(rules.select(count)), forms.length - 1)] ?? plural, { count })
}
