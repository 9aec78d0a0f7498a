// Runs before the viewer's own scripts, and prints when keys and frames pass certain points (tests/bench/stages.py).
// The lines have no times, because Tor Browser's preferences round a page's clock to 17 ms.
() => {
  const before = (owner, name, probe) => {
    const original = owner[name]
    owner[name] = function (...values) {
      probe.apply(this, values)
      return original.apply(this, values)
    }
  }

  function probeWorker() {
    let number = 0
    addEventListener("message", ({ data }) => {
      if (data.type !== "frame") return
      number = data.number
      dump(`decoding ${number}\n`)
    })
    const post = postMessage
    self.postMessage = (result, options) => {
      if (result.type === "picture") dump(`converted ${result.number}\n`)
      post(result, options)
    }
    // Of the decoder's functions, only the one that decodes has six parameters.
    const timed = (call) => (...values) => {
      const status = call(...values)
      dump(`decoded ${number}\n`)
      return status
    }
    const instantiate = WebAssembly.instantiate
    WebAssembly.instantiate = async (...values) => {
      const result = await instantiate(...values)
      if (!result.instance) return result
      const exports = Object.entries(result.instance.exports)
      const probed = exports.map(([name, value]) => [name, value.length === 6 ? timed(value) : value])
      return { ...result, instance: { exports: Object.fromEntries(probed) } }
    }
  }

  window.Blob = class extends Blob {
    constructor(parts, options) {
      super(options?.type === "text/javascript" ? [`(${probeWorker})();`, ...parts] : parts, options)
    }
  }

  const text = new TextDecoder("latin1")
  before(WebSocket.prototype, "send", (message) => {
    const letter = /\["t","([a-z])"\]/.exec(text.decode(message))?.[1]
    if (letter) dump(`sent ${letter}\n`)
  })

  const numbers = new WeakMap()
  before(Worker.prototype, "postMessage", (request) => request.type === "frame" && dump(`arrived ${request.number}\n`))
  window.Worker = class extends Worker {
    constructor(url) {
      super(url)
      this.addEventListener("message", ({ data }) => data.pixels && numbers.set(data.pixels, data.number))
    }
  }

  const { putImageData } = CanvasRenderingContext2D.prototype
  CanvasRenderingContext2D.prototype.putImageData = function (image, ...position) {
    const number = numbers.get(image.data.buffer)
    dump(`painting ${number}\n`)
    putImageData.call(this, image, ...position)
    dump(`painted ${number}\n`)
  }
}
