"""Pools on running participants: registration, threshold signing, absent signers, consent and slashing protection."""

from dataclasses import replace
from functools import partial

import pytest

from consensus import vrf
from consensus.blocks.actions import Keep, NewBlock, PoolLeft, SendToSigner, Topic
from consensus.blocks.block import BlockHeader, read_block
from consensus.encoding import MalformedError
from consensus.ids import Address, Digest
from consensus.machine.participant import ConsensusParticipant
from consensus.machine.pool_messages import (
    POOL_MESSAGE_BYTES_MAX,
    HeaderSigned,
    SecretGiven,
    SecretWanted,
    Standby,
    read_pool_message,
    write_pool_message,
)
from consensus.machine.pool_terms import POOL_TABLE, check_terms, creator_secret, new_terms
from consensus.members.admission import pool_id
from consensus.params import DEVNET, RANKS
from tests.consensus.towns import BEGAN, Town
from tests.consensus.worlds import NETWORK, key

ACCOUNT = Address(b"p" * 20)
ERA = DEVNET.era_hours * DEVNET.hour_slots
SIGNERS = (1, 2, 3)


class PoolTown(Town):
    """Node 0 is the only founder and stays outside. Node 1 creates a pool of nodes 1 to 4, in which 4 does not sign."""

    def __init__(self, rules_2_era=0, threshold=2, joining=(1, 2, 3, 4), signers=SIGNERS):
        self.messages = []
        self.lost = ()
        super().__init__(1, DEVNET, rules_2_era=rules_2_era, guests=4)
        nodes = self.village.nodes
        self.terms = new_terms(key(1), NETWORK, [nodes[one] for one in signers], threshold, nodes[1:], ACCOUNT)
        self.name = pool_id(self.terms, NETWORK)
        for number in joining:
            self.join(number, self.terms)

    def own(self, number):
        return replace(super().own(number), has_signed=self.slot > ERA)

    @property
    def slot(self):
        return (self.now - BEGAN) // DEVNET.slot_ms

    def join(self, number, terms):
        self.do(self.up[number], self.up[number].participant.pool_signer.set_terms(terms, self.slot // ERA))

    def do(self, dweller, doing):
        doing = [*doing]
        super().do(dweller, doing)
        for at, action in enumerate(doing):
            if isinstance(action, SendToSigner):
                message = read_pool_message(action.data)
                if isinstance(message, BlockHeader | HeaderSigned):
                    assert any(isinstance(one, Keep) and one.table == POOL_TABLE for one in doing[:at])
                receiver = self.village.nodes.index(action.peer)
                self.messages.append((dweller.number, receiver, message))
                if receiver in self.up and not isinstance(message, self.lost):
                    self._queue.append(partial(self._deliver, dweller.number, receiver, message))

    def _deliver(self, sender, receiver, message):
        self.do(self.up[receiver], self.tell(sender, receiver, message))

    def tell(self, sender, receiver, message):
        node = self.village.nodes[sender]
        return self.up[receiver].participant.on_pool_message(self.now, node, write_pool_message(message))

    def checkpoint(self):
        return self.up[0].participant.head().checkpoint

    def members(self):
        entities = self.checkpoint().registry.entities
        return {number for number, node in enumerate(self.village.nodes) if entities.get(node) == self.name}

    def eras(self, count):
        """Run for some eras, and return the pool's blocks that node 0 accepted meanwhile."""
        known = len(self.up[0].told(NewBlock))
        self.run(self.slot + 1 + count * ERA)
        assert not self.checkpoint().expelled
        return [block for block in self.up[0].told(NewBlock)[known:] if block.entity == self.name]

    def started(self):
        self.run(2 * ERA + 2)
        return self

    def held_header(self):
        """Run until a builder sends a header, and withhold it. Return the builder, another signer and the header."""
        self.lost = (*self.lost, BlockHeader)
        self.messages.clear()
        first = self.slot + 1
        for slot in range(first, first + 2 * ERA):
            for rank in range(RANKS + 1):
                self.run(slot, rank * DEVNET.rank_ms)
                if found := [sent for sent in self.messages if isinstance(sent[2], BlockHeader)]:
                    return found[0]
        raise AssertionError("the pool never led")


@pytest.mark.parametrize("rules_2_era", [None, 0], ids=["rules 1", "rules 2"])
def test_pool_registers_in_every_era_and_its_signers_publish_in_turn(rules_2_era):
    town = PoolTown(rules_2_era).started()
    for _ in range(3):
        assert town.members() == {1, 2, 3, 4}
        assert town.eras(1)
    published = {number: [*map(read_block, town.up[number].spread(Topic.BLOCKS))] for number in town.up}
    pooled = {number: [one for one in made if one.header.entity == town.name] for number, made in published.items()}
    assert len({number for number in SIGNERS if pooled[number]}) > 1
    assert not pooled[4]
    blocks = [block for made in pooled.values() for block in made]
    assert {len(block.signed.signatures.signatures) for block in blocks} == {2}
    assert len({block.header.slot for block in blocks}) == len(blocks)
    assert ACCOUNT in town.checkpoint().electorate.paid
    assert len(town.heads()) == 1
    assert {receiver for _, receiver, _ in town.messages} == {*SIGNERS}


def test_pool_outlasts_its_creator_and_a_restart_and_lapses_below_its_threshold():
    town = PoolTown().started()
    secret = creator_secret(key(1), town.name)
    assert secret not in town.up[2].rows[POOL_TABLE, (NETWORK,)]
    town.stop(1, 2, 3)
    town.start(2)
    town.start(3)
    town.eras(2)
    assert town.eras(1)
    assert town.members() == {2, 3, 4}
    town.stop(2)
    assert not town.eras(2)
    assert not town.checkpoint().registry.pools
    assert town.checkpoint().registry.entities[town.village.nodes[4]] == town.village.nodes[4]


def test_only_nodes_that_joined_work_or_sign_for_the_pool_and_a_node_can_leave():
    town = PoolTown(joining=(1, 4)).started()
    assert not town.checkpoint().registry.pools
    town.join(2, town.terms)
    town.eras(2)
    assert town.members() == {1, 2, 4}
    assert 3 not in {sender for sender, _, _ in town.messages}
    town.join(2, None)
    assert town.eras(1), "it signs as long as its work counts for the pool"
    town.eras(2)
    assert not town.members()
    assert town.up[2].participant.pool_signer.membership.secrets == ()
    assert town.up[2].participant.pool_signer.name is None


def test_member_leaves_when_the_signers_change_the_account():
    town = PoolTown().started()
    other = Address(b"q" * 20)
    town.eras(1)
    for number in (1, 2):
        town.join(number, replace(town.terms, address=other))
    town.eras(4)
    assert town.members() == {1, 2}
    assert town.up[3].told(PoolLeft) == town.up[4].told(PoolLeft) == [PoolLeft(town.name, other)]


def test_single_signer_publishes_alone():
    town = PoolTown(threshold=1, signers=(1,)).started()
    assert town.eras(1)
    assert not town.messages


def test_signers_that_disagree_about_the_builder_sign_only_their_own_header():
    town = PoolTown().started()
    town.lost = (Standby,)
    town.run(town.slot + 2)
    town.held_header()
    offers = [sent for sent in town.messages if isinstance(sent[2], BlockHeader)]
    assert {sender for sender, _, _ in offers} == {*SIGNERS}
    for sender, receiver, header in offers:
        assert not town.tell(sender, receiver, header)


def test_signer_signs_one_valid_header_per_slot_even_after_a_restart():
    town = PoolTown().started()
    builder, signer, header = town.held_header()
    participant = town.up[signer].participant
    for wrong in (
        replace(header, slot=header.slot - 1),
        replace(header, slot=header.slot + 2),
        replace(header, rank=header.rank % 6 + 1),
        replace(header, parent=Digest(bytes(32))),
    ):
        assert not town.tell(builder, signer, wrong)
    (third,) = {*SIGNERS} - {builder, signer}
    for sender, receiver in ((third, signer), (4, signer), (builder, 4)):
        assert not town.tell(sender, receiver, header)
    participant.is_on_time = False
    assert not town.tell(builder, signer, header)
    participant.is_on_time = True
    row, sent = town.tell(builder, signer, header)
    assert not town.tell(builder, signer, replace(header, body=Digest(bytes(32))))
    assert not town.tell(third, builder, read_pool_message(sent.data)), "the signature is not the sender's"
    assert town.tell(signer, builder, read_pool_message(sent.data))
    building = town.up[builder].participant
    state = building.next()[0]
    assert building.pool_signer.propose(state, header.slot, header.rank, town.name, header.payload, b"\1") == (None, [])
    town.do(town.up[signer], [row])
    town.stop(signer)
    assert town.start(signer).participant.pool_signer.membership.signed_slot == header.slot


def test_signer_stops_when_its_keys_are_in_use_elsewhere():
    town = PoolTown().started()
    builder, signer, header = town.held_header()
    town.up[signer].participant.signatory.stop()
    assert not town.tell(builder, signer, header)


def test_signer_restored_from_its_keys_waits_an_epoch_and_fetches_the_secret():
    town = PoolTown().started()
    town.stop(2)
    town.start(2, {})
    town.join(2, town.terms)
    town.messages.clear()
    town.run((town.slot // DEVNET.hour_slots + 2) * DEVNET.hour_slots - 1)
    assert not [one for sender, _, one in town.messages if sender == 2 and isinstance(one, Standby | HeaderSigned)]
    town.stop(1)
    assert town.eras(2)
    assert town.up[2].participant.pool_signer.membership.secrets


def test_secret_goes_only_to_signers_and_a_wrong_one_is_not_stored():
    town = PoolTown()
    town.lost = (SecretGiven,)
    town.run(2 * ERA)
    town.stop(1)
    assert not town.eras(1), "no signer can build a block"
    town.start(1)
    town.run(town.slot + 2)
    wanted = SecretWanted(town.name, town.terms.vrf_key)
    assert not town.tell(4, 1, wanted)
    assert not town.tell(0, 1, wanted)
    (given,) = town.tell(2, 1, wanted)
    assert vrf.public_key(read_pool_message(given.data).secret) == town.terms.vrf_key
    assert not town.tell(1, 2, SecretGiven(town.name, bytes(32)))
    assert town.tell(1, 2, read_pool_message(given.data))
    assert not town.tell(3, 2, read_pool_message(given.data)), "it is stored once"
    known = dict(town.up[1].participant.pool_signer.standby)
    town.tell(0, 1, Standby(town.name, town.slot, True))
    town.tell(2, 1, Standby(town.name, 1_000, True))
    assert town.up[1].participant.pool_signer.standby == known


def test_node_without_keys_ignores_pool_messages_and_timers():
    town = PoolTown()
    observer = ConsensusParticipant(town.rules, town.village.genesis, BEGAN, None, {})
    observer.start(BEGAN)
    assert not observer.on_pool_message(BEGAN, town.village.nodes[1], write_pool_message(Standby(town.name, 1, True)))
    assert not observer.wake(BEGAN, ("pool", 0))


NODES = [key(number).public for number in range(65)]
TERMS = new_terms(key(0), NETWORK, NODES[:4], 3, (), ACCOUNT)


@pytest.mark.parametrize(
    ("change", "reason"),
    [
        ({"threshold": 2}, "majority of the signers, from 3 to 4"),
        ({"threshold": 5}, "majority of the signers, from 3 to 4"),
        ({"keys": tuple(NODES[:17]), "threshold": 9}, "at most 16 signers"),
        ({"members": tuple(NODES)}, "and 64 members"),
        ({"keys": (NODES[0],) * 4}, "twice"),
        ({"members": tuple(NODES[:3])}, "every signer must be a member"),
        ({"members": (*NODES[:4], bytes(32))}, "not a valid public key"),
        ({"address": bytes(20)}, "cannot receive rewards"),
    ],
)
def test_unsafe_terms_are_refused(change, reason):
    with pytest.raises(MalformedError, match=reason):
        check_terms(replace(TERMS, **change))


@pytest.mark.parametrize("data", [b"", b"\x06", b"\x00\x00", bytes(POOL_MESSAGE_BYTES_MAX + 1)])
def test_malformed_message_is_refused(data):
    with pytest.raises(MalformedError):
        read_pool_message(data)
