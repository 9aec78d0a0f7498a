"""Voters restored from exported keys after losing their machines: finality resumes and no key equivocates."""

from collections.abc import Collection
from dataclasses import replace
from pathlib import Path
from shutil import rmtree
from typing import Any

import pytest

from consensus.blocks.actions import DoubleHeard, RecordRefused, Silent, Topic
from consensus.blocks.block import headers_conflict, read_block
from consensus.blocks.finality import votes_conflict
from consensus.ids import Millis, NodeId
from consensus.machine.signatory import LocalKeys
from consensus.params import DEVNET
from node.wallet.eras import EraKeyFiles, write
from node.wallet.vault import EraSecrets
from tests.consensus.towns import BEGAN, SLOT, Dweller, Rows, Town
from tests.consensus.worlds import NETWORK, key

pytestmark = pytest.mark.component

HOUR = DEVNET.hour_slots
ERA = DEVNET.era_hours * HOUR


TWIN = 100


class RestorableTown(Town):
    """A simulated network whose nodes store era keys as the daemon does. It remembers every run of each node."""

    def __init__(self, founders: int, folder: Path) -> None:
        self.folder, self.lives, self.late = folder, list[Dweller](), list[bytes]()
        super().__init__(founders, DEVNET)

    def own(self, number: int) -> LocalKeys:
        eras = self.eras(number)
        return replace(
            super().own(number),
            keys_of=eras.keys_of,
            new_keys=eras.new_keys,
            retire=eras.retire,
            has_signed=eras.has_signed,
        )

    def eras(self, number: int) -> EraKeyFiles:
        """Return the era keys in a node's data directory."""
        era = (self.now - BEGAN) // SLOT // ERA
        return EraKeyFiles(self.folder / str(number), key(number), NETWORK, era)

    def start(self, number: int, rows: Rows | None = None) -> Dweller:  # type: ignore[override]
        made = super().start(number, rows)
        self.lives.append(made)
        return made

    def give(self, dweller: Dweller, topic: Topic, data: bytes, author: NodeId) -> Any:
        """Deliver a message, delaying votes signed with the node's own key until after the node would vote itself."""
        if topic is not Topic.VOTES or author != dweller.node:
            return super().give(dweller, topic, data, author)
        self.late.append(data)
        dweller.timers["late", len(self.late) - 1] = Millis(self.now + 300)
        return None

    def _fire(self, dweller: Dweller, name: tuple[str | int, ...]) -> None:
        if name[0] != "late":
            super()._fire(dweller, name)
            return
        del dweller.timers[name]
        super().give(dweller, Topic.VOTES, self.late[int(name[1])], dweller.node)

    def lose(self, *numbers: int) -> None:
        """Destroy these machines and all their data."""
        self.stop(*numbers)
        for number in numbers:
            del self.down[number]
            rmtree(self.folder / str(number))

    def restore(self, number: int, exported: EraSecrets) -> Dweller:
        """Restore a node as `keys import` followed by `run` does."""
        write(self.folder / str(number), key(number), replace(exported, has_signed=True))
        return self.start(number, {})

    def twin(self, number: int, rows: Rows) -> Dweller:
        """Start a second process with a node's keys, beside the running one."""
        twin = Dweller(self, number, rows)
        twin.number = number + TWIN
        self.up[twin.number], self.sides[twin.number] = twin, 0
        self.lives.append(twin)
        self.do(twin, twin.participant.start(self.now))
        self.meet()
        return twin

    def check_no_equivocation(self) -> None:
        """Check that no node signed conflicting votes or headers, was expelled, or had a record rejected."""
        votes = [signed.vote for one in self.lives for signed in one.votes()]
        assert not [1 for one in votes for other in votes if votes_conflict(one, other)]
        headers = [read_block(data).header for one in self.lives for data in one.spread(Topic.BLOCKS)]
        assert not [1 for one in headers for other in headers if headers_conflict(one, other)]
        for one in self.up.values():
            assert one.participant.head().checkpoint.expelled == {}
            assert not one.told(RecordRefused)


@pytest.mark.parametrize(
    ("founders", "lost", "eras_away"),
    [(2, [0], 0), (2, [0], 4), (3, [0], 0), (3, [0], 4), (6, [0, 5], 4), (7, [0, 1, 2], 0)],
)
def test_finality_returns_when_lost_voters_are_restored_from_old_exports(
    founders: int, lost: Collection[int], eras_away: int, tmp_path: Path
) -> None:
    town = RestorableTown(founders, tmp_path)
    town.run(2)
    exported = {number: town.eras(number).secrets for number in lost}
    town.run(3 * ERA + 6)
    before = town.finals()
    assert before == {3 * ERA // HOUR - 1}
    town.lose(*lost)
    town.run(3 * ERA + 8 + eras_away * ERA)
    if eras_away:
        assert max(town.finals()) <= max(before) + 1, "without them there is no quorum"
    for number in lost:
        town.restore(number, exported[number])
    town.run((8 + eras_away) * ERA)
    assert town.finals() == {(8 + eras_away) * ERA // HOUR - 2}
    assert len(town.heads()) == 1
    town.check_no_equivocation()
    assert not any(one.told(DoubleHeard) for one in town.lives)


def test_export_of_earlier_release_restores_voter_if_others_have_quorum(tmp_path: Path) -> None:
    town = RestorableTown(7, tmp_path)
    town.run(3 * ERA + 6)
    town.lose(0)
    made = town.restore(0, EraSecrets(0, bytes(32), (), has_signed=True))
    town.run(8 * ERA)
    assert made.votes()
    assert town.finals() == {8 * ERA // HOUR - 2}
    town.check_no_equivocation()


@pytest.mark.parametrize("slot", range(3 * ERA + 4, 3 * ERA + 9))
@pytest.mark.parametrize("into", [100, 3_100])
def test_immediately_restored_voter_never_equivocates(slot: int, into: int, tmp_path: Path) -> None:
    """In some cases no peer received the last vote, so only waiting avoids a second one."""
    town = RestorableTown(3, tmp_path)
    town.run(2)
    exported = town.eras(0).secrets
    town.run(slot, into)
    town.part([0], [1, 2])
    town.run(slot + 1, into)
    town.lose(0)
    town.part(range(3))
    made = town.restore(0, exported)
    town.run(5 * ERA)
    assert made.told(Silent) == [Silent((slot + 1) // HOUR + 2)]
    assert min(signed.vote.target_hour for signed in made.votes()) == (slot + 1) // HOUR + 2, "after a whole HOUR"
    assert town.finals() == {5 * ERA // HOUR - 2}
    town.check_no_equivocation()


def test_restored_node_without_peers_starts_no_second_chain(tmp_path: Path) -> None:
    """The genesis names this identity as the fallback proposer, so alone it could finalise a second history."""
    town = RestorableTown(2, tmp_path)
    town.run(2 * ERA)
    exported = town.eras(0).secrets
    town.lose(0)
    town.part([1], [0])
    made = town.restore(0, exported)
    town.run(6 * ERA)
    assert not made.votes()
    assert not made.spread(Topic.BLOCKS)
    assert made.told(Silent) == [Silent(0)]
    town.part(range(2))
    town.run(9 * ERA)
    assert town.finals() == {9 * ERA // HOUR - 2}
    town.check_no_equivocation()


def test_restored_node_signs_nothing_while_the_old_machine_runs(tmp_path: Path) -> None:
    town = RestorableTown(3, tmp_path)
    town.run(3 * ERA + 6)
    twin = town.twin(0, {})
    town.run(4 * ERA + 6)
    assert twin.participant.is_doubled
    assert not town.up[0].participant.is_doubled
    for slot in range(4 * ERA + 6, 5 * ERA + 6):  # its owner restarts it repeatedly
        town.run(slot)
        twin = town.twin(0, twin.rows)
    town.run(6 * ERA)
    assert not [one for one in town.lives if one.number == TWIN and one.sent]
    assert town.finals() == {6 * ERA // HOUR - 2}
    town.stop(0)
    twin = town.twin(0, twin.rows)
    town.run(8 * ERA)
    assert town.finals() == {8 * ERA // HOUR - 2}
    town.check_no_equivocation()


def test_old_machine_that_returns_detects_the_restored_one(tmp_path: Path) -> None:
    town = RestorableTown(3, tmp_path)
    town.run(3 * ERA + 6)
    town.stop(0)
    old = town.down.pop(0)
    made = town.start(0, {})
    town.run(5 * ERA + 6)
    assert made.votes()
    twin = town.twin(0, old)
    town.run(8 * ERA)
    assert twin.participant.is_doubled
    assert not made.participant.is_doubled
    assert town.finals() == {8 * ERA // HOUR - 2}
    town.check_no_equivocation()
