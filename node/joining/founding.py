"""Founding a network: its first specification, and the daemon call that creates and joins one with the defaults."""

from dataclasses import dataclass

import trio

from consensus.ids import NodeId
from consensus.params import RULES_1, LeaderRule
from consensus.signing import KeyPair
from node.control.declaration import NoFields
from node.control.server import ControlServer, Request
from node.exits import UsageError
from node.home.data_directory import Home
from node.home.settings_file import parse_setting
from node.joining.enrolment import FetchedNetwork, join_network
from node.network_spec import network_file
from node.network_spec.calls import CREATE_NETWORK, CreateNetworkArguments
from node.network_spec.membership import sign_terms
from node.network_spec.parameters import DEFAULT_RULES, NEWEST_RULES
from node.network_spec.storage_terms import NO_CHOICE, StorageChoice, first_storage
from node.transport.setup import own_address
from node.wallet.eras import reset_for_new_network
from pipeline.clock import wall_ms


@dataclass(frozen=True, slots=True)
class FoundingRequest:
    """The choices for a new network. By default, this node is its only voter and its only bootstrap node."""

    name: str
    mode: network_file.Mode
    carrier: network_file.Carrier = network_file.Carrier.TOR
    timing: network_file.Timing | None = None
    leader_rule: LeaderRule = LeaderRule.SORTITION
    founders: tuple[NodeId, ...] = ()
    admission_bits: int | None = None
    rules: int = DEFAULT_RULES
    bootstrap: tuple[network_file.BootstrapNode, ...] = ()
    storage: StorageChoice = NO_CHOICE


def create_network(home: Home, identity: KeyPair, request: FoundingRequest) -> FetchedNetwork:
    """Sign the file of a network that starts now, and prepare this node's voting keys for it. Raises CommandError."""
    author = NodeId(identity.public)
    home.keys_since()  # it must be stored before the genesis, or the founder would wait like a restored voter
    genesis = network_file.Genesis(
        name=request.name,
        mode=request.mode,
        author=author,
        created=wall_ms(),
        timing=request.timing or network_file.TIMINGS[request.mode],
        leader_rule=request.leader_rule,
        founders=request.founders or (author,),
        admission_bits=network_file.ADMISSION_BITS[request.mode]
        if request.admission_bits is None
        else request.admission_bits,
        carrier=request.carrier,
        rules=request.rules,
    )
    bootstrap = request.bootstrap or (network_file.BootstrapNode(author, (own_address(home, request.carrier),)),)
    if home.eras.exists() and not home.network.exists():
        reset_for_new_network(home.eras, identity)
    terms = network_file.NetworkTerms(
        genesis, 1, genesis.created, bootstrap, storage=first_storage(request.storage, genesis)
    )
    return FetchedNetwork(sign_terms(terms, identity), terms)


class FoundingApi:
    """The handler of `create_network`. It is in the daemon because the web UI has no keys."""

    def __init__(self, home: Home, identity: KeyPair) -> None:
        self._home = home
        self._identity = identity

    def register(self, control: ControlServer) -> None:
        control.register(CREATE_NETWORK, self._create_network)

    async def _create_network(self, request: Request[CreateNetworkArguments]) -> NoFields:
        await trio.to_thread.run_sync(self._create, request.args)
        return {}

    def _create(self, args: CreateNetworkArguments) -> None:
        home = self._home
        if home.network.exists():
            raise UsageError("this node has joined a network already: move it to standalone use first")
        if (mode := network_file.Mode.__members__.get(args["mode"].upper())) is None:
            raise UsageError("the mode must be mainnet, sandbox or devnet")
        offer = parse_setting("replicas_gb", str(args["replicas_gb"]))
        carrier = network_file.Carrier.LOOPBACK if home.config().transport == "loopback" else network_file.Carrier.TOR
        if not RULES_1 <= (rules := args.get("rules", DEFAULT_RULES)) <= NEWEST_RULES:
            raise UsageError(f"the version of the rules must be from {RULES_1} to {NEWEST_RULES}")
        request = FoundingRequest(args["name"], mode, carrier, rules=rules)
        join_network(home, create_network(home, self._identity, request), offer)
