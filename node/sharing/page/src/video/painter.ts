// Draws decoded pictures and their tiles on the canvas, and reports for each whether the guest could see all of it.
import { canvas } from "../dom.ts"
import type { TileLayer } from "../tiles/layer.ts"
import { emit } from "../visit/state.ts"
import type { Picture } from "./decoder.ts"
import { noteFrame } from "./staleness.ts"
import { fit, isFullyVisible, selectedMonitor } from "./view.ts"

/** A hidden or covered tab gets no animation frames. */
const PAINT_WAIT_MS = 250
/** A browser that paints too slowly skips to the newest picture, because a queue would delay every key. */
const BACKLOG_MS = 50

interface Queued {
  number: number
  picture: Picture
  tiles: TileLayer
  at: number
}

const context = canvas.getContext("2d", { alpha: false }) as CanvasRenderingContext2D
const queue: Queued[] = []
let scheduled: { animation: number; timer: number } | null = null
let drawCurrentTiles = (): void => {}

/** Draw a picture in an animation frame of its own. One that is overdrawn within the same would never be visible. */
export function queuePicture(number: number, picture: Picture, tiles: TileLayer): void {
  queue.push({ number, picture, tiles, at: performance.now() })
  if (document.hidden) paintUnseen()
  else schedule()
}

export function forgetPictures(): void {
  cancel()
  for (const { picture } of queue.splice(0)) picture.close()
}

/** Draw a picture, or the selected monitor's part of it, at once. It is one of the frames `first` to `last`. */
export function drawPicture(picture: Picture, tiles: TileLayer, first: number, last = first): void {
  const { x, y, width, height } = selectedMonitor() ?? { x: 0, y: 0, width: picture.width, height: picture.height }
  if (canvas.width !== width || canvas.height !== height) {
    canvas.width = width
    canvas.height = height
    fit()
  }
  picture.draw(context, -x, -y)
  tiles.advance(first)
  drawCurrentTiles = () => tiles.draw(context, -x, -y, first, last)
  drawCurrentTiles()
  noteFrame(last, picture.time)
}

/** Add the tiles that were not decoded in time to the picture on the canvas. */
export function drawLateTiles(): void {
  drawCurrentTiles()
}

function schedule(): void {
  if (!queue.length) return
  scheduled ??= { animation: requestAnimationFrame(paintNext), timer: setTimeout(paintUnseen, PAINT_WAIT_MS) }
}

function cancel(): void {
  if (!scheduled) return
  cancelAnimationFrame(scheduled.animation)
  clearTimeout(scheduled.timer)
  scheduled = null
}

function paintNext(): void {
  cancel()
  if (queue[0] && performance.now() - queue[0].at > BACKLOG_MS)
    for (const skipped of queue.splice(0, queue.length - 1)) acknowledge(skipped, false)
  const next = queue.shift()
  if (!next) return
  drawPicture(next.picture, next.tiles, next.number)
  acknowledge(next, isFullyVisible() && next.tiles.isComplete(next.number))
  schedule()
}

function paintUnseen(): void {
  cancel()
  const newest = queue.at(-1)
  if (newest) drawPicture(newest.picture, newest.tiles, newest.number)
  for (const one of queue.splice(0)) acknowledge(one, false)
}

function acknowledge({ number, picture }: Queued, wasVisible: boolean): void {
  picture.close()
  emit("frameDone", number, wasVisible ? "shown" : "unseen")
}
