"""Leases, on a few real replication machines with epochs of a day."""

from random import Random

import pytest

from consensus.encoding import MalformedError, encode
from consensus.ids import Digest, NodeId
from consensus.replicas.terms import StorageTerms
from consensus.time_units import DAY_MS
from netsim.engine.nodes import Node
from netsim.replicas.holder import Strike
from netsim.replicas.leases import LISTED_DAYS, REPLICA_BYTES, LeaseNetwork, daily_limits
from node.overlay.replica_protocol import replica_frames as frames
from node.overlay.replica_protocol.host_messages import KeepAtMost, Stored, WithdrawChunk
from node.overlay.replicas import leases, reclaim
from node.overlay.replicas.leases import LATE_RETURN, OWN_RENEWAL, LeaseRecord, read_own_renewal

TERM = 40
LAPSE = LISTED_DAYS + TERM + 3


class Club(LeaseNetwork):
    """Storage nodes with space for four replicas and the reserve, and an owner of `chunks` that is switched off."""

    def __init__(
        self, holders: int = 3, chunks: int = 4, term: int | None = TERM, seed: int = 1, disk: int = 5
    ) -> None:
        super().__init__(seed, daily_limits(StorageTerms(3, term), disk, challenge_days=3))
        for _ in range(holders):
            self.add_node(is_holder=True)
        self.owner, self.newcomer = self.add_node(is_holder=False), self.add_node(is_holder=False)
        self.wait(0.5)
        self.chunks = [self.place(self.owner) for _ in range(chunks)]
        self.stop(self.owner)

    def wait(self, days: float) -> None:
        self.world.run(self.world.now + int(days * DAY_MS))

    def place(self, owner: Node) -> Digest:
        chunk = self.record(owner)
        self.wait(1)
        return chunk

    def stop(self, node: Node) -> None:
        self.world.stop_node(node.index, "away")

    def visit(self) -> None:
        self.world.start(self.owner)
        self.wait(1)
        self.stop(self.owner)

    def lapsed(self) -> list[bool]:
        return [node.machine.part.leases.is_lapsed(self.owner.id) for node in self.holders if node.up]

    def copies(self) -> list[int]:
        return sorted(map(self.count_copies, self.chunks))


def test_full_disks_refuse_until_the_lease_lapses_and_then_free_only_what_is_needed() -> None:
    club = Club()
    chunk = club.place(club.newcomer)
    club.wait(TERM)
    assert (club.count_copies(chunk), club.copies()) == (0, [3, 3, 3, 3])
    club.world.command(club.newcomer.index, WithdrawChunk(chunk))
    club.wait(LAPSE)
    assert (club.lapsed(), club.copies()) == ([True] * 3, [3, 3, 3, 3])
    assert (club.count_copies(club.place(club.newcomer)), sum(club.copies())) == (3, 9)


def test_surplus_copies_go_first_and_are_not_repaired_until_the_owner_returns() -> None:
    club = Club()
    club.wait(LAPSE)
    for node in club.holders:
        club.world.command(node.index, KeepAtMost(2 * REPLICA_BYTES, at_once=True))
        club.wait(0.1)
        club.world.command(node.index, KeepAtMost(5 * REPLICA_BYTES))
    stored = club.world.facts[Stored]
    club.wait(30)
    assert (club.copies(), club.world.facts[Stored]) == ([1, 1, 2, 2], stored)
    club.world.start(club.owner)
    club.wait(10)
    assert (club.lapsed(), club.copies()) == ([False] * 3, [3, 3, 3, 3])


def copies_after_shrinking_at_once(seed: int, keeps: tuple[int, ...]) -> list[int]:
    """Return the copies of ten lapsed chunks after all holders have made space without hearing of each other."""
    club = Club(holders=len(keeps), chunks=10, term=2, seed=seed, disk=12)
    club.wait(LISTED_DAYS + 5)
    assert (club.lapsed(), club.copies()) == ([True] * len(keeps), [len(keeps)] * 10)
    for node, kept in zip(club.holders, keeps, strict=True):
        club.world.command(node.index, KeepAtMost(kept * REPLICA_BYTES, at_once=True))
    club.wait(0.1)
    return club.copies()


@pytest.mark.parametrize("seed", range(4))
@pytest.mark.parametrize("keeps", [(5, 5), (2, 9), (6, 3)])
def test_two_holders_that_make_space_at_once_lose_no_chunk_while_another_is_duplicated(seed, keeps) -> None:
    spare = sum(keeps) - 10
    expected = [1] * (10 - spare) + [2] * spare if spare >= 0 else [0] * -spare + [1] * (10 + spare)
    assert copies_after_shrinking_at_once(seed, keeps) == expected


@pytest.mark.parametrize("seed", range(4))
def test_three_holders_that_make_space_at_once_keep_a_copy_of_each_chunk(seed: int) -> None:
    copies = copies_after_shrinking_at_once(seed, (5, 5, 5))
    assert (min(copies), sum(copies)) == (1, 15)


@pytest.mark.parametrize(("days", "is_late"), [(TERM - 5, False), (LAPSE, True)])
@pytest.mark.parametrize("knows_its_renewal", [True, False])
def test_returning_owner_learns_of_a_lapse(days: int, is_late: bool, knows_its_renewal: bool) -> None:
    club = Club()
    club.wait(days)
    if knows_its_renewal:
        for node in club.holders:  # they cannot report it
            club.stop(node)
    else:
        del club.owner.records["replicas", OWN_RENEWAL]
    club.world.start(club.owner)
    first_day = club.day
    club.wait(4)
    returned = read_own_renewal(club.owner.records.get(("replicas", LATE_RETURN)))
    assert returned in (range(first_day, first_day + 4) if is_late else [None])


def test_smaller_offer_without_a_successor_removes_only_lapsed_replicas(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(leases, "SAMPLE_SIZE", 2)
    monkeypatch.setattr(reclaim, "CANDIDATES", 1)
    club = Club()
    club.world.command(club.holders[0].index, KeepAtMost(0))
    club.wait(TERM)
    assert club.copies() == [3, 3, 3, 3]
    club.wait(20)
    assert club.copies() == [2, 2, 2, 2]


def replace_holders(club: Club) -> None:
    for _ in range(3):
        club.depart(club.holders[0])
        club.add_node(is_holder=True)
        club.wait(14)


def test_repair_passes_the_count_on_and_continues_while_there_is_space() -> None:
    club = Club(chunks=1)
    club.wait(LAPSE - 42)
    for _ in range(2):
        replace_holders(club)
        assert (club.lapsed(), club.copies()) == ([True] * 3, [3])


def test_owner_with_only_its_key_renews_with_holders_that_it_never_knew() -> None:
    club = Club(chunks=1)
    replace_holders(club)
    club.owner.records.clear()
    club.visit()
    club.wait(TERM)
    assert (club.lapsed(), club.copies()) == ([False] * 3, [3])


def test_holder_that_was_offline_learns_of_the_renewal_from_the_others() -> None:
    club = Club()
    club.wait(LAPSE)
    club.stop(club.holders[0])
    club.visit()
    club.wait(2 * LISTED_DAYS)
    club.world.start(club.holders[0])
    club.place(club.newcomer)
    club.wait(15)
    assert (club.lapsed(), club.copies()) == ([False] * 3, [3, 3, 3, 3])


def test_halt_of_several_terms_does_not_count() -> None:
    club = Club(chunks=1)
    club.wait(20)
    club.is_halted = True
    club.wait(3 * TERM)
    club.is_halted = False
    club.wait(TERM - 20)
    assert not any(club.lapsed())
    club.wait(LAPSE - TERM)
    assert all(club.lapsed())


def test_clocks_that_all_jump_ahead_do_not_count() -> None:
    club = Club(chunks=1)
    club.wait(10)
    for epoch in range(5000, 5005):
        for node in club.holders:
            club.world.command(node.index, Strike(epoch, Digest(bytes(32))))
        club.wait(0.05)
    assert not any(club.lapsed())


@pytest.mark.parametrize("row", [b"", b"\xff\x00", encode([0, "many", False])])
def test_lost_or_damaged_records_restart_the_count(row: bytes) -> None:
    club = Club(chunks=1)
    club.wait(LAPSE)
    for node in club.holders:
        club.stop(node)
        node.records["replicas", ("lease", club.owner.id)] = row
        club.world.start(node)
    club.wait(TERM - 1)
    assert not any(club.lapsed())
    club.wait(3)
    assert all(club.lapsed())


@pytest.mark.parametrize("earlier_term", [None, TERM // 2])
def test_adopted_lease_starts_afresh(earlier_term: int | None) -> None:
    club = Club(chunks=1, term=earlier_term)
    club.wait(LAPSE)
    club.limits = daily_limits(StorageTerms(3, TERM, club.day), 5, challenge_days=3)
    for node in club.holders:
        club.stop(node)
        club.world.start(node)
    club.wait(TERM - 1)
    assert not any(club.lapsed())
    club.wait(3)
    assert all(club.lapsed())


def test_only_another_holder_has_a_say() -> None:
    club = Club(chunks=1)
    club.wait(LAPSE)
    frame = frames.encode_lease_notice(
        frames.LeaseNotice(club.owner.id, club.chunks[0], club.day, club.day, 0, False, False)
    )
    for sender, is_lapsed in ((club.newcomer, True), (club.holders[1], False)):
        club.holders[0].machine.part.on_frame(club.world.now, sender.id, frame)
        assert club.lapsed()[0] is is_lapsed


def test_owner_stores_only_renewals_that_a_holder_has_answered() -> None:
    club = Club(chunks=1)
    club.world.start(club.owner)
    club.wait(20)
    for node in club.holders:
        club.stop(node)
    cut_off = club.day
    club.wait(20)
    assert cut_off - 3 <= read_own_renewal(club.owner.records["replicas", OWN_RENEWAL]) <= cut_off


@pytest.mark.parametrize("fields", [[1, 1, -1, False, False], [1, 1, 1, 0, False], [1, 1, 1, False]])
def test_malformed_notice_is_refused(fields: list[int]) -> None:
    with pytest.raises(MalformedError):
        frames.read(encode([1, 20, NodeId(bytes(32)), bytes(32), *fields]))


def count_lapses(seed: int) -> tuple[int, int]:
    """Return on how many days a holder took the lease as lapsed rightly and wrongly, with one offline at a time."""
    club, rng = Club(chunks=1), Random(seed)
    right = wrong = 0
    for _ in range(12):
        sleeper = rng.choice(club.holders)
        club.stop(sleeper)
        if rng.random() < 0.2:
            sleeper.records.pop(("replicas", ("lease", club.owner.id)), None)
        if rng.random() < 0.3:
            club.visit()
        club.is_halted = rng.random() < 0.2
        club.wait(rng.randrange(20))
        club.is_halted = False
        club.world.start(sleeper)
        for _ in range(rng.randrange(1, 20)):
            club.wait(1)
            right += any(club.lapsed()) and club.is_lapsed(club.owner.id)
            wrong += any(club.lapsed()) and not club.is_lapsed(club.owner.id)
    return right, wrong


def test_no_random_history_makes_a_current_lease_lapse(monkeypatch: pytest.MonkeyPatch) -> None:
    right, wrong = zip(*map(count_lapses, range(4)), strict=True)
    assert (any(right), any(wrong)) == (True, False)
    monkeypatch.setattr(LeaseRecord, "merged", lambda ours, _theirs: ours)
    assert any(count_lapses(seed)[1] for seed in range(6))
