// Runs the page in a frame, so that "Save as" writes the proof, and neither a verdict nor anything decrypted.
//
// Browsers save the document as it is now. Chromium includes its shadow roots, and both it and Firefox its frames, but
// neither follows a frame inside a shadow root. The outer document has no results, so a copy has to verify again.
import VIEW from "./view.html"

/** Returns whether the script runs in the file's own document, and not yet in its frame. */
export const isOutside = () => Boolean(document.getElementById("enclosed"))

/** Creates the frame, and runs this script again inside it. The frame inherits the content security policy. */
export function openFrame() {
  reveal(window)
  const root = document.querySelector("lucid-page").attachShadow({ mode: "open" }) // this empties the root of a saved copy
  const frame = Object.assign(document.createElement("iframe"), { title: "Lucid", part: "view", allowFullscreen: true })
  root.append(frame)
  const view = frame.contentDocument
  view.write(VIEW)
  view.close()
  reveal(frame.contentWindow)
  view.head.append(copyStyle(), Object.assign(view.createElement("script"), { text: document.currentScript.text }))
  document.title = view.title
  frame.contentWindow.focus()
  printFromOutside(root, view)
}

/** page.css hides this element until it is defined. No copy of the file or the frame keeps a definition. */
const reveal = ({ customElements, HTMLElement }) => customElements.define("lucid-page", class extends HTMLElement {})

const copyStyle = () => document.querySelector("style").cloneNode(true)

/** A frame is printed as one cropped sheet, so a copy of its content takes its place during printing. */
function printFromOutside(root, view) {
  const removeCopy = () => root.querySelector("#printed")?.remove()
  addEventListener("beforeprint", () => {
    removeCopy()
    const report = document.implementation.createHTMLDocument().importNode(view.querySelector("main"), true) // loads no media
    for (const control of report.querySelectorAll(".screen")) control.remove()
    for (const details of report.querySelectorAll("details")) details.open = true
    const copy = Object.assign(document.createElement("div"), { id: "printed", lang: view.documentElement.lang })
    copy.append(copyStyle(), report)
    root.prepend(copy)
  })
  addEventListener("afterprint", removeCopy)
}

/** Follows links without navigating the frame. The policy forbids that, and Firefox counts a download as a navigation. */
export function followLinksInFrame() {
  document.addEventListener("click", (event) => {
    const link = event.target.closest("a[href]")
    if (!link) return
    event.preventDefault()
    if (link.download) return parent.document.importNode(link).click()
    const target = document.querySelector(link.getAttribute("href"))
    target.scrollIntoView()
    target.focus({ preventScroll: true })
  })
}
