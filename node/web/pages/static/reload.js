// Leads on as soon as a node that begins anew answers.
"use strict"
{
  const next = document.getElementById("next").href, AGAIN_MS = 1000, GONE_MS = 4000
  const look = () => fetch(next).then(answer => {
    if (!answer.ok) throw new Error(answer.status)
    location.assign(next)
  }).catch(() => setTimeout(look, AGAIN_MS))
  setTimeout(look, GONE_MS)
}
