// Query balances with tronweb: node balances.mjs URL TOKEN ACCOUNT… prints {ACCOUNT: base units} as JSON.
import { TronWeb } from "tronweb"

const [url, token, ...accounts] = process.argv.slice(2)
const web = new TronWeb({ fullHost: url })
web.setAddress(accounts[0])
const takes = [{ name: "account", type: "address" }]
const gives = [{ name: "", type: "uint256" }]
const abi = [{ type: "function", name: "balanceOf", stateMutability: "view", inputs: takes, outputs: gives }]
const contract = web.contract(abi, token)
const found = {}
for (const account of accounts) found[account] = Number(await contract.balanceOf(account).call())
console.log(JSON.stringify(found))
