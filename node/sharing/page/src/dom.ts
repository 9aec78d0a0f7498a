// Typed access to the elements of page.html. Text from the desktop enters the page only as text nodes.
import { partsOf, unmarked } from "./language/english-parts.ts"

/** Return the element with this id, which must have the given type. */
export function element<T extends HTMLElement>(id: string, type: new () => T): T {
  const found = document.getElementById(id)
  if (!(found instanceof type)) throw new Error(`the page has no ${type.name} #${id}`)
  return found
}

export const byId = (id: string): HTMLElement => element(id, HTMLElement)

/** Create an element with properties and children. */
export function create<Tag extends keyof HTMLElementTagNameMap>(
  tag: Tag,
  properties: Partial<HTMLElementTagNameMap[Tag]> = {},
  ...children: (Node | string)[]
): HTMLElementTagNameMap[Tag] {
  const made = Object.assign(document.createElement(tag), properties)
  made.append(...children)
  return made
}

/** Set an element's text unless it is unchanged, because screen readers announce every assignment. */
export function setText(id: string, text: string): void {
  if (byId(id).textContent !== unmarked(text)) showText(byId(id), text)
}

/** Replace an element's content with a text, and tell screen readers which parts of it are English. */
export function showText(target: HTMLElement, text: string): void {
  const parts = partsOf(text)
  if (parts.length === 1) target.textContent = text
  else target.replaceChildren(...parts.map((part, at) => (at % 2 ? create("span", { lang: "en" }, part) : part)))
}

export function setVisible(id: string, isVisible: boolean): void {
  byId(id).hidden = !isVisible
}

export function setEnabled(id: string, isEnabled: boolean): void {
  element(id, HTMLButtonElement).disabled = !isEnabled
}

export function onClick(id: string, listener: (event: MouseEvent) => void): void {
  byId(id).addEventListener("click", listener)
}

/** Handle a form in the page. The content security policy forbids submitting it. */
export function onSubmit(id: string, listener: () => void): void {
  byId(id).addEventListener("submit", (event) => {
    event.preventDefault()
    listener()
  })
}

const DOWNLOAD_MS = 600_000

/** Hand a file to the browser's downloads. */
export function saveFile(name: string, content: Blob): void {
  const link = create("a", { href: URL.createObjectURL(content), download: name })
  link.click()
  setTimeout(() => URL.revokeObjectURL(link.href), DOWNLOAD_MS)
}

export const messageOf = (error: unknown): string => (error instanceof Error ? error.message : String(error))

export const canvas = element("screen", HTMLCanvasElement)
/** The area in which the canvas is shown. */
export const stage = byId("stage")
/** The invisible field that receives the keys meant for the desktop. */
export const keyboardField = element("text", HTMLTextAreaElement)
