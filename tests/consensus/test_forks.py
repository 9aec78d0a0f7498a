"""Fork choice: from the highest justified checkpoint, by weight, then length, then rank, then block ID."""

from dataclasses import replace
from typing import NamedTuple

from hypothesis import given
from hypothesis import strategies as st

from consensus.blocks.checkpoint import EpochChanges
from consensus.blocks.finality import Point
from consensus.blocks.forks import BlockTree
from consensus.blocks.state import State
from consensus.ids import Digest, NodeId
from consensus.params import RULES_3, RULES_4, SERVER_RANK
from tests.consensus.worlds import ChainBuilder, named

GENESIS = ChainBuilder(1).genesis
ROOT = GENESIS.id
VOTERS = [NodeId(named(1_000 + number)) for number in range(6)]


def block(number: int, rank: int = 0, justified: Point | None = None) -> State:
    """Return the post-state of a block whose ID is derived from `number`."""
    point = Point(0, ROOT) if justified is None else justified
    return replace(
        GENESIS, id=named(number), rank=rank, happened=EpochChanges({point.hour: point.block}, GENESIS.happened.final)
    )


class Plan(NamedTuple):
    """One block of a random tree: its parent among the earlier blocks, its ID, its rank and whether it was late."""

    parent: int
    name: int
    rank: int
    late: bool


def build_tree(*plans: Plan) -> tuple[BlockTree, list[Digest]]:
    """Return the tree built from the plans and its block IDs, starting with the root."""
    tree, names = BlockTree(GENESIS), [ROOT]
    for plan in plans:
        parent = names[plan.parent % len(names)]
        tree.add(block(plan.name, plan.rank), parent, is_late=plan.late)
        names.append(named(plan.name))
    return tree, names


def chain(tree: BlockTree, *numbers: int, parent: Digest = ROOT) -> None:
    for number in numbers:
        tree.add(block(number), parent, is_late=False)
        parent = named(number)


# ------------------------------------------------------------------ ordering


def test_head_of_linear_chain_is_last_block() -> None:
    tree = BlockTree(GENESIS)
    assert tree.head({}) == GENESIS
    chain(tree, 1, 2, 3)
    assert tree.head({}).id == named(3)
    assert len(tree) == 4
    assert named(3) in tree
    assert named(4) not in tree
    assert tree.state(named(2)) == block(2)
    assert tree.state(named(4)) is None
    assert tree.parent(named(3)).id == named(2)
    assert tree.parent(ROOT).id == ROOT
    assert [state.id for state in tree.ancestors(named(3))] == [named(3), named(2), named(1), ROOT]


def test_fork_choice_orders_by_weight_length_rank_then_id() -> None:
    tree = BlockTree(GENESIS)
    chain(tree, 1, 2, 3)
    chain(tree, 9)
    assert tree.head({}).id == named(3)
    assert tree.head({VOTERS[0]: named(9)}).id == named(9)
    assert tree.head({VOTERS[0]: named(9), VOTERS[1]: named(1)}).id == named(3)
    ranked = BlockTree(GENESIS)
    ranked.add(block(1, rank=2), ROOT, is_late=False)
    ranked.add(block(2, rank=1), ROOT, is_late=False)
    ranked.add(block(3, rank=1), ROOT, is_late=False)
    assert ranked.head({}).id == named(2)


def test_both_sides_of_a_long_partition_choose_the_same_branch_under_rules_4() -> None:
    def chosen(own: int, length: int, rules: int) -> int:
        tree = BlockTree(GENESIS)
        for side in (100, 200):
            for number in range(side, side + length):
                tree.add(block(number), ROOT if number == side else named(number - 1), is_late=side != own)
        return int.from_bytes(tree.head({}, rules=rules).id, "big") - length + 1

    assert [chosen(own, 5, RULES_4) for own in (100, 200)] == [100, 100]
    assert [chosen(200, 4, RULES_4), chosen(200, 5, RULES_3)] == [200, 200]


def test_late_block_ranks_below_fallback_proposer() -> None:
    tree = BlockTree(GENESIS)
    tree.add(block(1, rank=0), ROOT, is_late=True)
    tree.add(block(2, rank=SERVER_RANK), ROOT, is_late=False)
    assert tree.head({}).id == named(2)
    tree.add(block(0, rank=SERVER_RANK), ROOT, is_late=True)
    assert tree.head({}).id == named(2)
    only_late = BlockTree(GENESIS)
    only_late.add(block(5, rank=0), ROOT, is_late=True)
    only_late.add(block(4, rank=6), ROOT, is_late=True)
    assert only_late.head({}).id == named(4)  # late blocks tie on rank, so the lower ID wins


def test_votes_by_expelled_or_for_unknown_blocks_are_ignored() -> None:
    tree = BlockTree(GENESIS)
    chain(tree, 1)
    chain(tree, 2)
    votes = {VOTERS[0]: named(2), VOTERS[1]: named(77)}
    assert tree.head(votes).id == named(2)
    assert tree.head(votes, expelled=[VOTERS[0]]).id == named(1)
    assert tree.head({VOTERS[1]: named(77)}).id == named(1)


def test_vote_counts_for_all_ancestors() -> None:
    tree = BlockTree(GENESIS)
    chain(tree, 5, 6)
    chain(tree, 1, 2, 3)
    assert tree.head({VOTERS[0]: named(6), VOTERS[1]: named(2), VOTERS[2]: named(5)}).id == named(6)


def test_votes_near_branch_tip_outweigh_fewer_votes_at_other_base() -> None:
    tree = BlockTree(GENESIS)
    chain(tree, 1, 2)
    chain(tree, 5, 6, 7)
    assert tree.head({VOTERS[0]: named(1), VOTERS[1]: named(7), VOTERS[2]: named(6)}).id == named(7)
    assert tree.head({VOTERS[0]: named(1), VOTERS[1]: named(1), VOTERS[2]: named(7)}).id == named(2)


def test_longer_branch_wins_at_every_length() -> None:
    for length in range(1, 6):
        tree = BlockTree(GENESIS)
        chain(tree, *range(10, 10 + length))
        chain(tree, *range(20, 21 + length))
        assert tree.head({}).id == named(20 + length)


# ------------------------------------------------------------------ justified checkpoints


def test_highest_justified_checkpoint_wins_and_lower_id_breaks_tie() -> None:
    tree = BlockTree(GENESIS)
    chain(tree, 1, 2)
    chain(tree, 7)
    assert tree.justify() == Point(0, ROOT)
    tree.add(block(8, justified=Point(4, named(7))), named(7), is_late=False)
    assert tree.head({VOTERS[0]: named(2)}).id == named(2)  # takes effect only at the next epoch
    assert tree.justify() == Point(4, named(7))
    assert tree.head({VOTERS[0]: named(2)}).id == named(8)
    tree.add(block(3, justified=Point(4, named(1))), named(2), is_late=False)
    assert tree.justify() == Point(4, named(1))
    tree.add(block(4, justified=Point(3, named(2))), named(3), is_late=False)
    tree.add(block(9, justified=Point(9, named(99))), named(8), is_late=False)  # justifies an unknown block
    assert tree.justify() == Point(4, named(1))
    assert tree.head({VOTERS[0]: named(9)}).id == named(4)


def test_fork_choice_starts_at_root_if_justified_checkpoint_is_older() -> None:
    tree = BlockTree(block(5, justified=Point(3, named(2))))
    assert tree.head({}).id == named(5)
    chain(tree, 6, parent=named(5))
    assert tree.justify() == Point(3, named(2))
    assert tree.head({}).id == named(6)
    tree.add(block(7, justified=Point(4, named(5))), named(6), is_late=False)
    assert tree.justify() == Point(4, named(5))


# ------------------------------------------------------------------ comparison with the definition

plans = st.lists(
    st.builds(Plan, st.integers(0, 20), st.integers(1, 1 << 40), st.integers(0, 6), st.booleans()),
    max_size=12,
    unique_by=lambda plan: plan.name,
)
heads = st.dictionaries(st.sampled_from(VOTERS), st.integers(0, 14), max_size=6)


def ancestors_of(parents: dict[Digest, Digest], name: Digest) -> list[Digest]:
    """Return a block and all its ancestors."""
    path = [name]
    while parents[path[-1]] != path[-1]:
        path.append(parents[path[-1]])
    return path


@given(plans, heads, st.sets(st.sampled_from(VOTERS), max_size=2))
def test_head_matches_reference_definition(plan: list[Plan], votes: dict[NodeId, int], expelled: set[NodeId]) -> None:
    tree, names = build_tree(*plan)
    parents = {ROOT: ROOT} | {named(one.name): names[one.parent % (at + 1)] for at, one in enumerate(plan)}
    ranks = {named(one.name): 7 if one.late else one.rank for one in plan}
    latest = {voter: names[number] if number < len(names) else named(0) for voter, number in votes.items()}
    at = ROOT
    while children := [name for name in parents if parents[name] == at and name != at]:

        def order(child: Digest) -> tuple[int, int, int, Digest]:
            above = [name for name in parents if child in ancestors_of(parents, name)]
            weight = sum(head in above for voter, head in latest.items() if voter not in expelled)
            length = max(len(ancestors_of(parents, name)) for name in above)
            return -weight, -length, ranks[child], child

        at = min(children, key=order)
    assert tree.head(latest, expelled).id == at


@given(plans, st.integers(0, 12), heads)
def test_pruning_keeps_exactly_final_block_and_descendants(
    plan: list[Plan], number: int, votes: dict[NodeId, int]
) -> None:
    tree, names = build_tree(*plan)
    parents = {ROOT: ROOT} | {named(one.name): names[one.parent % (at + 1)] for at, one in enumerate(plan)}
    final = names[number % len(names)]
    above = {name for name in names if final in ancestors_of(parents, name)}
    latest = {voter: names[at % len(names)] for voter, at in votes.items()}
    inside = {voter: head for voter, head in latest.items() if head in above}
    gone = tree.prune(Point(1, final))
    assert {*gone} == {*names} - above
    assert len(tree) == len(above)
    assert all((name in tree) == (name in above) for name in names)
    assert tree.root == final
    assert tree.parent(final).id == final
    assert [state.id for state in tree.ancestors(final)] == [final]
    assert tree.head(latest).id == tree.head(inside).id
    assert tree.head(latest).id in above
    assert tree.justified == (Point(0, ROOT) if final == ROOT else Point(1, final))


def test_pruning_to_unknown_checkpoint_changes_nothing() -> None:
    tree = BlockTree(GENESIS)
    chain(tree, 1, 2)
    assert tree.prune(Point(3, named(99))) == []
    assert tree.prune(Point(0, ROOT)) == []
    assert len(tree) == 3


def test_pruning_to_current_root_changes_nothing() -> None:
    tree = BlockTree(block(5, justified=Point(3, named(2))))
    chain(tree, 6, parent=named(5))
    assert tree.prune(Point(4, named(5))) == []
    assert tree.justified == Point(3, named(2))
    assert tree.head({}).id == named(6)


def test_pruning_keeps_justified_checkpoint_that_descends_from_final() -> None:
    tree = BlockTree(GENESIS)
    chain(tree, 1, 2)
    chain(tree, 7)
    tree.add(block(3, justified=Point(4, named(2))), named(2), is_late=False)
    tree.justify()
    assert tree.prune(Point(3, named(1))) == [ROOT, named(7)]
    assert tree.justified == Point(4, named(2))
    assert tree.head({}).id == named(3)


def test_branch_with_the_justifying_votes_beats_a_heavier_one_without_them() -> None:
    tree, _ = build_tree(Plan(0, 1, 0, False), Plan(1, 2, 0, False), Plan(2, 3, 0, False))
    tree.add(block(4), named(1), is_late=False)
    tree.add(block(5, justified=Point(1, named(1))), named(4), is_late=False)
    votes = dict.fromkeys(VOTERS, named(3))
    assert tree.head(votes).id == named(3)
    tree.justify()
    assert tree.head(votes).id == named(5)


def test_tree_starts_with_its_final_checkpoint_justified():
    assert BlockTree(block(1), Point(7, named(1))).justified == Point(7, named(1))


def test_branch_is_as_long_as_its_longest_fork():
    tree = BlockTree(GENESIS)
    chain(tree, 1, 2, 3)
    chain(tree, 4, 5, 6, 7)
    chain(tree, 8, parent=named(4))
    assert tree.head({}).id == named(7)
