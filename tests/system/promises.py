"""What a network has promised while faults befell it, and whether it holds once they are over."""

import json
import os
import re
import time
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing
from dataclasses import dataclass
from http.client import HTTPConnection
from itertools import count
from typing import Final

import trio

from node.control.client import ask
from tests.system.homes import Facts, Homes, typed
from tests.system.waiting import within

PATIENCE_S: Final = 600
TOLD_EVERY: Final = 100
"""Sessions that were verified, and tries of one."""


@dataclass
class Transfer:
    """One wei, to an account that nobody else sends any."""

    sender: int
    asked: Facts
    is_remembered: bool = True
    """Whether its sender still has the disk on which it was written down."""


class Promises:
    """Those of some nodes; node 0 answers JSON-RPC."""

    def __init__(self, homes: Homes, nodes: range, tell: Callable[[str], None]) -> None:
        self.homes, self._nodes, self._tell = homes, nodes, tell
        self.sealed: list[tuple[int, str]] = []
        """The sessions whose `record` ended well, with their node."""
        self.transfers = list[Transfer]()
        self.arrived = 0
        self.final = 0
        """The last HOUR that all nodes had for final at the end."""
        self._asking = ThreadPoolExecutor(64)

    def send(self, number: int) -> None:
        """Ask a node for a transfer, without waiting for it."""
        asked = {"to": os.urandom(20).hex(), "amount": "1", "name": os.urandom(16).hex()}
        self._asking.submit(ask, self.homes.path(number), "send_coins", asked)
        self.transfers.append(Transfer(number, asked))

    def disk_lost(self, number: int) -> None:
        """What that node had not sent yet is gone."""
        for one in self.transfers:
            one.is_remembered &= one.sender != number

    async def agreed(self, more: int = 0) -> None:
        """Returns when all nodes have for final what any has now, and so many HOURs more."""

        async def finals() -> list[int]:
            return [(await self.homes.until(one, bool))[-1]["chain"]["final_hour"] for one in self._nodes]

        found = await finals()
        self.final = max(found) + more
        with within(lambda: f"HOUR {self.final} is not final for all: {found}", PATIENCE_S):
            while min(found) < self.final:
                await trio.sleep(1)
                found = await finals()

    async def broken(self) -> list[str]:
        """Those that do not hold, once what they take time for had it."""
        with within(lambda: "a transfer is in no block", PATIENCE_S):
            async with trio.open_nursery() as nursery:
                for one in self.transfers:
                    if one.is_remembered:  # as whoever got no answer does
                        nursery.start_soon(self._asked, one.sender, "send_coins", one.asked)
        await self.agreed(3)
        broken, left = list[str](), self.sealed[::-1]
        async with trio.open_nursery() as nursery:
            for _ in range(2):
                nursery.start_soon(self._verify, left, broken)
        for number in self._nodes:
            await typed(self.homes.path(number), "scrub")
        return [*broken, *await self._replicated(), *self._histories(), *await self._paid(), *await self._transferred()]

    async def _verify(self, left: list[tuple[int, str]], broken: list[str]) -> None:
        ends = trio.current_time() + PATIENCE_S
        while left:
            if len(left) % TOLD_EVERY == 0:
                self._tell(f"{len(left)} sessions are left to verify")
            number, session = left.pop()
            for tries in count():
                verdict = await typed(self.homes.path(number), "verify", session)
                if verdict["anchored"] == "final" or not verdict["valid"] or trio.current_time() > ends:
                    break
                if tries % TOLD_EVERY == 0:
                    self._tell(f"a session of node {number} is not final yet: {verdict['anchored_why']}")
                await trio.sleep(0.5)
            if not (verdict["valid"] and verdict["complete"] and verdict["anchored"] == "final"):
                broken.append(f"{session} of node {number}: {verdict['faults'] or verdict['anchored_why']}")

    async def _replicated(self) -> list[str]:
        """Sessions that the others do not hold."""
        ends = trio.current_time() + PATIENCE_S
        while True:
            rows = [row for number in self._nodes for row in (await self._asked(number, "sessions", {}))["sessions"]]
            known = {row["session"]: row for row in rows}
            lacking = [(number, one) for number, one in self.sealed if known[one]["state"] != "replicated"]
            if not lacking or trio.current_time() > ends:
                return [f"a session of node {number} is not replicated: {known[one]}" for number, one in lacking]
            self._tell(f"{len(lacking)} sessions are not replicated yet")
            await trio.sleep(min(20, len(lacking)))

    async def _transferred(self) -> list[str]:
        """Transfers that came twice, or not at all from a node that knows of them."""
        broken = []
        address = (await self._asked(0, "status", {}))["rpc"]["address"]
        for one in self.transfers:
            call = {"jsonrpc": "2.0", "id": 1, "method": "eth_getBalance", "params": [f"0x{one.asked['to']}", "latest"]}
            with closing(HTTPConnection(address)) as rpc:
                rpc.request("POST", "/", json.dumps(call), {"Content-Type": "application/json"})
                times = int(json.load(rpc.getresponse())["result"], 16)
            self.arrived += times == 1
            if times > 1 or (times == 0 and one.is_remembered):
                broken.append(f"a transfer of node {one.sender} came {times} times to 0x{one.asked['to']}")
        return broken

    def _histories(self) -> list[str]:
        """HOURs of which nodes hold different blocks for final."""
        known = dict[str, set[str]]()
        for number in self._nodes:
            log = (self.homes.path(number) / "log").read_text()
            for hour, block in re.findall(r"chain\.final +hour=(\d+) block=(\w+)", log):
                known.setdefault(hour, set()).add(block)
        assert known
        return [
            f"HOUR {hour} became final with {' and '.join(blocks)}" for hour, blocks in known.items() if len(blocks) > 1
        ]

    async def _paid(self) -> list[str]:
        """Slots that were paid for twice, and whether there are other LUCID than slots earned."""
        now = time.time_ns() // 1_000_000
        (all_of_it,) = (await self._asked(0, "holdings", {"times": [now]}))["holdings"]
        slots, earned = list[int](), 0
        for number in self._nodes:
            first: int | None = 0
            while first is not None:
                page = await self._asked(number, "rewards", {"first": first})
                found = [one for one in page["rewards"] if one["block"] <= all_of_it["block"]]
                slots, first = [*slots, *(one["slot"] for one in found)], page["next"]
                earned += sum(one["lucid"] for one in found)
        broken = [f"slot {slot} was paid for twice" for slot in {*slots} if slots.count(slot) > 1]
        if earned * 10**18 != int(all_of_it["supply"]):
            broken.append(f"slots earned {earned} LUCID, and there are {int(all_of_it['supply']) / 10**18}")
        return broken

    async def _asked(self, number: int, call: str, args: Facts) -> Facts:
        return await trio.to_thread.run_sync(ask, self.homes.path(number), call, args, abandon_on_cancel=True)
