"""The guarantees that a network must keep during a chaos run, checked after the faults have ended."""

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
REPORT_EVERY: Final = 100
"""Report progress after this many verified sessions, or this many attempts at one."""


@dataclass
class Transfer:
    """A transfer of one wei to an account that receives nothing else."""

    sender: int
    asked: Facts
    is_remembered: bool = True
    """Whether the sender still has the disk on which the transfer was recorded."""


class Guarantees:
    """The guarantees of a set of nodes. Node 0 serves JSON-RPC."""

    def __init__(self, homes: Homes, nodes: range, report: Callable[[str], None]) -> None:
        self.homes, self._nodes, self._report = homes, nodes, report
        self.sealed: list[tuple[int, str]] = []
        """The node and ID of each session whose `record` succeeded."""
        self.transfers = list[Transfer]()
        self.arrived = 0
        self.final = 0
        """The last epoch that all nodes had finalised at the end."""
        self._asking = ThreadPoolExecutor(64)

    def send(self, number: int) -> None:
        """Request a transfer from a node without waiting for it."""
        asked = {"to": os.urandom(20).hex(), "amount": "1", "name": os.urandom(16).hex()}
        self._asking.submit(ask, self.homes.path(number), "send_coins", asked)
        self.transfers.append(Transfer(number, asked))

    def disk_lost(self, number: int) -> None:
        """Note that this node has lost any transfers that it had not sent yet."""
        for one in self.transfers:
            one.is_remembered &= one.sender != number

    async def agreed(self, more: int = 0) -> None:
        """Wait until all nodes have finalised the newest epoch that any has now, plus `more` epochs."""

        async def finals() -> list[int]:
            return [(await self.homes.until(one, bool))[-1]["chain"]["final_hour"] for one in self._nodes]

        found = await finals()
        self.final = max(found) + more
        with within(lambda: f"epoch {self.final} is not final on all nodes: {found}", PATIENCE_S):
            while min(found) < self.final:
                await trio.sleep(1)
                found = await finals()

    async def broken(self) -> list[str]:
        """Let the network settle, then return the violated guarantees."""
        with within(lambda: "a transfer was not included in any block", PATIENCE_S):
            async with trio.open_nursery() as nursery:
                for one in self.transfers:
                    if one.is_remembered:  # retry, as a client without a response would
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
            if len(left) % REPORT_EVERY == 0:
                self._report(f"{len(left)} sessions are left to verify")
            number, session = left.pop()
            for tries in count():
                verdict = await typed(self.homes.path(number), "verify", session)
                if verdict["anchored"] == "final" or not verdict["valid"] or trio.current_time() > ends:
                    break
                if tries % REPORT_EVERY == 0:
                    self._report(f"a session of node {number} is not final yet: {verdict['anchored_why']}")
                await trio.sleep(0.5)
            if not (verdict["valid"] and verdict["complete"] and verdict["anchored"] == "final"):
                broken.append(f"{session} of node {number}: {verdict['faults'] or verdict['anchored_why']}")

    async def _replicated(self) -> list[str]:
        """Return an error for each session that is not replicated."""
        ends = trio.current_time() + PATIENCE_S
        while True:
            rows = [row for number in self._nodes for row in (await self._asked(number, "sessions", {}))["sessions"]]
            known = {row["session"]: row for row in rows}
            unreplicated = [(number, one) for number, one in self.sealed if known[one]["state"] != "replicated"]
            if not unreplicated or trio.current_time() > ends:
                return [f"a session of node {number} is not replicated: {known[one]}" for number, one in unreplicated]
            self._report(f"{len(unreplicated)} sessions are not replicated yet")
            await trio.sleep(min(20, len(unreplicated)))

    async def _transferred(self) -> list[str]:
        """Return an error for each transfer made twice, or never although its sender remembers it."""
        broken = []
        address = (await self._asked(0, "status", {}))["rpc"]["address"]
        for one in self.transfers:
            call = {"jsonrpc": "2.0", "id": 1, "method": "eth_getBalance", "params": [f"0x{one.asked['to']}", "latest"]}
            with closing(HTTPConnection(address)) as rpc:
                rpc.request("POST", "/", json.dumps(call), {"Content-Type": "application/json"})
                times = int(json.load(rpc.getresponse())["result"], 16)
            self.arrived += times == 1
            if times > 1 or (times == 0 and one.is_remembered):
                broken.append(f"a transfer from node {one.sender} to 0x{one.asked['to']} was made {times} times")
        return broken

    def _histories(self) -> list[str]:
        """Return an error for each epoch in which nodes finalised different blocks."""
        known = dict[str, set[str]]()
        for number in self._nodes:
            log = (self.homes.path(number) / "log").read_text()
            for hour, block in re.findall(r"chain\.final +hour=(\d+) block=(\w+)", log):
                known.setdefault(hour, set()).add(block)
        assert known
        return [
            f"epoch {hour} was finalised with {' and '.join(blocks)}"
            for hour, blocks in known.items()
            if len(blocks) > 1
        ]

    async def _paid(self) -> list[str]:
        """Return an error for each slot rewarded twice, and one if the LUCID supply differs from the rewards."""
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
            broken.append(f"slots earned {earned} LUCID, but the supply is {int(all_of_it['supply']) / 10**18}")
        return broken

    async def _asked(self, number: int, call: str, args: Facts) -> Facts:
        return await trio.to_thread.run_sync(ask, self.homes.path(number), call, args, abandon_on_cancel=True)
