"""The java-tron HTTP endpoints that the sandbox serves under /wallet and, for solidified blocks, /walletsolidity.

Each public method is the endpoint of the same name. Clients build and sign their own transactions; only tronweb asks
the node to build its contract calls, which it checks before signing.

Source: java-tron 4.8.0, Wallet and the servlets in services/http; and the requests that tronpy and tronweb make.
"""

import json
from collections.abc import Mapping
from typing import Any, Final

from consensus.ids import Address, keccak256
from node.testbed.sandbox import ledger, tvm
from node.testbed.sandbox.blocks import VERSION, Sandbox, SandboxBlock, txid
from node.testbed.sandbox.fronts import Front
from node.testbed.sandbox.wire import TRANSACTION, long, raw_from_json, raw_to_json, sha256, to_json, without_zeros
from node.text.base58 import encode_base58
from node.tron.addresses import format_address, parse

RequestFields = Mapping[str, object]
"""The fields of a request. If `visible` is true, addresses are in base58."""
CALL_LIVES_MS: Final = 60_000


def _result(asked: RequestFields, code: str, message: str) -> dict[str, str]:
    """Format the result of a failed request. Unless `visible` is set, its message is in hex."""
    return without_zeros({"code": code, "message": message if asked.get("visible") else message.encode().hex()})


def _integer(asked: RequestFields, name: str, default: int = 0) -> int:
    """Return a numeric field, which a query string gives as text. Raises TypeError or ValueError."""
    value = asked.get(name) or default
    if not isinstance(value, int | float | str):
        raise TypeError(f"{name} is not a number")
    return int(value)


def _calldata(asked: RequestFields) -> bytes:
    """Return a request's call data, given either as a function selector with parameters or as raw bytes."""
    if selector := asked.get("function_selector"):
        return keccak256(str(selector).encode())[:4] + bytes.fromhex(str(asked.get("parameter") or ""))
    return bytes.fromhex(str(asked.get("data") or ""))


def _format_transaction(asked: RequestFields, raw: Any) -> dict[str, object]:
    """Format a transaction as java-tron does."""
    visible = bool(asked.get("visible"))
    data = raw.SerializeToString()
    response = {"txID": sha256(data).hex(), "raw_data": raw_to_json(raw, visible=visible), "raw_data_hex": data.hex()}
    return {"visible": visible, **response}


def _format_signed(asked: RequestFields, transaction: Any, result: str) -> dict[str, object]:
    signatures = [signature.hex() for signature in transaction.signature]
    return _format_transaction(asked, transaction.raw_data) | {
        "ret": [{"contractRet": result}],
        "signature": signatures,
    }


class WalletApi:
    """The emulated java-tron wallet endpoints, serving the state at the newest block or at the newest final one."""

    def __init__(self, sandbox: Sandbox, *, is_solid: bool, front: Front | None = None, is_deaf: bool = False) -> None:
        self._sandbox = sandbox
        self._front = front or Front(sandbox)
        self._is_solid = is_solid
        self.is_deaf = is_deaf
        """Whether to acknowledge broadcast transactions and then drop them."""

    @property
    def _head(self) -> SandboxBlock:
        return self._sandbox.solid if self._is_solid else self._sandbox.head

    @property
    def _world(self) -> ledger.SandboxWorld:
        return self._sandbox.solid_world if self._is_solid else self._front.world

    def _address(self, asked: RequestFields, address: Address) -> str:
        return format_address(address) if asked.get("visible") else long(address).hex()

    # ------------------------------------------------------------------ blocks

    def _block(self, asked: RequestFields, block: SandboxBlock) -> dict[str, object]:
        raw = {
            "number": block.number,
            "txTrieRoot": block.trie_root.hex(),
            "witness_address": self._address(asked, self._sandbox.moment().witness),
            "parentHash": block.parent.hex(),
            "version": VERSION if block.number else 0,
            "timestamp": block.ms,
        }
        response: dict[str, object] = {"blockID": block.id.hex(), "block_header": {"raw_data": without_zeros(raw)}}
        if block.transactions:
            response["transactions"] = [self._transaction(asked, block, at) for at in range(len(block.transactions))]
        return response

    def _transaction(self, asked: RequestFields, block: SandboxBlock, at: int) -> dict[str, object]:
        return _format_signed(asked, block.transactions[at], block.receipts[at]["receipt"].get("result", "SUCCESS"))

    def getnowblock(self, asked: RequestFields) -> dict[str, object]:
        return self._block(asked, self._head)

    def _find_block(self, number: int) -> SandboxBlock | None:
        return self._front.block(number) if number <= self._head.number else None

    def getblockbynum(self, asked: RequestFields) -> dict[str, object]:
        block = self._find_block(_integer(asked, "num"))
        return {} if block is None else self._block(asked, block)

    def getblockbyid(self, asked: RequestFields) -> dict[str, object]:
        name = bytes.fromhex(str(asked["value"]))
        block = self._find_block(int.from_bytes(name[:8], "big"))
        return self._block(asked, block) if block is not None and block.id == name else {}

    def getblock(self, asked: RequestFields) -> dict[str, object]:
        which = str(asked.get("id_or_num", "")) or str(self._head.number)
        is_id = len(which) == 64
        block = self._find_block(int(which[:16], 16) if is_id else int(which))
        if block is None or (is_id and block.id != bytes.fromhex(which)):
            return {}
        return self._block(asked, block if asked.get("detail") else block._replace(transactions=()))

    def getnodeinfo(self, _asked: RequestFields) -> dict[str, object]:
        head, solid = (f"Num:{block.number},ID:{block.id.hex()}" for block in (self._sandbox.head, self._sandbox.solid))
        config = {
            "codeVersion": "lucid sandbox, no TRON node",
            "p2pVersion": "0",
            "supportConstant": self._front.settings.constant_calls,
        }
        return {"block": head, "solidityBlock": solid, "configNodeInfo": config}

    def listnodes(self, _asked: RequestFields) -> dict[str, object]:
        """List nothing, which java-tron writes as an empty object. The sandbox has no peers, witnesses or TRC-10."""
        return {}

    listwitnesses = getassetissuelist = getassetissuebyaccount = listnodes

    def getchainparameters(self, _asked: RequestFields) -> dict[str, object]:
        rows = [without_zeros({"key": key, "value": value}) for key, value in self._world.parameters.items()]
        return {"chainParameter": rows}

    # ------------------------------------------------------------------ accounts

    def _holding(self, asked: RequestFields) -> tuple[Address, ledger.SandboxAccount | None]:
        address = parse(str(asked["address"]))
        return address, self._world.accounts.get(address)

    def getaccount(self, asked: RequestFields) -> dict[str, object]:
        address, holding = self._holding(asked)
        if holding is None:
            return {}
        visible = bool(asked.get("visible"))
        actives = holding.actives or [self._world.permission(address, 2)]
        response = {
            "type": "Contract" if holding.is_contract else "",
            "address": self._address(asked, address),
            "balance": self._world.evm(self._sandbox.moment()).get_balance(address),
            "create_time": holding.created_ms,
            "latest_opration_time": holding.operated_ms,
            "owner_permission": to_json(self._world.permission(address, 0), visible=visible),
            "active_permission": [to_json(permission, visible=visible) for permission in actives],
            "frozenV2": [
                without_zeros({"amount": holding.staked[ledger.BANDWIDTH]}),
                without_zeros({"type": "ENERGY", "amount": holding.staked[ledger.ENERGY]}),
                {"type": "TRON_POWER"},
            ],
            "unfrozenV2": [
                without_zeros({"type": "ENERGY" if kind else "", "unfreeze_amount": sun, "unfreeze_expire_time": due})
                for kind, sun, due in holding.unfreezing
            ],
            "delegated_frozenV2_balance_for_bandwidth": self._world.lent(address, ledger.BANDWIDTH),
            "acquired_delegated_frozenV2_balance_for_bandwidth": self._world.lent(address, ledger.BANDWIDTH, 1),
            "account_resource": without_zeros(
                {
                    "energy_usage": holding.used[ledger.ENERGY].at(self._head.ms),
                    "delegated_frozenV2_balance_for_energy": self._world.lent(address, ledger.ENERGY),
                    "acquired_delegated_frozenV2_balance_for_energy": self._world.lent(address, ledger.ENERGY, 1),
                }
            ),
        }
        if holding.is_contract:
            del response["owner_permission"], response["active_permission"]
        return without_zeros(response)

    def getaccountresource(self, asked: RequestFields) -> dict[str, object]:
        address, holding = self._holding(asked)
        if holding is None:
            return {}
        response: dict[str, object] = {
            "freeNetLimit": self._world.parameters["getFreeNetLimit"],
            "TotalNetLimit": self._world.parameters["getTotalNetLimit"],
            "TotalNetWeight": self._world.staked[ledger.BANDWIDTH] // ledger.TRX,
            "TotalEnergyLimit": self._world.parameters["getTotalEnergyCurrentLimit"],
            "TotalEnergyWeight": self._world.staked[ledger.ENERGY] // ledger.TRX,
        }
        for kind, name in ((ledger.FREE, "freeNet"), (ledger.BANDWIDTH, "Net"), (ledger.ENERGY, "Energy")):
            response[f"{name}Used"] = holding.used[kind].at(self._head.ms)
            response[f"{name}Limit"] = self._world.limit(address, kind)
        return without_zeros(response)

    def getaccountnet(self, asked: RequestFields) -> dict[str, object]:
        return {name: value for name, value in self.getaccountresource(asked).items() if "Net" in name}

    def getdelegatedresourcev2(self, asked: RequestFields) -> dict[str, object]:
        lender, borrower = (parse(str(asked[name])) for name in ("fromAddress", "toAddress"))
        lent = {
            f"frozen_balance_for_{name}": sun
            for kind, name in ((ledger.BANDWIDTH, "bandwidth"), (ledger.ENERGY, "energy"))
            if (sun := self._world.loans.get((lender, borrower, kind)))
        }
        accounts = {"from": self._address(asked, lender), "to": self._address(asked, borrower)}
        return {"delegatedResource": [{**accounts, **lent}]} if lent else {}

    def getdelegatedresourceaccountindexv2(self, asked: RequestFields) -> dict[str, object]:
        address = parse(str(asked["value"]))
        pairs = dict.fromkeys((Address(loan[0]), Address(loan[1])) for loan, sun in self._world.loans.items() if sun)
        response: dict[str, object] = {
            "account": self._address(asked, address),
            "fromAccounts": [self._address(asked, lender) for lender, borrower in pairs if borrower == address],
            "toAccounts": [self._address(asked, borrower) for lender, borrower in pairs if lender == address],
        }
        return without_zeros(response)

    def getcandelegatedmaxsize(self, asked: RequestFields) -> dict[str, object]:
        address = parse(str(asked["owner_address"]))
        kind = _integer(asked, "type", ledger.BANDWIDTH)
        if address not in self._world.accounts or kind not in {ledger.BANDWIDTH, ledger.ENERGY}:
            return {}
        sun = self._world.lendable(address, kind, self._head.ms)
        return {"max_size": sun} if sun >= ledger.TRX else {}

    # ------------------------------------------------------------------ contracts

    def getcontract(self, asked: RequestFields) -> dict[str, object]:
        contract = self._world.contracts.get(parse(str(asked["value"])))
        return {} if contract is None else to_json(contract, visible=bool(asked.get("visible")))

    def getcontractinfo(self, asked: RequestFields) -> dict[str, object]:
        if not (contract := self.getcontract(asked)):
            return {}
        address = parse(str(asked["value"]))
        cycle = self._head.ms // max(1, self._world.parameters["getMaintenanceTimeInterval"])
        return {
            "runtimecode": self._world.evm(self._sandbox.moment()).get_code(address).hex(),
            "smart_contract": contract,
            "contract_state": without_zeros({"energy_factor": self._world.factors.get(address), "update_cycle": cycle}),
        }

    def estimateenergy(self, asked: RequestFields) -> dict[str, object]:
        """Refuse, as a node does unless `vm.estimateEnergy` is set."""
        return {"result": _result(asked, "CONTRACT_VALIDATE_ERROR", "this node does not support estimate energy")}

    def _view(self, asked: RequestFields) -> tvm.CodeRun:
        """Run a read-only contract call. Raises TransactionRefusedError."""
        owner = parse(str(asked["owner_address"]))
        to = parse(str(asked["contract_address"])) if asked.get("contract_address") else None
        return self._front.simulate(self._world, owner, to, _calldata(asked), _integer(asked, "call_value"))

    def triggerconstantcontract(self, asked: RequestFields) -> dict[str, object]:
        try:
            ran = self._view(asked)
        except ledger.TransactionRefusedError as error:
            return {"result": _result(asked, error.code, str(error))}
        result: dict[str, object] = {"result": True}
        if is_refused := ran.result != "SUCCESS":
            result |= _result(asked, "", "REVERT opcode executed")
        logs = ledger.log_json(ran)
        for log in logs if asked.get("visible") else ():  # unlike a receipt's, these addresses lack TRON's prefix
            address = bytes.fromhex(log["address"])
            log["address"] = encode_base58(address + sha256(sha256(address))[:4])
        response = {
            "energy_used": ran.energy,
            "energy_penalty": ran.penalty,
            "constant_result": [ran.output.hex()],
            "logs": logs,
        }
        return {
            "result": result,
            **without_zeros(response),
            "transaction": {"ret": [{"ret": "FAILED"} if is_refused else {}]},
        }

    def triggersmartcontract(self, asked: RequestFields) -> dict[str, object]:
        head = self._head
        call = {
            "type": "TriggerSmartContract",
            "parameter": {"value": {**asked, "data": _calldata(asked).hex()}},
            "Permission_id": asked.get("Permission_id"),
        }
        times = {"timestamp": self._sandbox.ms, "expiration": head.ms + CALL_LIVES_MS}
        ref = {"ref_block_bytes": head.id[6:8].hex(), "ref_block_hash": head.id[8:16].hex()}
        raw = raw_from_json({"contract": [call], "fee_limit": asked.get("fee_limit"), **times, **ref})
        return {"result": {"result": True}, "transaction": _format_transaction(asked, raw)}

    # ------------------------------------------------------------------ transactions

    def gettransactionbyid(self, asked: RequestFields) -> dict[str, object]:
        name = bytes.fromhex(str(asked["value"]))
        if not self._is_solid and (pending := self._front.pending(name)) is not None:
            return _format_signed(asked, pending, "SUCCESS")
        entry = self._front.transaction(name)
        return {} if entry is None or entry[0].number > self._head.number else self._transaction(asked, *entry)

    def _info(self, asked: RequestFields, receipt: ledger.TransactionInfo) -> dict[str, object]:
        response: dict[str, object] = dict(receipt)
        if "contract_address" in receipt:
            response["contract_address"] = self._address(asked, parse(receipt["contract_address"]))
        if asked.get("visible") and "log" in receipt:
            response["log"] = [{**log, "address": format_address(parse(log["address"]))} for log in receipt["log"]]
        if asked.get("visible") and "resMessage" in receipt:
            response["resMessage"] = bytes.fromhex(receipt["resMessage"]).decode()
        return response

    def gettransactioninfobyid(self, asked: RequestFields) -> dict[str, object]:
        block, at = self._front.receipt(bytes.fromhex(str(asked["value"]))) or (None, 0)
        return {} if block is None or block.number > self._head.number else self._info(asked, block.receipts[at])

    def gettransactioninfobyblocknum(self, asked: RequestFields) -> dict[str, object] | list[dict[str, object]]:
        if (number := _integer(asked, "num")) <= 0:
            return {}
        block = self._find_block(number)
        if block is None or not self._front.settings.transaction_history:
            return []
        return [self._info(asked, receipt) for receipt in block.receipts]

    def _parse_signed(self, asked: RequestFields) -> Any:
        raw, signatures = asked["raw_data"], asked.get("signature") or []
        if not isinstance(raw, dict) or not isinstance(signatures, list):
            raise TypeError("raw_data must be an object, and signature a list")
        return TRANSACTION(raw_data=raw_from_json(raw), signature=[*map(bytes.fromhex, signatures)])

    def getsignweight(self, asked: RequestFields) -> dict[str, object]:
        transaction = self._parse_signed(asked)
        visible = bool(asked.get("visible"))
        inner = _format_transaction(asked, transaction.raw_data) | {"signature": asked.get("signature") or []}
        response: dict[str, object] = {
            "transaction": {"result": {"result": True}, "txid": inner["txID"], "transaction": inner}
        }
        try:
            permission, weight, signers = ledger.check_signatures(self._world, transaction)
        except ledger.TransactionRefusedError as error:
            return response | {"result": {"code": "PERMISSION_ERROR", "message": str(error)}}
        return response | {
            "result": {} if weight >= permission.threshold else {"code": "NOT_ENOUGH_PERMISSION"},
            "approved_list": [self._address(asked, who) for who in signers],
            "permission": to_json(permission, visible=visible),
            "current_weight": weight,
        }

    def broadcasttransaction(self, asked: RequestFields) -> dict[str, object]:
        transaction = self._parse_signed(asked)
        refusal = self._broadcast(transaction)
        result = {"result": True} if refusal is None else _result(asked, refusal.code, str(refusal))
        return {**result, "txid": txid(transaction).hex()}

    def broadcasthex(self, asked: RequestFields) -> dict[str, object]:
        """Broadcast a serialised transaction. Unlike the others, this response has every field, and plain text."""
        transaction = TRANSACTION.FromString(bytes.fromhex(str(asked["transaction"])))
        printed = json.dumps({"raw_data": raw_to_json(transaction.raw_data, visible=True)})
        refusal = self._broadcast(transaction)
        return {
            "result": refusal is None,
            "code": "SUCCESS" if refusal is None else refusal.code,
            "message": "" if refusal is None else str(refusal),
            "transaction": printed,
            "txid": txid(transaction).hex(),
        }

    def _broadcast(self, transaction: Any) -> ledger.TransactionRefusedError | None:
        """Put a transaction into the pool; return the refusal, if any."""
        if not self._front.settings.has_peers:
            return ledger.TransactionRefusedError("NO_CONNECTION", "No connection.")
        if self._front.remember(txid(transaction)):
            return ledger.TransactionRefusedError("DUP_TRANSACTION_ERROR", "Transaction already exists.")
        try:
            if not self.is_deaf:
                self._sandbox.broadcast(transaction)
        except ledger.TransactionRefusedError as error:
            return error
        return None
