"""A development network on one machine: N real daemons, connected over loopback or a private Tor network.

    DIR/0 … DIR/N−1      data directories, with unencrypted keys
    DIR/devnet.network   the network file; node 0 is its author and bootstrap node
    DIR/tor              the private Tor network, with --transport tor
    DIR/N.token          the API token for node N's metrics, with --services
    DIR/cuts.json        the timetable of a trial's partitions (node/testbed/partition)

Every process dies with this one, however it ends. The devnet creates and starts nodes as users do, and knows nothing of
the daemon's internals.
"""

import signal
import time
from collections.abc import AsyncIterator, Sequence
from contextlib import AsyncExitStack, asynccontextmanager, suppress
from dataclasses import dataclass, replace
from pathlib import Path
from typing import Any, Final

import trio

from consensus.ids import Millis, NodeId
from consensus.params import LeaderRule
from consensus.signing import KeyPair
from node.control.client import NoDaemonError, ask
from node.exits import CommandError, UnavailableError, UsageError
from node.health.calls import STATUS, DaemonStatus
from node.home.data_directory import Home
from node.network_spec.consensus_rules import parameter_problem, params_of
from node.network_spec.membership import load
from node.network_spec.network_file import (
    TIMINGS,
    BootstrapNode,
    Carrier,
    Genesis,
    Mode,
    NetworkTerms,
    Timing,
    seal_terms,
    with_adoptions,
    write_file,
)
from node.network_spec.parameters import DEFAULT_RULES, timing_of
from node.network_spec.storage_terms import NO_CHOICE, first_storage
from node.testbed.partition import PlannedCut, write_timetable
from node.testbed.services import address_lines, enable_services, free_port, open_services
from node.testbed.tor_network import NoTorNetworkError, tor_network
from node.transport.setup import own_address
from node.wallet.vault import Secrets, open_vault, seal_vault
from pipeline import durable
from pipeline.child import Child, child
from pipeline.clock import wall_ms
from pipeline.programs import python_command

NODES_MAX: Final = 50
OFFER_GB: Final = 1
NETWORK_FILE: Final = "devnet.network"
START_S: Final = {Carrier.LOOPBACK: 10, Carrier.TOR: 90}
START_NODE_S: Final = 5
"""The time that daemons get to start and connect before slot 0 of a measurement: by transport, and for each node."""
ENOUGH: Final = 3
"""The number of peers at which a node counts as connected; in a smaller network, all other nodes."""
POLL_S: Final = 0.5
STATUS_S: Final = 5
"""How long a poll waits for one node, which may have been frozen in the meantime."""


@dataclass(frozen=True, slots=True)
class DevNode:
    """One node of a devnet: its data directory and its process."""

    number: int
    home: Home
    node: NodeId
    running: Child


class Devnet:
    """A running devnet. `said` holds each node's latest status."""

    def __init__(self, folder: Path, nodes: list[DevNode], daemons: AsyncExitStack, cuts: Path | None = None) -> None:
        self.folder = folder
        self.nodes = nodes
        self._daemons = daemons
        self._cuts = cuts
        self._addresses: dict[int, dict[str, Any]] = {}
        self.paused = set[int]()
        """The nodes that were killed or frozen on purpose."""
        self.began = time.monotonic()
        self.said: dict[int, DaemonStatus] = {}
        self.connected_s: float | None = None
        """The seconds from the start until every node was connected and knew every other; None until then."""

    async def refresh(self) -> None:
        """Query every node's status. Raises UnavailableError if one has exited."""
        for node in self.nodes:
            status = None
            if node.number not in self.paused:
                if node.running.process.poll() is not None:
                    raise UnavailableError(
                        f"node {node.number} has exited, so the devnet stops the others too: see {node.home.log}"
                    )
                with suppress(NoDaemonError, CommandError), trio.move_on_after(STATUS_S):
                    status = await trio.to_thread.run_sync(ask, node.home.path, STATUS, abandon_on_cancel=True)
            if status is None:
                self.said.pop(node.number, None)
            else:
                self.said[node.number] = status
        if self.connected_s is None and self._is_connected():
            self.connected_s = time.monotonic() - self.began

    async def restart(self, number: int) -> None:
        """Start the daemon of a killed node again."""
        node = self.nodes[number]
        running = await self._daemons.enter_async_context(run_daemon(node.home, cuts=self._cuts))
        self.nodes[number] = replace(node, running=running)
        self.paused.discard(number)

    def publish_addresses(self) -> list[str]:
        """Create the sign-in links, add the nodes' addresses to `status`, and return the lines that list them."""
        lines = []
        for node in self.nodes:
            if (status := self.said.get(node.number)) is not None:
                addresses = self._addresses[node.number] = open_services(node.home, status)
                lines += [f"Node {node.node.hex()[:8]} in {node.home.path}", *address_lines(addresses)]
        return lines

    @property
    def is_up(self) -> bool:
        """Whether every node that should be running answered the last query."""
        return all(node.number in self.said or node.number in self.paused for node in self.nodes)

    def _is_connected(self) -> bool:
        count = len(self.nodes)
        enough = min(ENOUGH, count - 1)
        return len(self.said) == count and all(
            len(status["peers"]) >= enough and status["directory"] >= count for status in self.said.values()
        )

    def status(self) -> dict[str, object]:
        """Return the devnet's state, for JSON output."""
        nodes = [
            {
                "number": node.number,
                "home": str(node.home.path),
                "node": node.node,
                "pid": node.running.pid,
                **self._of(node),
                **self._addresses.get(node.number, {}),
            }
            for node in self.nodes
        ]
        return {"folder": str(self.folder), "connected_s": self.connected_s, "nodes": nodes}

    def _of(self, node: DevNode) -> dict[str, object]:
        status = self.said.get(node.number)
        return (
            {}
            if status is None
            else {"addresses": status["addresses"], "peers": len(status["peers"]), "chain": status["chain"]}
        )

    def screen(self) -> list[str]:
        """Return the lines of the live status table."""
        lines = [
            f"{'node':<12}{'peers':>6}{'known':>7}{'held':>6}{'sessions':>10}{'head':>7}{'final':>7}{'tor':>14}  home"
        ]
        for node in self.nodes:
            status = self.said.get(node.number)
            if status is None:
                state = "stopped" if node.number in self.paused else "starting"
                lines.append(f"{node.node.hex()[:8]:<12}{state:>13}{'':>44}  {node.home.path}")
                continue
            tor = status["tor"]["state"] if status["tor"] else "–"
            sessions = f"{status['sessions_replicated']}/{status['sessions']}"
            counts = (
                f"{len(status['peers']):>6}{status['directory']:>7}{status['replicas_held']:>6}"
                f"{sessions:>10}{_slots(status)}{tor:>14}"
            )
            lines.append(f"{node.node.hex()[:8]:<12}{counts}  {node.home.path}")
        return lines


def _slots(status: DaemonStatus) -> str:
    """Format a node's head slot and last final epoch."""
    chain = status["chain"]
    return f"{'–':>7}{'–':>7}" if chain is None else f"{chain['head_slot']:>7}{chain['final_hour']:>7}"


@asynccontextmanager
async def devnet(
    folder: Path,
    nodes: int,
    carrier: Carrier,
    timing: Timing = TIMINGS[Mode.DEVNET],
    *,
    like: NetworkTerms | None = None,
    is_measured: bool = False,
    has_services: bool = False,
    cuts: Sequence[PlannedCut] = (),
    rules: int = DEFAULT_RULES,
) -> AsyncIterator[Devnet]:
    """Run the devnet in a directory, creating it if necessary. Raises UsageError or UnavailableError.

    `like` is a network whose parameters and rules it takes. In such a devnet all nodes vote, as in a simulation. A
    measured devnet must be new, and its slot 0 waits for the daemons to start. `has_services` turns on JSON-RPC and
    the web UI.
    """
    if not 2 <= nodes <= NODES_MAX:
        raise UsageError(f"a devnet needs 2 to {NODES_MAX} nodes, not {nodes}")
    if like is not None and (problem := parameter_problem(like.genesis)):
        raise UsageError(f"the parameters of {like.genesis.name} cannot run a chain: {problem}")
    if is_measured and (folder / NETWORK_FILE).exists():
        raise UsageError(f"{folder} holds a devnet, but a measurement starts at slot 0: choose another --dir")
    if cuts and carrier is not Carrier.LOOPBACK:
        raise UsageError("a devnet cannot inject the fault cut over Tor: add --transport loopback")
    founders = nodes if like else 1
    lead_s = (START_S[carrier] + START_NODE_S * nodes) * is_measured
    folder.mkdir(parents=True, exist_ok=True)
    async with AsyncExitStack() as until:
        torrc = await until.enter_async_context(private_torrc(folder, carrier))
        running = []
        created = create_nodes(folder, nodes, carrier, timing, torrc, founders, lead_s, like, rules)
        ids = [NodeId(pair.public) for _, pair in created]
        if has_services:
            enable_services([home for home, _ in created])
        timetable = folder / "cuts.json" if cuts else None
        if timetable is not None:
            write_timetable(timetable, ids, load(folder / NETWORK_FILE)[1].genesis.created, cuts)
        for number, (home, _) in enumerate(created):
            daemon = await until.enter_async_context(run_daemon(home, cuts=timetable))
            running.append(DevNode(number, home, ids[number], daemon))
        try:
            yield Devnet(folder, running, until, timetable)
        finally:
            for node in running:  # signal all of them before waiting for any
                node.running.signal(signal.SIGTERM)
                node.running.signal(signal.SIGCONT)  # a frozen daemon cannot exit


@asynccontextmanager
async def private_torrc(folder: Path, carrier: Carrier) -> AsyncIterator[str]:
    """Run a private Tor network if the transport needs one, and yield its nodes' torrc. Raises UnavailableError."""
    async with AsyncExitStack() as until:
        torrc = ""
        if carrier is Carrier.TOR:
            try:
                torrc = (await until.enter_async_context(tor_network(folder / "tor"))).torrc
            except NoTorNetworkError as error:
                raise UnavailableError(f"the private Tor network did not start: {error}") from error
        yield torrc


def create_nodes(
    folder: Path,
    nodes: int,
    carrier: Carrier,
    timing: Timing,
    torrc: str = "",
    founders: int = 1,
    lead_s: int = 0,
    like: NetworkTerms | None = None,
    rules: int = DEFAULT_RULES,
) -> list[tuple[Home, KeyPair]]:
    """Create any missing data directories of a devnet, and return each with its identity.

    In a new network, slot 0 starts after `lead_s`. The parameters and rules of `like` replace `timing` and `rules`.
    """
    keys = [_make_home(Home(folder / str(number)), torrc) for number in range(nodes)]
    text = _network(folder, keys[:founders], carrier, timing, lead_s, like, rules)
    homes = [Home(folder / str(number)) for number in range(nodes)]
    for home in homes:
        if not home.network.exists():
            durable.create(home.network, text.encode(), 0o644)
    return list(zip(homes, keys, strict=True))


def _make_home(home: Home, torrc: str) -> KeyPair:
    """Create a data directory with unencrypted keys and space for replicas, unless it exists."""
    if not home.vault.exists():
        home.create({"replicas_gb": OFFER_GB})
        durable.create(home.vault, seal_vault(Secrets.generate(), None))
    if torrc:
        durable.replace(home.torrc, torrc.encode())
    return open_vault(home.vault.read_bytes(), None).identity


def _network(
    folder: Path,
    founders: Sequence[KeyPair],
    carrier: Carrier,
    timing: Timing,
    lead_s: int,
    like: NetworkTerms | None,
    rules: int,
) -> str:
    """Return the text of the network file, which is created on the first start."""
    file = folder / NETWORK_FILE
    if file.exists():
        held = load(file)[1]
        if like is not None and _consensus_of(held) != _consensus_of(like):
            raise UsageError(f"{folder} holds a devnet with other parameters: choose another directory with --dir")
        if (made := held.genesis.carrier) is not carrier:
            raise UsageError(f"{folder} holds a devnet over {made.name.lower()}: choose another directory with --dir")
        return file.read_text(encoding="utf-8")
    voters = tuple(NodeId(founder.public) for founder in founders)
    me = voters[0]
    server = Home(folder / "0")
    now = wall_ms()
    if carrier is Carrier.LOOPBACK:
        server.write_settings({"listen": f"127.0.0.1:{free_port()}"})
    genesis = Genesis(
        "devnet",
        Mode.DEVNET,
        me,
        Millis(now + 1_000 * lead_s),
        timing_of(params_of(like.genesis), Mode.DEVNET) if like else timing,
        like.genesis.leader_rule if like else LeaderRule.SORTITION,
        voters if like else (me,),
        0,
        carrier,
        like.genesis.rules if like else rules,
    )
    terms = NetworkTerms(
        genesis,
        1,
        now,
        (BootstrapNode(me, (own_address(server, carrier),)),),
        storage=like.stated_storage if like else first_storage(NO_CHOICE, genesis),
    )
    terms = with_adoptions(terms, like.adoptions if like else ())
    text = write_file(seal_terms(terms, founders[0]), ["a devnet on one machine"])
    durable.create(file, text.encode(), 0o644)
    return text


def _consensus_of(terms: NetworkTerms) -> tuple[object, ...]:
    return params_of(terms.genesis), terms.rules_2_era, terms.rules_3_era, terms.rules_4_era


@asynccontextmanager
async def run_daemon(home: Home, *options: str, cuts: Path | None = None) -> AsyncIterator[Child]:
    """Run a node's daemon for the duration of the block, logging to its data directory. `cuts` is a timetable."""
    with home.log.open("ab") as log:
        words = ("node", "run", "--home") if cuts is None else ("node.testbed.partition", str(cuts))
        command = python_command(*words, home.path, *options)
        async with child(command, stdout=log.fileno(), stderr=log.fileno(), ending=signal.SIGTERM) as running:
            yield running
