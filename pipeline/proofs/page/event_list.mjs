// Shows the audit trail beside the video, one page at a time. A click on an event seeks to it.
import { byId, createElement, formatTime, formatTimeOfDay } from "./dom.mjs"
import { describeEntry, unnamed } from "./sentences.mjs"
import { label } from "./texts.mjs"
import { isReceipt } from "./trail.mjs"

const PAGE_EVENTS = 500

export class EventList {
  #matching = []
  #first = 0
  /** The index in #matching of the last event before the player's position. */
  #current = -1

  /** `onChoose` gets the time since 1970 of an event that was clicked. */
  constructor(trail, { signal, onChoose }) {
    this.trail = trail
    const on = (id, type, listener) => byId(id).addEventListener(type, listener, { signal })
    on("search", "input", () => this.#filter())
    on("technical", "change", () => this.#filter())
    on("earlier", "click", () => this.#show(this.#first - PAGE_EVENTS))
    on("later", "click", () => this.#show(this.#first + PAGE_EVENTS))
    on("events", "click", ({ target }) => target.closest("button") && onChoose(Number(target.closest("button").value)))
    byId("search").value = ""
    byId("unlisted").textContent = trail.unlisted ? label("unlisted", trail.unlisted) : ""
    this.#filter()
  }

  /** Marks the last event before a time since 1970, and keeps it in view unless the reader is using the list. */
  follow(time) {
    const current = this.#matching.findLastIndex(({ event }) => event.t <= time + 1)
    if (current === this.#current) return
    const list = byId("events")
    const isInUse = list.matches(":hover") || (byId("trail").contains(document.activeElement) && byId("video").paused)
    this.#current = current
    if (!isInUse && current >= 0 && current - (current % PAGE_EVENTS) !== this.#first) this.#show(current - (current % PAGE_EVENTS))
    const row = this.#mark()
    if (row && !isInUse) list.scrollTop = row.offsetTop - list.clientHeight / 2
  }

  #mark() {
    byId("events").querySelector("[aria-current]")?.removeAttribute("aria-current")
    const row = byId("events").children[this.#current - this.#first]
    row?.setAttribute("aria-current", "true")
    return row
  }

  #filter() {
    const wanted = byId("search").value.trim().toLowerCase()
    const isTechnical = byId("technical").checked
    const matches = (entry) => `${(entry.sentence ??= describeEntry(entry))} ${isTechnical ? JSON.stringify(entry.event) : ""}`.replace(/[\u2068\u2069]/g, "").toLowerCase().includes(wanted)
    this.#matching = this.trail.entries.filter((entry) => (isTechnical || !isReceipt(entry.event)) && (!wanted || matches(entry)))
    this.#current = -1
    this.#show(0)
  }

  #show(first) {
    const count = this.#matching.length
    const shown = this.#matching.slice(first, first + PAGE_EVENTS)
    this.#first = first
    byId("events").replaceChildren(...shown.map((entry) => this.#row(entry)))
    byId("events").scrollTop = 0
    const words = byId("search").value.trim()
    const range = label("eventRange", first + 1, first + shown.length, count) + (words && label("matching", words))
    byId("count").textContent = count ? range : label(words ? "noMatch" : "noEvents")
    byId("earlier").hidden = byId("later").hidden = count <= PAGE_EVENTS
    byId("earlier").disabled = !first
    byId("later").disabled = first + PAGE_EVENTS >= count
    this.#mark()
  }

  #row(entry) {
    const { event, guest, gap } = entry
    const words = createElement("span", describeEntry(entry))
    // A guest chooses the name, and could choose another person's.
    if (guest?.names.length && event.k !== "name") words.append(" ", createElement("small", `(${unnamed(guest.key)})`))
    if (byId("technical").checked && !gap) words.append(createElement("code", JSON.stringify(event)))
    const time = createElement("time", formatTimeOfDay(event.t), { title: formatTime(event.t) })
    return createElement("li", "", { className: event.k === "gap" ? "missing" : "" }, createElement("button", "", { type: "button", value: event.t }, time, " ", words))
  }
}
