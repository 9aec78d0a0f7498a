// Keeps an open page up to date: when the node reports a change, the page is fetched again and patched in place.
"use strict"
{
  const main = document.getElementById("main"), away = document.getElementById("away"), waits = document.getElementById("waits")
  const kinds = main.dataset.live.split(" ").filter(Boolean), about = main.dataset.about
  const SETTLE_MS = 400, RETRY_MS = 2000, HIDDEN_MS = 15000, POLL_MS = 2000
  let stream = null, title = document.title, waiting = 0, busy = false, due = false, isOut = false, hasFailed = false, moved = 0, origin = []

  const say = (place, text) => { if (place.textContent !== text) place.textContent = text }

  // Whether the user has edited a form or has its focus.
  const isUsed = form => [...form.elements].some(field =>
    field.matches("input:not([type=hidden]), textarea, select") && (field === document.activeElement ||
      (field.matches("select") ? [...field.options].some(one => one.selected !== one.defaultSelected)
        : field.value !== field.defaultValue || field.checked !== field.defaultChecked)))
  // What has `data-goes` states something that must not outlast the truth, even if a form in it is in use.
  const isKept = node => node.nodeType === 1 && !node.hasAttribute("data-goes") && (node.hasAttribute("data-stays") ||
    [...node.querySelectorAll("form"), ...(node.matches("form") ? [node] : [])].some(isUsed))

  // Patch a node to match the new page, except for forms that are in use.
  function patch(old, now) {
    if (old.nodeName === "NOSCRIPT") return // text here but elements in a fetched page, so it would count as moved
    if (old.isEqualNode(now) || (old.nodeType === 1 && old.matches("form, [data-stays]") && isKept(old))) return
    if (old.nodeType !== 1) { old.data = now.data; return }
    for (const { name } of [...old.attributes]) if (name !== "open" && name !== "tabindex" && !now.hasAttribute(name)) old.removeAttribute(name)
    for (const { name, value } of now.attributes) if (old.getAttribute(name) !== value) { old.setAttribute(name, value); moved = Date.now() }
    const known = new Map([...old.children].filter(one => one.id).map(one => [one.id, one]))
    const wanted = new Set([...now.children].map(one => one.id))
    for (const [id, one] of known) if (!wanted.has(id) && !isKept(one)) { one.remove(); moved = Date.now() }
    let at = old.firstChild
    for (const next of [...now.childNodes]) {
      while (at && at.nodeType === 1 && at.id && !wanted.has(at.id)) at = at.nextSibling
      const same = next.id ? known.get(next.id) : at && !at.id && at.nodeName === next.nodeName ? at : null
      if (same === at && at) at = at.nextSibling
      else { old.insertBefore(same || document.importNode(next, true), at); moved = Date.now() }
      if (same) patch(same, next)
    }
    while (at) {
      const gone = at
      at = at.nextSibling
      if (!isKept(gone)) { gone.remove(); moved = Date.now() }
    }
  }

  // Fetch from the node. After a sign-out, stop listening for events.
  async function request(address) {
    const answer = await fetch(address)
    isOut = answer.status === 401 || new URL(answer.url).pathname === "/login"
    if (isOut) stream.close()
    if (isOut || answer.status >= 500) throw new Error(answer.status)
    return answer.ok ? answer : null
  }

  async function countRequests() {
    const answer = await request("/api/v1/desks")
    if (!answer) return
    const questions = ({ asks = [], guest_list = [] }) => [...asks, ...guest_list.filter(guest => guest.state === "waiting")]
    const { desks } = await answer.json()
    waiting = desks.reduce((count, desk) => count + questions(desk).length + (desk.unread ?? 0), 0)
    document.title = (waiting ? `(${waiting}) ` : "") + title
    const link = Object.assign(document.createElement("a"), { href: "/remote", textContent: waits.dataset.says })
    if (!waiting || location.pathname === "/remote") waits.replaceChildren()
    else if (!waits.firstChild) waits.append(link)
  }

  // A live region that is inserted with its content stays silent, and one with buttons is read in the wrong order.
  const news = () => [...main.querySelectorAll("[data-news]")].map(one => one.textContent.replace(/\s+/g, " ").trim())

  function speak(sentences) {
    const spoken = document.getElementById("spoken")
    if (sentences.length) spoken.replaceChildren(...sentences.map(text => Object.assign(document.createElement("div"), { textContent: text })))
  }

  // The focused element and its ancestors, from the inside out.
  function focusPath() {
    const path = []
    for (let at = document.activeElement; main.contains(at); at = at.parentElement) path.push(at)
    return path
  }

  function focusOn(element) {
    if (element.tabIndex < 0) element.tabIndex = -1
    element.focus()
  }

  // Return the focus to where it was, or else to the nearest part of the page that is left. That is never another
  // button, which a repeated key would press.
  function restoreFocus(path) {
    if (path[0]?.isConnected) { focusOn(path[0]); return }
    const part = path.find(one => one.isConnected && one.id && one.textContent.trim())
    if (part) focusOn(part.querySelector("h1, h2, h3") ?? part)
  }

  function render(text) {
    const page = new DOMParser().parseFromString(text, "text/html")
    const now = page.getElementById("main")
    title = page.title
    // A session's page gets its player when the recording ends, and the player's scripts must be loaded.
    if (now.dataset.live !== main.dataset.live) { location.reload(); return }
    const path = focusPath(), before = news()
    patch(main, now)
    if (document.activeElement === document.body) restoreFocus(path)
    speak(news().filter(sentence => !before.includes(sentence)))
  }

  // Submit a form without leaving the page, and remove the previous form's result.
  async function send(form, button) {
    const sent = new URLSearchParams(new FormData(form))
    if (!form.closest("[data-next]")) origin = focusPath() // the answer to a confirmation returns there
    if (button?.name) sent.append(button.name, button.value)
    const answer = await fetch(form.action, { method: "POST", body: sent }).catch(() => null)
    if (answer && new URL(answer.url).pathname === "/login") { location.assign(`/login?next=${encodeURIComponent(location.pathname)}`); return }
    for (const one of main.querySelectorAll(":scope > [data-stays]")) one.remove()
    if (answer && answer.status < 500) {
      form.reset()
      delete form.dataset.stays
      render(await answer.text())
      refresh()
    } else {
      const undone = Object.assign(document.createElement("p"), { id: "refusal", className: "refusal notice", textContent: away.dataset.undone })
      undone.setAttribute("role", "alert")
      undone.dataset.stays = undone.dataset.next = ""
      main.prepend(undone)
    }
    const next = main.querySelector(":scope > [data-next]")
    if (next) focusOn(next)
    else if (document.activeElement === document.body) restoreFocus(origin)
  }

  async function refresh() {
    if (busy) { due = true; return }
    busy = true
    const began = Date.now()
    try {
      const answer = kinds.length && await request(location.href)
      if (answer) render(await answer.text())
      await countRequests()
      say(away, "")
      hasFailed = false
    } catch {
      // Firefox aborts the requests of a page that is being left, which a screen reader would announce as an outage.
      if (isOut || hasFailed) say(away, isOut ? away.dataset.out : away.dataset.says)
      hasFailed = true
      due = !isOut
    }
    setTimeout(() => { busy = false; if (due) { due = false; refresh() } }, hasFailed ? RETRY_MS : Math.max(SETTLE_MS, Date.now() - began))
  }

  // While this page has the focus it asks the guests' questions, and the desktop does not.
  function reportFocus() {
    if (isOut || document.hidden || !document.hasFocus()) return
    for (const form of main.querySelectorAll("[data-reports-focus]")) {
      fetch(form.action, { method: "POST", body: new URLSearchParams(new FormData(form)) }).catch(() => {})
    }
  }

  function listen() {
    if (isOut) return
    stream?.close()
    stream = new EventSource(`/api/v1/events?since=now&only=${[...new Set(["desk", ...kinds])]}`)
    stream.onopen = refresh
    stream.onerror = () => {
      refresh()
      stream.close() // the browser's own retry would request all sessions from a restarted node
      setTimeout(() => { if (!document.hidden) listen() }, RETRY_MS)
    }
    for (const kind of ["desk", ...kinds]) {
      stream.addEventListener(kind, event => { if (kind !== "session" || !about || JSON.parse(event.data).session === about) refresh() })
    }
  }

  document.addEventListener("submit", event => {
    if (!event.target.hasAttribute("data-here")) return
    event.preventDefault()
    send(event.target, event.submitter)
  })
  // Ignore a click just after the layout moved: it was probably aimed at something else.
  // Ending access always works, because a guest can keep the page moving by chatting.
  document.addEventListener("click", event => {
    if (event.target.closest("button[data-ends]")) return
    if (event.detail && Date.now() - moved < SETTLE_MS && event.target.closest("#main :is(a, button)")) event.preventDefault()
  }, true)
  // Browsers allow few connections per host, so a hidden page closes its stream and only polls for guests' requests.
  document.addEventListener("visibilitychange", () => { if (document.hidden) stream.close(); else listen() })
  setInterval(() => { if (document.hidden && !isOut) countRequests().catch(() => {}) }, HIDDEN_MS)
  // Recorders and jobs are separate processes, whose changes the node does not report.
  setInterval(() => { if (!document.hidden && !isOut && main.querySelector("[data-poll]")) refresh() }, POLL_MS)
  setInterval(reportFocus, POLL_MS)
  addEventListener("focus", reportFocus)
  listen()
}
