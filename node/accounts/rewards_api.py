"""Handlers that report the rewards minted to the node's accounts, and their share of all LUCID at a given time.

Rewards are read from RewardMinted events, PAGE_BLOCKS blocks at a time. Before blocks are pruned, their rewards and the
first block of each day are copied to the table `earned`.

Holdings at a given time are the balances after the last block before that time, found by binary search.
"""

import json
from collections.abc import Awaitable, Callable, Collection, Mapping
from dataclasses import dataclass
from typing import Annotated, Any, ClassVar, Final

from consensus.ids import Address, Digest, Millis
from consensus.records import Size, pack, unpack
from consensus.rewards.revenue import shares
from consensus.time_units import DAY_MS
from node.accounts import calls
from node.chain.contract_calls import calldata, topic
from node.chain.execution.genesis import ADDRESSES
from node.chain.execution.worker_protocol import number_of
from node.chain.follower import Chain
from node.control.server import ControlServer, Request
from node.exits import UnavailableError, UsageError
from node.store import Key, Put, Store

PAGE_BLOCKS: Final = 8_000
"""The number of blocks searched per request, small enough that new blocks are only delayed briefly."""
TIMES_MAX: Final = 1_200
KEPT_MAX: Final = 2_000
"""The maximum number of rewards from pruned blocks in one response."""
EARNED: Final = "earned"
"""The table of pruned rewards: (reward, block) → KeptReward; (day, milliseconds) → the first block of that day;
(begins) and (ends) → the first block of the newest range without a gap, and the block after it.
"""
PPM: Final = 1_000_000
_OTHERS: Final = Address(bytes(20))
"""A placeholder address that stands for all other token holders when this node's share is calculated."""


@dataclass(frozen=True, slots=True)
class KeptReward:
    """A stored copy of a LUCID reward whose block has been pruned from the local chain."""

    VERSION: ClassVar = 1
    slot: int
    time: Millis
    transaction: Annotated[Digest, Size(32)]
    account: Annotated[Address, Size(20)]
    lucid: int


class RewardsApi:
    """The handlers that report the rewards and holdings of a set of accounts."""

    def __init__(self, chain: Chain, accounts: Collection[Address], now: Callable[[], Millis], store: Store) -> None:
        self._chain = chain
        self._accounts = accounts
        self._now = now
        self._store = store

    def register(self, control: ControlServer) -> None:
        """Register the `rewards` and `holdings` calls with the control socket."""
        control.register(calls.REWARDS, self._rewards)
        control.register(calls.HOLDINGS, self._holdings)

    async def _rewards(self, request: Request[calls.RewardsArguments]) -> calls.RewardPage:
        """Return one page of the rewards from block `first` on, and the block at which the next page starts."""
        first = request.args.get("first", 0)
        height = self._chain.head_number
        now = self._now()
        if first < 0:
            raise UsageError("the argument first must be a block number")
        begins = await self._bisect(height, self._has_block)
        page = calls.RewardPage(
            rewards=[],
            next=None,
            height=height,
            final_block=self._chain.final_number,
            begins=self._known_from(begins),
            now=now,
        )
        if first < begins and self._archived("begins") is not None:
            kept = [row async for row in self._store.scan(EARNED, ("reward",), ("reward", first), limit=KEPT_MAX)]
            kept = [(key, row) for key, row in kept if int(key[1]) < begins]  # others have been fetched again
            following = begins if len(kept) < KEPT_MAX else int(kept[-1][0][1]) + 1
            rewards = [_reward_from_record(key, row) for key, row in kept]
            return {**page, "rewards": rewards, "next": following}
        first = max(first, begins)
        last = min(height, first + PAGE_BLOCKS - 1)
        try:
            rewards = await self._read_rewards(first, last)
        except UnavailableError:
            if await self._bisect(height, self._has_block) <= begins:
                raise
            return await self._rewards(request)  # the blocks have just been pruned, and are in the archive
        return {**page, "rewards": rewards, "next": last + 1 if last < height else None}

    async def _read_rewards(self, first: int, last: int) -> list[calls.MintedReward]:
        """Return the rewards in a range of stored blocks."""
        wanted = {
            "address": "0x" + ADDRESSES["RewardMinter"].hex(),
            "topics": ["0x" + topic("RewardMinter", "RewardMinted").hex(), None, [*map(_word, self._accounts)]],
            "fromBlock": hex(first),
            "toBlock": hex(last),
        }
        return [] if first > last else [*map(_reward_from_event, await self._rpc("eth_getLogs", wanted))]

    def _known_from(self, begins: int) -> int:
        """Return the first block from which all rewards are known: the archive's start if that reaches `begins`."""
        start, end = self._archived("begins"), self._archived("ends")
        has_gap = end is not None and end < begins  # releases up to 0.4.0 stored no end
        return begins if start is None or has_gap else min(begins, start)

    def _archived(self, bound: str) -> int | None:
        row = self._store.peek(EARNED, (bound,))
        return None if row is None else int.from_bytes(row, "big")

    async def archive(self, first: int, end: int) -> None:
        """Save the rewards of blocks that are about to be pruned, and the first block of each day."""
        first = max(first, await self._bisect(end, self._has_block))  # a checkpoint may have left a gap
        for at in range(first, end, PAGE_BLOCKS):
            last = min(at + PAGE_BLOCKS, end) - 1
            rewards = await self._read_rewards(at, last)
            rows = [Put(EARNED, ("reward", reward["block"]), pack(_reward_to_record(reward))) for reward in rewards]
            begin, over = await self._time_ms(at), await self._time_ms(last + 1)
            for day in range(-(-begin // DAY_MS) * DAY_MS, over + 1, DAY_MS):
                block = await self._first_block_since(day, last + 1)
                rows.append(Put(EARNED, ("day", day), block.to_bytes(8, "big")))
            await self._store.commit(rows)
        if first < end and end >= (self._archived("begins") or 0):
            bounds = {
                "begins": self._known_from(first) if first > 1 else 0,
                "ends": max(end, self._archived("ends") or 0),
            }
            await self._store.commit([Put(EARNED, (bound,), at.to_bytes(8, "big")) for bound, at in bounds.items()])

    async def _holdings(self, request: Request[calls.HoldingsArguments]) -> calls.HoldingList:
        """Return the accounts' balance at each given time, and their share of a payout to all token holders."""
        times = request.args["times"]
        height = self._chain.head_number
        if len(times) > TIMES_MAX:
            raise UsageError(f"the argument times must be a list of at most {TIMES_MAX} times in milliseconds")
        return {"holdings": [await self._holding_at(at, height) for at in times]}

    async def _holding_at(self, at: int, height: int) -> calls.HoldingRow:
        known = [row async for _, row in self._store.scan(EARNED, ("day",), ("day", at), limit=1)]
        block = max(0, (int.from_bytes(known[0], "big") if known else await self._first_block_since(at, height)) - 1)
        asked = [
            calldata("LucidToken", "totalSupplyAt", block),
            *(calldata("LucidToken", "balanceOfAt", account, block) for account in self._accounts),
        ]
        outputs = await self._chain.executor.calls(self._chain.head, ADDRESSES["LucidToken"], asked)
        supply, *own = [number_of(word or b"") for word in outputs]
        parts = (
            shares(PPM, {**dict(zip(self._accounts, own, strict=True)), _OTHERS: supply - sum(own)}) if supply else {}
        )
        share = sum(part for account, part in parts.items() if account != _OTHERS)
        return {"block": block, "lucid": str(sum(own)), "supply": str(supply), "share_ppm": share}

    # ------------------------------------------------------------------ blocks

    async def _bisect(self, height: int, holds: Callable[[int], Awaitable[bool]]) -> int:
        """Return the first block for which a monotonic predicate is true, or `height + 1` if there is none."""
        low = 0
        high = height + 1
        while low < high:
            middle = (low + high) // 2
            low, high = (low, middle) if await holds(middle) else (middle + 1, high)
        return low

    async def _first_block_since(self, at: int, height: int) -> int:
        """Return the first block at or after a time."""

        async def is_later(number: int) -> bool:
            return await self._time_ms(number) >= at

        return await self._bisect(height, is_later)

    async def _has_block(self, number: int) -> bool:
        return await self._rpc("eth_getBlockByNumber", hex(number)) is not None

    async def _time_ms(self, number: int) -> int:
        """Return the start time of a block's slot, or 0 for an early block that this node does not have."""
        block = await self._rpc("eth_getBlockByNumber", hex(number))
        return 0 if block is None else 1_000 * int(block["timestamp"], 16)

    async def _rpc(self, method: str, *params: Any) -> Any:
        code, reply, *_ = await self._chain.rpc(method, json.dumps(params))
        if code:
            raise UnavailableError(f"cannot read the earnings from the chain: {reply}")
        return json.loads(reply)


def _word(account: Address) -> str:
    return "0x" + account.hex().rjust(64, "0")


def _reward_from_event(log: Mapping[str, Any]) -> calls.MintedReward:
    """Convert a RewardMinted event to a reward. Rewards are minted in whole LUCID."""
    _, slot, payee = log["topics"]
    return {
        "slot": int(slot, 16),
        "time": 1_000 * int(log["blockTimestamp"], 16),
        "block": int(log["blockNumber"], 16),
        "transaction": log["transactionHash"][2:],
        "account": payee[-40:],
        "lucid": int(log["data"], 16),
    }


def _reward_to_record(reward: calls.MintedReward) -> KeptReward:
    transaction = Digest(bytes.fromhex(reward["transaction"]))
    account = Address(bytes.fromhex(reward["account"]))
    return KeptReward(reward["slot"], Millis(reward["time"]), transaction, account, reward["lucid"])


def _reward_from_record(key: Key, row: bytes) -> calls.MintedReward:
    kept = unpack(KeptReward, row)
    return {
        "slot": kept.slot,
        "time": kept.time,
        "block": int(key[1]),
        "transaction": kept.transaction.hex(),
        "account": kept.account.hex(),
        "lucid": kept.lucid,
    }
