"""Long-term replication: the network grows, storage nodes appear, and one of them serves corrupt data."""

from dataclasses import replace
from types import SimpleNamespace

import pytest

from consensus.replicas.placement import Registrant
from node.overlay.machine import Finished, Noted, Rejected
from node.overlay.replica_protocol import replica_frames as frames
from node.overlay.replica_protocol.host_messages import AdoptReplicas, Place, RejectReplica, Uncounted
from node.overlay.replica_protocol.replica_frames import OfferAnswer, ReplicaOffer
from node.overlay.replicas.offers import allowance
from node.sessions.replicas.restore import FetchTarget, ReplicaFetcher, ReplicaLostError, ReplicaNotFoundError
from tests.node.overlay.replica_eras import announce, run
from tests.node.overlay.replica_steps import DATA, OWNER, custody, events, receipt_of, reply_to, settled
from tests.node.overlay.replica_world import FAST, Site, World, node_id

SHORT_ERAS = replace(FAST, era_hours=6, overlap_hours=6, ranks_max=4)
GB = 10**9


def grow(world, size):
    """Add nodes without announcing them to the existing ones."""
    new = [Site(world, number) for number in range(len(world.sites), size)]
    world.sites |= {site.node: site for site in new}
    world.registry = tuple(sorted(Registrant(node, node, 1 << 40) for node in world.sites))
    for site in new:
        world.start(site)


def grown_network():
    """Place a chunk among four nodes, then grow the network until none of its storage nodes would be selected."""
    world, chunk = settled(4, limits=SHORT_ERAS)
    grow(world, 90)
    run(world, 30)
    owner = world.sites[OWNER]
    deposit = custody(owner, chunk).deposit
    assert not any(owner.machine._register.takes(node, deposit, j) for node, j in world.holders(chunk).items())
    return world, chunk


@pytest.mark.parametrize("owner_is_online", [True, False])
def test_chunk_with_one_live_replica_is_repaired_after_network_growth(owner_is_online):
    world, chunk = grown_network()
    for node in [*sorted(world.holders(chunk))[:2], *([] if owner_is_online else [OWNER])]:
        world.kill(node)
    run(world, 36)
    assert len(world.holders(chunk)) >= 3


def test_owner_cannot_choose_storage_nodes_of_old_chunk():
    world, chunk = grown_network()
    holder = world.sites[min(world.holders(chunk))]
    known, register = custody(holder, chunk), holder.machine._register
    offer = ReplicaOffer(known.packed, known.signature, 0, (known.signed,))
    others = [site for node, site in world.sites.items() if node not in {OWNER, *world.holders(chunk)}]
    drawn = [site for site in others if register.takes(site.node, known.deposit, 0)]
    assert {reply_to(site, offer) for site in others if site not in drawn} == {OfferAnswer.NOT_PLACED}
    assert reply_to(drawn[0], offer._replace(holders=())) is OfferAnswer.LATE
    assert (
        reply_to(drawn[0], offer._replace(holders=(receipt_of(holder, chunk, holder=node_id(700)),)))
        is OfferAnswer.LATE
    )
    assert reply_to(drawn[0], offer) is OfferAnswer.YES


def test_storage_node_of_old_chunk_cannot_add_accomplices():
    world, chunk = grown_network()
    one, two, _ = (world.sites[node] for node in sorted(world.holders(chunk)))
    known = custody(two, chunk)
    accomplice = next(
        node
        for node in world.sites
        if node not in {OWNER, *known.ring} and not two.machine._register.takes(node, known.deposit, known.mine)
    )
    world.step(
        one, "on_frame", two.node, frames.encode_receipts_notice((receipt_of(two, chunk, holder=accomplice),)), 0
    )
    assert accomplice not in custody(one, chunk).holders
    assert one.events_of(Uncounted)[-1].holder == accomplice


def lose_disk(world):
    owner = world.sites[OWNER]
    owner.rows.clear()
    owner.own.clear()
    world.restart(OWNER)
    return owner


def test_owner_that_lost_disk_recovers_storage_nodes_from_their_lists():
    world, chunk = grown_network()
    deposit = custody(world.sites[OWNER], chunk).deposit
    owner, holders = lose_disk(world), world.holders(chunk)
    order = Place(chunk, deposit.size, deposit.roots, deposit.opened, deposit.seed)
    assert set(holders.items()) <= set(owner.machine.inventory.candidates(order))
    for node in holders:
        inventory = world.sites[node].machine.inventory
        assert inventory.held_for(node_id(9), b"", 10) == ([], b"")
        listed, _ = inventory.held_for(OWNER, b"", 10)
        for adopted in (1, 0):
            world.step(owner, "on_command", 5, AdoptReplicas(node, tuple(listed)))
            assert owner.finished[-1] == Finished(5, adopted)
    assert dict(owner.machine.inventory.recorded_holders(chunk)) == holders
    assert (owner.machine.inventory.deposit(chunk), owner.machine.inventory.copies(chunk)) == (deposit, 3)


def test_list_with_forged_or_foreign_entry_is_rejected():
    world, chunk = settled()
    one, two, _ = sorted(world.holders(chunk))
    (listed,), _ = world.sites[one].machine.inventory.held_for(OWNER, b"", 10)
    owner = lose_disk(world)
    forged = [
        listed._replace(signature=bytes(64)),
        listed._replace(receipt=listed.receipt._replace(signature=bytes(64))),
    ]
    for holder, entry in ((two, listed), *((one, entry) for entry in forged), (one, listed._replace(deposit=b""))):
        rejected, finished = owner.machine.on_command(world.now, 5, AdoptReplicas(holder, (entry,)))
        assert (type(rejected.fact), finished) == (Rejected, Finished(5, None))
    assert not owner.machine._custodies


# A storage node appears


def test_new_node_gets_replica_within_a_minute_despite_late_directory():
    world, chunk = settled(3, epochs=2.1)
    assert len(world.holders(chunk)) == 2
    before = world.registry
    grow(world, 4)
    newcomer = world.sites[node_id(3)]
    newcomer.machine._register._registries = dict.fromkeys(newcomer.machine._register._registries, before)
    world.step(world.sites[OWNER], "on_registry", world.now // FAST.epoch_ms // FAST.era_hours, world.registry)
    world.run(10 / 3600)
    announce(world)
    world.run(60 / 3600)
    assert len(world.holders(chunk)) == 3


def test_replica_is_placed_when_offline_node_connects():
    world = World(4)
    world.strike()
    world.kill(node_id(3))
    chunk = world.place(OWNER, DATA)
    world.run(2.1)
    world.restart(node_id(3))
    world.step(world.sites[OWNER], "on_peer_up", node_id(3), False)
    world.run(60 / 3600)
    assert len(world.holders(chunk)) == 3


# A storage node serves corrupt data


def test_rejected_node_is_replaced_and_stays_out_despite_signing():
    world, chunk = settled(limits=replace(FAST, era_hours=6, overlap_hours=6))
    liar = world.sites[min(world.holders(chunk))]
    liar.machine._repairs.on_released = lambda *_: []
    world.step(world.sites[OWNER], "on_command", 0, RejectReplica(chunk, liar.node))
    run(world, 1)
    for node in world.sites.keys() - {liar.node}:
        world.restart(node)
    run(world, 20)
    honest = {node: j for node, j in world.holders(chunk).items() if node != liar.node}
    assert sorted(honest.values()) == [0, 1, 2]
    assert all(liar.node not in custody(world.sites[node], chunk).holders for node in (OWNER, *honest))


def test_four_node_network_resends_rejected_replica_to_same_node():
    world, chunk = settled(4)
    site = world.sites[min(world.holders(chunk))]
    site.disk = dict.fromkeys(site.disk, b"rot")
    world.step(world.sites[OWNER], "on_command", 0, RejectReplica(chunk, site.node))
    world.run(3)
    assert len(world.holders(chunk)) == 3
    assert all(len(custody(one, chunk).ring) == 3 for one in world.sites.values())


async def test_restore_asks_a_node_that_was_rejected_while_its_disk_was_away():
    world, chunk = settled()
    owner, holder = world.sites[OWNER], min(world.holders(chunk).items())
    world.step(owner, "on_command", 0, RejectReplica(chunk, holder[0], is_corrupt=False))

    class OnlyCopy(ReplicaFetcher):
        async def _gather(self, _sought, holders):
            return DATA if holder in holders else None

    survey = SimpleNamespace(has_listed_recently=lambda _node: True)
    fetcher = OnlyCopy(OWNER, None, owner.machine.inventory, survey, None, None, None, None, tuple)
    order = SimpleNamespace(chunk=chunk, deposit=lambda *_: custody(owner, chunk).deposit)
    assert await fetcher.fetch(FetchTarget(order, b"", bool, ())) == DATA


@pytest.mark.parametrize("offline", [0, 1])
async def test_restore_advises_another_attempt_only_while_a_storage_node_is_silent(offline):
    world, chunk = settled()
    owner, silent = world.sites[OWNER], sorted(world.holders(chunk))[:offline]

    class Emptied(ReplicaFetcher):
        async def _gather(self, sought, holders):
            for holder in holders:
                if holder[0] not in silent:
                    sought.on_refusal(holder)

    survey = SimpleNamespace(has_listed_recently=lambda _node: False)
    fetcher = Emptied(OWNER, None, owner.machine.inventory, survey, None, None, None, None, tuple)
    order = SimpleNamespace(chunk=chunk, deposit=lambda *_: custody(owner, chunk).deposit)
    with pytest.raises(ReplicaNotFoundError, match="try again later" if offline else "only a backup") as raised:
        await fetcher.fetch(FetchTarget(order, b"", bool, ()))
    assert isinstance(raised.value, ReplicaLostError) == (not offline)


def test_refusing_node_is_replaced_but_keeps_its_replica():
    world, chunk = settled()
    node = min(world.holders(chunk))
    world.step(world.sites[OWNER], "on_command", 0, RejectReplica(chunk, node, is_corrupt=False))
    world.run(1)
    assert (node in world.holders(chunk), len(world.holders(chunk))) == (True, 4)
    assert node not in custody(world.sites[OWNER], chunk).holders


def test_last_replica_is_never_rejected_and_only_owner_revokes():
    world, chunk = settled(2)
    owner, holder = world.sites.values()
    owner.own.clear()
    assert owner.machine.on_command(world.now, 0, RejectReplica(chunk, holder.node)) == []
    (refusal,) = holder.machine.on_frame(world.now, node_id(5), frames.encode_revoked(chunk, OWNER))
    assert refusal == Noted(Rejected(node_id(5), "a revocation that is not the owner's"))
    assert len(world.holders(chunk)) == 1
    assert events(world, Rejected) == []


# Per-owner quotas


def fill(capacity, nodes, owners):
    """Let each owner in turn send 100 MB chunks until the storage node refuses; return the GB stored per owner."""
    held = {}
    for owner in map(node_id, owners):
        others = {node_id(number) for number in range(1, nodes)} - {owner}
        while allowance(capacity, 10 * GB, owner, others, held) >= GB // 10:
            held[owner] = held.get(owner, 0) + GB // 10
    return [round(held.get(node_id(number), 0) / GB) for number in owners]


def test_four_nodes_can_fill_disks_and_late_member_still_finds_space():
    assert fill(600 * GB, 2, [1]) == [600]
    assert fill(600 * GB, 4, [1, 2, 3]) == [560, 20, 20]


def test_large_network_caps_owner_at_a_quarter_and_starves_no_owner():
    shares = fill(500 * GB, 51, range(1, 51))
    assert (shares[0], min(shares), sum(shares)) == (125, 1, 500)
    assert fill(20 * GB, 51, [1]) == [10]
