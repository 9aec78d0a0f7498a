"""Founding a network: its first specification, and the daemon call that creates and joins one with the defaults."""

import time

import trio

from consensus.ids import Millis, NodeId
from consensus.params import RULES_2, LeaderRule
from consensus.signing import KeyPair
from node.config import Home
from node.control.declaration import NoFields
from node.control.server import ControlServer, Request
from node.exits import UsageError
from node.joining.enrolment import check_can_join, enrol
from node.network_spec.calls import CREATE_NETWORK, CreateNetworkArguments
from node.network_spec.description import text_of
from node.network_spec.membership import sign_terms
from node.network_spec.network_file import ADMISSION_BITS, TIMINGS, BootstrapNode, Carrier, Genesis, Mode, NetworkTerms
from node.settings_file import parse_setting
from node.transport_setup import own_address
from node.wallet.eras import reset_for_new_network


def default_genesis(name: str, mode: Mode, author: NodeId, carrier: Carrier) -> Genesis:
    """Return the genesis of a network that starts now, with its author as the only voter."""
    return Genesis(
        name=name,
        mode=mode,
        author=author,
        created=Millis(time.time_ns() // 1_000_000),
        timing=TIMINGS[mode],
        leader_rule=LeaderRule.SORTITION,
        founders=(author,),
        admission_bits=ADMISSION_BITS[mode],
        carrier=carrier,
        rules=RULES_2,
    )


def first_terms(home: Home, identity: KeyPair, genesis: Genesis, bootstrap: tuple[BootstrapNode, ...]) -> NetworkTerms:
    """Return a new network's specification, and prepare this node's voting keys for it. Raises UnavailableError."""
    if home.eras.exists() and not home.network.exists():
        reset_for_new_network(home.eras, identity)
    return NetworkTerms(genesis, 1, genesis.created, bootstrap)


class FoundingApi:
    """The handler of `create_network`. It is in the daemon because the web UI has no keys."""

    def __init__(self, home: Home, identity: KeyPair) -> None:
        self._home = home
        self._identity = identity

    def register(self, control: ControlServer) -> None:
        """Register the handler."""
        control.register(CREATE_NETWORK, self._create_network)

    async def _create_network(self, request: Request[CreateNetworkArguments]) -> NoFields:
        await trio.to_thread.run_sync(self._create, request.args)
        return {}

    def _create(self, args: CreateNetworkArguments) -> None:
        home = self._home
        if home.network.exists():
            raise UsageError("this node has joined a network already: a node stays in its network permanently")
        if (mode := Mode.__members__.get(args["mode"].upper())) is None:
            raise UsageError("the mode must be mainnet, sandbox or devnet")
        offer = parse_setting("replicas_gb", str(args["replicas_gb"]))
        author = NodeId(self._identity.public)
        carrier = Carrier.LOOPBACK if home.config().transport == "loopback" else Carrier.TOR
        bootstrap = (BootstrapNode(author, (own_address(home, carrier),)),)
        terms = first_terms(home, self._identity, default_genesis(args["name"], mode, author, carrier), bootstrap)
        signed = sign_terms(terms, self._identity)
        check_can_join(home, terms)
        home.write_settings({"replicas_gb": offer})
        enrol(home, terms, text_of(signed, terms))
