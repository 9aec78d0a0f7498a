// Tracks where a frame may have tiles, so that drawing them costs in proportion to their area and not to the frame's.
import type { Region, Size } from "./update.ts"

/** The size of the encoder's cells. Other regions are handled correctly too. */
const CELL = 16

export class Coverage {
  private readonly columns: number
  private readonly cells: Uint8Array
  private cached: Region[] | null = null

  constructor(private readonly frame: Size) {
    this.columns = Math.ceil(frame.width / CELL)
    this.cells = new Uint8Array(this.columns * Math.ceil(frame.height / CELL))
  }

  /** Note that a region may have tiles. */
  add(region: Region): void {
    this.fill(this.cells, region, 1)
    this.cached = null
  }

  /** Note that a region has no tiles. A cell that is only partly inside it may still have some. */
  remove({ x, y, width, height }: Region): void {
    const inside = (start: number, end: number, edge: number): [number, number] => {
      const first = CELL * Math.ceil(start / CELL)
      return [first, (end === edge ? end : end - (end % CELL)) - first]
    }
    const [left, across] = inside(x, x + width, this.frame.width)
    const [top, down] = inside(y, y + height, this.frame.height)
    if (across > 0 && down > 0) this.fill(this.cells, { x: left, y: top, width: across, height: down }, 0)
    this.cached = null
  }

  /** Return rectangles that contain all tiles, except for those in the cells that `excluded` touches. */
  regions(excluded: Region[]): Region[] {
    if (!excluded.length) {
      this.cached ??= this.rectangles(this.cells)
      return this.cached
    }
    const cells = this.cells.slice()
    for (const region of excluded) this.fill(cells, region, 0)
    return this.rectangles(cells)
  }

  private fill(cells: Uint8Array, { x, y, width, height }: Region, value: number): void {
    const [first, after] = [Math.floor(x / CELL), Math.ceil((x + width) / CELL)]
    for (let row = Math.floor(y / CELL); row * CELL < y + height; row++)
      cells.fill(value, row * this.columns + first, row * this.columns + after)
  }

  /** Return the runs of marked cells in each row. A run extends the one above it if that has the same columns. */
  private rectangles(cells: Uint8Array): Region[] {
    const found: Region[] = []
    const newest = new Map<number, Region>()
    for (let y = 0, start = 0; y < this.frame.height; y += CELL, start += this.columns) {
      const row = cells.subarray(start, start + this.columns)
      const height = Math.min(CELL, this.frame.height - y)
      for (let first = row.indexOf(1); first >= 0;) {
        const after = row.indexOf(0, first)
        const x = first * CELL
        const width = (after < 0 ? this.frame.width : after * CELL) - x
        const above = newest.get(x)
        if (above?.width === width && above.y + above.height === y) above.height += height
        else {
          const run = { x, y, width, height }
          found.push(run)
          newest.set(x, run)
        }
        first = after < 0 ? -1 : row.indexOf(1, after)
      }
    }
    return found
  }
}
