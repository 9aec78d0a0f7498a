// Translates page.html in place. tools/viewer_texts.py extracts its texts by the same rules.
import { _, language } from "./catalogue.ts"

const ATTRIBUTES = ["aria-label", "data-empty", "placeholder", "title"]
const SKIPPED = "code, noscript, script, style"

/** An element's text is one message, in which {0}, {1} and so on stand for its children. */
function translateText(element: Element): void {
  const children = [...element.children]
  const nodes = [...element.childNodes].filter((node) => !(node instanceof Comment))
  if (!nodes.some((node) => node instanceof Text && node.data.trim())) return
  const english = nodes.map((node) => (node instanceof Element ? `{${children.indexOf(node)}}` : node.textContent))
  const parts = _(english.join("")).split(/\{(\d)\}/)
  element.replaceChildren(...parts.map((part, at) => (at % 2 ? (children[Number(part)] ?? "") : part)))
}

export function translatePage(): void {
  if (language === "en") return
  document.documentElement.lang = language
  for (const element of document.querySelectorAll(`:not(${SKIPPED})`)) {
    for (const name of ATTRIBUTES) {
      const english = element.getAttribute(name)
      if (english) element.setAttribute(name, _(english))
    }
    translateText(element)
  }
}
