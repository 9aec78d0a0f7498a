"""`devnet --club`: a network of three friends that outlives its founder and takes in a fourth member.

Every step runs the same commands as a user, and every printed claim is checked first.
"""

import os
import signal
import time
from collections.abc import AsyncIterator, Awaitable, Callable, Sequence
from contextlib import AsyncExitStack, asynccontextmanager, suppress
from functools import partial
from pathlib import Path
from typing import Any, Final

import trio

from consensus.ids import NodeId
from node.control.client import NoDaemonError
from node.exits import CommandError, UnavailableError, UsageError
from node.health.calls import STATUS, DaemonStatus
from node.home.data_directory import Home
from node.network_spec.calls import MEMBERS
from node.network_spec.network_file import Carrier
from node.runtime.nursery import run_concurrently
from node.sessions.calls import ANCHORS
from node.testbed.cli_runner import ask_in_thread, run_command
from node.testbed.devnet import Devnet, DevNode, private_torrc, run_daemon
from node.testbed.services import enable_services, free_port
from node.text.console import Console, clock

NAMES: Final = ("alice", "bob", "carol", "dave")
SAMPLE_BYTES: Final = 200_000
TIMEOUT_S: Final = 900
POLL_S: Final = 1


class Club:
    """The demonstration's nodes and steps. `shown` collects its results."""

    def __init__(
        self, folder: Path, carrier: Carrier, torrc: str, daemons: AsyncExitStack, console: Console, has_services: bool
    ) -> None:
        self._folder = folder
        self._carrier = carrier
        self._torrc = torrc
        self._daemons = daemons
        self._console = console
        self._has_services = has_services
        self._began = time.monotonic()
        self._ids: dict[str, str] = {}
        self.running: dict[str, DevNode] = {}
        self.shown: dict[str, object] = {}

    async def demonstrate(self) -> None:
        """Run all steps. Raises UnavailableError if a claim does not hold."""
        await self._found()
        await self._admit(["alice"], ["bob", "carol"])
        self.shown["old_session"] = await self._record("bob")
        await self._lose_founder()
        await self._take_in_dave()

    async def _found(self) -> None:
        await self._init("alice")
        transport = ("--transport", self._carrier.name.lower())
        file = ("--out", str(self._folder / "club.network"), "--replicas-gb", "1")
        created = await self._run("alice", "network", "create", "club", "--mode", "devnet", *transport, *file)
        self.shown["network"] = created["network"]
        await self._start("alice")
        self._say("Alice has created the network and started her node (`network create`, `run`).")
        link = (await self._run("alice", "network", "invite"))["invitation"]
        self._say(f"Alice invites Bob and Carol (`network invite`): {link}")
        await run_concurrently(*(partial(self._join, name, link) for name in ("bob", "carol")))
        for name in ("bob", "carol"):
            await self._start(name)
        await self._wait_connected()
        self._say("Bob and Carol have joined with the link (`network join`), and all three are connected.")

    async def _lose_founder(self) -> None:
        async def is_dispensable() -> bool:
            chains = [(await self._status(name))["chain"] for name in self.running]
            return all(chain is not None and chain["finality"]["indispensable"] is None for chain in chains)

        await self._wait("finality still depends on alice", is_dispensable)
        founder = self.running.pop("alice").running
        founder.signal(signal.SIGKILL)
        await founder.wait()
        left = self.shown["founder_left_epoch"] = (await self._status("bob"))["hour"]
        self._say(f"Alice's node is switched off for good, in epoch {left}.")
        self.shown["new_session"] = await self._record("carol")
        final = await self._wait_final_after(left)
        self._say(f"Bob and Carol have finalised epoch {final} without her.")

    async def _take_in_dave(self) -> None:
        await self._wait_connected()
        invitation = await self._run("bob", "network", "invite")
        _check(invitation["members"] == [self._ids["carol"]], "Bob's invitation should name only him and Carol")
        self._say(f"Bob invites Dave. The link names Bob and Carol: {invitation['invitation']}")
        await self._join("dave", invitation["invitation"])
        await self._start("dave")
        await self._wait_connected()
        self._say("Dave has joined and is connected to both, although the network file names only Alice.")
        signer = ("--signer", self._ids["bob"], "--network", str(self._home("dave").network))
        verdict = await self._run("dave", "verify", str(self._bundle("bob")), *signer, "--require", "final")
        _check(verdict["valid"] and verdict["session"] == self.shown["old_session"], "Dave should verify Bob's session")
        self.shown["verified"] = verdict["anchored"]
        self._say("Dave has verified the session that Bob recorded before Alice left: intact and final (`verify`).")
        await self._admit(["bob", "carol"], ["dave"])
        final = self.shown["final_epoch"] = await self._wait_final_after((await self._status("dave"))["hour"])
        self._say(f"Bob, Carol and Dave have finalised epoch {final}. The network has outlived its founder.")

    async def _admit(self, voters: Sequence[str], newcomers: Sequence[str]) -> None:
        ids = [self._ids[name] for name in newcomers]

        async def have_roles(name: str, role: str | None) -> bool:
            members = (await ask_in_thread(self._home(name).path, MEMBERS))["members"]
            return {row["node"] for row in members if role in {None, row["role"]}} >= set(ids)

        for voter in voters:
            await self._wait(f"{voter} does not know the new members", partial(have_roles, voter, None))
            await self._run(voter, "network", "admit", *ids, "--yes")
        self._say(f"{_names(voters)} admitted {_names(newcomers)} (`network admit`). Waiting for the handover …")
        for name in self.running:
            await self._wait(f"{name} does not list the new voters", partial(have_roles, name, "voter"))
        self._say(f"{_names(newcomers)} can now vote (`network members`).")

    async def _record(self, name: str) -> str:
        """Record a session, wait until it is final, export its proof, and return its ID."""
        sample = self._folder / f"{name}.sample"
        sample.write_bytes(os.urandom(SAMPLE_BYTES))
        session: str = (await self._run(name, "record", "--input", str(sample)))["session"]
        self._say(f"{_names([name])} has recorded session {session[:12]} (`record`). Waiting for its anchors …")

        async def is_final() -> bool:
            anchors = (await ask_in_thread(self._home(name).path, ANCHORS))["sessions"].get(session)
            if anchors is None or anchors["state"] != "final":
                return False
            return bool((await self._run(name, "verify", session))["anchored"] == "final")

        await self._wait(f"{name}'s session is not final", is_final)
        await self._run(name, "export", session, "--with-chunks", "--anchored", "--out", str(self._bundle(name)))
        self._say(f"The session is anchored and final. Its proof is in {self._bundle(name)} (`export`).")
        return session

    async def _wait_connected(self) -> None:
        """Wait until each running node is connected to exactly the other running nodes."""

        async def is_connected(name: str) -> bool:
            others = {self._ids[other] for other in self.running if other != name}
            return set((await self._status(name))["peers"]) == others

        for name in self.running:
            await self._wait(f"{name} is not connected to the others", partial(is_connected, name))

    async def _wait_final_after(self, epoch: int) -> int:
        """Wait until all running nodes have the same final checkpoint, later than `epoch`, and return its epoch."""
        finals: set[tuple[int, str]] = set()

        async def agree() -> bool:
            chains = [(await self._status(name))["chain"] for name in self.running]
            finals.clear()
            finals.update((chain["final_hour"], chain["final_block"]) for chain in chains if chain is not None)
            return len(finals) == 1 and min(finals)[0] > epoch

        await self._wait(f"no epoch after {epoch} is final on all nodes", agree)
        return min(finals)[0]

    async def _wait(self, failure: str, holds: Callable[[], Awaitable[bool]]) -> None:
        with trio.move_on_after(TIMEOUT_S):
            while True:
                for name, node in self.running.items():
                    if node.running.process.poll() is not None:
                        raise UnavailableError(f"{name}'s node has exited: see {node.home.log}")
                with suppress(NoDaemonError, CommandError):
                    if await holds():
                        return
                await trio.sleep(POLL_S)
        raise UnavailableError(f"after {TIMEOUT_S} s, {failure}: run again with --dir, and see the nodes' logs")

    async def _init(self, name: str) -> None:
        home = self._home(name)
        home.path.mkdir(mode=0o700)
        if self._carrier is Carrier.TOR:
            home.torrc.write_text(self._torrc, encoding="utf-8")
            home.write_settings({"replicas_gb": 1})  # an existing file also keeps `init` from enabling the web UI
        else:
            home.write_settings({"replicas_gb": 1, "transport": "loopback", "listen": f"127.0.0.1:{free_port()}"})
        self._ids[name] = (await self._run(name, "init", "--insecure-plaintext-keys"))["identity"]

    async def _join(self, name: str, link: str) -> None:
        await self._init(name)
        joined = await self._run(name, "network", "join", link)
        _check(joined["network"] == self.shown["network"], f"{name} should have joined Alice's network")

    async def _start(self, name: str) -> None:
        home = self._home(name)
        if self._has_services:
            enable_services([home])
        daemon = await self._daemons.enter_async_context(run_daemon(home))
        self.running[name] = DevNode(NAMES.index(name), home, NodeId(bytes.fromhex(self._ids[name])), daemon)

        async def is_up() -> bool:
            tor = (await self._status(name))["tor"]
            return tor is None or tor["state"] == "up"

        await self._wait(f"{name}'s node has not started", is_up)

    def _home(self, name: str) -> Home:
        return Home(self._folder / name)

    def _bundle(self, name: str) -> Path:
        return self._folder / f"{name}.bundle.tar"

    async def _status(self, name: str) -> DaemonStatus:
        return await ask_in_thread(self._home(name).path, STATUS)

    async def _run(self, name: str, *words: str) -> dict[str, Any]:
        return await trio.to_thread.run_sync(run_command, self._home(name).path, words)

    def _say(self, sentence: str) -> None:
        self._console.say(f"{clock(time.monotonic() - self._began):>6}  {sentence}")


@asynccontextmanager
async def club(
    folder: Path, carrier: Carrier, console: Console, *, has_services: bool = False
) -> AsyncIterator[tuple[Devnet, dict[str, object]]]:
    """Run the demonstration, then yield the remaining nodes and its results. Raises UsageError or UnavailableError."""
    folder.mkdir(parents=True, exist_ok=True)
    if any(folder.iterdir()):
        raise UsageError(f"{folder} is not empty, and --club starts a new network: choose another directory with --dir")
    async with private_torrc(folder, carrier) as torrc, AsyncExitStack() as daemons:
        members = Club(folder, carrier, torrc, daemons, console, has_services)
        try:
            await members.demonstrate()
            yield Devnet(folder, list(members.running.values()), daemons), members.shown
        finally:
            for node in members.running.values():  # signal all of them before waiting for any
                node.running.signal(signal.SIGTERM)


def _names(names: Sequence[str]) -> str:
    return " and ".join(name.capitalize() for name in names)


def _check(holds: bool, claim: str) -> None:
    if not holds:
        raise UnavailableError(f"the demonstration failed ({claim}): run it again with --dir, and report this")
