// Redirects as soon as the restarting node responds.
"use strict"
{
  const next = document.getElementById("next").href, RETRY_MS = 1000, GONE_MS = 4000
  const poll = () => fetch(next).then(answer => {
    if (!answer.ok) throw new Error(answer.status)
    location.assign(next)
  }).catch(() => setTimeout(poll, RETRY_MS))
  setTimeout(poll, GONE_MS)
}
