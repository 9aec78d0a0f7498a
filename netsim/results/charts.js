// Shows a chart's values on hover or keyboard focus. The left and right arrows move between points, up and down
// between plots.
for (const chart of document.querySelectorAll("svg.chart")) {
  const told = JSON.parse(chart.querySelector("metadata").textContent)
  const answer = chart.parentElement.querySelector("output")
  const line = document.createElementNS("http://www.w3.org/2000/svg", "path")
  line.setAttribute("class", "at")
  chart.append(line)
  chart.setAttribute("tabindex", "0")
  // A stop is a position on the shared axis, with the values of all series at that position.
  const panels = told.panels.map((panel, place) => {
    const named = panel.y.names.length > 0
    const stops = new Map()
    for (const series of panel.series)
      series.points.forEach((point, number) => {
        const [at, value] = named ? [point[1], point[0]] : point
        if (!stops.has(at)) stops.set(at, [])
        stops.get(at).push(`${series.label} ${series.notes[number] ?? value.toLocaleString("en", { maximumSignificantDigits: 5 })}`)
      })
    return { ...panel, named, box: told.boxes[place], stops: [...stops].sort(([a], [b]) => a - b) }
  }).filter(panel => panel.stops.length)
  let [shown, stop] = [0, -1]

  const place = (panel, at) => {
    const axis = panel.named ? panel.y : panel.x
    const [low, high] = panel.named ? panel.box.y : panel.box.x
    const share = axis.is_log ? Math.log(at / low) / Math.log(high / low) : (at - low) / (high - low)
    const [from, to] = panel.named ? [panel.box.top, panel.box.bottom] : [panel.box.left, panel.box.right]
    return from + share * (to - from)
  }
  const tell = () => {
    const panel = panels[shown]
    const [at, values] = panel.stops[stop]
    const where = place(panel, at)
    line.setAttribute("d", panel.named ? `M${panel.box.left} ${where}H${panel.box.right}` : `M${where} ${panel.box.top}V${panel.box.bottom}`)
    const axis = panel.named ? panel.y : panel.x
    const name = axis.names[at] ?? at.toLocaleString("en", { maximumSignificantDigits: 4 })
    answer.textContent = `${axis.names.length ? "" : axis.label + " "}${name}${axis.names.length ? " " + axis.label : ""}: ${values.join(" · ")} (${panel.named ? panel.x.label : panel.y.label})`
  }
  const point = event => {
    if (!panels.length) return
    const at = new DOMPoint(event.clientX, event.clientY).matrixTransform(chart.getScreenCTM().inverse())
    shown = Math.max(0, panels.findLastIndex(panel => at.y > panel.box.top - 40))
    const off = ([stop]) => Math.abs(place(panels[shown], stop) - (panels[shown].named ? at.y : at.x))
    stop = panels[shown].stops.reduce((best, one, number, all) => off(one) < off(all[best]) ? number : best, 0)
    tell()
  }
  for (const kind of ["pointermove", "pointerdown"]) chart.addEventListener(kind, point)
  chart.addEventListener("keydown", event => {
    const [side, down] = { ArrowLeft: [-1, 0], ArrowRight: [1, 0], ArrowUp: [0, -1], ArrowDown: [0, 1] }[event.key] ?? []
    if (side === undefined || !panels.length) return
    event.preventDefault()
    shown = Math.min(panels.length - 1, Math.max(0, shown + down))
    stop = Math.min(panels[shown].stops.length - 1, Math.max(0, stop + side))
    tell()
  })
}
