"""Data directories and daemons of a test network, and helpers that query them."""

import json
import signal
import sys
from collections.abc import AsyncIterator, Callable, Mapping, Sequence
from contextlib import AsyncExitStack, asynccontextmanager, nullcontext, suppress
from pathlib import Path
from typing import Any

import trio

from consensus.params import RULES_2
from node.cli import main
from node.control.client import NoDaemonError, ask
from node.exits import CommandError
from node.health.finality import describe_finality
from node.testbed.cli_runner import command
from node.testbed.devnet import Devnet
from node.tor.control import open_control
from pipeline.child import Child, child
from tests.fork_server import real_starts
from tests.reservations import free_port
from tests.system.enclosed import enclosed
from tests.system.waiting import within

Reply = dict[str, Any]
TOGETHER_S = 240
"""The deadline for things that nodes do together, some of which take many epochs."""
QUICK_POLL_S, SLOW_POLL_S = 0.1, 0.3
"""The pauses of a wait. Ten status calls a second cost a quarter as much as following a chain with slots of 1 s."""
QUICK_POLLS = 20


class Homes:
    """Numbered data directories whose nodes connect over the private Tor network of `torrc`, or else over loopback.

    `programs` replaces lucid-node with another command for some of them. Release 7bd35fb needs `rules=1`.
    """

    def __init__(
        self,
        folder: Path,
        torrc: str = "",
        programs: Mapping[int, Sequence[str]] | None = None,
        *,
        rules: int = RULES_2,
        patience_s: float = TOGETHER_S,
    ) -> None:
        self.folder, self.torrc, self.programs = folder, torrc, programs or {}
        self._rules, self._patience_s = rules, patience_s

    def path(self, number: int) -> Path:
        return self.folder / str(number)

    def make(self, numbers: Sequence[int], *timing: str) -> None:
        """Create the data directories. Node 0 creates a devnet with the `timing` overrides and is its only bootstrap
        node.
        """
        file = str(self.folder / "file")
        for number in numbers:
            home = self.path(number)
            joined = ["--network", file] if number else []
            typed_here(home, "init", "--insecure-plaintext-keys", "--quota-gb", "1", *joined)
            if self.torrc:
                (home / "torrc").write_text(self.torrc)
            if number == 0:
                self.set(0, f'[network]\nlisten = "127.0.0.1:{free_port()}"\n')
                carrier = "tor" if self.torrc else "loopback"
                words = ["--rules", str(self._rules), *(word for setting in timing for word in ("--set", setting))]
                typed_here(
                    home, "network", "create", "test", "--mode", "devnet", "--transport", carrier, "--out", file, *words
                )
                typed_here(home, "network", "join", file)

    def set(self, number: int, settings: str) -> None:
        """Write a node's settings, including space for other nodes' replicas."""
        (self.path(number) / "config.toml").write_text(f"[store]\nreplicas_gb = 1\n{settings}")

    def command(self, number: int) -> list[str]:
        program = self.programs.get(number, (sys.executable, "-P", "-m", "node"))
        return [*program, "run", "--home", str(self.path(number))]

    @asynccontextmanager
    async def daemon(
        self,
        number: int,
        before: Sequence[str] = (),
        shared: Sequence[tuple[str, int]] | None = None,
        *,
        is_forked: bool = True,
    ) -> AsyncIterator[Child]:
        """Run a daemon, prefixed by the command `before`. With `shared`, run it in a namespace that reaches only those
        ports. Without `is_forked`, it and its workers start as under the marker `real_start`.
        """
        with (self.path(number) / "log").open("ab") as log:
            whole = [*before, *self.command(number)]
            if shared is not None:
                async with enclosed(whole, shared, log.fileno()) as running:
                    yield running
            else:
                async with AsyncExitStack() as stack:
                    with nullcontext() if is_forked else real_starts():
                        starting = child(whole, stderr=log.fileno(), ending=signal.SIGTERM)
                        running = await stack.enter_async_context(starting)
                    yield running

    async def until(self, number: int, holds: Callable[[Reply], bool]) -> list[Reply]:
        """Poll a daemon's status until it meets the condition, and return all distinct responses.

        The states of a tor that restarts are brief.
        """
        return await poll_until(self.path(number), holds, seconds=self._patience_s, is_brief=bool(self.torrc))

    async def met(self, numbers: Sequence[int]) -> None:
        """Wait until these nodes are all connected to each other."""
        ids = {number: (await self.until(number, lambda status: True))[-1]["node"] for number in numbers}
        for number in numbers:
            others = {ids[other] for other in numbers if other != number}
            await self.until(number, lambda status, others=others: others <= set(status["peers"]))  # type: ignore[misc]

    async def tor_pid(self, number: int) -> int:
        async with open_control(self.path(number) / "tor" / "control") as control:
            return int(await control.info("process/pid"))


async def poll_until(
    home: Path,
    holds: Callable[[Reply], bool],
    call: str = "status",
    seconds: float = TOGETHER_S,
    *,
    is_brief: bool = False,
) -> list[Reply]:
    """Repeat a daemon call until its response meets the condition, and return all distinct responses.

    A long wait asks less often, unless `is_brief` says that a state of interest may last less than a second.
    """
    responses, polls = list[Reply](), 0

    def describe() -> str:
        log = (home / "log").read_text().splitlines()[-20:] if (home / "log").exists() else []
        return f"the last response of {home} was {responses[-1:]}, and its log ends with {log}"

    with within(describe, seconds):
        while not responses or not holds(responses[-1]):
            if polls >= QUICK_POLLS and not is_brief:
                await trio.sleep(SLOW_POLL_S - QUICK_POLL_S)
            polls += 1
            with suppress(NoDaemonError, CommandError):
                reply = await trio.to_thread.run_sync(ask, home, call)
                responses += [reply] if not responses or reply != responses[-1] else []
            await trio.sleep(QUICK_POLL_S)
    return responses


def advises_resuming(status: Reply) -> bool:
    """Return whether a restored voter's status names `network resume-voting`, and its suspension has ended.

    While the node replays the chain, the status says only that it is catching up, and the command is refused.
    """
    chain = status["chain"]
    is_advised = any("resume-voting" in line for line in describe_finality(chain["finality"]))
    return is_advised and chain["silent_until_hour"] is None


async def verified_as_final(home: Path, session: str) -> Reply:
    """Wait until `verify` finds a session's anchors final, and return its result. The daemon is cheaper to ask."""
    await poll_until(home, lambda reply: reply["sessions"].get(session, {}).get("state") == "final", "anchors")
    with within(lambda: "the session's anchors are not final for `verify`"):
        while (verdict := await typed(home, "verify", session))["anchored"] != "final":
            await trio.sleep(0.5)
    return verdict


def typed_here(home: Path, *words: str) -> None:
    assert main(["--home", str(home), *words]) == 0


async def connected(net: Devnet) -> None:
    """Wait until all nodes of a devnet are connected."""
    with within(lambda: f"not all nodes are connected: {net.said}", TOGETHER_S):
        while net.connected_s is None:
            await net.refresh()
            await trio.sleep(0.3)


async def typed(home: Path, *words: str, expected: int = 0, seconds: float = TOGETHER_S) -> Reply:
    """Run lucid-node in a data directory, check its exit code, and return its JSON result."""
    with within(lambda: f"`lucid-node {' '.join(words)}` has not finished", seconds):
        done = await trio.run_process(command(home, words), capture_stdout=True, capture_stderr=True, check=False)
    assert done.returncode == expected, (done.stderr + done.stdout).decode()
    answer: Reply = json.loads(done.stdout.splitlines()[-1])
    return answer
