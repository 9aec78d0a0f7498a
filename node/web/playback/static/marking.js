// Marks the spans of an excerpt. The form's fields are the only state, so marked and typed times cannot differ.
// The address gets a copy, from which the node fills the fields after a reload.
{
  const form = byId("excerpt")
  const seconds = Number(player.dataset.seconds)
  /** A span at the end of a field that has a start but no end yet. */
  const UNFINISHED = /([\d:.]+)\s*[-–]\s*$/
  const wholeExport = byId("export").href
  const hasMarks = () => Boolean(form.elements.include.value || form.elements.withhold.value)
  const secondOf = (time) => time.split(":").reduce((sum, part) => 60 * sum + Number(part), 0)

  /** Write the video's position as the start of a new span, or as the other end of the unfinished one. */
  function mark(field) {
    const ms = Math.round(1000 * Math.min(video.currentTime, seconds))
    const now = clock(ms / 1000) + String((ms % 1000) / 1000).slice(1)
    const start = field.value.match(UNFINISHED)?.[1]
    const finished = field.value.replace(UNFINISHED, "").replace(/[,\s]+$/, "")
    const ends = start ? [start, now].sort((one, other) => secondOf(one) - secondOf(other)) : [now, ""]
    field.value = [finished, start === now ? "" : ends.join("-")].filter(Boolean).join(", ")
    notice.textContent = `${field.labels[0].firstElementChild.textContent}: ${field.value}`
    update()
  }

  /** Draw the spans on the timeline. An unfinished one follows the playhead. */
  function show() {
    for (const button of form.querySelectorAll("[data-marks]")) {
      const { name, value } = form.elements[button.dataset.marks]
      const bars = value.split(/[,;]/).map((span) => {
        const [, start, end] = span.match(/^\s*(\d+:[\d:.]+)\s*[-–]\s*(\d+:[\d:.]+)?\s*$/) ?? []
        if (!start) return "" // other notations are left to the preview
        const [left, right] = [secondOf(start), end ? secondOf(end) : video.currentTime].sort((one, other) => one - other)
        return left <= right ? `M${left} 0H${right}V1H${left}z` : ""
      })
      byId(`marked-${name}`).setAttribute("d", bars.join(""))
      button.textContent = UNFINISHED.test(value) ? button.dataset.end : button.dataset.start
    }
    byId("marked").hidden = !hasMarks()
  }

  /** Return an address of this site with the current marks in its query. */
  function withMarks(address) {
    const url = new URL(address, location.href)
    for (const name of ["include", "withhold"]) {
      if (form.elements[name].value) url.searchParams.set(name, form.elements[name].value)
      else url.searchParams.delete(name)
    }
    return url.pathname + url.search + url.hash
  }

  /** Draw the marks, and keep them in the address and in every form and link that returns to this page. */
  function update() {
    show()
    history.replaceState(history.state, "", withMarks(location.href))
    for (const field of document.querySelectorAll("main input[name=back]")) field.value = withMarks(field.value)
    for (const link of document.querySelectorAll("main a[href*='?back=']")) {
      link.search = new URLSearchParams({ back: withMarks(new URLSearchParams(link.search).get("back")) })
    }
    // An owner who has marked spans must not land on the page that exports everything.
    byId("export").href = hasMarks() ? withMarks(form.action) : wholeExport
  }

  for (const button of form.querySelectorAll("[data-marks]")) {
    const markField = () => mark(form.elements[button.dataset.marks])
    button.hidden = false
    button.addEventListener("click", markField)
    shortcuts[button.getAttribute("aria-keyshortcuts")] = markField
  }
  form.addEventListener("input", update)
  video.addEventListener("timeupdate", show)
  addEventListener("pageshow", update) // going back restores the fields
  update()
}
