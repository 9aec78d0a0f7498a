// Copies a link or an invitation to the clipboard.
"use strict"
document.addEventListener("click", async event => {
  const button = event.target.closest("[data-copy]")
  if (!button || event.defaultPrevented) return
  // If the browser refuses, the selected text can still be copied by hand.
  getSelection().selectAllChildren(button.closest(".handout").querySelector("code"))
  await navigator.clipboard.writeText(button.dataset.copy)
  button.textContent = button.dataset.done
})
