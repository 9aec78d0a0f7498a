// The pixels of the tile layer, as in pipeline/video/tile_layer.py. They are never read, which Tor Browser forbids.
import { Coverage } from "./coverage.ts"
import type { Region, Size, TileUpdate } from "./update.ts"

type Context = CanvasRenderingContext2D

function createContext({ width, height }: Size): Context {
  const context = Object.assign(document.createElement("canvas"), { width, height }).getContext("2d")
  if (!context) throw new Error("the browser has no memory for the tiles")
  return context
}

/** Free a canvas's memory without waiting for the garbage collector. */
function release(context: Context): void {
  context.canvas.width = 0
}

function erase(context: Context, { x, y, width, height }: Region): void {
  context.clearRect(x, y, width, height)
}

function transfer(from: Context, { x, y, width, height }: Region, to: Context, left: number, top: number): void {
  to.drawImage(from.canvas, x, y, width, height, left, top, width, height)
}

export class TileSurface {
  private readonly shown: Context
  private readonly stored: Context
  private readonly coverage: Coverage

  constructor(readonly size: Size) {
    this.shown = createContext(size)
    this.stored = createContext(size)
    this.coverage = new Coverage(size)
  }

  /** Apply an update. `bitmaps` are its decoded images. */
  apply({ hidden, copies, erased, images }: TileUpdate, bitmaps: ImageBitmap[]): void {
    for (const region of hidden) this.hide(region)
    if (copies.length) this.copy(copies)
    for (const region of erased) {
      this.hide(region)
      erase(this.stored, region)
    }
    for (const [index, { region }] of images.entries()) {
      for (const layer of [this.shown, this.stored]) layer.drawImage(bitmaps[index] as ImageBitmap, region.x, region.y)
      this.coverage.add(region)
    }
  }

  /** Draw the tiles outside `excluded` over a frame whose top left corner is at this position. */
  draw(context: Context, x: number, y: number, excluded: Region[]): void {
    for (const region of this.coverage.regions(excluded))
      transfer(this.shown, region, context, x + region.x, y + region.y)
  }

  close(): void {
    release(this.shown)
    release(this.stored)
  }

  private hide(region: Region): void {
    erase(this.shown, region)
    this.coverage.remove(region)
  }

  /** Read all sources before writing, because a copy's target can be the source of another. */
  private copy(copies: TileUpdate["copies"]): void {
    const top = copies.reduce((least, { region }) => Math.min(least, region.y), this.size.height)
    const bottom = copies.reduce((most, { region }) => Math.max(most, region.y + region.height), 0)
    const moved = createContext({ width: this.size.width, height: bottom - top })
    for (const { region, source } of copies) {
      erase(moved, { ...region, y: region.y - top })
      transfer(this.stored, source, moved, region.x, region.y - top)
    }
    for (const { region } of copies) {
      for (const layer of [this.shown, this.stored]) {
        erase(layer, region)
        transfer(moved, { ...region, y: region.y - top }, layer, region.x, region.y)
      }
      this.coverage.add(region)
    }
    release(moved)
  }
}
