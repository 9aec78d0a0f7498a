"""The guarantees that a network must keep during a chaos run, checked after the faults have ended."""

import json
import os
import re
import time
from collections.abc import Awaitable, Callable, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing, suppress
from dataclasses import dataclass
from http.client import HTTPConnection
from itertools import count
from subprocess import CompletedProcess
from typing import Final

import trio

from node.accounts.transfer_api import OUTCOME_UNKNOWN
from node.control.client import DaemonStartingError, DaemonUnresponsiveError, NoDaemonError, ask
from node.exits import DONE, UnavailableError
from node.testbed.cli_runner import command
from tests.system.homes import Homes, Reply
from tests.system.waiting import within

PATIENCE_S: Final = 900
"""The deadline for any one condition. Several runs and the test suite may be sharing two cores."""
REPORT_EVERY: Final = 100
"""Report progress after this many verified sessions, or this many attempts at one."""
_BUSY: Final = re.compile("is frozen and does not respond|the node is starting")
"""The errors after which a user would try again. A daemon that gets no CPU for 10 s looks frozen."""


async def run_patiently(words: Sequence[str], report: Callable[[str], None]) -> CompletedProcess[bytes]:
    """Run a lucid-node command, and repeat it while the daemon is too busy to respond."""
    with within(lambda: f"`{' '.join(words)}` has not finished", PATIENCE_S):
        while True:
            done = await trio.run_process(words, capture_stdout=True, capture_stderr=True, check=False)
            if done.returncode == DONE or not _BUSY.search(done.stderr.decode()):
                return done
            report(f"repeating a command after: {done.stderr.decode().strip()}")
            await trio.sleep(5)


@dataclass
class Transfer:
    """A transfer of one wei to an account that receives nothing else."""

    sender: int
    asked: Reply
    is_remembered: bool = True
    """Whether the sender still has the disk on which the transfer was recorded, and the blocks of that time."""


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

        finalised = await finals()
        self.final = max(finalised) + more
        with within(lambda: f"epoch {self.final} is not final on all nodes: {finalised}", PATIENCE_S):
            while min(finalised) < self.final:
                await trio.sleep(1)
                finalised = await finals()

    async def typed(self, number: int, *words: str) -> Reply:
        """Run a command that must succeed on a node, and return its JSON result."""
        done = await run_patiently(command(self.homes.path(number), words), self._report)
        assert done.returncode == DONE, f"`{' '.join(words)}` on node {number}: {done.stderr or done.stdout!r}"
        answer: Reply = json.loads(done.stdout.splitlines()[-1])
        return answer

    async def all_voting(self) -> None:
        """Wait until every node votes, so that any one of them can be taken away."""

        def is_voting(status: Reply) -> bool:
            chain = status["chain"]
            finality = chain["finality"]
            is_waiting = finality["unconfirmed"] or chain["silent_until_hour"] is not None or chain["doubled"]
            is_missing = status["node"] in finality["missing"]
            return finality["voters"] == len(self._nodes) and not is_waiting and not is_missing

        for number in self._nodes:
            await self.homes.until(number, is_voting)

    async def all_listed(self) -> None:
        """Wait until every node finds all the others in the directory, offering storage."""
        for number in self._nodes:
            await self.homes.until(number, lambda status: status["holders"] == len(self._nodes))

    async def finalised_without(self, absent: int) -> None:
        """Wait until the other nodes have finalised an epoch that starts after this call."""
        others = [number for number in self._nodes if number != absent]
        epoch = (await self.homes.until(others[0], bool))[-1]["hour"]
        for number in others:
            await self.homes.until(number, lambda status: status["chain"]["final_hour"] > epoch)

    def checks(self) -> dict[str, Callable[[], Awaitable[list[str] | None]]]:
        """Return the final checks by name, in order. Each returns the violations, or raises AssertionError."""
        return {
            "pending transfers": self._retry_transfers,
            "voters": self.all_voting,
            "directory": self.all_listed,
            "finality": lambda: self.agreed(3),
            "sessions": self._verified,
            "stored chunks": self._scrubbed,
            "replicas": lambda: self.await_replicas(self.sealed),
            "one history": self._histories,
            "expulsions": self._expelled,
            "rewards": self._paid,
            "transfers": self._transferred,
        }

    async def _retry_transfers(self) -> None:
        """Repeat each transfer, as a client without a response would, and wait until it is in a block."""
        with within(lambda: "a transfer was not included in any block", PATIENCE_S):
            async with trio.open_nursery() as nursery:
                for one in self.transfers:
                    if one.is_remembered:
                        nursery.start_soon(self._retry_transfer, one)

    async def _retry_transfer(self, transfer: Transfer) -> None:
        try:
            await self._asked(transfer.sender, "send_coins", transfer.asked)
        except UnavailableError as error:
            if str(error) != OUTCOME_UNKNOWN:
                raise
            log = (self.homes.path(transfer.sender) / "log").read_text()
            assert "checkpoint.installed" in log, f"node {transfer.sender} gave up a transfer without skipping blocks"
            self._report(f"node {transfer.sender} says that it cannot know the outcome of a transfer")
            transfer.is_remembered = False

    async def _verified(self) -> list[str]:
        broken, left = list[str](), self.sealed[::-1]
        async with trio.open_nursery() as nursery:
            for _ in range(2):
                nursery.start_soon(self._verify, left, broken)
        return broken

    async def _scrubbed(self) -> None:
        for number in self._nodes:
            await self.typed(number, "scrub")

    async def _expelled(self) -> list[str]:
        """Return an error for each node that a fault made sign conflicting messages."""
        rows = (await self._asked(0, "members", {}))["members"]
        return [f"{row['node']} was expelled" for row in rows if row["role"] == "expelled"]

    async def _verify(self, left: list[tuple[int, str]], broken: list[str]) -> None:
        ends = trio.current_time() + PATIENCE_S
        while left:
            if len(left) % REPORT_EVERY == 0:
                self._report(f"{len(left)} sessions are left to verify")
            number, session = left.pop()
            for tries in count():
                verdict = await self.typed(number, "verify", session)
                if verdict["anchored"] == "final" or not verdict["valid"] or trio.current_time() > ends:
                    break
                if tries % REPORT_EVERY == 0:
                    self._report(f"a session of node {number} is not final yet: {verdict['anchored_why']}")
                await trio.sleep(0.5)
            if not (verdict["valid"] and verdict["complete"] and verdict["anchored"] == "final"):
                broken.append(f"{session} of node {number}: {verdict['faults'] or verdict['anchored_why']}")

    async def _session_rows(self) -> dict[str, Reply]:
        rows = [row for number in self._nodes for row in (await self._asked(number, "sessions", {}))["sessions"]]
        return {row["session"]: row for row in rows}

    async def replicated_sessions(self) -> list[tuple[int, str]]:
        """Return those of the sealed sessions that are replicated now."""
        sealed = self.sealed.copy()
        known = await self._session_rows()
        return [(number, one) for number, one in sealed if known.get(one, {}).get("state") == "replicated"]

    async def await_replicas(self, sessions: Sequence[tuple[int, str]]) -> list[str]:
        """Wait until some sessions are replicated, and return an error for each that is not by the deadline."""
        ends = trio.current_time() + PATIENCE_S
        while True:
            known = await self._session_rows()
            unreplicated = [
                (number, one) for number, one in sessions if known.get(one, {}).get("state") != "replicated"
            ]
            if not unreplicated or trio.current_time() > ends:
                return [f"{one} of node {number} is not replicated: {known.get(one)}" for number, one in unreplicated]
            self._report(f"{len(unreplicated)} sessions are not replicated yet")
            await trio.sleep(min(20, 4 + len(unreplicated)))

    async def _transferred(self) -> list[str]:
        """Return an error for each transfer made twice, or never although its sender remembers it."""
        broken = []
        address = (await self._asked(0, "status", {}))["rpc"]["address"]
        for one in self.transfers:
            call = {"jsonrpc": "2.0", "id": 1, "method": "eth_getBalance", "params": [f"0x{one.asked['to']}", "latest"]}
            with closing(HTTPConnection(address, timeout=PATIENCE_S)) as rpc:
                rpc.request("POST", "/", json.dumps(call), {"Content-Type": "application/json"})
                times = int(json.load(rpc.getresponse())["result"], 16)
            self.arrived += times == 1
            if times > 1 or (times == 0 and one.is_remembered):
                broken.append(f"a transfer from node {one.sender} to 0x{one.asked['to']} was made {times} times")
        return broken

    async def _histories(self) -> list[str]:
        """Return an error for each epoch in which nodes finalised different blocks."""
        known = dict[str, set[str]]()
        for number in self._nodes:
            log = (self.homes.path(number) / "log").read_text()
            for epoch, block in re.findall(r"chain\.final +hour=(\d+) block=(\w+)", log):
                known.setdefault(epoch, set()).add(block)
        assert known
        return [
            f"epoch {epoch} was finalised with {' and '.join(blocks)}"
            for epoch, blocks in known.items()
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
                rewards = [one for one in page["rewards"] if one["block"] <= all_of_it["block"]]
                slots, first = [*slots, *(one["slot"] for one in rewards)], page["next"]
                earned += sum(one["lucid"] for one in rewards)
        broken = [f"slot {slot} was paid for twice" for slot in {*slots} if slots.count(slot) > 1]
        if earned * 10**18 != int(all_of_it["supply"]):
            broken.append(f"slots earned {earned} LUCID, but the supply is {int(all_of_it['supply']) / 10**18}")
        return broken

    async def _asked(self, number: int, call: str, args: Reply) -> Reply:
        with within(lambda: f"node {number} has not responded to `{call}`", PATIENCE_S):
            while True:
                with suppress(DaemonStartingError, DaemonUnresponsiveError, NoDaemonError):  # a repair restarts it
                    home = self.homes.path(number)
                    return await trio.to_thread.run_sync(ask, home, call, args, abandon_on_cancel=True)
                await trio.sleep(1)
