// Asks for the link when the viewer is opened as a file.

import { element, messageOf, onSubmit, setText, setVisible } from "../dom.ts"
import { _ } from "../language/catalogue.ts"
import { showCard } from "../notices.ts"
import { type DeviceLink, type Link, parseLink } from "./address.ts"

/** Return the link in the page's own fragment, or ask for one and put it there so that it survives a reload. */
export function askForLink(): Promise<Link | DeviceLink> {
  const field = element("link", HTMLInputElement)
  return new Promise((resolve) => {
    function accept(text: string): void {
      try {
        resolve(parseLink(text))
        history.replaceState(null, "", `#${text}`)
        setVisible("link-form", false)
      } catch (error) {
        setText("link-problem", messageOf(error))
      }
    }
    showCard(
      _("Open a shared desktop"),
      _("Paste the link that the owner sent you. This file must be open in Tor Browser"),
    )
    setVisible("link-form", true)
    field.focus()
    onSubmit("link-form", () => accept(field.value.trim()))
    if (location.hash) accept(location.hash.slice(1))
  })
}
