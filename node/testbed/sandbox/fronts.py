"""Fronts: the kinds of TRON node through which one sandbox serves its chain, each with its own gaps and limits.

Source: java-tron 4.8.0 (config.conf, LiteFnQueryHttpFilter, HttpApiOnSolidityService, TransactionRetStore). TronGrid
is closed source; its refusals are the ones that its users report.
"""

import math
from collections import Counter, deque
from collections.abc import Mapping
from http import HTTPStatus
from typing import Any, Final, NamedTuple

from consensus.ids import Address
from consensus.time_units import HOUR_MS
from node.testbed.sandbox import tvm
from node.testbed.sandbox.blocks import Sandbox, SandboxBlock
from node.testbed.sandbox.ledger import SandboxWorld, TransactionRefusedError

KEY_HEADER: Final = b"tron-pro-api-key"
SNAPSHOT_BLOCKS: Final = 1 << 16
"""The number of recent blocks in the snapshot from which a lite node starts."""
CLOSED: Final = "this API is closed because this node is a lite fullnode"
HISTORY_QUERIES: Final = frozenset(
    {
        "getblockbyid",
        "getblockbylatestnum",
        "getblockbylimitnext",
        "getblockbynum",
        "gettransactionbyid",
        "gettransactioncountbyblocknum",
        "gettransactioninfobyblocknum",
        "gettransactioninfobyid",
        "gettransactionreceiptbyid",
    }
)
"""The endpoints that a stock lite node answers with `CLOSED`, even for the newest block. `getblock` is not one."""
SOLID_ENDPOINTS: Final = HISTORY_QUERIES | {
    "estimateenergy",
    "getaccount",
    "getblock",
    "getcandelegatedmaxsize",
    "getassetissuelist",
    "getdelegatedresourceaccountindexv2",
    "getdelegatedresourcev2",
    "getnodeinfo",
    "getnowblock",
    "listwitnesses",
    "triggerconstantcontract",
}
"""The endpoints that also exist under /walletsolidity."""
VIEW_ENERGY: Final = 100_000_000
_REMEMBERED_MS: Final = HOUR_MS
_EXCEPTIONS: Final = {
    "OUT_OF_ENERGY": "OutOfEnergyException",
    "OUT_OF_TIME": "OutOfTimeException",
    "ILLEGAL_OPERATION": "IllegalOperationException",
    "BAD_JUMP_DESTINATION": "BadJumpDestinationException",
    "STACK_TOO_SMALL": "StackTooSmallException",
    "OUT_OF_MEMORY": "OutOfMemoryException",
    "TRANSFER_FAILED": "TransferException",
}


class FrontSettings(NamedTuple):
    """The behaviour of one front. The defaults describe a full node behind one URL."""

    first_block: int = 0
    """Older blocks and their transactions are pruned, except for block 0."""
    logs_from: int = 0
    """Older blocks are missing from the log index, so `eth_getLogs` omits their events without an error."""
    history_queries: bool = True
    """java-tron's `node.openHistoryQueryWhenLiteFN`."""
    transaction_history: bool = True
    """java-tron's `storage.transHistory.switch`. Without it the node has no receipts and no events."""
    transaction_cache: bool = False
    """java-tron's `node.rpc.trxCacheEnable`: for an hour, a transaction is a duplicate even if it was refused."""
    constant_calls: bool = True
    """java-tron's `vm.supportConstant`."""
    steps_per_ms: int = tvm.STEPS_PER_MS
    """The speed of its simulations, which have the same CPU limit as transactions."""
    jsonrpc: bool = True
    """java-tron's `node.jsonrpc.httpFullNodeEnable`."""
    disabled: str = ""
    """java-tron's `node.disabledApi`: the names of endpoints, separated by spaces."""
    has_peers: bool = True
    """Without peers, a node refuses every broadcast."""
    log_blocks: int = 5_000
    log_results: int = 10_000
    api_key: str = ""
    rate: int = 0
    """The requests allowed within `window_ms`; 0 means any number."""
    window_ms: int = 1_000
    ban_ms: int = 25_000


class Front:
    """One node's view of a sandbox's chain, and its count of requests.

    A permissive front serves every endpoint under /walletsolidity too, and its state omits pending transactions.
    """

    def __init__(self, sandbox: Sandbox, kind: str = "permissive") -> None:
        self.sandbox = sandbox
        self.is_permissive = kind == "permissive"
        match kind:
            case "permissive" | "full":
                self.settings = FrontSettings()
            case "lite":
                first = max(0, sandbox.head.number + 1 - SNAPSHOT_BLOCKS)
                self.settings = FrontSettings(first_block=first, logs_from=first, history_queries=False)
            case "provider":
                self.settings = FrontSettings(transaction_cache=True, rate=3)
            case _:
                raise ValueError(f"unknown kind of front {kind}: use lite, provider or full")
        self._totals = {"requests": 0, "refused": 0, "bans": 0}
        self._paths = Counter[str]()
        self._recent = deque[float]()
        self._banned_until = -math.inf
        self._seen_ms: dict[bytes, int] = {}

    def change(self, settings: Mapping[str, Any]) -> None:
        """Change settings. Raises ValueError for an unknown name or an invalid value."""
        for name, value in settings.items():
            if name not in FrontSettings._fields:
                raise ValueError(f"unknown setting {name}: use one of {', '.join(FrontSettings._fields)}")
            if type(value) is not type(getattr(self.settings, name)) or (isinstance(value, int) and value < 0):
                raise ValueError(f"{value!r} is not a valid value for {name}")
        self.settings = self.settings._replace(**settings)

    # ------------------------------------------------------------------ requests

    def counts(self) -> dict[str, object]:
        """Return the numbers of requests, of refused requests, of bans, and of requests by path."""
        return {**self._totals, "paths": dict(self._paths)}

    def admit(self, path: str, key: bytes, now_s: float) -> tuple[HTTPStatus, dict[str, str]] | None:
        """Count a request, and return the status and response if it lacks the API key or exceeds the rate."""
        self._totals["requests"] += 1
        self._paths[path] += 1
        refusal = self._refusal(key, now_s)
        self._totals["refused"] += refusal is not None
        return refusal

    def _refusal(self, key: bytes, now_s: float) -> tuple[HTTPStatus, dict[str, str]] | None:
        settings = self.settings
        if settings.api_key and key != settings.api_key.encode():
            return HTTPStatus.UNAUTHORIZED, {"Error": "ApiKey not exists"}
        if not settings.rate:
            return None
        if now_s >= self._banned_until:
            while self._recent and self._recent[0] <= now_s - settings.window_ms / 1000:
                self._recent.popleft()
            if len(self._recent) < settings.rate:
                self._recent.append(now_s)
                return None
            self._banned_until = now_s + settings.ban_ms / 1000
            self._totals["bans"] += 1
        # there is no Retry-After header: only the message tells how long the ban lasts
        suspended = f"and the query server is suspended for {math.ceil(round(self._banned_until - now_s, 3))}"
        if settings.api_key:
            return HTTPStatus.FORBIDDEN, {
                "Error": f"The key exceeds the frequency limit({settings.rate}), {suspended}s"
            }
        return HTTPStatus.TOO_MANY_REQUESTS, {
            "Error": f"request rate exceeded the allowed_rps({settings.rate}), {suspended} s"
        }

    def remember(self, name: bytes) -> bool:
        """Put a transaction's ID into the cache, if there is one; return whether it was there already."""
        if not self.settings.transaction_cache:
            return False
        now = self.sandbox.ms
        if name in self._seen_ms and now < self._seen_ms[name] + _REMEMBERED_MS:
            return True
        self._seen_ms[name] = now
        return False

    # ------------------------------------------------------------------ the chain

    @property
    def world(self) -> SandboxWorld:
        """The newest state. java-tron applies the transactions in its pool to the state that it serves."""
        return self.sandbox.world if self.is_permissive else self.sandbox.pending_world

    def block(self, number: int) -> SandboxBlock | None:
        """Return a block, or None if it is pruned or not mined yet."""
        is_here = number == 0 or self.settings.first_block <= number <= self.sandbox.head.number
        return self.sandbox.block(number) if is_here else None

    def transaction(self, name: bytes) -> tuple[SandboxBlock, int] | None:
        """Return the block that contains a transaction and its index there, or None if this node does not have it."""
        number, at = self.sandbox.locations.get(name, (-1, 0))
        block = self.block(number)
        return None if block is None else (block, at)

    def pending(self, name: bytes) -> Any:
        """Return a transaction that waits for a block, or None. java-tron's queries show such a one too."""
        return None if self.is_permissive else self.sandbox.pool.get(name)

    def receipt(self, name: bytes) -> tuple[SandboxBlock, int] | None:
        """Like `transaction`, but return None if this node keeps no receipts."""
        return self.transaction(name) if self.settings.transaction_history else None

    def indexed(self, first: int, last: int) -> list[SandboxBlock]:
        """Return the blocks of a range whose events this node can find."""
        settings = self.settings
        if not settings.transaction_history:
            return []
        return self.sandbox.stored(max(first, settings.first_block, settings.logs_from), last)

    def simulate(self, world: SandboxWorld, owner: Address, to: Address | None, data: bytes, value: int) -> tvm.CodeRun:
        """Run a call, or a deployment if `to` is None, without changing the state.

        Raises TransactionRefusedError unless the code succeeds or reverts.
        """
        if to is not None and to not in world.contracts:
            raise TransactionRefusedError("CONTRACT_VALIDATE_ERROR", "Smart contract is not exist.")
        if not self.settings.constant_calls:
            raise TransactionRefusedError("CONTRACT_VALIDATE_ERROR", "this node does not support constant")
        evm = world.evm(self.sandbox.moment())
        evm.factors = world.factors
        steps = world.step_limit(self.settings.steps_per_ms)
        if to is None:
            ran = tvm.run(evm, owner, bytes(20), b"", value, VIEW_ENERGY, data, steps=steps)
        else:
            ran = tvm.run(evm, owner, to, data, value, VIEW_ENERGY, steps=steps)
        if ran.result not in {"SUCCESS", "REVERT"}:
            exception = f"class org.tron.core.vm.program.Program${_EXCEPTIONS[ran.result]}"
            raise TransactionRefusedError("OTHER_ERROR", f"{exception} : {ran.message}")
        return ran
