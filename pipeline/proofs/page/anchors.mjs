// Implements "Anchors" in docs/internals/formats.md: verifies a session's anchors on a network's chain, trusting only its genesis or
// the voter sets that the reader supplies.
import { assumptions, fewestLiars, isSafeChange, isSponsor, liarsNeeded, quorumSize, RULES_1, RULES_2 } from "./assumptions.mjs"
import { compareBytes, encode, hex, join, MalformedError, same } from "./cbor.mjs"
import { eventsOf, headerOf } from "./ethereum.mjs"
import { decodeRecord, pack, read } from "./records.mjs"
import { digest, signedBy } from "./signing.mjs"

const SMALL = 7
const VOTER_BYTES = 64
const EVIDENCE_BYTES_MAX = 512 * 2 ** 20
const FROM_GENESIS = "a history in which the genesis Server and its successors were honest contains this anchor"
const FROM_FOUNDERS = "that the final chain contains this anchor, unless its voters signed a second history"
const NO_TRUSTED_VOTERS =
  "its proof starts at recent voters instead of the genesis: get a recent checkpoint file from any member, run `lucid-node checkpoint show CHECKPOINT --network NETWORK --voters-out FILE` once, and add --trusted-voters FILE"
const LATE = "by these anchors, when it was recorded or that it was not replaced before them: it was recorded outside this network and anchored late"
const OTHER_VOTERS = "its proof passes through none of the voter sets that you trust: get a newer checkpoint file from any member, and distrust the bundle if that does not help"
const next = (hour) => BigInt(hour) + 1n

function votersOf(data) {
  const voters = []
  for (let at = 0; at < data.length; at += VOTER_BYTES) voters.push({ node: data.subarray(at, at + 32), key: data.subarray(at + 32, at + 64) })
  const isOrdered = voters.every((one, at) => !at || compareBytes(voters[at - 1].node, one.node) < 0)
  if (!voters.length || data.length % VOTER_BYTES || !isOrdered) throw new MalformedError("a voter list is empty, truncated or not sorted")
  return voters
}

const nodesOf = (voters) => new Set(voters.map(({ node }) => hex(node)))
const votersRoot = (network, voters, rules, sponsor) => digest(rules === RULES_1 ? "voters" : `voters ${rules}`, network, sponsor ? join(voters, sponsor) : voters)

/** Verifies the finality of blocks, one set of voters at a time, starting from the trust point. */
class Proof {
  constructor(trust, progress) {
    this.trust = trust
    this.progress = progress
    this.voters = votersOf(trust.voters)
    this.points = [trust]
    this.rules = trust.rules
    this.sponsor = trust.sponsor
    this.counts = []
    this.terms = []
  }

  async finality({ justifies: first, finalises: second }, where, successors = this.voters) {
    const invalid = (what) => new MalformedError(`${where}: ${what}`)
    if (second.source_hour !== first.target_hour || !same(second.source, first.target)) throw invalid("the second certificate does not start at the target of the first")
    if (BigInt(second.target_hour) !== next(first.target_hour)) throw invalid("the second certificate is not for the epoch after the first")
    if (first.source_hour >= first.target_hour) throw invalid("the source epoch is not before the target")
    if (first.target_hour <= this.points[this.points.length - 1].hour) throw invalid("its epoch is not after the last proven checkpoint")
    if (first.source_hour < this.points[0].hour) throw invalid("its votes surround those for the previous final checkpoint")
    if (this.points.some(({ hour, block }) => hour === first.source_hour && !same(block, first.source)))
      throw invalid("its votes do not start at the justified checkpoint")
    for (const one of [first, second]) this.counts.push(await this.votes(one, `${where}, the votes for epoch ${one.target_hour}`))
    const liars = liarsNeeded(nodesOf(this.voters), nodesOf(successors))
    this.terms.push({ voters: this.voters.length, rules: this.rules, hour: first.target_hour, liars })
  }

  async votes(one, where) {
    const invalid = (what) => new MalformedError(`${where}: ${what}`)
    const { voters } = this
    const bit = (place) => (one.voted[place >> 3] >> (place & 7)) & 1
    const isWhole = one.voted.length === Math.ceil(voters.length / 8)
    for (let place = voters.length; place < 8 * one.voted.length; place++) if (bit(place)) throw invalid("the bitmap does not match the number of voters")
    if (!isWhole) throw invalid("the bitmap does not match the number of voters")
    const agreed = voters.filter((_, place) => bit(place))
    if (one.head_of.length !== agreed.length || one.signatures.length !== 64 * agreed.length) throw invalid("the numbers of heads, signatures and votes differ")
    const isOnce = new Set(one.heads.map(hex)).size === one.heads.length
    if (!isOnce || [...new Set(one.head_of)].join() !== [...one.heads.keys()].join()) throw invalid("the heads are not listed once each and in order")
    const isServer = agreed.some(({ node }) => same(node, this.trust.server))
    const isOldQuorum = voters.length < SMALL ? isServer && agreed.length - 1 >= Math.floor((voters.length - 1) / 2) : 2 * agreed.length > voters.length
    const isQuorum = this.rules === RULES_1 ? isOldQuorum : agreed.length >= quorumSize(voters.length)
    const lacksSponsor = this.sponsor && !agreed.some(({ node }) => same(node, this.sponsor))
    if (!isQuorum || lacksSponsor) throw invalid(`${agreed.length} of ${voters.length} are not a quorum`)
    for (const [at, { node, key }] of agreed.entries()) {
      const vote = pack("Vote", { ...one, voter: node, head: one.heads[one.head_of[at]] })
      if (!signedBy(key, one.signatures.subarray(64 * at, 64 * at + 64), "vote", this.trust.network, vote))
        throw invalid(`the vote of ${hex(node).slice(0, 8)} is not signed with its key`)
      if (at % 16 === 15) await this.progress(0, 0)
    }
    if (this.counts.length % 16 === 15) await this.progress(0, 0)
    return { votes: agreed.length, of: voters.length, rules: this.rules }
  }

  async handOver({ finality, successors, rules, sponsor }, where) {
    const voters = votersOf(successors)
    if (rules < this.rules) throw new MalformedError(`${where}: it returns to an earlier version of the rules`)
    const root = votersRoot(this.trust.network, successors, rules, sponsor)
    if (![finality.justifies, finality.finalises].every((one) => same(one.successors, root))) throw new MalformedError(`${where}: its list of successors does not match the votes`)
    if (!this.sponsor && same(successors, join(...this.voters.flatMap(({ node, key }) => [node, key])))) throw new MalformedError(`${where}: it does not change the voters`)
    const [old, nodes] = [nodesOf(this.voters), nodesOf(voters)]
    if (rules > this.rules && [...old].join() !== [...nodes].join()) throw new MalformedError(`${where}: it changes the rules and the voting nodes at once`)
    if (sponsor && (this.rules === RULES_1 || !isSponsor(hex(sponsor), old, nodes))) throw new MalformedError(`${where}: its sponsor is not an only voter that two others join`)
    if (!sponsor && this.rules !== RULES_1 && !isSafeChange(old, nodes)) throw new MalformedError(`${where}: it changes so many voters that old and new quorums need not overlap`)
    await this.finality(finality, where, voters)
    this.rules = rules
    this.sponsor = sponsor
    this.voters = voters
    this.points = [finality.justifies, finality.finalises].map((one) => ({ hour: one.target_hour, block: one.target }))
  }
}

/** Returns the part of a proof after its last trusted voter set, and that trust point, or null (consensus/history/trusted_voters.py). */
function startAtTrusted(chain, genesis, trusted) {
  const first = chain.hand_overs[0]?.finality.justifies
  const isShortened = first && first.target_hour === chain.trust_hour && same(first.target, chain.trust_block)
  if (!trusted) return isShortened ? null : [chain, genesis]
  const isTrusted = (voters, rules, sponsor) => votersOf(voters) && trusted.has(hex(votersRoot(genesis.network, voters, rules, sponsor)))
  let following = chain.finality
  for (let at = chain.hand_overs.length - 1; at >= 0; at--) {
    const { finality, successors: voters, rules, sponsor } = chain.hand_overs[at]
    if (following && isTrusted(voters, rules, sponsor)) {
      const { source_hour: hour, source: block } = following.justifies
      return [{ ...chain, trust_hour: hour, trust_block: block, hand_overs: chain.hand_overs.slice(at + 1) }, { ...genesis, hour, block, voters, rules, sponsor }]
    }
    following = finality
  }
  return !isShortened && isTrusted(genesis.voters, genesis.rules) ? [chain, genesis] : null
}

/** Verifies a chain proof from a trust point. `chain` is the part of `value` to verify. Throws MalformedError for the first problem found. */
export async function checkChain(value, trust, progress, chain = read("ChainProof", value)) {
  const names = value.get("headers").map((header) => digest("block", trust.network, encode(header)))
  const proof = new Proof(trust, progress)
  if (chain.trust_hour !== trust.hour || !same(chain.trust_block, trust.block)) throw new MalformedError("the proof does not start at the trust point")
  if (!chain.finality && chain.hand_overs.length) throw new MalformedError("the hand-overs lead to no final checkpoint")
  chain.headers.forEach((header, at) => {
    if (at && !same(header.parent, names[at - 1])) throw new MalformedError(`the header of slot ${header.slot} does not follow the previous header`)
  })
  const final = chain.finality ? chain.finality.justifies.target : trust.block
  if (!names.length || !same(names[names.length - 1], final)) throw new MalformedError("the headers do not lead to the final checkpoint")
  for (const [at, one] of chain.hand_overs.entries()) await proof.handOver(one, `hand-over ${at + 1}`)
  if (chain.finality) await proof.finality(chain.finality, "the final checkpoint")
  return { headers: new Map(names.map((name, at) => [hex(name), chain.headers[at]])), ...chainConclusions(chain, proof) }
}

function chainConclusions(chain, { counts, terms, trust }) {
  const isGenesis = trust.hour === 0 && same(trust.block, trust.network)
  const assumed = assumptions(terms, isGenesis)
  const fromCheckpoint = `a history in which the voters of the checkpoint of HOUR ${trust.hour} and their successors were honest contains this anchor`
  const proven = [!isGenesis ? fromCheckpoint : assumed.length ? FROM_FOUNDERS : FROM_GENESIS]
  const notProven = []
  if (counts.length) {
    const [first, second] = counts.slice(-2)
    proven.push(`hand-overs from the voters of the trust point to those who voted: ${chain.hand_overs.length}`)
    proven.push(`the checkpoint of HOUR ${chain.finality.justifies.target_hour} is final: ${first.votes} and ${second.votes} of ${second.of} voters agreed`)
    notProven.push("that era keys were erased: who holds those of a past quorum can make another history")
  }
  proven.push(`headers from the block of slot ${chain.headers[0].slot} to that checkpoint: ${chain.headers.length}`)
  const earlier = counts.filter(({ rules }) => rules === RULES_1)
  const large = earlier.filter(({ of }) => of >= SMALL)
  if (large.length) {
    const share = ({ votes, of }) => Math.floor((votes * 512 * 512) / of)
    const { votes, of } = large.reduce((least, one) => (share(one) < share(least) ? one : least))
    notProven.push(`who of the voters was active, or expelled: at the least ${votes} of all ${of} agreed`)
    if (counts.every((one) => 3 * one.votes > 2 * one.of)) proven.push("over two thirds of all voters agreed each time, and so of the active, whoever they were")
  }
  const isSmall = large.length < earlier.length
  if (isSmall) notProven.push("that the Server signed no second history: among fewer than seven voters its vote decides")
  return { trust: isSmall ? "server" : isGenesis ? "genesis" : "checkpoint", trustHour: trust.hour, fewestLiars: fewestLiars(terms), proven, notProven: [...notProven, ...assumed] }
}

function checkEvent(event, { opening, manifest, heads, manifestName }) {
  const agrees = (...pairs) => pairs.every(([one, other]) => (one instanceof Uint8Array ? same(one, other) : one === other))
  if (event.kind === "opened" && !agrees(...["owner", "uuid", "ephemeral", "policy"].map((name) => [event[name], opening[name]])))
    throw new MalformedError("the chain records a different owner, key or policy for this session")
  if (event.kind === "headed" && !(event.number < heads.length && same(digest("head", opening.network, heads[event.number].body), event.head)))
    throw new MalformedError(`head ${event.number} on the chain differs from the session's records`)
  const closing = [[event.manifest, manifestName], [event.root, manifest.root], [event.chunks, manifest.chunk_count], [event.heads, manifest.heads]]
  if (event.kind === "closed" && !agrees(...closing)) throw new MalformedError("the chain records a different manifest for this session")
}

/** Returns how far an intact session is anchored on the chain, or why that is unknown. */
export async function anchored(verdict, networkSpec, progress, trusted) {
  if (!verdict.anchors || verdict.faults.length) return { level: "none", why: "the bundle contains no anchors" }
  if (!networkSpec) return { level: "unchecked", why: "verifying its anchors requires the network's genesis: name the network file with --network FILE" }
  try {
    if (verdict.anchors.length > EVIDENCE_BYTES_MAX) throw new MalformedError("the evidence is too long")
    const value = decodeRecord("AnchorEvidence", verdict.anchors)
    const evidence = { value, ...read("AnchorEvidence", value) }
    if (isFromElsewhere(evidence, networkSpec.network, verdict.opening.network))
      return { level: "unchecked", why: `it belongs to another network than ${networkSpec.name}: name that network's file with --network FILE` }
    const chain = await verifyAnchors(verdict, evidence, networkSpec, progress, trusted)
    if (!chain) return { level: "unchecked", why: trusted ? OTHER_VOTERS : NO_TRUSTED_VOTERS, untrusted: trusted ? "otherVoters" : "noVoters" }
    return chain.closed ? { level: "final", why: "", chain } : { level: "witnessed", why: "its close is not in a final block yet", chain }
  } catch (error) {
    if (!(error instanceof MalformedError)) throw error
    return { level: "none", why: "", fault: { part: "anchors", reason: `the anchors are invalid: ${error.message}`, chunk: null } }
  }
}

/** Returns whether anchors need another network's file. Block IDs depend on the network (node/sessions/onchain/verdict.py). */
function isFromElsewhere({ value, chain }, network, recordedIn) {
  const [last] = value.get("chain").get("headers").slice(-1)
  const final = chain.finality ? chain.finality.justifies.target : chain.trust_block
  const isFrom = (candidate) => Boolean(last) && same(digest("block", candidate, encode(last)), final)
  if (isFrom(network)) return false
  return !(same(network, recordedIn) || same(network, chain.trust_block)) || isFrom(chain.trust_block)
}

async function verifyAnchors(verdict, { value, anchors, chain: whole }, networkSpec, progress, trusted) {
  const { network, founders } = networkSpec
  const rules = Math.min(networkSpec.rules, RULES_2) // rules 3 and 4 keep the quorum rule of version 2
  const voters = join(...[...founders].sort(compareBytes).flatMap((node) => [node, node])) // founders vote with their identity keys
  const started = startAtTrusted(whole, { network, server: founders[0], hour: 0, block: network, voters, rules }, trusted)
  if (!started) return null
  const chain = await checkChain(value.get("chain"), started[1], progress, started[0])
  const found = { opened: null, heads: new Map(), closed: null, isLate: !same(network, verdict.opening.network) }
  for (const anchor of anchors) {
    const header = chain.headers.get(hex(anchor.block))
    if (!header) throw new MalformedError("an anchor is in a block that the proof does not cover")
    const { receipts, time } = headerOf(anchor.header, header.payload)
    const began = BigInt(networkSpec.created) / 1000n + BigInt(header.slot) * BigInt(networkSpec.timing.slot_s)
    if (BigInt(time) !== began) throw new MalformedError("an anchor's payload timestamp does not match its slot")
    const where = { slot: header.slot, block: hex(anchor.block), time_s: time }
    for (const event of eventsOf(receipts, anchor.at, anchor.nodes)) {
      if (!same(event.session, verdict.opening.session)) continue
      checkEvent(event, verdict)
      if (event.kind !== "headed") found[event.kind] = where
      else if (!found.heads.has(event.number)) found.heads.set(event.number, where)
    }
  }
  if (!found.opened) throw new MalformedError("the anchors do not include this session's opening")
  return { ...found, ...conclusions(found, chain) }
}

function conclusions({ opened, heads, closed, isLate }, chain) {
  const times = [opened, ...heads.values(), ...(closed ? [closed] : [])].map((one) => one.time_s).sort((a, b) => a - b)
  const proven = [...chain.proven, isLate ? `that the session's key existed by slot ${opened.slot}` : `that the owner opened the session in slot ${opened.slot}, and its key existed by then`]
  if (heads.size) proven.push(`that the chunks covered by ${heads.size} of the session's heads were sealed no later than the slots that anchored them`)
  if (closed) proven.push(isLate ? `that the whole recording existed by slot ${closed.slot} and has not changed since` : `that the session was closed with this manifest in slot ${closed.slot} and has not changed since`)
  const notProven = [...chain.notProven, "that the chain has no other heads for this session: the exporter can omit anchors", isLate ? LATE : "anything before the session's opening was anchored", "any time more precise than a slot"]
  if (!closed) notProven.push("that the session ended: its close is not anchored")
  return { trust: chain.trust, trustHour: chain.trustHour, fewestLiars: chain.fewestLiars, proven, notProven, stretch: Math.max(0, ...times.slice(1).map((time, at) => time - times[at])) }
}
