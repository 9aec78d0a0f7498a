// Pay USDT with tronweb: node pay.mjs URL SECRET TOKEN TO ROUNDS. Each round estimates the fee, signs and broadcasts.
// Prints the ms of each round.
import { TronWeb } from "tronweb"

const [url, secret, token, to, rounds] = process.argv.slice(2)
const web = new TronWeb({ fullHost: url, privateKey: secret })
const me = web.defaultAddress.base58
const values = [{ type: "address", value: to }, { type: "uint256", value: 1 }]
const took = []
for (let round = 0; round < Number(rounds); round++) {
  const began = performance.now()
  await web.trx.getAccount(me)
  await web.trx.getAccountResources(me)
  const prices = await web.trx.getChainParameters()
  const call = [token, "transfer(address,uint256)", {}, values, me]
  const tried = await web.transactionBuilder.triggerConstantContract(...call)
  const feeLimit = tried.energy_used * prices.find((one) => one.key === "getEnergyFee").value * 1.25
  const asked = await web.transactionBuilder.triggerSmartContract(token, call[1], { feeLimit }, values, me)
  const sent = await web.trx.sendRawTransaction(await web.trx.sign(asked.transaction, secret))
  if (!sent.result) throw new Error(sent.code)
  took.push(performance.now() - began)
}
console.log(JSON.stringify(took))
