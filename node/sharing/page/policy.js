// The dialogs: the policy that the guest agrees to before their node signs, and their display name.
"use strict"
function agree(words) {
  const dialog = $("policy"), list = dialog.querySelector("ul")
  list.replaceChildren(...words.map(sentence => {
    const item = document.createElement("li")
    item.textContent = sentence
    return item
  }))
  // Only a button answers. A browser closes a dialog on a second Escape, whatever the page wants.
  const answer = kind => () => {
    dialog.onclose = null
    dialog.close()
    send(kind, "")
  }
  const open = () => {
    if (!dialog.open) dialog.showModal()
    list.focus() // a key that was meant for another window must not press a button
  }
  $("agree").onclick = answer("C")
  $("decline").onclick = answer("N")
  dialog.oncancel = event => event.preventDefault()
  dialog.onclose = open
  open()
}

function withdrawPolicy() {
  $("policy").onclose = null
  $("policy").close()
}

$("rename").onclick = () => $("naming").showModal()
$("naming").querySelector("form").onsubmit = event => {
  event.preventDefault()
  $("naming").close()
  send("H", $("name").value)
}
