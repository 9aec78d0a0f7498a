// Marks the English parts of a translated message, so that it can be passed on and quoted as a plain string.
// `showText` turns the marks into `lang` attributes. They are noncharacters, which Unicode reserves for such use.

const START = "\ufdd0"
const END = "\ufdd1"
const MARKS = /[\ufdd0\ufdd1]/g

export const unmarked = (text: string): string => text.replace(MARKS, "")
export const markAsEnglish = (text: string): string => START + unmarked(text) + END
/** Split a message. The parts at odd positions are English. */
export const partsOf = (text: string): string[] => text.split(MARKS)
export const capitalised = (text: string): string => text.replace(/^\ufdd0?./u, (first) => first.toUpperCase())
