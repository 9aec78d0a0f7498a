// Reads the directory of a ZIP file. The rules are those of pipeline/proofs/zip_directory.py.
import { bytesOf } from "./archive.mjs"
import { same } from "./cbor.mjs"
import { lettersOf, PackagingError } from "./repacked.mjs"

const [END, END_64, CENTRAL, LOCAL, DESCRIPTOR] = [22, 76, 46, 30, 24]
const [STORED, DEFLATED] = [0, 8]
const [ENCRYPTED, SIZES_FOLLOW, SHARED_FLAGS] = [1, 8, 0x809]
const IN_ZIP64 = 0xffffffff
const UNICODE_PATH = 0x7075

function ensure(condition) {
  if (!condition) throw new PackagingError("damaged", "ZIP file")
}

const hasMagic = (bytes, at, magic) => lettersOf(bytes.subarray(at, at + 4)) === magic

/** Reads consecutive little-endian numbers of the given widths. */
function numbersAt(bytes, at, ...widths) {
  return widths.map((width) => {
    at += width
    ensure(at <= bytes.length)
    return bytes.subarray(at - width, at).reduceRight((value, byte) => 256 * value + byte, 0)
  })
}

/** Returns the files in a ZIP file (a Blob), whose content is not checked yet. Throws PackagingError. */
export async function zipMembers(data) {
  const [count, start, stop] = await findDirectory(data)
  const members = (await readDirectory(await bytesOf(data.slice(start, stop)), data)).sort((a, b) => a.offset - b.offset)
  ensure(count === members.length || count === (members.length & 0xffff))
  let at = 0
  for (const member of [...members, { offset: start }]) {
    ensure(at <= member.offset && member.offset <= at + DESCRIPTOR)
    at = member.stop
  }
  return members.filter(({ name }) => !/[/\\]$/.test(name))
}

async function findDirectory(data) {
  const tailAt = Math.max(0, data.size - END - 0xffff)
  const tail = await bytesOf(data.slice(tailAt))
  const at = lettersOf(tail).lastIndexOf("PK\x05\x06")
  ensure(at >= 0 && at + END <= tail.length)
  const before = await bytesOf(data.slice(Math.max(0, tailAt + at - END_64), tailAt + at))
  const isWide = before.length === END_64 && hasMagic(before, 0, "PK\x06\x06") && hasMagic(before, 56, "PK\x06\x07")
  const [count, size, start] = isWide ? numbersAt(before, 32, 8, 8, 8) : numbersAt(tail, at + 10, 2, 4, 4)
  ensure(start + size === tailAt + at - (isWide ? END_64 : 0))
  return [count, start, start + size]
}

/** Reads the fields that both headers of a member have. */
function sharedFields(bytes, at) {
  const [flags, method, , crc, packed, size, nameLength, extraLength] = numbersAt(bytes, at, 2, 2, 4, 4, 4, 4, 2, 2)
  return { flags, method, crc, packed, size, nameLength, extraLength }
}

async function readDirectory(directory, data) {
  const members = []
  for (let at = 0; at < directory.length; ) {
    ensure(hasMagic(directory, at, "PK\x01\x02"))
    const { flags, method, crc, nameLength, extraLength, ...narrow } = sharedFields(directory, at + 8)
    const [commentLength, , narrowOffset] = numbersAt(directory, at + 32, 2, 8, 4)
    const extraAt = at + CENTRAL + nameLength
    const name = directory.subarray(at + CENTRAL, extraAt)
    at = extraAt + extraLength + commentLength
    ensure(at <= directory.length && !name.includes(0))
    if (flags & ENCRYPTED) throw new PackagingError("password")
    const [size, packed, offset] = widen([narrow.size, narrow.packed, narrowOffset], directory.subarray(extraAt, extraAt + extraLength))

    ensure(offset < data.size)
    const header = await bytesOf(data.slice(offset, offset + LOCAL + nameLength))
    const own = sharedFields(header, 6)
    ensure(hasMagic(header, 0, "PK\x03\x04") && own.nameLength === nameLength && same(header.subarray(LOCAL), name))
    ensure(method === own.method && [STORED, DEFLATED].includes(method) && !((flags ^ own.flags) & SHARED_FLAGS))
    if (!(flags & SIZES_FOLLOW)) ensure(own.crc === crc && [packed, IN_ZIP64].includes(own.packed) && [size, IN_ZIP64].includes(own.size))
    const alias = aliasOf(textOf(name), directory.subarray(extraAt, extraAt + extraLength))
    const start = offset + LOCAL + nameLength + own.extraLength
    members.push({ offset, start, stop: start + packed, name: textOf(name), alias, isDeflated: method === DEFLATED && packed > 0, crc, size })
  }
  return members
}

/** Returns the other file name that `unzip` would give a member, or null. */
function aliasOf(name, extra) {
  for (let at = 0; at + 4 <= extra.length; ) {
    const [kind, length] = numbersAt(extra, at, 2, 2)
    const path = textOf(extra.subarray(at + 9, (at += 4 + length))) // after a version and a CRC
    if (kind === UNICODE_PATH && path.split("/").pop() !== name.split("/").pop()) return path
  }
  return null
}

function widen(numbers, extra) {
  let at = 0
  while (numbers.includes(IN_ZIP64)) {
    const [kind, length] = numbersAt(extra, at, 2, 2)
    at += 4
    if (kind === 1) break
    at += length
  }
  return numbers.map((number) => {
    if (number !== IN_ZIP64) return number
    at += 8
    return numbersAt(extra, at - 8, 8)[0]
  })
}

function textOf(name) {
  try {
    return new TextDecoder("utf-8", { fatal: true, ignoreBOM: true }).decode(name)
  } catch {
    return lettersOf(name)
  }
}
