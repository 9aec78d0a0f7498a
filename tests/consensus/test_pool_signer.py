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
from tests.consensus.clusters import BEGAN, Cluster
from tests.consensus.worlds import NETWORK, key

ACCOUNT = Address(b"p" * 20)
ERA = DEVNET.era_hours * DEVNET.hour_slots
SIGNERS = (1, 2, 3)


class PoolCluster(Cluster):
    """Node 0 is the only founder and stays outside. Node 1 creates a pool of nodes 1 to 4, in which 4 does not sign."""

    def __init__(self, rules_2_era=0, threshold=2, joining=(1, 2, 3, 4), signers=SIGNERS):
        self.messages = []
        self.lost = ()
        super().__init__(1, DEVNET, rules_2_era=rules_2_era, guests=4)
        nodes = self.builder.nodes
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

    def do(self, member, doing):
        doing = [*doing]
        super().do(member, doing)
        for at, action in enumerate(doing):
            if isinstance(action, SendToSigner):
                message = read_pool_message(action.data)
                if isinstance(message, BlockHeader | HeaderSigned):
                    assert any(isinstance(one, Keep) and one.table == POOL_TABLE for one in doing[:at])
                receiver = self.builder.nodes.index(action.peer)
                self.messages.append((member.number, receiver, message))
                if receiver in self.up and not isinstance(message, self.lost):
                    self._queue.append(partial(self._deliver, member.number, receiver, message))

    def _deliver(self, sender, receiver, message):
        self.do(self.up[receiver], self.tell(sender, receiver, message))

    def tell(self, sender, receiver, message):
        node = self.builder.nodes[sender]
        return self.up[receiver].participant.on_pool_message(self.now, node, write_pool_message(message))

    def checkpoint(self):
        return self.up[0].participant.head().checkpoint

    def members(self):
        entities = self.checkpoint().registry.entities
        return {number for number, node in enumerate(self.builder.nodes) if entities.get(node) == self.name}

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
                if headers := [sent for sent in self.messages if isinstance(sent[2], BlockHeader)]:
                    return headers[0]
        raise AssertionError("the pool never led")


@pytest.mark.parametrize("rules_2_era", [None, 0], ids=["rules 1", "rules 2"])
def test_pool_registers_in_every_era_and_its_signers_publish_in_turn(rules_2_era):
    cluster = PoolCluster(rules_2_era).started()
    for _ in range(3):
        assert cluster.members() == {1, 2, 3, 4}
        assert cluster.eras(1)
    published = {number: [*map(read_block, cluster.up[number].spread(Topic.BLOCKS))] for number in cluster.up}
    pooled = {number: [one for one in made if one.header.entity == cluster.name] for number, made in published.items()}
    assert len({number for number in SIGNERS if pooled[number]}) > 1
    assert not pooled[4]
    blocks = [block for made in pooled.values() for block in made]
    assert {len(block.signed.signatures.signatures) for block in blocks} == {2}
    assert len({block.header.slot for block in blocks}) == len(blocks)
    assert ACCOUNT in cluster.checkpoint().electorate.paid
    assert len(cluster.heads()) == 1
    assert {receiver for _, receiver, _ in cluster.messages} == {*SIGNERS}


def test_pool_outlasts_its_creator_and_a_restart_and_lapses_below_its_threshold():
    cluster = PoolCluster().started()
    secret = creator_secret(key(1), cluster.name)
    assert secret not in cluster.up[2].rows[POOL_TABLE, (NETWORK,)]
    cluster.stop(1, 2, 3)
    cluster.start(2)
    cluster.start(3)
    cluster.eras(2)
    assert cluster.eras(1)
    assert cluster.members() == {2, 3, 4}
    cluster.stop(2)
    assert not cluster.eras(2)
    assert not cluster.checkpoint().registry.pools
    assert cluster.checkpoint().registry.entities[cluster.builder.nodes[4]] == cluster.builder.nodes[4]


def test_only_nodes_that_joined_work_or_sign_for_the_pool_and_a_node_can_leave():
    cluster = PoolCluster(joining=(1, 4)).started()
    assert not cluster.checkpoint().registry.pools
    cluster.join(2, cluster.terms)
    cluster.eras(2)
    assert cluster.members() == {1, 2, 4}
    assert 3 not in {sender for sender, _, _ in cluster.messages}
    cluster.join(2, None)
    assert cluster.eras(1), "it signs as long as its work counts for the pool"
    cluster.eras(2)
    assert not cluster.members()
    assert cluster.up[2].participant.pool_signer.membership.secrets == ()
    assert cluster.up[2].participant.pool_signer.name is None


def test_member_leaves_when_the_signers_change_the_account():
    cluster = PoolCluster().started()
    other = Address(b"q" * 20)
    cluster.eras(1)
    for number in (1, 2):
        cluster.join(number, replace(cluster.terms, address=other))
    cluster.eras(4)
    assert cluster.members() == {1, 2}
    assert cluster.up[3].told(PoolLeft) == cluster.up[4].told(PoolLeft) == [PoolLeft(cluster.name, other)]


def test_single_signer_publishes_alone():
    cluster = PoolCluster(threshold=1, signers=(1,)).started()
    assert cluster.eras(1)
    assert not cluster.messages


def test_signers_that_disagree_about_the_builder_sign_only_their_own_header():
    cluster = PoolCluster().started()
    cluster.lost = (Standby,)
    cluster.run(cluster.slot + 2)
    cluster.held_header()
    offers = [sent for sent in cluster.messages if isinstance(sent[2], BlockHeader)]
    assert {sender for sender, _, _ in offers} == {*SIGNERS}
    for sender, receiver, header in offers:
        assert not cluster.tell(sender, receiver, header)


def test_signer_signs_one_valid_header_per_slot_even_after_a_restart():
    cluster = PoolCluster().started()
    builder, signer, header = cluster.held_header()
    participant = cluster.up[signer].participant
    for wrong in (
        replace(header, slot=header.slot - 1),
        replace(header, slot=header.slot + 2),
        replace(header, rank=header.rank % 6 + 1),
        replace(header, parent=Digest(bytes(32))),
    ):
        assert not cluster.tell(builder, signer, wrong)
    (third,) = {*SIGNERS} - {builder, signer}
    for sender, receiver in ((third, signer), (4, signer), (builder, 4)):
        assert not cluster.tell(sender, receiver, header)
    participant.is_on_time = False
    assert not cluster.tell(builder, signer, header)
    participant.is_on_time = True
    row, sent = cluster.tell(builder, signer, header)
    assert not cluster.tell(builder, signer, replace(header, body=Digest(bytes(32))))
    assert not cluster.tell(third, builder, read_pool_message(sent.data)), "the signature is not the sender's"
    assert cluster.tell(signer, builder, read_pool_message(sent.data))
    building = cluster.up[builder].participant
    state = building.next()[0]
    assert building.pool_signer.propose(state, header.slot, header.rank, cluster.name, header.payload, b"\1") == (
        None,
        [],
    )
    cluster.do(cluster.up[signer], [row])
    cluster.stop(signer)
    assert cluster.start(signer).participant.pool_signer.membership.signed_slot == header.slot


def test_signer_stops_when_its_keys_are_in_use_elsewhere():
    cluster = PoolCluster().started()
    builder, signer, header = cluster.held_header()
    cluster.up[signer].participant.signatory.stop()
    assert not cluster.tell(builder, signer, header)


def test_signer_restored_from_its_keys_waits_an_epoch_and_fetches_the_secret():
    cluster = PoolCluster().started()
    cluster.stop(2)
    cluster.start(2, {})
    cluster.join(2, cluster.terms)
    cluster.messages.clear()
    cluster.run((cluster.slot // DEVNET.hour_slots + 2) * DEVNET.hour_slots - 1)
    assert not [one for sender, _, one in cluster.messages if sender == 2 and isinstance(one, Standby | HeaderSigned)]
    cluster.stop(1)
    assert cluster.eras(2)
    assert cluster.up[2].participant.pool_signer.membership.secrets


def test_secret_goes_only_to_signers_and_a_wrong_one_is_not_stored():
    cluster = PoolCluster()
    cluster.lost = (SecretGiven,)
    cluster.run(2 * ERA)
    cluster.stop(1)
    assert not cluster.eras(1), "no signer can build a block"
    cluster.start(1)
    cluster.run(cluster.slot + 2)
    wanted = SecretWanted(cluster.name, cluster.terms.vrf_key)
    assert not cluster.tell(4, 1, wanted)
    assert not cluster.tell(0, 1, wanted)
    (given,) = cluster.tell(2, 1, wanted)
    assert vrf.public_key(read_pool_message(given.data).secret) == cluster.terms.vrf_key
    assert not cluster.tell(1, 2, SecretGiven(cluster.name, bytes(32)))
    assert cluster.tell(1, 2, read_pool_message(given.data))
    assert not cluster.tell(3, 2, read_pool_message(given.data)), "it is stored once"
    known = dict(cluster.up[1].participant.pool_signer.standby)
    cluster.tell(0, 1, Standby(cluster.name, cluster.slot, True))
    cluster.tell(2, 1, Standby(cluster.name, 1_000, True))
    assert cluster.up[1].participant.pool_signer.standby == known


def test_node_without_keys_ignores_pool_messages_and_timers():
    cluster = PoolCluster()
    observer = ConsensusParticipant(cluster.rules, cluster.builder.genesis, BEGAN, None, {})
    observer.start(BEGAN)
    assert not observer.on_pool_message(
        BEGAN, cluster.builder.nodes[1], write_pool_message(Standby(cluster.name, 1, True))
    )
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
