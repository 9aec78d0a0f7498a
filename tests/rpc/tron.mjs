// tronweb against a sandbox: node tron.mjs URL SECRET ARTEFACT. Performs the operations of a payout, and prints the
// results as JSON.
import { readFileSync } from "node:fs"
import { TronWeb } from "tronweb"

const [url, secret, artefact] = process.argv.slice(2)
const TRX = 1_000_000
const web = new TronWeb({ fullHost: url, privateKey: secret })
const keys = [5, 6, 7, 8].map((number) => number.toString(16).padStart(2, "0").repeat(32))
const [me, ...signers] = keys.map((key) => web.address.fromPrivateKey(key))
const bank = web.defaultAddress.base58
const { transactionBuilder: build, trx } = web

async function done(transaction, ...own) {
  const permission = transaction.raw_data.contract[0].Permission_id
  for (const key of own) {
    transaction = permission ? await trx.multiSign(transaction, key, permission) : await trx.sign(transaction, key)
  }
  const sent = await trx.sendRawTransaction(transaction)
  if (!sent.result) throw new Error(`${sent.code} ${web.toUtf8(sent.message)}`)
  return trx.getTransactionInfo(sent.txid)
}

const seen = { transfer: await done(await build.sendTrx(me, 10_000 * TRX, bank), secret) }
const { abi, creation } = JSON.parse(readFileSync(artefact))
const options = { abi, bytecode: creation, parameters: [10 ** 12], feeLimit: 100 * TRX, name: "TestUSDT" }
const making = await build.createSmartContract(options, me)
const made = await done(making, keys[0])
seen.place = [making.contract_address, made.contract_address]
web.setPrivateKey(keys[0])
const token = await web.contract().at(made.contract_address)
const paid = await token.transfer(bank, 5_000_000).send({ feeLimit: 100 * TRX })
seen.paid = await trx.getTransactionInfo(paid)
seen.balance = Number(await token.balanceOf(bank).call())
seen.events = (await web.event.getEventsByTransactionID(paid)).data
seen.staked = await done(await build.freezeBalanceV2(1_000 * TRX, "ENERGY", me), keys[0])
seen.energy = (await trx.getAccountResources(me)).EnergyLimit
const weigh = (who) => who.map((address) => ({ address: web.address.toHex(address), weight: 1 }))
const operations = "00000080".padEnd(64, "0")
const owner = { type: 0, permission_name: "owner", threshold: 1, keys: weigh([me]) }
const payout = { type: 2, permission_name: "payout", threshold: 2, operations, keys: weigh(signers) }
await done(await build.updateAccountPermissions(me, owner, undefined, [payout]), keys[0])
const values = [{ type: "address", value: bank }, { type: "uint256", value: 1 }]
const asked = { feeLimit: 100 * TRX, permissionId: 2 }
const call = [made.contract_address, "transfer(address,uint256)", asked, values, me]
const paying = async () => (await build.triggerSmartContract(...call)).transaction
seen.refused = await done(await paying(), keys[1]).catch((error) => error.message)
seen.together = await done(await paying(), keys[1], keys[3])
// The ordinary way to replace a key: edit what the node reports, which includes each permission's ID.
const account = await trx.getAccount(me)
account.active_permission[0].keys[2].address = web.address.toHex(bank)
const permissions = [{ ...account.owner_permission, type: 0 }, undefined, [{ ...account.active_permission[0], type: 2 }]]
seen.edited = await trx.sign(await build.updateAccountPermissions(me, ...permissions), keys[0])
console.log(JSON.stringify(seen))
