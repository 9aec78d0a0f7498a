"""A private Tor network on loopback, with one authority, relays and numbered clients. It needs only Debian's tor.

    async with tor_network(folder, relays=4) as net:          python -m node.testbed.tor_network FOLDER --clients 2
        client = await net.client(0)                          client.control, client.socks: unix sockets

The network starts in about 10 s, and a client in another 2 s. All processes exit with the context or with their parent.

Reusing a directory restarts the same network, with its keys and addresses. All other state is deleted, so a restart
takes as long as a first start. An authority that kept its consensus would vote at once, before it has reached the
relays or while only some have weight, and new clients could then build no circuit until the next consensus.

Three measures make startup fast and reliable. TestingV3AuthVotingStartOffset schedules the first vote a few seconds
after the start, regardless of the wall clock. Relays are sent RELOAD once a consensus exists, because their own retries
back off. No client starts until every relay can serve it, because it would wait ten seconds to retry. If a relay misses
the vote on a slow machine, it cannot join within that interval, so the network restarts with more time before the vote.

The authority is not a guard. By the first vote it has served every relay and may be the only node with measured
bandwidth. All paths then end at it, and paths that also start there are refused until the next consensus. In that
consensus a relay that has carried no traffic has no weight, so each relay is given some traffic at startup.

Clients use the constants of the public network, and only relays use tor's test mode. In test mode a client rotates its
introduction points every thirty seconds instead of daily, so it could not be dialled at an old one.

Each network has its own 127.a.b.0/24 with one address per node, so any number of networks can use the same ports.

An exit connects to any host for its clients, so a network with exits starts only where there is nothing but loopback.
"""

import argparse
import json
import math
import os
import random
import re
import shutil
import signal
import socket
import sys
import time
from collections.abc import AsyncIterator, Iterator, Sequence
from contextlib import AsyncExitStack, asynccontextmanager, contextmanager
from dataclasses import dataclass
from datetime import datetime
from pathlib import Path
from typing import Final

import trio

from consensus.errors import LucidError
from consensus.time_units import DAY_S
from node.files.file_lock import file_lock
from node.net.endpoints import PATH_BYTES_MAX
from node.runtime.nursery import bare_nursery
from node.tor.control import (
    UNKNOWN_RELAY,
    TorClosedError,
    TorCommandError,
    TorControl,
    TorUnreachableError,
    open_control,
)
from node.tor.process import OWN_TORRC_ONLY
from pipeline.child import Child, child
from pipeline.patience import move_on_when_stalled
from pipeline.programs import enter
from pipeline.system_packages import missing_program

OR_PORT = 5000
DIR_PORT = 7000
LEAD_S: Final = 7.0
"""Time from startup to the first consensus. On two busy cores, 6 s missed one vote in five and 7 s none in 46."""
_LEAD_MORE_S: Final = 10.0
"""Added to the lead time after each missed vote. A machine that busy needs much longer."""
_VOTE_S: Final = 20.0
"""Timeout for the vote, which takes 4 s. An authority that starts too late does not vote until the next interval."""
_ATTEMPTS: Final = 4
_INTERVAL_S: Final = 300
"""Time between consensuses. Clients reject a consensus with a shorter lifetime."""
_PERIOD: Final = f"hsdir_interval={24 * _INTERVAL_S // 60}"
"""Lifetime of a descriptor's key in minutes. The revision counter counts seconds and resets every 24 consensuses. With
a longer-lived key, HSDirs would reject each new descriptor as outdated.

Source: rend-spec, "Managing revision counters".
"""
_CIRCUITS: Final = 40
"""Circuits built through each relay at startup, about 50 KB. tor measures bandwidth over 10 s, in whole KB/s."""
_RENEWAL_S: Final = 180 * DAY_S
"""A network starts with a certificate that is valid for at least this long."""
_STEP_S: Final = 0.1
"""Polling interval for a starting tor. There is no notification when its socket appears."""
_STAGE_S: Final = 120.0

_NETWORK: Final = """\
DirAllowPrivateAddresses 1
EnforceDistinctSubnets 0
ExtendAllowPrivateAddresses 1
ClientRejectInternalAddresses 0
ClientDNSRejectInternalAddresses 0
ClientBootstrapConsensusAuthorityOnlyDownloadInitialDelay 0
PathsNeededToBuildCircuits 0.67
"""
_NODE: Final = """\
DataDirectory "{folder}"
Log notice file {folder}/log
SafeLogging 0
ShutdownWaitLength 0
NumCPUs 1
ControlPort 0
ControlSocket "{folder}/control"
CookieAuthentication 1
__OwningControllerProcess {owner}
GeoIPFile "{folder}/../empty"
GeoIPv6File "{folder}/../empty"
OutboundBindAddress {address}
"""
_RELAY: Final = f"""\
TestingTorNetwork 1
TestingClientMaxIntervalWithoutRequest 1
TestingDirConnectionMaxStall 5
Nickname {{name}}
Address {{address}}
ORPort {{address}}:{OR_PORT} IPv4Only
DirPort {{address}}:{DIR_PORT}
AssumeReachable 1
SocksPort 0
ContactInfo none
"""
_NO_EXIT: Final = "ExitRelay 0\nExitPolicy reject *:*\n"
_AUTHORITY: Final = f"""\
AuthoritativeDirectory 1
V3AuthoritativeDirectory 1
TestingV3AuthInitialVotingInterval {_INTERVAL_S}
TestingV3AuthInitialVoteDelay 2
TestingV3AuthInitialDistDelay 2
TestingV3AuthVotingStartOffset {{offset}}
V3AuthVotingInterval {_INTERVAL_S}
V3AuthVoteDelay 20
V3AuthDistDelay 20
V3AuthNIntervalsValid 3
TestingDirAuthVoteExit *
TestingDirAuthVoteHSDir *
TestingDirAuthVoteGuard {{guards}}
TestingDirAuthVoteGuardIsStrict 1
AuthDirFastGuarantee 1
TestingMinExitFlagThreshold 0
TestingMinFastFlagThreshold 0
TestingAuthDirTimeToLearnReachability 0
MinUptimeHidServDirectoryV2 0
AuthDirMaxServersPerAddr 0
ConsensusParams {{parameters}} {_PERIOD}
"""
_CLIENT: Final = """\
ClientOnly 1
SocksPort unix:"{folder}/socks" IsolateSOCKSAuth ExtendedErrors OnionTrafficOnly{sharing}
"""
_SHARED: Final = """ GroupWritable
ControlSocketsGroupWritable 1
CookieAuthFileGroupReadable 1
DataDirectoryGroupReadable 1"""
"""Ends the SocksPort line of a client of another account, and opens its sockets to the group as Debian's tor does."""


@dataclass(frozen=True, slots=True)
class TorProfile:
    """The settings in which one private network differs from another."""

    relays: int
    parameters: str
    """The consensus parameters."""
    torrc: str
    """Lines for every tor that uses the network."""
    node_torrc: str = ""
    """Lines for the network's own nodes, in which {address} stands for the node's address."""
    exit_torrc: str = ""
    """Lines that make each relay an exit. They require a network namespace that has only loopback."""


FAST: Final = TorProfile(
    relays=4,
    parameters="cbtdisabled=1 cbtinitialtimeout=10000 vanguards-lite-enabled=0",
    torrc="VanguardsLiteEnabled 0\n",
)
"""One guard, no vanguards and no rate limits. A circuit is abandoned after 10 s, where a new client waits a minute."""

PUBLIC: Final = TorProfile(
    relays=8,
    parameters=(
        "guard-n-primary-guards-to-use=2 guard-n-primary-dir-guards-to-use=2 cbttestfreq=10 "
        "hs_service_max_rdv_failures=1 hsdir_spread_store=4 "
        "DoSCircuitCreationEnabled=1 DoSCircuitCreationRate=2 DoSCircuitCreationBurst=60 "
        "DoSCircuitCreationMinConnections=2 DoSConnectionEnabled=1 DoSConnectionMaxConcurrentCount=50 "
        "DoSRefuseSingleHopClientRendezvous=1 "
        "circ_max_cell_queue_size=1250 circ_max_cell_queue_size_out=1000 dos_num_circ_max_outq=5"
    ),
    torrc="LearnCircuitBuildTimeout 1\n",
)
"""The public network's guards, timeouts and rate limits. Vanguards-lite is tor's default.

A descriptor is stored on eight relays. The torrc line repeats tor's default, and makes Lucid keep its own timeouts for
the public network. Clients on loopback share one address, and so one rate limit, unless a proxy separates them.

Source: a third party's excerpt of the consensus of 2026-01-17.
"""


class NoTorNetworkError(LucidError):
    """The private network could not be started. The message names the missing program or the part that failed."""


class _MissedVoteError(LucidError):
    pass


class TorNode:
    """One tor in the network, with its directory and endpoints."""

    def __init__(self, folder: Path, address: str) -> None:
        self.folder = folder
        self.address = address
        self.control = folder / "control"
        self.socks = folder / "socks"
        self.fingerprint = ""
        self.user: int | None = None
        self.process: Child | None = None

    @property
    def name(self) -> str:
        return self.folder.name

    def running(self) -> Child:
        """Return the process. Raises NoTorNetworkError if it was never started."""
        if self.process is None:
            raise NoTorNetworkError(f"{self.name} was not started")
        return self.process


class TorNetwork:
    """A running private network, created by `tor_network`."""

    def __init__(self, folder: Path, relays: int, children: AsyncExitStack, lead_s: float, profile: TorProfile) -> None:
        path = folder / "addresses"
        if not path.exists():
            path.write_text(f"127.{random.randint(1, 254)}.{random.randint(0, 255)}", encoding="utf-8")  # noqa: S311 - no secret
        self._prefix = path.read_text(encoding="utf-8")
        self._folder = folder
        self._profile = profile
        self._children = children
        self.lead_s = lead_s
        self._clients: dict[int, TorNode] = {}
        self._lock = trio.Lock()
        self._identity = ""
        (folder / "empty").touch()
        self.authority = self._node("authority", 1)
        self.relays = [self._node(f"relay{number}", 2 + number) for number in range(relays)]

    @property
    def torrc(self) -> str:
        """The torrc lines that make any tor a client of this network."""
        a = self.authority
        where = f"orport={OR_PORT} no-v2 v3ident={self._identity} {a.address}:{DIR_PORT} {a.fingerprint}"
        return f"{_NETWORK}{self._profile.torrc}DirAuthority {a.name} {where}\n"

    async def client(self, number: int, user: int | None = None) -> TorNode:
        """Return client `number` (0 to 99), starting and bootstrapping it on first use.

        With a `user` ID, which requires root, it runs under that account like the system's tor.
        """
        async with self._lock:
            if number not in self._clients:
                node = self._node(f"client{number}", 100 + number)
                node.user = user
                self._write(node, _CLIENT.replace("{sharing}", "" if user is None else _SHARED))
                if user is not None:
                    os.chown(node.folder, user, os.getgid())
                    node.folder.chmod(0o750)
                await self.start(node)
                self._clients[number] = node
        return self._clients[number]

    async def start(self, node: TorNode) -> None:
        """Start or restart a client and wait until it has bootstrapped."""
        await self._spawn(node)
        with _stage(f"{node.name} did not bootstrap", node):
            async with _connect_when_ready(node) as control, control.events("STATUS_CLIENT") as events:
                if (await control.bootstrap())["PROGRESS"] != "100":
                    async for event in events:
                        if event.pairs.get("PROGRESS") == "100":
                            break

    async def stop(self, node: TorNode, how: signal.Signals = signal.SIGKILL) -> None:
        """Send a signal to a node and wait for its process to exit."""
        node.running().signal(how)
        await node.running().wait()

    async def begin(self) -> None:
        """Start the authority and relays, and wait until every relay can serve clients."""
        await self._make_keys()
        offset = math.ceil(time.time() + self.lead_s) % _INTERVAL_S
        guards = ",".join(relay.fingerprint for relay in self.relays)
        authority = _AUTHORITY.format(offset=offset, guards=guards, parameters=self._profile.parameters)
        self._write(self.authority, _RELAY + _NO_EXIT + authority)
        for relay in self.relays:
            self._write(relay, _RELAY + (self._profile.exit_torrc or _NO_EXIT))
        for node in (self.authority, *self.relays):
            await self._spawn(node)
        with _stage("the authority published no consensus", self.authority):
            async with _connect_when_ready(self.authority) as control:
                with trio.move_on_after(self.lead_s + _VOTE_S) as waiting:
                    await self._consensus(control)
                if waiting.cancelled_caught:
                    raise _MissedVoteError(self.authority.name)
        async with bare_nursery() as nursery:
            for relay in self.relays:
                nursery.start_soon(self._wait_for_directory_info, relay)
        await self._exercise()

    def _node(self, name: str, host: int) -> TorNode:
        folder = self._folder / name
        folder.mkdir(mode=0o700, exist_ok=True)
        return TorNode(folder, f"{self._prefix}.{host}")

    def _write(self, node: TorNode, torrc: str) -> None:
        template = _NODE + self._profile.node_torrc + torrc
        own_lines = template.format(name=node.name, folder=node.folder, address=node.address, owner=os.getpid())
        (node.folder / "torrc").write_text(self.torrc + own_lines, encoding="utf-8")

    async def _spawn(self, node: TorNode) -> None:
        (node.folder / "control").unlink(missing_ok=True)  # a killed tor leaves a stale socket
        command = ["tor", *OWN_TORRC_ONLY, "-f", str(node.folder / "torrc"), "--quiet"]
        if node.user is not None:
            # It may pass through our private directories to reach its own, but can write to no socket of ours.
            rights = ["--inh-caps=+dac_read_search", "--ambient-caps=+dac_read_search", "--pdeathsig=KILL"]
            command = ["setpriv", f"--reuid={node.user}", "--clear-groups", *rights, *command]
        node.process = await self._children.enter_async_context(child(command))

    async def _make_keys(self) -> None:
        async with bare_nursery() as nursery:
            for node in (self.authority, *self.relays):
                nursery.start_soon(self._fingerprint, node)
            nursery.start_soon(self._certify)

    async def _fingerprint(self, node: TorNode) -> None:
        # "ORPort 1" makes tor generate relay keys. The dummy authority stops it from contacting a real one.
        none = ["--DirAuthority", f"x 127.0.0.1:1 {'F' * 40}", "--Nickname", node.name, "--ORPort", "1"]
        command = ["tor", *OWN_TORRC_ONLY, "-f", "/nonexistent", "--quiet", "--list-fingerprint", *none]
        output = await _output([*command, "--DataDirectory", str(node.folder)])
        node.fingerprint = output.split(" ", 1)[1].replace(" ", "").strip()

    async def _certify(self) -> None:
        """Issue the authority's certificate for a year, unless it has one that is far from expiry."""
        keys = self.authority.folder / "keys"
        keys.mkdir(mode=0o700, exist_ok=True)
        certificate = keys / "authority_certificate"
        if _needs_issuing(certificate):
            # No --reuse: a client that has an expired certificate ignores a new one for the same signing key.
            identity = keys / "authority_identity_key"
            create = [] if identity.exists() else ["--create-identity-key"]
            files = ["-i", str(identity), "-s", f"{keys}/authority_signing_key", "-c", str(certificate)]
            await _output(["tor-gencert", *create, "--passphrase-fd", "0", "-m", "12", *files], typed=b"none\n")
        match = re.search(r"^fingerprint ([0-9A-F]{40})$", certificate.read_text(encoding="utf-8"), re.MULTILINE)
        if match is None:
            raise NoTorNetworkError(f"{certificate} contains no fingerprint: remove {self._folder} and start again")
        self._identity = match[1]

    async def _consensus(self, control: TorControl) -> None:
        while True:
            listed = await control.info("ns/all")
            if listed.strip():
                break
            await trio.sleep(_STEP_S)
        # The authority itself may be absent from the consensus: it checks its own descriptor only once a minute.
        for relay in self.relays:
            entry = re.search(rf"^r {relay.name} .*\n(?:[^rs].*\n)*s (.*)", listed, re.MULTILINE)
            if entry is None or not {"HSDir", "Guard", "Running", "Valid"} <= set(entry[1].split()):
                raise _MissedVoteError(relay.name)

    async def _wait_for_directory_info(self, relay: TorNode) -> None:
        with _stage(f"{relay.name} did not fetch the consensus", relay):
            async with _connect_when_ready(relay) as control:
                while await control.info("status/enough-dir-info") != "1":
                    await control.signal("RELOAD")
                    for _ in range(10):
                        await trio.sleep(_STEP_S / 2)
                        if await control.info("status/enough-dir-info") == "1":
                            return

    async def _exercise(self) -> None:
        """Give the relays traffic by building circuits that start at each one in turn."""
        names = [relay.fingerprint for relay in self.relays]
        async with _connect_when_ready(self.authority) as control:
            for turn in range(_CIRCUITS * len(names)):
                first = turn % len(names)
                with _stage("the authority did not get every relay's descriptor", self.authority):
                    await _begin_circuit_when_known(control, [*names[first:], *names[:first]][:3])


@asynccontextmanager
async def tor_network(
    folder: Path, *, relays: int | None = None, lead_s: float = LEAD_S, profile: TorProfile = FAST
) -> AsyncIterator[TorNetwork]:
    """Run a private network in `folder`, creating the directory if necessary. Raises NoTorNetworkError.

    Four relays are the minimum for onion services to be found reliably, and all four are then needed. Eight tolerate
    the loss of one. A network uses 0.13 GB of memory and a second or two of CPU time. The loopback interface must be
    up. `relays` overrides the number in `profile`.
    """
    if profile.exit_torrc and [name for _, name in socket.if_nameindex()] != ["lo"]:
        raise NoTorNetworkError(
            "exits could reach other machines from here: start them in a network namespace that has only loopback"
        )
    if problem := missing_program(("tor", "tor"), ("tor-gencert", "tor"), ("setpriv", "util-linux")):
        raise NoTorNetworkError(problem)
    if len(bytes(folder.absolute() / "client99" / "control")) > PATH_BYTES_MAX:
        raise NoTorNetworkError(f"the path {folder} is too long for tor's sockets: use a shorter one")
    folder = folder.absolute()
    folder.mkdir(mode=0o700, parents=True, exist_ok=True)
    with file_lock(folder, busy=NoTorNetworkError(f"a network is already running in {folder}: stop it first")):
        for attempt in range(_ATTEMPTS):
            _reset_state(folder)
            async with AsyncExitStack() as children:
                net = TorNetwork(folder, relays or profile.relays, children, lead_s + attempt * _LEAD_MORE_S, profile)
                if await _try_start(net):
                    yield net
                    return
    raise NoTorNetworkError(
        f"a relay of the private Tor network missed the directory authority's first vote {_ATTEMPTS} times because "
        "the machine is too busy: try again later"
    )


async def _begin_circuit_when_known(control: TorControl, relays: Sequence[str]) -> None:
    """Start a circuit, waiting while tor lacks the descriptor of one of the relays."""
    while True:
        try:
            await control.begin_circuit(relays)
        except TorCommandError as error:
            if error.code != UNKNOWN_RELAY:
                raise
            await trio.sleep(_STEP_S)
        else:
            return


async def _try_start(net: TorNetwork) -> bool:
    try:
        await net.begin()
    except _MissedVoteError:
        return False
    return True


def _needs_issuing(certificate: Path) -> bool:
    """Return whether an authority's certificate is missing or expires within _RENEWAL_S."""
    text = certificate.read_text(encoding="utf-8") if certificate.exists() else ""
    expiry = re.search(r"^dir-key-expires (.{19})$", text, re.MULTILINE)
    return expiry is None or datetime.fromisoformat(f"{expiry[1]}Z").timestamp() < time.time() + _RENEWAL_S


def _reset_state(folder: Path) -> None:
    """Delete each node's state except for its keys. Other directories in `folder` are left alone."""
    for path in folder.glob("*/*"):
        if path.name == "keys" or not re.fullmatch(r"authority|(relay|client)\d+", path.parent.name):
            continue
        if path.is_dir():
            shutil.rmtree(path)
        else:
            path.unlink()


@asynccontextmanager
async def _connect_when_ready(node: TorNode) -> AsyncIterator[TorControl]:
    """Open a control connection to a tor that may still be starting."""
    async with AsyncExitStack() as stack:
        while True:
            try:
                control = await stack.enter_async_context(open_control(node.control))
            except (TorUnreachableError, TorClosedError, TorCommandError):
                if node.running().process.poll() is not None:
                    raise NoTorNetworkError(f"{node.name} exited during startup: {_last_log_lines(node)}") from None
                await trio.sleep(_STEP_S / 2)
                continue
            yield control
            return


@contextmanager
def _stage(what: str, node: TorNode) -> Iterator[None]:
    """Limit a startup stage to _STAGE_S, and name the stage in the error."""
    with move_on_when_stalled(_STAGE_S, node.running().pid) as scope:
        yield
    if scope.cancelled_caught:
        raise NoTorNetworkError(f"{what} within {_STAGE_S:g} s: {_last_log_lines(node)}")


def _last_log_lines(node: TorNode) -> str:
    """Return the end of a node's log for an error message, because a temporary directory is gone when that is read."""
    log = node.folder / "log"
    try:
        lines = log.read_text(encoding="utf-8", errors="replace").splitlines()
    except FileNotFoundError:
        return "tor wrote no log"
    messages = [line.split("] ", 1)[-1] for line in lines if "New control connection" not in line]
    return f"{'; '.join(messages[-3:])} (see {log})"


async def _output(command: list[str], *, typed: bytes = b"") -> str:
    """Run a short command and return its output. Raises NoTorNetworkError if it fails."""
    done = await trio.run_process(command, stdin=typed, capture_stdout=True, capture_stderr=True, check=False)
    if done.returncode:
        last = (done.stdout + done.stderr).decode(errors="replace").strip().splitlines()[-1:]
        raise NoTorNetworkError(f"{command[0]} failed: {' '.join(last) or done.returncode}")
    return done.stdout.decode()


async def _serve(folder: Path, relays: int, clients: int, user: int | None) -> None:
    async with tor_network(folder, relays=relays) as net:
        async with bare_nursery() as nursery:
            for number in range(clients):
                nursery.start_soon(net.client, number, user)
        nodes = [await net.client(number) for number in range(clients)]
        ready = [{"control": str(node.control), "socks": str(node.socks)} for node in nodes]
        with trio.open_signal_receiver(signal.SIGINT, signal.SIGTERM) as signals:
            print(json.dumps({"torrc": net.torrc, "clients": ready}), flush=True)
            async for _ in signals:
                return


def main(arguments: Sequence[str]) -> int:
    """Run a network until SIGINT or SIGTERM. Once it is ready, print one line of JSON with `torrc` and `clients`."""
    parser = argparse.ArgumentParser(
        prog="python -m node.testbed.tor_network", description="run a private Tor network on loopback"
    )
    parser.add_argument(
        "folder", type=Path, help="directory for the network's state; an existing network in it is restarted"
    )
    parser.add_argument("--relays", type=int, default=4)
    parser.add_argument("--clients", type=int, default=0)
    parser.add_argument("--user", type=int, help="run the clients with this user ID, like the system's tor; needs root")
    asked = parser.parse_args(arguments)
    try:
        trio.run(_serve, asked.folder, asked.relays, asked.clients, asked.user)
    except NoTorNetworkError as error:
        print(f"tor network: {error}", file=sys.stderr)
        return 3
    return 0


if __name__ == "__main__":
    enter(main, sys.argv[1:])
