"""What a node's accounts have earned: the rewards that were minted to them, and what they held of all LUCID at some time.

RewardMinted ── PAGE_BLOCKS at a time ──→ slot, time, LUCID, account          of blocks that go ── `keep` ──→ earned: the same, and days
a time ── `_first` among the blocks ──→ balances after the last block before it ──→ the accounts' part of what holders share
"""

import json
from collections.abc import Awaitable, Callable, Collection, Mapping
from dataclasses import dataclass
from typing import Annotated, Any, ClassVar, Final

from consensus.ids import Address, Digest, Millis
from consensus.records import Size, pack, unpack
from consensus.rewards.revenue import shares
from node.chain.contract_calls import calldata, topic
from node.chain.execution.genesis import PLACES
from node.chain.execution.worker_protocol import number_of
from node.chain.follower import Chain
from node.control.server import Control, Request
from node.exits import UnavailableError, UsageError
from node.store import Key, Put, Store

PAGE_BLOCKS: Final = 8_000
"""Looked through for one question, so that blocks that come meanwhile wait for a moment alone."""
TIMES_MAX: Final = 1_200
KEPT_MAX: Final = 2_000
"""Rewards in blocks that are not here any more, in one answer."""
EARNED: Final = "earned"
"""Its rows: reward, block ──→ KeptReward; day, milliseconds ──→ the first block since then; begins ──→ a block."""
DAY_MS: Final = 86_400_000
PPM: Final = 1_000_000
_OTHERS: Final = Address(bytes(20))
"""Stands for all other holders."""


@dataclass(frozen=True, slots=True)
class KeptReward:
    """A reward whose block is not here any more."""

    VERSION: ClassVar = 1
    slot: int
    time: Millis
    transaction: Annotated[Digest, Size(32)]
    account: Annotated[Address, Size(20)]
    lucid: int


class Earnings:
    """The rewards of some accounts."""

    def __init__(self, chain: Chain, accounts: Collection[Address], now: Callable[[], Millis], store: Store) -> None:
        self._chain, self._accounts, self._now, self._store = chain, accounts, now, store

    def offer(self, control: Control) -> None:
        """Add the calls to the table."""
        control.add("rewards", self._rewards)
        control.add("holdings", self._holdings)

    async def _rewards(self, request: Request) -> Mapping[str, Any]:
        """What was minted from a block on, and the block from which to ask on; `begins` is the first one that this node has."""
        first, height, now = request.args.get("first", 0), await self._height(), self._now()
        if not isinstance(first, int) or first < 0:
            raise UsageError("the argument first is a block's number")
        begins = await self._first(height, self._has)
        told = {"height": height, "begins": self._known_from(begins), "now": now}
        if first < begins != told["begins"]:
            kept = [one async for one in self._store.scan(EARNED, ("reward",), ("reward", first), limit=KEPT_MAX)]
            following = begins if len(kept) < KEPT_MAX else int(kept[-1][0][1]) + 1
            return {"rewards": [_told_again(key, row) for key, row in kept], "next": following, **told}
        first = max(first, begins)
        last = min(height, first + PAGE_BLOCKS - 1)
        found = await self._minted(first, last)
        return {"rewards": found, "next": last + 1 if last < height else None, **told}

    async def _minted(self, first: int, last: int) -> list[Mapping[str, Any]]:
        """The rewards in some blocks that are here."""
        wanted = {
            "address": "0x" + PLACES["RewardMinter"].hex(),
            "topics": ["0x" + topic("RewardMinter", "RewardMinted").hex(), None, [*map(_word, self._accounts)]],
            "fromBlock": hex(first),
            "toBlock": hex(last),
        }
        return [] if first > last else [*map(_told, await self._asked("eth_getLogs", wanted))]

    def _known_from(self, begins: int) -> int:
        """From which block on all rewards are known."""
        row = self._store.peek(EARNED, ("begins",))
        return begins if row is None else int.from_bytes(row, "big")

    async def keep(self, first: int, end: int) -> None:
        """Keep the rewards from blocks that will go, and at which block each day began."""
        if self._store.peek(EARNED, ("begins",)) is None:
            await self._store.commit([Put(EARNED, ("begins",), (0 if first <= 1 else first).to_bytes(8, "big"))])
        for at in range(first, end, PAGE_BLOCKS):
            last = min(at + PAGE_BLOCKS, end) - 1
            found = await self._minted(at, last)
            rows = [Put(EARNED, ("reward", one["block"]), pack(_kept(one))) for one in found]
            begin, over = await self._time_ms(at), await self._time_ms(last + 1)
            for day in range(-(-begin // DAY_MS) * DAY_MS, over + 1, DAY_MS):
                block = await self._since(day, last + 1)
                rows.append(Put(EARNED, ("day", day), block.to_bytes(8, "big")))
            await self._store.commit(rows)

    async def _holdings(self, request: Request) -> Mapping[str, Any]:
        """What the accounts had at each of some times, in milliseconds, and how many millionths of a payout to all holders that is."""
        times, height = request.args.get("times"), await self._height()
        if not isinstance(times, list) or len(times) > TIMES_MAX or not all(isinstance(at, int) for at in times):
            raise UsageError(f"the argument times is a list of at most {TIMES_MAX} times in milliseconds")
        return {"holdings": [await self._held(at, height) for at in times]}

    async def _held(self, at: int, height: int) -> Mapping[str, Any]:
        known = [row async for _, row in self._store.scan(EARNED, ("day",), ("day", at), limit=1)]
        block = max(0, (int.from_bytes(known[0], "big") if known else await self._since(at, height)) - 1)
        asked = [
            calldata("LucidToken", "totalSupplyAt", block),
            *(calldata("LucidToken", "balanceOfAt", one, block) for one in self._accounts),
        ]
        found = await self._chain.executor.calls(self._chain.head, PLACES["LucidToken"], asked)
        supply, *own = [number_of(one or b"") for one in found]
        parts = (
            shares(PPM, {**dict(zip(self._accounts, own, strict=True)), _OTHERS: supply - sum(own)}) if supply else {}
        )
        share = sum(part for account, part in parts.items() if account != _OTHERS)
        return {"block": block, "lucid": str(sum(own)), "supply": str(supply), "share_ppm": share}

    # ------------------------------------------------------------------ blocks

    async def _first(self, height: int, holds: Callable[[int], Awaitable[bool]]) -> int:
        """The first block of which something holds that holds of all later ones; the one after the head if there is none."""
        low, high = 0, height + 1
        while low < high:
            middle = (low + high) // 2
            low, high = (low, middle) if await holds(middle) else (middle + 1, high)
        return low

    async def _since(self, at: int, height: int) -> int:
        """The first block of a time or later."""

        async def is_later(number: int) -> bool:
            return await self._time_ms(number) >= at

        return await self._first(height, is_later)

    async def _has(self, number: int) -> bool:
        return await self._asked("eth_getBlockByNumber", hex(number)) is not None

    async def _time_ms(self, number: int) -> int:
        """When a block's slot began; 0 for one that this node does not have, since it is an early one."""
        block = await self._asked("eth_getBlockByNumber", hex(number))
        return 0 if block is None else 1_000 * int(block["timestamp"], 16)

    async def _height(self) -> int:
        return int(await self._asked("eth_blockNumber"), 16)

    async def _asked(self, method: str, *params: Any) -> Any:
        code, found, *_ = await self._chain.rpc(method, json.dumps(params))
        if code:
            raise UnavailableError(f"the chain does not tell what was earned: {found}")
        return json.loads(found)


def _word(account: Address) -> str:
    return "0x" + account.hex().rjust(64, "0")


def _told(log: Mapping[str, Any]) -> Mapping[str, Any]:
    """A reward, in whole LUCID, as it is minted."""
    _, slot, payee = log["topics"]
    return {
        "slot": int(slot, 16),
        "time": 1_000 * int(log["blockTimestamp"], 16),
        "block": int(log["blockNumber"], 16),
        "transaction": log["transactionHash"][2:],
        "account": payee[-40:],
        "lucid": int(log["data"], 16),
    }


def _kept(one: Mapping[str, Any]) -> KeptReward:
    transaction, account = (bytes.fromhex(one[name]) for name in ("transaction", "account"))
    return KeptReward(one["slot"], one["time"], Digest(transaction), Address(account), one["lucid"])


def _told_again(key: Key, row: bytes) -> Mapping[str, Any]:
    kept = unpack(KeptReward, row)
    return {
        "slot": kept.slot,
        "time": kept.time,
        "block": key[1],
        "transaction": kept.transaction.hex(),
        "account": kept.account.hex(),
        "lucid": kept.lucid,
    }
