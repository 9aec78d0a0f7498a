// Copies a link or an invitation to the clipboard.
"use strict"
document.addEventListener("click", event => {
  const button = event.target.closest("[data-copy]")
  if (!button || event.defaultPrevented) return
  // If the browser refuses, the selected text can still be copied by hand.
  getSelection().selectAllChildren(button.closest("div").querySelector(button.dataset.selects ?? "code"))
  navigator.clipboard?.writeText(button.dataset.copy).then(() => { button.textContent = button.dataset.done }, () => {})
})
