// Animates a recorded run. Each delivery moves from the sending node to the receiving node.
for (const player of document.querySelectorAll(".player")) {
  const find = name => player.querySelector(name)
  const told = JSON.parse(find("script").textContent)
  const [canvas, strip, bar, words, seen] = [".net", ".strip", "input", ".now", ".node"].map(find)
  const [AWAY, UP, FROZEN, CUT_OFF, SLOW] = [0, 1, 2, 3, 4]
  const STATES = ["offline", "online", "frozen", "cut off", "on a slow link"]

  const rows = (flat, width) => {
    const made = []
    for (let at = 0, place = 0; place < flat.length; place += width) made.push([at += flat[place], ...flat.slice(place + 1, place + width)])
    return made
  }
  const [hops, changes] = [rows(told.hops, 5), rows(told.changes, 3)]
  const ways = hops.map(hop => hop[4]).filter(way => way > 0).sort((a, b) => a - b)
  const usual = ways[ways.length >> 1] ?? told.ms / 2000
  const longest = Math.max(usual, ways.at(-1) ?? 0)
  const hostile = new Set(told.adversaries)
  const starts = []
  const firsts = new Map()
  const had = new Map()
  for (const hop of hops) {
    const [at, message, node, from, way] = hop
    if (!firsts.has(message)) { firsts.set(message, at); starts.push(at) }
    had.set(`${message} ${node}`, at)
    hop.push(Math.max(at - Math.max(way, usual), had.get(`${message} ${from}`) ?? 0)) // never before the sender has it
  }
  const arrivals = hops.map(hop => hop[0])
  const events = [...new Set([...hops, ...changes].map(one => one[0]))].sort((a, b) => a - b)

  // Honest nodes fill the disc from the centre in a sunflower pattern, with the adversaries around them.
  const places = new Map([...told.nodes].sort((a, b) => hostile.has(a) - hostile.has(b)).map((node, rank, all) => {
    const [away, angle] = [Math.sqrt((rank + 0.5) / all.length), rank * 2.399963]
    return [node, [away * Math.cos(angle), away * Math.sin(angle)]]
  }))
  const spot = Math.min(9, Math.max(2.5, 70 / Math.sqrt(told.nodes.length)))

  let [now, playing, before, pointed] = [0, false, 0, null]
  const spell = ms => {
    const [days, hours, minutes, seconds] = [Math.floor(ms / 864e5), Math.floor(ms / 36e5) % 24, Math.floor(ms / 6e4) % 60, ms / 1000 % 60]
    return days ? `${days} d ${hours} h ${minutes} m` : hours ? `${hours} h ${minutes} m ${seconds.toFixed(0)} s` : `${minutes} m ${seconds.toFixed(2)} s`
  }
  const sized = surface => {
    const [wide, high, scale] = [surface.clientWidth, surface.clientHeight, devicePixelRatio || 1]
    if (surface.width !== Math.round(wide * scale)) [surface.width, surface.height] = [wide * scale, high * scale].map(Math.round)
    const pen = surface.getContext("2d")
    pen.setTransform(scale, 0, 0, scale, 0, 0)
    pen.clearRect(0, 0, wide, high)
    return [pen, wide, high]
  }

  // Returns the current node states, and the nodes that the most recent message has reached.
  const present = () => {
    const states = new Map()
    for (const [at, node, state] of changes) { if (at > now) break; states.set(node, state) }
    let [message, last] = [null, null]
    const has = new Map()
    for (const hop of hops) {
      if (hop[0] > now) break
      if (firsts.get(hop[1]) === hop[0] && hop[1] !== message) { message = hop[1]; has.clear() }
      if (hop[1] === message) has.set(hop[2], hop)
      last = hop
    }
    return { states, message, has, last }
  }

  const draw = () => {
    const colour = name => getComputedStyle(player).getPropertyValue(name)
    const [soft, ink, bad, paper, own] = ["--quiet", "--ink", "--bad", "--paper", "--accent"].map(colour)
    const { states, message, has, last } = present()
    const [pen, wide, high] = sized(canvas)
    const reach = Math.min(wide, high) / 2 - 14
    const at = node => { const [x, y] = places.get(node) ?? [0, 0]; return [wide / 2 + x * reach, high / 2 + y * reach] }
    for (const [when, , to, from, , left] of hops) {
      if (when - longest > now) break
      if (from < 0 || left > now || when + 2 * usual < now) continue
      const [[x0, y0], [x1, y1]] = [at(from), at(to)]
      const share = Math.min(1, (now - left) / Math.max(1, when - left))
      const [x, y] = [x0 + share * (x1 - x0), y0 + share * (y1 - y0)]
      pen.globalAlpha = share < 1 ? 0.6 : 0.5 * (1 - (now - when) / (2 * usual))
      pen.strokeStyle = pen.fillStyle = own
      pen.beginPath(); pen.moveTo(x0, y0); pen.lineTo(x, y); pen.stroke()
      if (share < 1) { pen.globalAlpha = 1; pen.beginPath(); pen.arc(x, y, 2.5, 0, 7); pen.fill() }
    }
    pen.globalAlpha = 1
    for (const node of told.nodes) {
      const [[x, y], state] = [at(node), states.get(node) ?? AWAY]
      pen.beginPath()
      if (hostile.has(node)) pen.rect(x - spot * 0.85, y - spot * 0.85, spot * 1.7, spot * 1.7)
      else pen.arc(x, y, spot, 0, 7)
      pen.fillStyle = state === AWAY ? paper : hostile.has(node) ? bad : has.has(node) ? own : soft
      pen.strokeStyle = state === UP ? pen.fillStyle : state === AWAY ? soft : bad
      pen.lineWidth = state === UP || state === AWAY ? 1 : 3
      pen.setLineDash(state === AWAY ? [2, 2] : [])
      pen.fill(); pen.stroke(); pen.setLineDash([])
      if (node === pointed) { pen.strokeStyle = ink; pen.lineWidth = 2; pen.beginPath(); pen.arc(x, y, spot + 4, 0, 7); pen.stroke() }
    }
    const count = wanted => told.nodes.filter(node => (states.get(node) ?? AWAY) === wanted).length
    const troubled = [AWAY, FROZEN, CUT_OFF, SLOW].map(state => [count(state), STATES[state]]).filter(([many]) => many).map(one => one.join(" "))
    const latest = last && last[3] >= 0 ? `; node ${last[2]} received it from node ${last[3]}` : ""
    words.textContent = `${spell(now)} of ${spell(told.ms)} · ${[`${count(UP)} of ${told.nodes.length} nodes online`, ...troubled].join(", ")}`
      + (message === null ? "" : ` · ${told.one} ${message + 1} has reached ${has.size} nodes${last[1] === message ? latest : ""}`)
    if (pointed !== null) {
      const hop = has.get(pointed)
      const how = !hop ? "" : hop[3] < 0 ? ", the origin" : `, received it from node ${hop[3]} ${spell(hop[0] - firsts.get(hop[1]))} after the first`
      seen.textContent = `node ${pointed}${hostile.has(pointed) ? ", an adversary" : ""}: ${STATES[states.get(pointed) ?? AWAY]}${how}`
    }
    bar.value = now
    bar.setAttribute("aria-valuetext", words.textContent)
  }

  const sketch = () => {
    const [pen, wide, high] = sized(strip)
    const counts = new Array(Math.max(1, Math.floor(wide / 3))).fill(0)
    const slot = at => Math.min(counts.length - 1, Math.floor(at / told.ms * counts.length))
    for (const [at] of hops) counts[slot(at)]++
    const most = Math.max(...counts, 1)
    pen.fillStyle = getComputedStyle(player).getPropertyValue("--accent")
    counts.forEach((many, place) => pen.fillRect(place * 3, high - 8 - Math.sqrt(many / most) * (high - 10), 2, Math.sqrt(many / most) * (high - 10)))
    pen.fillStyle = getComputedStyle(player).getPropertyValue("--bad")
    for (const [at, , state] of changes) if (state !== UP) pen.fillRect(slot(at) * 3, high - 6, 2, 6)
  }

  const go = to => { now = Math.min(told.ms, Math.max(0, to)); draw() }
  const play = on => {
    playing = on
    find(".play").textContent = on ? "Stop" : "Play"
    if (on) { if (now >= told.ms) now = 0; before = performance.now(); requestAnimationFrame(tick) }
  }
  // Play slowly while messages are in transit, and fast-forward through idle periods.
  const tick = time => {
    if (!playing) return
    const next = arrivals.findIndex(at => at > now)
    const [from, to] = [arrivals[next < 0 ? arrivals.length - 1 : next - 1] ?? 0, next < 0 ? told.ms : arrivals[next]]
    const changed = changes.filter(([at]) => at > from && at < to).length
    const calm = to - from > 6 * usual && now > from + 2 * usual && now < to - 2 * usual
    const rate = calm ? (to - from) / Math.min(8000, 500 + 200 * changed) : usual / 600
    const passed = Math.min(100, time - before) * rate * Number(find("select").value)
    before = time
    go(calm ? Math.min(now + passed, to - usual) : now + passed)
    if (now >= told.ms) play(false)
    else requestAnimationFrame(tick)
  }
  const step = (list, way) => { play(false); go(way > 0 ? list.find(at => at > now) ?? told.ms : list.findLast(at => at < now) ?? 0) }
  find(".play").addEventListener("click", () => play(!playing))
  find(".back").addEventListener("click", () => step(events, -1))
  find(".on").addEventListener("click", () => step(events, 1))
  find(".next").addEventListener("click", () => step(starts, 1))
  bar.max = told.ms
  bar.addEventListener("input", () => { play(false); go(Number(bar.value)) })
  const point = event => {
    const [wide, high] = [canvas.clientWidth, canvas.clientHeight]
    const reach = Math.min(wide, high) / 2 - 14
    const off = node => { const [x, y] = places.get(node); return Math.hypot(wide / 2 + x * reach - event.offsetX, high / 2 + y * reach - event.offsetY) }
    pointed = told.nodes.reduce((best, node) => off(node) < off(best) ? node : best)
    draw()
  }
  for (const kind of ["pointermove", "pointerdown"]) canvas.addEventListener(kind, point)
  canvas.addEventListener("keydown", event => {
    const way = { ArrowLeft: -1, ArrowUp: -1, ArrowRight: 1, ArrowDown: 1 }[event.key]
    if (!way) return
    event.preventDefault()
    const place = pointed === null ? (way < 0 ? 0 : -1) : told.nodes.indexOf(pointed)
    pointed = told.nodes.at((place + way) % told.nodes.length)
    draw()
  })
  const redraw = () => { sketch(); draw() }
  new ResizeObserver(redraw).observe(canvas)
  matchMedia("(prefers-color-scheme: dark)").addEventListener("change", redraw)
  player.hidden = false
  go(starts.length ? starts[0] + usual : 0)
}
