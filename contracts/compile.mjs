// Compiles src/ with the pinned solc and writes one artefact per contract to built/.
// Usage: node compile.mjs PACKAGES SOURCES OUT genesis|tron
//
// An artefact holds the ABI, code and storage layout, and the SHA-256 of every source file so that a stale artefact can
// be detected. The genesis places the code at the contract's address. On TRON, a transaction deploys it.
import { createHash } from "node:crypto"
import { mkdirSync, readFileSync, readdirSync, writeFileSync } from "node:fs"
import { createRequire } from "node:module"
import { join } from "node:path"

const [packages, from, to, chain] = process.argv.slice(2)
const solc = createRequire(join(packages, "node_modules", "any"))("solc")
const read = (name) => readFileSync(name.startsWith("src/") ? join(from, name.slice(4)) : join(packages, "node_modules", name), "utf8")

const used = new Map()
const take = (name) => used.set(name, read(name)).get(name)
const sources = Object.fromEntries(readdirSync(from).filter((name) => name.endsWith(".sol")).sort().map((name) => [`src/${name}`, { content: take(`src/${name}`) }]))
// A variant is a contract's source under another name and with other constants, so that its rules are written once.
const variants = chain === "genesis" ? JSON.parse(readFileSync(join(from, "variants.json"), "utf8")) : {}
const origins = new Map()
for (const [variant, { of, constants }] of Object.entries(variants)) {
  const substitute = (text, pattern, replacement) => {
    if (!pattern.test(text)) throw new Error(`${variant}: ${of}.sol does not match ${pattern}`)
    return text.replace(pattern, replacement)
  }
  let content = substitute(used.get(`src/${of}.sol`), new RegExp(`^contract ${of} `, "m"), `contract ${variant} `)
  for (const [constant, value] of Object.entries(constants)) {
    content = substitute(content, new RegExp(`constant ${constant} = [0-9_]+;`), `constant ${constant} = ${value};`)
  }
  sources[`src/${variant}.sol`] = { content }
  origins.set(`src/${variant}.sol`, `src/${of}.sol`)
}
const settings = {
  evmVersion: { genesis: "prague", tron: "shanghai" }[chain], // fixed by the genesis; supported by all TRON networks
  optimizer: { enabled: true, runs: 200 },
  metadata: { bytecodeHash: "none", appendCBOR: false }, // keeps the checkout path out of the code
  outputSelection: { "*": { "*": ["abi", "evm.bytecode.object", "evm.deployedBytecode.object", "evm.deployedBytecode.immutableReferences", "storageLayout"], "": ["ast"] } },
}
const output = JSON.parse(solc.compile(JSON.stringify({ language: "Solidity", sources, settings }), { import: (name) => ({ contents: take(name) }) }))
const problems = (output.errors ?? []).filter((one) => one.severity === "error" || !(one.sourceLocation?.file ?? "").startsWith("@"))
for (const one of problems) console.error(one.formattedMessage)
if (problems.length) process.exit(1)

// Returns a source file and its transitive imports.
const imports = (name, found = new Set()) => {
  if (found.has(name)) return found
  found.add(name)
  for (const node of output.sources[name].ast.nodes) if (node.nodeType === "ImportDirective") imports(node.absolutePath, found)
  return found
}

// A library of internal functions is inlined into the contracts that use it and is not deployed.
const isLibrary = (name, contract) => output.sources[name].ast.nodes.some((node) => node.name === contract && node.contractKind === "library")

mkdirSync(to, { recursive: true })
for (const [name, contracts] of Object.entries(output.contracts)) {
  if (!name.startsWith("src/")) continue
  for (const [contract, made] of Object.entries(contracts)) {
    const code = made.evm.deployedBytecode
    if (code.object === "" || isLibrary(name, contract)) continue
    if (chain === "genesis" && Object.keys(code.immutableReferences).length) throw new Error(`${contract} has immutables: the genesis runs no constructor`)
    const artefact = {
      contract,
      compiler: solc.version(),
      settings: { evmVersion: settings.evmVersion, optimizer: settings.optimizer, metadata: settings.metadata },
      sources: Object.fromEntries([...imports(origins.get(name) ?? name)].sort().map((one) => [one, createHash("sha256").update(used.get(one)).digest("hex")])),
      ...(contract in variants ? { constants: variants[contract].constants } : {}),
      abi: made.abi,
      ...(chain === "genesis" ? { code: code.object } : { creation: made.evm.bytecode.object }),
      // Strip AST node IDs from the types, because a change to any other source would shift them.
      storage: made.storageLayout.storage.map(({ label, slot, offset, type }) => ({ label, slot, offset, type: type.replace(/\)\d+_/g, ")_") })),
    }
    writeFileSync(join(to, `${contract}.json`), JSON.stringify(artefact, null, 1) + "\n")
  }
}
