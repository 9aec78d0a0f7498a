// The dialogs: the policy that the guest agrees to before their node signs, and their display name.
"use strict"
function showPolicy(words) {
  const dialog = $("policy"), list = dialog.querySelector("ul")
  list.replaceChildren(...words.map(message => {
    const item = document.createElement("li")
    item.textContent = message
    return item
  }))
  // Only a button counts as an answer. A browser always closes a dialog on a second Escape, so it is reopened.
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

function closePolicy() {
  $("policy").onclose = null
  $("policy").close()
}

$("rename").onclick = () => $("naming").showModal()
$("naming").querySelector("form").onsubmit = event => {
  event.preventDefault()
  $("naming").close()
  send("H", $("name").value)
}
