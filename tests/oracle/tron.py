"""Run the payout operations with tronpy against a sandbox and print the results as JSON: tron.py URL SECRET ARTEFACT.

It runs in .venv/oracle, which has the package versions that tronpy requires.
"""

import json
import sys
from pathlib import Path

from eth_abi import encode
from tronpy import Contract, Tron
from tronpy.exceptions import BadSignature, TvmError
from tronpy.keys import PrivateKey
from tronpy.providers import HTTPProvider

TRX = 1_000_000
url, secret, artefact = sys.argv[1:]
client, faucet = Tron(HTTPProvider(url)), PrivateKey(bytes.fromhex(secret))
people = [PrivateKey(bytes([number]) * 32) for number in range(1, 5)]
owner, *signers = people
me, bank = (key.public_key.to_base58check_address() for key in (owner, faucet))


def submit(builder, *keys):
    """Sign and broadcast a transaction, and return its result."""
    transaction = builder.fee_limit(100 * TRX).build()
    for key in keys:
        transaction.sign(key)
    return transaction.broadcast().wait()


seen = {"transfer": submit(client.trx.transfer(bank, me, 10_000 * TRX), faucet)}
built = json.loads(Path(artefact).read_text())
code = bytes.fromhex(built["creation"].removeprefix("0x")) + encode(["uint256"], [10**12])
made = submit(client.trx.deploy_contract(me, Contract(name="TestUSDT", bytecode=code, abi=built["abi"])), owner)
token = client.get_contract(made["contract_address"])
seen["paid"] = submit(token.functions.transfer.with_owner(me)(bank, 5_000_000), owner)
seen["balance"] = token.functions.balanceOf(bank)
seen["staked"] = submit(client.trx.freeze_balance(me, 1_000 * TRX, "ENERGY"), owner)
seen["energy"] = client.get_account_resource(me)["EnergyLimit"]
seen["bandwidth"] = client.get_bandwidth(me)
submit(client.trx.delegate_resource(me, bank, 10 * TRX, "ENERGY"), owner)
seen["lent"] = client.get_delegated_resource_v2(me, bank)["delegatedResource"]
seen["borrowers"] = client.get_delegated_resource_account_index_v2(me)["toAccounts"]
seen["lists"] = client.list_nodes(), client.list_witnesses()
(transferred,) = token.events.Transfer.process_receipt(seen["paid"])
seen["event"] = transferred["args"]
try:
    token.functions.transfer.with_owner(me)(bank, 10**13).fee_limit(100 * TRX).build().sign(owner).broadcast().result()
except TvmError as error:
    seen["reverted"] = str(error)
permissions = client.get_account_permission(me)
keys = [{"address": key.public_key.to_base58check_address(), "weight": 1} for key in signers]
operations = (1 << 31).to_bytes(32, "little").hex()
active = {"type": "Active", "permission_name": "payout", "threshold": 2, "operations": operations, "keys": keys}
submit(client.trx.account_permission_update(me, permissions | {"actives": [active]}), owner)
paying = token.functions.transfer.with_owner(me)(bank, 1).permission_id(2)
try:
    submit(paying, signers[0])
except BadSignature as error:
    seen["refused"] = str(error)
seen["together"] = submit(paying, *signers[:2])
print(json.dumps(seen))
