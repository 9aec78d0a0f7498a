// Decodes and validates the records of docs/formats.md. Their schemas are generated from the Python classes.
import { decode, encode, MalformedError } from "./cbor.mjs"

/* global RECORDS */ // defined by the build

const U64_MAX = 2n ** 64n - 1n
const CHECKS = {
  int: (value) => typeof value === "number" || typeof value === "bigint",
  bytes: (value) => value instanceof Uint8Array,
  str: (value) => typeof value === "string",
  bool: (value) => typeof value === "boolean",
}
const LIMITS = {
  Size: (value, size) => [value.length === size, `size=${size}`],
  Most: (value, count) => [(typeof value === "string" ? [...value] : value).length <= count, `count=${count}`],
  Between: (value, low, high) => [low <= value && value <= high, `low=${low}, high=${high}`],
}

/** Decodes a record of the given type to an object. Throws MalformedError. */
export const unpack = (kind, data) => read(kind, decode(data))

export function read(kind, value) {
  const { version, fields } = RECORDS[kind]
  const present = value instanceof Map ? fields.filter(([name, type]) => value.has(name) || !("added" in type)) : []
  const isWhole = value instanceof Map && value.size === present.length + 1 && value.has("v") && present.every(([name]) => value.has(name))
  if (!isWhole) throw new MalformedError(`not the fields of a ${kind}`)
  const foundVersion = value.get("v")
  if (!CHECKS.int(foundVersion)) throw new MalformedError(`the version of a ${kind} is not int`)
  if (foundVersion !== version) throw new MalformedError(`${kind} of version ${foundVersion}; this program reads version ${version}`)
  const found = Object.fromEntries(present.map(([name, type]) => [name, field(type, value.get(name), `${kind}.${name}`)]))
  // A field that was added to a released record is encoded only if it differs from its default, `added`.
  for (const [name, type] of fields) {
    if (!(name in found)) found[name] = type.added
    else if (found[name] === type.added) throw new MalformedError(`${kind}.${name} must be left out when it has its default value`)
  }
  return found
}

function field({ is, limits, of, optional }, value, where) {
  if (optional && value === null) return null
  if (is === "enum") {
    if (!CHECKS.int(value) || !of.values.includes(value)) throw new MalformedError(`${where} is no ${of.name}`)
    return value
  }
  if (is === "record") return read(of, value)
  if (is === "array") {
    if (!Array.isArray(value)) throw new MalformedError(`${where} is not an array`)
    if (value.length > limits[0][1]) throw new MalformedError(`${where} has ${value.length} items, ${limits[0][1]} at most`)
    return value.map((item) => field(of, item, where))
  }
  if (!CHECKS[is](value)) throw new MalformedError(`${where} is not ${is}`)
  for (const [name, ...numbers] of is === "int" && !limits.length ? [["Between", 0, U64_MAX]] : limits) {
    const [holds, description] = LIMITS[name](value, ...numbers)
    if (!holds) throw new MalformedError(`${where} breaks its limit ${name}(${description})`)
  }
  return value
}

/** Encodes a record that has no nested records. */
export const pack = (kind, fields) =>
  encode(new Map([["v", RECORDS[kind].version], ...RECORDS[kind].fields.map(([name]) => [name, fields[name]])]))
