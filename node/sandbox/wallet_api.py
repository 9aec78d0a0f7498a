"""The java-tron HTTP endpoints that the sandbox serves under /wallet and, for solidified blocks, /walletsolidity.

Each public method is the endpoint of the same name. Clients build and sign their own transactions; only tronweb asks
the node to build its contract calls, which it checks before signing.

Source: developers.tron.network/reference, and the requests that tronpy and tronweb make.
"""

from collections.abc import Mapping
from typing import Any, Final

from consensus.ids import Address, keccak256
from node.sandbox import tvm
from node.sandbox.blocks import Sandbox, SandboxBlock, txid
from node.sandbox.ledger import (
    BANDWIDTH,
    ENERGY,
    FREE,
    PARAMETERS,
    TRX,
    SandboxAccount,
    TransactionRefusedError,
    check_signatures,
    log_json,
    used,
)
from node.sandbox.wire import TRANSACTION, long, raw_from_json, raw_to_json, sha256, to_json
from node.tron.addresses import format_address, parse

RequestFields = Mapping[str, Any]
"""The fields of a request. If `visible` is true, addresses are in base58."""
VIEW_ENERGY: Final = 100_000_000
CALL_LIVES_MS: Final = 60_000


def _without_zeros(response: Mapping[str, Any]) -> dict[str, Any]:
    return {name: value for name, value in response.items() if value}


def _calldata(asked: RequestFields) -> bytes:
    """Return a request's call data, given either as a function selector with parameters or as raw bytes."""
    if selector := asked.get("function_selector"):
        return keccak256(str(selector).encode())[:4] + bytes.fromhex(str(asked.get("parameter") or ""))
    return bytes.fromhex(str(asked.get("data") or ""))


def _format_transaction(asked: RequestFields, raw: Any) -> dict[str, Any]:
    """Format a transaction as java-tron does."""
    visible = bool(asked.get("visible"))
    data = raw.SerializeToString()
    response = {"txID": sha256(data).hex(), "raw_data": raw_to_json(raw, visible=visible), "raw_data_hex": data.hex()}
    return {"visible": visible, **response}


class WalletApi:
    """The emulated java-tron wallet endpoints, serving the state at the newest block or at the newest final one."""

    def __init__(self, sandbox: Sandbox, *, is_solid: bool) -> None:
        self._sandbox = sandbox
        self._is_solid = is_solid
        self.is_deaf = False
        """Whether to acknowledge broadcast transactions and then drop them."""

    @property
    def _head(self) -> SandboxBlock:
        return self._sandbox.solid if self._is_solid else self._sandbox.head

    @property
    def _world(self) -> Any:
        return self._sandbox.solid_world if self._is_solid else self._sandbox.world

    def _address(self, asked: RequestFields, address: Address) -> str:
        return format_address(address) if asked.get("visible") else long(address).hex()

    # ------------------------------------------------------------------ blocks

    def _block(self, asked: RequestFields, block: SandboxBlock) -> dict[str, Any]:
        raw = {
            "number": block.number,
            "txTrieRoot": block.trie_root.hex(),
            "witness_address": self._address(asked, self._sandbox.moment().witness),
            "parentHash": block.parent.hex(),
            "version": 32,
            "timestamp": block.ms,
        }
        response: dict[str, Any] = {"blockID": block.id.hex(), "block_header": {"raw_data": raw}}
        if block.transactions:
            response["transactions"] = [self._transaction(asked, block, at) for at in range(len(block.transactions))]
        return response

    def _transaction(self, asked: RequestFields, block: SandboxBlock, at: int) -> dict[str, Any]:
        transaction = block.transactions[at]
        return _format_transaction(asked, transaction.raw_data) | {
            "ret": [{"contractRet": block.receipts[at]["receipt"].get("result", "SUCCESS")}],
            "signature": [signature.hex() for signature in transaction.signature],
        }

    def getnowblock(self, asked: RequestFields) -> dict[str, Any]:
        return self._block(asked, self._head)

    def getblockbynum(self, asked: RequestFields) -> dict[str, Any]:
        number = int(asked["num"])
        return self._block(asked, self._sandbox.blocks[number]) if 0 <= number <= self._head.number else {}

    def getblockbyid(self, asked: RequestFields) -> dict[str, Any]:
        name = bytes.fromhex(asked["value"])
        number = int.from_bytes(name[:8], "big")
        is_here = number <= self._head.number and self._sandbox.blocks[number].id == name
        return self._block(asked, self._sandbox.blocks[number]) if is_here else {}

    def getblock(self, asked: RequestFields) -> dict[str, Any]:
        which = str(asked.get("id_or_num") or self._head.number)
        does = self.getblockbyid if len(which) == 64 else self.getblockbynum
        found = does({**asked, "value": which, "num": which})
        return (
            found if asked.get("detail") else {name: value for name, value in found.items() if name != "transactions"}
        )

    def getnodeinfo(self, _asked: RequestFields) -> dict[str, Any]:
        head, solid = (f"Num:{block.number},ID:{block.id.hex()}" for block in (self._sandbox.head, self._sandbox.solid))
        version = {"codeVersion": "lucid sandbox, no TRON node", "p2pVersion": "0"}
        return {"block": head, "solidityBlock": solid, "configNodeInfo": version}

    def getchainparameters(self, _asked: RequestFields) -> dict[str, Any]:
        return {"chainParameter": [{"key": key, "value": value} for key, value in PARAMETERS.items()]}

    # ------------------------------------------------------------------ accounts

    def _holding(self, asked: RequestFields) -> tuple[Address, SandboxAccount | None]:
        address = parse(str(asked["address"]))
        return address, self._world.accounts.get(address)

    def getaccount(self, asked: RequestFields) -> dict[str, Any]:
        address, holding = self._holding(asked)
        if holding is None:
            return {}
        visible = bool(asked.get("visible"))
        active = self._world.permission(address, 2)
        response = {
            "type": "Contract" if holding.is_contract else "",
            "address": self._address(asked, address),
            "balance": self._world.evm(self._sandbox.moment()).get_balance(address),
            "create_time": holding.created_ms,
            "owner_permission": to_json(self._world.permission(address, 0), visible=visible),
            "active_permission": [to_json(permission, visible=visible) for permission in holding.actives or [active]],
            "frozenV2": [
                _without_zeros({"amount": holding.staked[BANDWIDTH]}),
                _without_zeros({"type": "ENERGY", "amount": holding.staked[ENERGY]}),
                {"type": "TRON_POWER"},
            ],
            "unfrozenV2": [
                _without_zeros({"type": "ENERGY" if kind else "", "unfreeze_amount": sun, "unfreeze_expire_time": due})
                for kind, sun, due in holding.unfreezing
            ],
            "delegated_frozenV2_balance_for_bandwidth": self._world.lent(address, BANDWIDTH),
            "acquired_delegated_frozenV2_balance_for_bandwidth": self._world.lent(address, BANDWIDTH, 1),
            "account_resource": _without_zeros(
                {
                    "energy_usage": used(holding, ENERGY, self._head.ms),
                    "delegated_frozenV2_balance_for_energy": self._world.lent(address, ENERGY),
                    "acquired_delegated_frozenV2_balance_for_energy": self._world.lent(address, ENERGY, 1),
                }
            ),
        }
        return _without_zeros(response)

    def getaccountresource(self, asked: RequestFields) -> dict[str, Any]:
        address, holding = self._holding(asked)
        if holding is None:
            return {}
        response = {
            "freeNetLimit": PARAMETERS["getFreeNetLimit"],
            "TotalNetLimit": PARAMETERS["getTotalNetLimit"],
            "TotalNetWeight": self._world.staked[BANDWIDTH] // TRX,
            "TotalEnergyLimit": PARAMETERS["getTotalEnergyCurrentLimit"],
            "TotalEnergyWeight": self._world.staked[ENERGY] // TRX,
        }
        for kind, name in ((FREE, "freeNet"), (BANDWIDTH, "Net"), (ENERGY, "Energy")):
            response[f"{name}Used"] = used(holding, kind, self._head.ms)
            response[f"{name}Limit"] = self._world.limit(address, kind)
        return _without_zeros(response)

    # ------------------------------------------------------------------ contracts

    def getcontract(self, asked: RequestFields) -> dict[str, Any]:
        found = self._world.contracts.get(parse(str(asked["value"])))
        return {} if found is None else to_json(found, visible=bool(asked.get("visible")))

    def _view(self, asked: RequestFields) -> tvm.CodeRun:
        """Run a read-only contract call. Raises TransactionRefusedError."""
        owner = parse(str(asked["owner_address"]))
        value = int(asked.get("call_value") or 0)
        evm = self._world.evm(self._sandbox.moment())
        evm.factors = self._world.factors
        if not asked.get("contract_address"):
            return tvm.run(evm, owner, bytes(20), b"", value, VIEW_ENERGY, _calldata(asked))
        if (to := parse(str(asked["contract_address"]))) not in self._world.contracts:
            raise TransactionRefusedError("CONTRACT_VALIDATE_ERROR", "Smart contract is not exist.")
        return tvm.run(evm, owner, to, _calldata(asked), value, VIEW_ENERGY)

    def triggerconstantcontract(self, asked: RequestFields) -> dict[str, Any]:
        try:
            ran = self._view(asked)
        except TransactionRefusedError as error:
            return {"result": {"code": error.code, "message": str(error).encode().hex()}}
        result: dict[str, Any] = {"result": True}
        if is_refused := ran.result != "SUCCESS":
            result["message"] = ("REVERT opcode executed" if ran.result == "REVERT" else ran.result).encode().hex()
        response = {
            "energy_used": ran.energy,
            "energy_penalty": ran.penalty,
            "constant_result": [ran.output.hex()],
            "logs": log_json(ran),
        }
        return {
            "result": result,
            **_without_zeros(response),
            "transaction": {"ret": [{"ret": "FAILED"} if is_refused else {}]},
        }

    def triggersmartcontract(self, asked: RequestFields) -> dict[str, Any]:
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

    def _find_transaction(self, asked: RequestFields) -> tuple[SandboxBlock, int] | None:
        number, at = self._sandbox.places.get(bytes.fromhex(str(asked["value"])), (self._head.number + 1, 0))
        return (self._sandbox.blocks[number], at) if number <= self._head.number else None

    def gettransactionbyid(self, asked: RequestFields) -> dict[str, Any]:
        found = self._find_transaction(asked)
        return {} if found is None else self._transaction(asked, *found)

    def gettransactioninfobyid(self, asked: RequestFields) -> dict[str, Any]:
        if (found := self._find_transaction(asked)) is None:
            return {}
        response = dict(found[0].receipts[found[1]])
        if "contract_address" in response:
            response["contract_address"] = self._address(asked, parse(response["contract_address"]))
        return response

    def _parse_signed(self, asked: RequestFields) -> Any:
        raw = raw_from_json(asked["raw_data"])
        return TRANSACTION(
            raw_data=raw, signature=[bytes.fromhex(signature) for signature in asked.get("signature") or ()]
        )

    def getsignweight(self, asked: RequestFields) -> dict[str, Any]:
        transaction = self._parse_signed(asked)
        visible = bool(asked.get("visible"))
        inner = _format_transaction(asked, transaction.raw_data) | {"signature": asked.get("signature") or []}
        response: dict[str, Any] = {
            "transaction": {"result": {"result": True}, "txid": inner["txID"], "transaction": inner}
        }
        try:
            permission, weight, signers = check_signatures(self._world, transaction)
        except TransactionRefusedError as error:
            return response | {"result": {"code": "PERMISSION_ERROR", "message": str(error)}}
        return response | {
            "result": {} if weight >= permission.threshold else {"code": "NOT_ENOUGH_PERMISSION"},
            "approved_list": [self._address(asked, who) for who in signers],
            "permission": to_json(permission, visible=visible),
            "current_weight": weight,
        }

    def broadcasttransaction(self, asked: RequestFields) -> dict[str, Any]:
        return self._broadcast(self._parse_signed(asked))

    def broadcasthex(self, asked: RequestFields) -> dict[str, Any]:
        transaction = TRANSACTION.FromString(bytes.fromhex(str(asked["transaction"])))
        return self._broadcast(transaction) | {"transaction": str(raw_to_json(transaction.raw_data))}

    def _broadcast(self, transaction: Any) -> dict[str, Any]:
        name = txid(transaction).hex()
        try:
            if not self.is_deaf:
                self._sandbox.broadcast(transaction)
        except TransactionRefusedError as error:
            return {"code": error.code, "txid": name, "message": str(error).encode().hex()}
        return {"result": True, "txid": name}
