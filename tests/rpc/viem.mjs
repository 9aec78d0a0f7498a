// viem against a node: node viem.mjs URL SECRET POOR TO DATA. Performs typical client operations, and prints the
// results as JSON.
import { createPublicClient, createWalletClient, defineChain, http, parseEther, webSocket } from "viem"
import { privateKeyToAccount } from "viem/accounts"

const [url, secret, poor, to, data] = process.argv.slice(2)
const socket = createPublicClient({ transport: webSocket(url.replace("http", "ws"), { reconnect: false }) })
const chain = defineChain({
  id: await socket.getChainId(),
  name: "lucid",
  nativeCurrency: { name: "coin", symbol: "COIN", decimals: 18 },
  rpcUrls: { default: { http: [url] } },
})
const client = createPublicClient({ chain, transport: http(url, { batch: true }), pollingInterval: 50 })
const wallet = createWalletClient({ account: privateKeyToAccount(secret), chain, transport: http(url) })
const me = wallet.account.address
const names = (error) => [error.name, ...(error.cause ? names(error.cause) : [])]
const refused = (call) => call.then(() => null, names)

const heads = []
const logs = []
const pending = []
const seen = new Promise((done) => {
  const look = () => heads.length && logs.length && pending.length && done()
  socket.watchBlocks({ onBlock: (block) => (heads.push(Number(block.number)), look()) })
  socket.watchEvent({ address: to, onLogs: (found) => (logs.push(...found.map((log) => log.transactionHash)), look()) })
  socket.watchPendingTransactions({ onTransactions: (found) => (pending.push(...found), look()) })
})
await new Promise((done) => setTimeout(done, 300)) // wait for all three
const before = await client.getBlock()
const hash = await wallet.sendTransaction({ to, data })
const waiting = await client.getTransaction({ hash })
const receipt = await client.waitForTransactionReceipt({ hash, timeout: 20_000 })
await seen
const beyond = receipt.blockNumber + 5n
const strange = "0x00000000000000000000000000000000000000aa"
console.log(
  JSON.stringify({
    chainId: chain.id,
    status: receipt.status,
    waiting: [waiting.blockNumber === null, waiting.from.toLowerCase()],
    subscribed: [heads.includes(Number(receipt.blockNumber)), logs.includes(hash), pending.includes(hash)],
    atBlock: (await client.getBalance({ address: me, blockNumber: before.number })) > (await client.getBalance({ address: me })),
    sessions: (await client.getLogs({ address: to, fromBlock: 0n })).length,
    beyond: await refused(client.getLogs({ fromBlock: 0n, toBlock: beyond })),
    low: await refused(wallet.sendTransaction({ to, data, nonce: 0, gas: 100_000n })),
    funds: await refused(
      createWalletClient({ account: privateKeyToAccount(poor), chain, transport: http(url) }).sendTransaction({ to, data, gas: 100_000n }),
    ),
    overridden: (await client.call({ to: strange, data: "0x", stateOverride: [{ address: strange, code: "0x600160005260206000f3" }] })).data,
    rich: String(await client.estimateGas({ account: strange, to: me, value: parseEther("5"), stateOverride: [{ address: strange, balance: parseEther("6") }] })),
    list: (await client.createAccessList({ account: me, to, data, blockNumber: before.number })).accessList.map((entry) => entry.address),
    signed: await client.verifyMessage({ address: me, message: "hello", signature: await wallet.signMessage({ message: "hello" }) }),
    fees: Object.values(await client.estimateFeesPerGas()).length > 0,
  }),
)
process.exit(0)
