// RFC 3161 timestamp tokens and their certificate paths. The rules and messages must equal those of pipeline/proofs/rfc3161.py.
import { p256, p384, p521 } from "@noble/curves/nist.js"
import { sha256, sha384, sha512 } from "@noble/hashes/sha2.js"
import { bigEndian, hex, join, MalformedError, same, unhex } from "./cbor.mjs"

const CERTIFICATES_MAX = 8
const [BOOLEAN, INTEGER, BITS, OCTETS, OID, SHORT_TIME, TIME, SEQUENCE, SET, FIRST, EXTENSIONS] = [1, 2, 3, 4, 6, 0x17, 0x18, 0x30, 0x31, 0xa0, 0xa3]
const SHA256 = "608648016503040201"
const HASHES = { [SHA256]: sha256, "608648016503040202": sha384, "608648016503040203": sha512 }
// The hash function of each algorithm with which a certificate may be signed: RSA, then ECDSA.
const SIGNED_WITH = {
  "2a864886f70d01010b": sha256,
  "2a864886f70d01010c": sha384,
  "2a864886f70d01010d": sha512,
  "2a8648ce3d040302": sha256,
  "2a8648ce3d040303": sha384,
  "2a8648ce3d040304": sha512,
}
const CURVES = { "2a8648ce3d030107": p256, "2b81040022": p384, "2b81040023": p521 }
const [RSA_KEY, EC_KEY] = ["2a864886f70d010101", "2a8648ce3d0201"]
const [TST_INFO, CONTENT_TYPE, MESSAGE_DIGEST] = ["2a864886f70d0109100104", "2a864886f70d010903", "2a864886f70d010904"]
const [COMMON_NAME, TIME_STAMPING] = ["550403", "2b06010505070308"]
const [KEY_USAGE, ALTERNATIVE_NAMES, CONSTRAINTS, POLICIES, PURPOSES] = ["551d0f", "551d11", "551d13", "551d20", "551d25"]
const UNDERSTOOD = [KEY_USAGE, ALTERNATIVE_NAMES, CONSTRAINTS, POLICIES, PURPOSES]
const [RSA_PSS, MGF1, KEY_IDENTIFIER, ANY_PURPOSE] = ["2a864886f70d01010a", "2a864886f70d010108", "551d0e", "551d2500"]
const [CERTIFICATE_SIGNING, DATA_SIGNING] = [4, 0xc0]
const GRANTED = ["00", "01"]

// DER

const ensure = (condition) => {
  if (!condition) throw new RangeError("invalid DER")
}
const integer = (bytes) => BigInt(`0x0${hex(bytes)}`)
const ascii = (bytes) => Array.from(bytes, (byte) => (byte < 32 || byte > 126 ? "?" : String.fromCharCode(byte))).join("")
const contentOf = (element, tag) => (ensure(element.tag === tag), element.content)
const parts = (element, tag = SEQUENCE) => elements(contentOf(element, tag))
const only = (list) => (ensure(list.length === 1), list[0])
const oid = (element) => hex(contentOf(element, OID))

function elements(data) {
  const found = []
  for (let at = 0; at < data.length; ) {
    let [size, start] = [data[at + 1], at + 2]
    if (size > 127) {
      start += size - 128
      size = Number(integer(data.subarray(at + 2, start)))
    }
    ensure(start + size <= data.length)
    found.push({ tag: data[at], content: data.subarray(start, start + size), raw: data.subarray(at, start + size) })
    at = start + size
  }
  return found
}

/** Returns the result of a check, or false if its input is malformed. */
function holds(check) {
  try {
    return check()
  } catch {
    return false
  }
}

/** Converts YYYYMMDDHHMMSS to Unix seconds. */
function secondsOf(digits) {
  const text = digits.replace(/^(\d{4})(\d\d)(\d\d)(\d\d)(\d\d)(\d\d)$/, "$1-$2-$3T$4:$5:$6.000Z")
  ensure(new Date(text).toISOString() === text)
  return Date.parse(text) / 1000
}

// Signatures

const algorithmName = (identifier) => oid(parts(identifier)[0])

function pssParameters(parameters) {
  const fields = Object.fromEntries(parts(parameters).map(({ tag, content }) => [tag - FIRST, only(elements(content))]))
  ensure(algorithmName(fields[1]) === MGF1)
  const saltLength = fields[2] ? Number(integer(contentOf(fields[2], INTEGER))) : 20
  return { hash: HASHES[algorithmName(fields[0])], maskHash: HASHES[algorithmName(parts(fields[1])[1])], saltLength }
}

/** Verifies a signature, with the scheme's own hash function if `givenHash` is null. */
function isSignedBy(keyInfo, scheme, givenHash, message, signature) {
  const pss = algorithmName(scheme) === RSA_PSS ? pssParameters(parts(scheme)[1]) : null
  const hash = pss ? pss.hash : (givenHash ?? SIGNED_WITH[algorithmName(scheme)])
  const [algorithm, bits] = parts(keyInfo)
  const [kind, parameter] = parts(algorithm)
  const key = contentOf(bits, BITS).subarray(1)
  if (oid(kind) === EC_KEY) return CURVES[oid(parameter)].verify(signature, hash(message), key, { prehash: false, lowS: false, format: "der" })
  return [RSA_KEY, RSA_PSS].includes(oid(kind)) && isSignedByRsa(key, pss, hash, message, signature)
}

/** Returns whether a number of at most `bits` bits is an EMSA-PSS encoding of a message. */
function isPssEncoding(encoded, bits, { hash, maskHash, saltLength }, message) {
  const blockBits = bits - 8 * (hash.outputLen + 1)
  if (encoded >> BigInt(bits) || (encoded & 255n) !== 0xbcn || 8 * saltLength >= blockBits) return false
  const seed = bigEndian(encoded >> 8n, hash.outputLen)
  const blockSize = Math.ceil(blockBits / 8)
  const masks = Array.from({ length: Math.ceil(blockSize / maskHash.outputLen) }, (_, counter) => maskHash(join(seed, bigEndian(counter, 4))))
  const block = BigInt.asUintN(blockBits, (encoded >> BigInt(bits - blockBits)) ^ integer(join(...masks).subarray(0, blockSize)))
  return block >> BigInt(8 * saltLength) === 1n && same(seed, hash(join(new Uint8Array(8), hash(message), bigEndian(block, saltLength))))
}

/** Verifies RSASSA-PSS, or PKCS1-v1_5 by comparing whole encodings (RFC 8017, 8.2.2). WebCrypto is missing on plain HTTP pages. */
function isSignedByRsa(key, pss, hash, message, signature) {
  const [modulus, exponent] = parts(only(elements(key))).map((part) => integer(contentOf(part, INTEGER)))
  const bits = modulus.toString(2).length
  const size = Math.ceil(bits / 8)
  if (bits < 2048 || bits > 8192 || exponent < 3n || exponent >> 64n || signature.length !== size || integer(signature) >= modulus) return false
  let power = 1n
  for (let [base, rest] = [integer(signature), exponent]; rest; base = (base * base) % modulus, rest >>= 1n) if (rest & 1n) power = (power * base) % modulus
  if (pss) return isPssEncoding(power, bits - 1, pss, message)
  const name = unhex(Object.keys(HASHES).find((one) => HASHES[one] === hash))
  const info = join([SEQUENCE, 17 + hash.outputLen, SEQUENCE, 13, OID, 9], name, [5, 0, OCTETS, hash.outputLen], hash(message))
  return same(bigEndian(power, size), join([0, 1], new Uint8Array(size - info.length - 3).fill(255), [0], info))
}

// Tokens

const fieldsOf = (certificate) => parts(parts(certificate)[0])

/** Reads an authority's response, and checks that it is undamaged and covers the SHA-256 `digest`. Throws MalformedError. */
export function readToken(response, digest) {
  try {
    return parseToken(response, digest)
  } catch (error) {
    throw error instanceof MalformedError ? error : new MalformedError("it is not an RFC 3161 token")
  }
}

function parseToken(response, digest) {
  const [status, ...rest] = parts(only(elements(response)))
  if (!GRANTED.includes(hex(contentOf(parts(status)[0], INTEGER)))) throw new MalformedError("the authority refused the request")
  const signedData = parts(only(parts(parts(only(rest))[1], FIRST)))
  const content = contentOf(only(parts(parts(signedData[2])[1], FIRST)), OCTETS)
  const distinct = new Map(parts(signedData[3], FIRST).map((one) => [hex(one.raw), one]))
  const certificates = [...distinct.values()].filter(({ tag }) => tag === SEQUENCE)
  ensure(certificates.length <= CERTIFICATES_MAX)
  const signerInfo = parts(only(parts(signedData.at(-1), SET)))
  const signer = only(certificates.filter((one) => holds(() => isNamed(one, signerInfo[1]))))
  const info = parts(only(elements(content)))
  const [algorithm, imprint] = parts(info[2])
  ensure(imprint)
  const times = timesOf(info)
  const authority = commonName(fieldsOf(signer)[5])
  if (!isContentSigned(signerInfo, content, signer)) throw new MalformedError("its signature does not match, or uses an unsupported algorithm")
  if (oid(parts(algorithm)[0]) !== SHA256 || !same(contentOf(imprint, OCTETS), digest)) throw new MalformedError("it was issued for other data")
  return { ...times, authority, signer, certificates }
}

function isNamed(certificate, signerId) {
  const [, serial, , issuer] = fieldsOf(certificate)
  if (signerId.tag === SEQUENCE) return same(signerId.content, join(issuer.raw, serial.raw))
  return same(contentOf(signerId, 0x80), contentOf(extensionOf(readCertificate(certificate), KEY_IDENTIFIER), OCTETS))
}

function commonName(name) {
  const pairs = parts(name).flatMap((group) => parts(group, SET).map((pair) => parts(pair)))
  const names = pairs.filter(([kind]) => oid(kind) === COMMON_NAME).map(([, value]) => ascii(value.content))
  return names[0] ?? "an unnamed authority"
}

function timesOf(info) {
  const [, digits, fraction = ""] = /^(2\d{13})(?:\.(\d{1,9}))?Z$/.exec(ascii(contentOf(info[4], TIME)))
  const issued = secondsOf(digits)
  const units = { [INTEGER]: 1e9, 0x80: 1e6, 0x81: 1e3 }
  let nanoseconds = Number(fraction.padEnd(9, "0"))
  for (const { tag, content } of info[5]?.tag === SEQUENCE ? parts(info[5]) : []) {
    ensure(tag in units && content.length <= 2)
    nanoseconds += units[tag] * Number(integer(content))
  }
  return { issued, latest: issued + Math.ceil(nanoseconds / 1e9) }
}

function isContentSigned(signerInfo, content, signer) {
  const hash = HASHES[oid(parts(signerInfo[2])[0])]
  const pairs = parts(signerInfo[3], FIRST).map((attribute) => parts(attribute))
  const attributes = new Map(pairs.map(([kind, values]) => [oid(kind), hex(parts(values, SET)[0].content)]))
  const signature = contentOf(signerInfo[5], OCTETS)
  if (!hash || attributes.get(CONTENT_TYPE) !== TST_INFO || attributes.get(MESSAGE_DIGEST) !== hex(hash(content))) return false
  return holds(() => isSignedBy(fieldsOf(signer)[6], signerInfo[4], hash, join([SET], signerInfo[3].raw.subarray(1)), signature))
}

// Certificate paths

function readCertificate(element) {
  const [body, scheme, signature] = parts(element)
  const [version, , algorithm, issuer, validity, subject, key, ...rest] = parts(body)
  ensure(version.tag === FIRST && same(scheme.raw, algorithm.raw) && signature.content[0] === 0)
  const [from, until] = parts(validity).map(({ tag, content }) => {
    const text = ascii(content).replace(/Z$/, "")
    return secondsOf(tag === SHORT_TIME ? `${text < "50" ? 20 : 19}${text}` : text)
  })
  const extensions = new Map()
  for (const extension of rest.filter(({ tag }) => tag === EXTENSIONS).flatMap((list) => parts(only(elements(list.content))))) {
    const fields = parts(extension)
    ensure(!extensions.has(oid(fields[0])))
    extensions.set(oid(fields[0]), { isCritical: isTrue(fields[1]), value: contentOf(fields.at(-1), OCTETS) })
  }
  return { raw: element.raw, body: body.raw, signature: contentOf(signature, BITS).subarray(1), scheme, issuer: issuer.raw, subject: subject.raw, from, until, key, extensions }
}

const isTrue = (element) => element?.tag === BOOLEAN && element.content[0] === 255
const extensionOf = ({ extensions }, name) => (extensions.has(name) ? only(elements(extensions.get(name).value)) : null)

function isUsable(certificate, at) {
  const purposes = extensionOf(certificate, PURPOSES)
  if ([...certificate.extensions].some(([name, { isCritical }]) => isCritical && !UNDERSTOOD.includes(name))) return false
  return (!purposes || parts(purposes).some((one) => [TIME_STAMPING, ANY_PURPOSE].includes(oid(one)))) && certificate.from <= at && at <= certificate.until
}

function hasIssued(issuer, certificate, depth, at) {
  return holds(() => {
    if (!same(issuer.subject, certificate.issuer) || !isUsable(issuer, at)) return false
    const [isAuthority, pathLength] = parts(extensionOf(issuer, CONSTRAINTS))
    const usage = extensionOf(issuer, KEY_USAGE)
    if (!isTrue(isAuthority) || (pathLength && depth > integer(contentOf(pathLength, INTEGER)))) return false
    if (usage && !(contentOf(usage, BITS)[1] & CERTIFICATE_SIGNING)) return false
    return isSignedBy(issuer.key, certificate.scheme, null, certificate.body, certificate.signature)
  })
}

function leadsTo(root, token) {
  const signer = readCertificate(token.signer)
  if (!signer.extensions.get(PURPOSES).isCritical || oid(only(parts(extensionOf(signer, PURPOSES)))) !== TIME_STAMPING) return false
  const usage = extensionOf(signer, KEY_USAGE)
  if ((usage && !(contentOf(usage, BITS)[1] & DATA_SIGNING)) || !isUsable(signer, token.issued)) return false
  if (same(signer.raw, root.raw)) return true
  let others = token.certificates.map((one) => holds(() => readCertificate(one))).filter(Boolean)
  let level = [signer]
  for (let depth = 0; level.length; depth++) {
    const isAbove = (issuer) => level.some((one) => hasIssued(issuer, one, depth, token.issued))
    if (isAbove(root)) return true
    others = others.filter(({ raw }) => !level.some((one) => same(one.raw, raw)))
    level = others.filter(isAbove)
  }
  return false
}

/** Returns the first of `roots` that certified the token's signer for timestamping at the token's time, if any. */
export const trustedRoot = (token, roots) => roots.find((root) => holds(() => leadsTo(root, token)))

const readRoot = (data) => ({ ...readCertificate(only(elements(data))), fingerprint: hex(sha256(data)) })

/** Returns the certificates in a DER or PEM file. A bundle or a visit file may quote PEM text, but always has a zero byte. */
export function readRootFile(data) {
  const root = data[0] === SEQUENCE && holds(() => readRoot(data))
  if (root) return [root]
  return data.includes(0) ? [] : readRoots(new TextDecoder().decode(data))
}

/** Returns the certificates in the text of a PEM file, each with its SHA-256 `fingerprint`. Unreadable ones are left out. */
export function readRoots(text) {
  const read = ([, base64]) => readRoot(Uint8Array.from(atob(base64), (letter) => letter.charCodeAt(0)))
  return [...text.matchAll(/-{5}BEGIN CERTIFICATE-{5}([^-]*)-{5}END/g)].map((block) => holds(() => read(block))).filter(Boolean)
}
