"""While finality waits, old blocks move to storage, and the network behaves as if they had not."""

import gc
from dataclasses import replace

import pytest

from consensus.blocks.actions import RecordRefused
from consensus.blocks.compression import MARK
from consensus.blocks.state import State
from consensus.history import checkpoint_sync, paged_tree
from consensus.history.handover_log import HandOverLog
from consensus.history.proof import check, genesis_trust, read_proof
from consensus.history.succession import NEWEST, with_hand_overs
from consensus.machine import participant as participant_module
from consensus.params import DEVNET
from tests.consensus.clusters import Cluster, verify

STALL = 12
END = 64


@pytest.fixture(autouse=True)
def small_pages(monkeypatch):
    monkeypatch.setattr(paged_tree, "RECENT_BLOCKS", 4)
    monkeypatch.setattr(paged_tree, "PAGE_BLOCKS", 8)


def club(rules_3_era=0, voters=3):
    cluster = Cluster(voters, replace(DEVNET, era_hours=6), rules_2_era=0, rules_3_era=rules_3_era)
    cluster.run(STALL)
    return cluster


def stalled(rules_3_era=0):
    """Return a club in which only node 0 has run for a long time."""
    cluster = club(rules_3_era)
    cluster.stop(1, 2)
    cluster.run(END)
    assert len(cluster.up[0].participant.tree.pages) >= 3
    return cluster


def restart(cluster, number=0):
    cluster.stop(number)
    return cluster.start(number).participant


def assert_recovers(cluster):
    """Assert that finality returns with valid proofs and a complete chain, and that no page remains."""
    slot = cluster.up[0].participant.slot_at(cluster.now)
    cluster.run(slot + 22)
    assert len(cluster.heads()) == 1
    for node in cluster.up.values():
        me = node.participant
        assert me.final.hour > slot // 4
        proof = with_hand_overs(read_proof(node.stored("proof", NEWEST)), HandOverLog(node.stored))
        check(proof, genesis_trust(cluster.spec), verify)
        assert proof.finality.point.hour > slot // 4
        if (row := node.stored("proof", b"last")) is not None:
            check(with_hand_overs(read_proof(row), HandOverLog(node.stored)), genesis_trust(cluster.spec), verify)
        assert all(me.block(me.finalised.past.at(height + 1)) for height in range(me.finalised.past.height))
        assert {key[0] for table, key in node.rows if table == "snapshot"} <= {b"last", b"votes"}
        assert sum(table == "blocks" for table, _ in node.rows) == me.finalised.past.height + len(me.tree) - 1
        assert not node.told(RecordRefused)
    head = cluster.heads()
    assert {restart(cluster).head().id} == head


def test_states_in_memory_and_blocks_replayed_at_startup_are_bounded(monkeypatch):
    def states():
        gc.collect()
        return sum(type(one) is State for one in gc.get_objects())

    cluster = stalled()
    cluster.rules = replace(cluster.rules, shared=None)
    me = restart(cluster)
    cluster.run(2 * END)
    before = states()
    cluster.run(3 * END)
    assert states() <= before + 16
    replayed = []
    extend = participant_module.extend
    monkeypatch.setattr(participant_module, "extend", lambda *given: replayed.append(1) or extend(*given))
    again = restart(cluster)
    assert len(replayed) < 48 < 180 < me.head().height
    assert (again.head(), again.latest) == (me.head(), me.latest)


@pytest.mark.parametrize("rules_3_era", [pytest.param(None, marks=pytest.mark.long), 0])
def test_finality_returns_when_a_voter_does(rules_3_era):
    cluster = stalled(rules_3_era)
    blocks = [row for (table, _), row in cluster.up[0].rows.items() if table == "blocks"]
    assert {row.startswith(MARK) for row in blocks} == {rules_3_era == 0}
    restart(cluster)
    cluster.start(1)
    assert cluster.up[1].participant.tree.pages, "a node that catches up pages too"
    assert_recovers(cluster)
    cluster.run(END + 50)
    checkpoint_sync.accept(cluster.spec, checkpoint_sync.sections(cluster.up[0].stored), verify)


def test_unpaged_store_is_paged_at_startup_and_gives_the_same_answers(monkeypatch):
    with monkeypatch.context() as patch:
        patch.setattr(paged_tree, "RECENT_BLOCKS", 10_000)
        cluster = club(None)
        cluster.stop(1, 2)
        cluster.run(END)
    whole = cluster.up[0].participant
    restart(cluster)
    paged = restart(cluster)
    assert paged.tree.pages
    assert not whole.tree.pages
    head = whole.head()
    assert [*paged.tree.branch(head.id)] == [*whole.tree.outline(head.id)][::-1]
    for state in whole.tree.ancestors(head.id):
        assert paged.tree.state(state.id) == state
        assert paged.finalised.seed_of(paged.tree, head, state.slot) == state.seed
        assert paged.tree.head({}) == head
    for state in whole.tree.ancestors(head.id):
        assert paged.tree.parent(state.id).id == whole.tree.parent(state.id).id


def test_long_forks_from_paged_blocks_merge():
    cluster = club(voters=5)
    cluster.stop(2, 3, 4)
    cluster.run(38)
    cluster.part([0], [1, 2, 3, 4])
    cluster.run(END + 8)
    cluster.part(range(5))
    cluster.run(END + 28)
    (head,) = cluster.heads()
    assert restart(cluster).head().id == head
    cluster.start(2)
    cluster.start(3)
    assert_recovers(cluster)


def test_isolated_node_gives_up_its_pages_for_the_final_chain():
    cluster = club()
    cluster.part([0], [1, 2])
    cluster.run(END)
    assert cluster.up[0].participant.tree.pages
    cluster.part(range(3))
    assert_recovers(cluster)


def test_node_that_syncs_through_two_stalls_can_prove_the_handovers_between_them(monkeypatch):
    monkeypatch.setattr(paged_tree, "RECENT_BLOCKS", 1)
    monkeypatch.setattr(paged_tree, "PAGE_BLOCKS", 4)
    cluster = stalled()
    cluster.start(1)
    cluster.run(END + 36)
    cluster.stop(1)
    cluster.run(2 * END + 4)
    cluster.start(2)
    cluster.start(1)
    assert_recovers(cluster)


def test_pages_are_validated_again_under_other_rules():
    cluster = stalled(None)
    cluster.rules = replace(cluster.rules, spec=replace(cluster.spec, rules_3_era=2), shared=None)
    for _ in range(2):
        assert restart(cluster).head().slot == 2 * 24 - 1


@pytest.mark.parametrize("damage", ["index", "state", "block", "other block"])
def test_damaged_pages_are_fetched_again(damage):
    cluster = stalled()
    cluster.start(1)
    me = cluster.up[0].participant
    rows = cluster.up[0].rows
    for page in [*me.tree.pages][-2 : -1 if damage == "index" else None]:
        key = ("blocks", (page.last,)) if "block" in damage else ("snapshot", (damage.encode() + page.last,))
        rows[key] = me.block(page.parent) if damage == "other block" else rows[key][:-9]
        rows["snapshot", (b"credits" + page.last,)] = b""
    rows["snapshot", (b"votes",)] = b""
    restart(cluster)
    assert_recovers(cluster)


def test_damaged_page_with_a_final_checkpoint_is_fetched_again(monkeypatch):
    monkeypatch.setattr(paged_tree, "RECENT_BLOCKS", 1)
    monkeypatch.setattr(paged_tree, "PAGE_BLOCKS", 4)
    cluster = stalled()
    cluster.start(1)
    cluster.run(END + 20)
    late = cluster.start(2)
    for page in late.participant.tree.pages:
        late.rows["snapshot", (b"state" + page.last,)] = b""
    before = late.participant.final
    cluster.run(END + 20, 0)
    assert late.participant.final == before
    assert_recovers(cluster)


def test_blocks_stay_in_memory_until_the_host_has_stored_them(monkeypatch):
    cluster = club()
    cluster.stop(1, 2)
    tree = cluster.up[0].participant.tree
    with monkeypatch.context() as patch:
        patch.setattr(tree._pages, "_stored", lambda _table, _key: None)
        cluster.run(END)
    assert not tree.pages
    cluster.run(END + 4)
    assert tree.pages


def test_replay_stops_at_a_valid_block_that_the_index_does_not_name(monkeypatch):
    tree = stalled().up[0].participant.tree
    page = [*tree.pages][-1]
    *earlier, last = tree._pages.entries(page)
    stored = tree._pages._stored
    other = bytes(32)
    monkeypatch.setattr(tree._pages, "entries", lambda _page: [*earlier, last._replace(id=other)])
    monkeypatch.setattr(tree._pages, "_stored", lambda table, key: stored(table, last.id if key == other else key))
    assert [state.id for _, state in tree._pages.replay(page)] == [entry.id for entry in earlier] != []
