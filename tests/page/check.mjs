// Runs the page's script without a browser. Each input line is a JSON array of a function name and its base64
// arguments, and produces one line of output.
import { readFileSync } from "node:fs"
import { createInterface } from "node:readline"

const [, script] = /<script>(.*?)<\/script>/s.exec(readFileSync(process.argv[2], "utf8"))
;(0, eval)(script)
const told = (name, value) => (typeof value === "bigint" ? JSON.rawJSON(value) : value)
const answer = async (name, ...given) => {
  const bytes = given.map((text) => new Uint8Array(Buffer.from(text, "base64")))
  if (name.startsWith("verify")) bytes[0] = new Blob([bytes[0]])
  try {
    return await globalThis.lucid[name](...bytes)
  } catch (error) {
    return { wrong: error.message }
  }
}
for await (const line of createInterface({ input: process.stdin })) console.log(JSON.stringify(await answer(...JSON.parse(line)), told))
