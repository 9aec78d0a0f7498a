// Reads the tile updates in a frame. pipeline/video/tiles.py defines the format, and is checked in the same way.
import { type Bytes, viewOf } from "../bytes.ts"
import { isSei, unitsOf } from "../mp4.ts"

const UUID = "lucid-sharp-tile"
const VERSION = 1
const USER_DATA = 5

export interface Size {
  width: number
  height: number
}

export interface Region extends Size {
  x: number
  y: number
}

/** The changes to the tile layer that belong to one frame, in the order in which they apply. */
export interface TileUpdate {
  serial: number
  hidden: Region[]
  copies: { region: Region; source: Region }[]
  erased: Region[]
  images: { region: Region; data: Bytes }[]
}

const hasText = (data: Bytes, at: number, text: string): boolean =>
  String.fromCharCode(...data.subarray(at, at + text.length)) === text

/** Remove the bytes that keep a NAL unit from containing a start code. */
function unescaped(unit: Bytes): Bytes {
  return unit.filter((byte, at) => byte !== 3 || unit[at - 1] !== 0 || unit[at - 2] !== 0)
}

/** Return the encoded updates in a frame's length-prefixed NAL units, each without its UUID. */
export function payloadsOf(picture: Bytes): Bytes[] {
  const payloads: Bytes[] = []
  for (const unit of unitsOf(picture)) {
    if (!isSei(unit) || unit[1] !== USER_DATA) continue
    const body = unescaped(unit.subarray(2))
    const full = body.findIndex((byte) => byte !== 255)
    const payload = body.subarray(full + 1, full + 1 + 255 * full + (body[full] ?? 0))
    if (hasText(payload, 0, UUID)) payloads.push(payload.subarray(UUID.length))
  }
  return payloads
}

/** Return whether regions lie within a frame and cover at most its area, which bounds the work to apply them. */
function fits(regions: Region[], frame: Size): boolean {
  const isInside = ({ x, y, width, height }: Region) =>
    width > 0 && height > 0 && x + width <= frame.width && y + height <= frame.height
  const area = regions.reduce((sum, { width, height }) => sum + width * height, 0)
  return area <= frame.width * frame.height && regions.every(isInside)
}

/** Return whether a file is a lossless WebP image of this size, so that a small one cannot claim a lot of memory. */
function isWebpOfSize(data: Bytes, { width, height }: Size): boolean {
  if (data.length < 25 || !hasText(data, 0, "RIFF") || !hasText(data, 8, "WEBPVP8L")) return false
  const header = viewOf(data).getUint32(21, true) // RFC 9649 §3.4
  return (header & 0x3fff) + 1 === width && ((header >> 14) & 0x3fff) + 1 === height
}

/** Parse an update for a frame of this size. Throws if it is not valid. */
export function parseUpdate(payload: Bytes, frame: Size): TileUpdate {
  const version = payload[0] ?? 0
  if (version > VERSION) throw new Error(`the tiles have version ${version}, which this release cannot read`)
  let at = 1
  const take = (size: number): Bytes => {
    at += size
    if (at > payload.length) throw new Error("a tile update is truncated")
    return payload.subarray(at - size, at)
  }
  const integer = (size: number) => take(size).reduce((value, byte) => 256 * value + byte, 0)
  const region = (): Region => ({ x: integer(2), y: integer(2), width: integer(2), height: integer(2) })
  const copy = (to: Region) => ({ region: to, source: { ...to, x: integer(2), y: integer(2) } })

  const serial = integer(4)
  const counts = { hidden: integer(2), copies: integer(2), erased: integer(2), images: integer(2) }
  const hidden = Array.from({ length: counts.hidden }, region)
  const copies = Array.from({ length: counts.copies }, () => copy(region()))
  const erased = Array.from({ length: counts.erased }, region)
  const images = Array.from({ length: counts.images }, () => ({ region: region(), data: take(integer(4)) }))

  const lists = [
    hidden,
    copies.map(({ region }) => region),
    copies.map(({ source }) => source),
    erased,
    images.map(({ region }) => region),
  ]
  if (version !== VERSION || at !== payload.length || !lists.every((regions) => fits(regions, frame)))
    throw new Error(`a tile update is not valid for a frame of ${frame.width}×${frame.height} pixels`)
  if (!images.every(({ region, data }) => isWebpOfSize(data, region)))
    throw new Error("a tile is not a lossless WebP image of the stated size")
  return { serial, hidden, copies, erased, images }
}
