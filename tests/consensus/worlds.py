"""Fixtures for consensus tests: fixed keys, a genesis, and builders for honest blocks, votes and reports."""

from collections.abc import Mapping, Sequence
from dataclasses import replace
from functools import cache
from typing import Final

from consensus import vrf
from consensus.blocks.block import Block, BlockBody, BlockHeader, body_digest, sign_header, vrf_input
from consensus.blocks.checkpoint import ConsensusConfig
from consensus.blocks.finality import SignedVote, Vote, sign_vote
from consensus.blocks.inclusion import Rules
from consensus.blocks.state import State, at_slot, checkpoint_at_epoch, genesis_state, leaders
from consensus.blocks.transition import extend
from consensus.ids import Address, Digest, Network, NodeId
from consensus.members.admission import Registration, SignedRegistration, registration_signable
from consensus.members.registry import genesis_registry
from consensus.members.report import SignedReport, assemble, report_signable, sign_statement, witnesses
from consensus.members.tally import Work
from consensus.params import DEVNET, Params
from consensus.signing import KeyPair, verify_as_is

NETWORK: Final = Network(bytes(range(32)))
FULL: Final = Work(4_000_000, 1_000_000, 1_000)
"""An epoch's work with the maximum storage and relay that earn credit."""


@cache
def key(number: int) -> KeyPair:
    """Return a node's identity key, which is also its era key and VRF key in the first era."""
    return KeyPair.from_seed(number.to_bytes(32, "big"))


def named(number: int) -> Digest:
    """Return a digest that is easy to recognise in a dump."""
    return Digest(number.to_bytes(32, "big"))


class ChainBuilder:
    """A genesis and builders for its founders' records; `nodes` is in founder order.

    The founders remain the members until a node registers. `guests` further nodes follow them in `nodes`.
    """

    def __init__(
        self,
        founders: int,
        params: Params = DEVNET,
        difficulty: int = 1,
        rules_2_era: int | None = None,
        guests: int = 0,
        rules_3_era: int | None = None,
        rules_4_era: int | None = None,
    ) -> None:
        self.nodes = tuple(NodeId(key(number).public) for number in range(founders + guests))
        self.keys: Mapping[bytes, KeyPair] = {node: key(number) for number, node in enumerate(self.nodes)}
        eras = {"rules_2_era": rules_2_era, "rules_3_era": rules_3_era, "rules_4_era": rules_4_era}
        self.spec = ConsensusConfig(NETWORK, params, self.nodes[:founders], difficulty, **eras)
        self.rules = Rules(self.spec, verify_as_is)
        self.genesis = genesis_state(self.spec, genesis_registry(self.spec.founders, {}))

    def at(self, state: State, slot: int) -> State:
        """Return the state at the start of a slot."""
        return at_slot(self.spec, state, slot)

    def header(self, parent: State, slot: int, body: BlockBody, rank: int = 0) -> BlockHeader:
        """Return the header of the given rank's block on top of `parent`."""
        state = self.at(parent, slot)
        entity = (*leaders(self.spec, state, slot), *([self.spec.server] * 7))[rank]
        proof = vrf.prove(self.keys[entity].secret[:32], vrf_input(NETWORK, state.seed, slot))
        return BlockHeader(slot, rank, parent.id, entity, proof, body_digest(body), named(0), state.state)

    def block(self, parent: State, slot: int, body: BlockBody | None = None, rank: int = 0) -> Block:
        """Return the given rank's signed block on top of `parent`."""
        body = BlockBody() if body is None else body
        header = self.header(parent, slot, body, rank)
        return Block(sign_header(header, self.keys[header.entity], NETWORK), body)

    def after(self, parent: State, slot: int, body: BlockBody | None = None, rank: int = 0) -> State:
        """Return the state after applying such a block."""
        return extend(self.rules, parent, self.block(parent, slot, body, rank))

    def vote(self, state: State, voter: int, head: Digest | None = None, source: int | None = None) -> SignedVote:
        """Return a founder's vote in the state's epoch, from epoch `source` or the highest justified checkpoint."""
        at, node = state.checkpoint, self.nodes[voter]
        epoch = max(at.justified) if source is None else source
        successors = at.successors_root(NETWORK)
        vote = Vote(
            node, epoch, at.justified[epoch], at.epoch, at.block, successors, state.id if head is None else head
        )
        return sign_vote(vote, key(voter), NETWORK)

    def votes(self, state: State) -> tuple[SignedVote, ...]:
        """Return all founders' votes in the state's epoch."""
        return tuple(self.vote(state, voter) for voter in range(len(self.nodes)))

    def report(
        self, state: State, epoch: int, number: int, work: Work = FULL, silent: Sequence[int] = ()
    ) -> SignedReport:
        """Return a founder's report for an epoch, signed by its witnesses except those at the `silent` indices."""
        at = checkpoint_at_epoch(state, epoch)
        assert at is not None
        node, root = self.nodes[number], named(0)
        drawn = witnesses(NETWORK, at.seed, epoch, node, at.registry.entities, at.registry.order)
        said = {
            rank: sign_statement(self.keys[one], NETWORK, node, epoch, root, work)
            for rank, one in enumerate(drawn)
            if rank not in silent
        }
        made = assemble(node, epoch, root, said)
        return SignedReport(made, key(number).sign_as_is(report_signable(made, NETWORK)))

    def registration(self, state: State, number: int, pool: bytes | None = None) -> SignedRegistration:
        """Return a registration for the next era that uses the identity key for all roles and has no proof of work."""
        at, keys = state.checkpoint, key(number)
        return sign_registration(
            Registration(
                node=NodeId(keys.public),
                era=at.registry.era + 1,
                checkpoint_hour=at.epoch,
                checkpoint=at.block,
                nonce=bytes(16),
                era_key=keys.public,
                vrf_key=keys.public,
                address=Address(bytes(20)),
                pool=pool,
                capacity=0,
            ),
            keys,
        )


def sign_registration(one: Registration, keys: KeyPair) -> SignedRegistration:
    """Sign a registration with the node's key."""
    return SignedRegistration(one, keys.sign_as_is(registration_signable(one, NETWORK)))


def renamed(state: State, name: Digest, **changes: object) -> State:
    """Return a copy of a state with another ID, for trees of empty blocks."""
    return replace(state, id=name, **changes)  # type: ignore[arg-type]  # the keys are field names
