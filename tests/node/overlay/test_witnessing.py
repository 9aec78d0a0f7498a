"""Witnesses detect stored replicas, false proofs and silent nodes, in simulations of five nodes."""

from collections.abc import Iterable, Mapping, Sequence
from dataclasses import replace
from functools import cache
from random import Random
from typing import Any, NamedTuple

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from consensus.calendar import Timeline
from consensus.encoding import MalformedError
from consensus.ids import Digest, Millis, NodeId
from consensus.members.report import sign_statement, statement_signable, witnesses
from consensus.members.tally import Work
from consensus.merkle import SEGMENT, segment_root
from consensus.params import MAINNET
from consensus.records import pack
from consensus.replicas.deposits import Deposit, Receipt, prove_segments, signable
from netsim.consensus.network import ConsensusOnlyNode, SharedConsensusSetup
from netsim.engine.seeds import derive
from netsim.engine.world import World
from node.alerts.rules import evaluate_rules
from node.daemon.chain_status import chain_status
from node.health.doctor import status_findings
from node.overlay.consensus.claims import Claims
from node.overlay.consensus.witness_frames import (
    SEGMENTS,
    Claim,
    ClaimAsked,
    Next,
    NextAsked,
    SampleAsked,
    Stated,
    Taken,
    WitnessSample,
    read_witness,
    write_witness,
)
from node.overlay.consensus.witnessing import SERVED_MAX, ReportMade, Witnessed, WitnessProtocol
from node.overlay.feeds.logs import Out
from node.overlay.machine import Action, Channel, Event, Failed, Noted, Persist, Received, Rejected, Send, TimerFired
from node.overlay.replica_protocol.host_messages import ReadSegments, SegmentsRead
from node.overlay.replicas.inventory import ReplicaEvidence
from tests.examples import examples

pytestmark = pytest.mark.component

NODES = 5
EPOCH_MS = MAINNET.slot_ms * MAINNET.hour_slots
SIZE = 1_200_000
HELD = 2


@cache
def replica_of(number: int, turn: int) -> bytes:
    return derive(7, "replica", number, turn).randbytes(SIZE)


@cache
def root_of(number: int, turn: int) -> Digest:
    return segment_root(replica_of(number, turn))


class FakeInventory:
    """A fake inventory of the replicas that a node claims to store."""

    def __init__(self, society: SharedConsensusSetup, number: int, owner: int) -> None:
        self.rows = [self._row(society, number, turn, owner) for turn in range(HELD)]

    def _row(self, society: SharedConsensusSetup, number: int, turn: int, owner: int) -> ReplicaEvidence:
        network, root = society.spec.network, root_of(number, turn)
        chunk = Digest(derive(7, "chunk", number, turn).randbytes(32))
        roots = (root, Digest(b"1" * 32), Digest(b"2" * 32))
        deposit = Deposit(network, chunk, SIZE, society.ids[owner], 1, Digest(bytes(32)), roots)
        receipt = Receipt(network, chunk, 0, root, SIZE, society.ids[number], society.ids[owner], 0, 1_000)
        return ReplicaEvidence(
            root,
            SIZE,
            chunk,
            pack(receipt),
            society.identities[number].sign_as_is(signable(receipt)),
            pack(deposit),
            society.identities[owner].sign_as_is(signable(deposit)),
        )

    def held_replicas(self, most: int) -> list[ReplicaEvidence]:
        return sorted(self.rows)[:most]

    def get_evidence(self, root: Digest) -> ReplicaEvidence | None:
        return next((one for one in self.rows if one.root == root), None)


class Observer(ConsensusOnlyNode):
    """A consensus node that stores replicas, acts as a witness and is witnessed by the others."""

    def __init__(self, society: SharedConsensusSetup, number: int, records: Mapping[Any, bytes], lie: str) -> None:
        super().__init__(society, number, records, None)
        self.number, self.lie = number, lie
        self.asked = 0
        """Number of requests for the next claim, from all witnesses."""
        owner = number if lie == "owns them itself" else (number + 1) % NODES
        shelf: Any = FakeInventory(society, number, owner)
        self.shelf = shelf
        self.witnessing = WitnessProtocol(self.me, Random(number), self.agreement, shelf, self._next_exchange, records)
        if lie == "claims one twice":
            shelf.rows = [shelf.rows[0], shelf.rows[0]]
        if lie == "never heard of the second":
            shelf.rows[1] = shelf.rows[1]._replace(deposit_signature=bytes(64))

    def start(self, now: Millis) -> Sequence[Action]:
        return [*super().start(now), *self.to_actions(self.witnessing.start(now))]

    def handle(self, now: Millis, event: Event) -> Sequence[Action]:
        match event:
            case Received(peer, Channel.WITNESS, frame, exchange):
                told = self._lies(read_witness(frame)) if exchange < 0 else frame
                if exchange < 0 and isinstance(told, bytes):
                    return [Send(peer, Channel.WITNESS, told, exchange)]
                if told is None:
                    return []
                question = told if isinstance(told, bytes) else write_witness(told)
                return self._read(self.witnessing.on_frame(now, peer, question, exchange))
            case Failed(_, Channel.WITNESS, exchange):
                return self.to_actions(self.witnessing.on_failed(exchange))
            case TimerFired(("witness", "look", *_)) if self.lie == "attests nothing":
                return []
            case TimerFired(key) if key[0] == "witness":
                return self._read(self.witnessing.on_timer(now, key))
            case _:
                return super().handle(now, event)

    def _lies(self, asked: Any) -> Any:
        """Apply the configured lie: return the request to process, bytes to send as the response, or None to stay
        silent.
        """
        root = Next(Digest(b"n" * 32))
        match self.lie, asked:
            case "is silent at first", ClaimAsked():
                return None
            case "is there at the last look only", ClaimAsked():
                return None
            case "is there at the last look only", NextAsked():
                self.asked += 1
                return asked if self.asked > NODES - 1 else None
            case "shows what it has in place of what is asked", SampleAsked(epoch, names):
                return SampleAsked(epoch, names[:1])
            case "answers what was not asked", ClaimAsked() | SampleAsked():
                return write_witness(root)
            case "answers what was not asked", NextAsked():
                return write_witness(Claim(b"", ()))
            case "claims again and again", SampleAsked():
                rows = sorted(self.shelf.rows)
                return write_witness(Claim(b"".join(row.root for row in rows), tuple(row.size for row in rows)))
            case "tells two roots", NextAsked():
                self.asked += 1
                return write_witness(Next(Digest(self.asked.to_bytes(32, "big"))))
            case _:
                return asked

    def _read(self, out: Iterable[Out]) -> list[Action]:
        done: list[Action] = []
        for one in out:
            if isinstance(one, Noted) and isinstance(one.fact, ReadSegments):
                order = one.fact
                done += self.to_actions(
                    self.witnessing.on_read(SegmentsRead(order.ref, tuple(map(self._segments, order.wants))))
                )
            else:
                done += self.to_actions([one])
        return done

    def _segments(self, want: Any) -> Any:
        turn = next(turn for turn in range(HELD + 1) if root_of(self.number, turn) == want.root)
        segments = prove_segments(replica_of(self.number, turn), want.indexes)
        if self.lie == "shows other bytes":
            segments = (segments[0]._replace(data=bytes(len(segments[0].data))), *segments[1:])
        if self.lie == "has lost them":
            return None
        return segments


class Outcome(NamedTuple):
    """The outcome of a simulation."""

    world: World
    society: SharedConsensusSetup
    works: dict[int, list[Work]]
    """The work attested for each node, in epoch order."""
    reports: list[ReportMade]


def simulate(lie: str = "", epochs: float = 4) -> Outcome:
    """Run a simulation in which only node 4 lies."""
    society = SharedConsensusSetup(5, NODES, NODES, replace(MAINNET, voter_hours=0))
    number = {node: index for index, node in enumerate(society.ids)}

    def make(me: NodeId, rng: Random, records: Mapping[Any, bytes]) -> ConsensusOnlyNode:
        del rng
        return Observer(society, number[me], records, lie if number[me] == NODES - 1 else "")

    world = World(5, make)
    works: dict[int, list[Work]] = {index: [] for index in range(NODES)}
    reports: list[ReportMade] = []
    world.on_fact(Witnessed, lambda _now, _index, fact: works[number[fact.node]].append(fact.work))
    world.on_fact(ReportMade, lambda _now, _index, fact: reports.append(fact))
    for node in society.ids:
        world.add(node)
    world.run(world.now + int(epochs * EPOCH_MS))
    return Outcome(world, society, works, reports)


def settled_work(seen: Outcome, node: int, epoch: int) -> Work | None:
    """Return the work proven by a report on the chain."""
    machine = seen.world.nodes[0].machine
    assert isinstance(machine, Observer)
    state = machine.participant.head()
    known = {**state.checkpoint.reports.get(epoch, {})}
    known |= {name: one for (at, name), one in state.happened.reports.items() if at == epoch}
    entry = known.get(seen.society.ids[node])
    return None if entry is None else entry.work


def test_damaged_row_is_treated_as_absent() -> None:
    society = SharedConsensusSetup(5, NODES, NODES, MAINNET)
    shelf: Any = FakeInventory(society, 0, 1)
    first = Claims(society.spec.network, shelf, {})
    rows = [*first.fix(7), *first.take(6, 2, bytes(72)), *first.take(6, 2, bytes(71) + b"\1")]
    assert [(row.table, row.key) for row in rows] == [("claims", (7,)), ("statements", (6, 2))]
    kept = {(row.table, row.key): row.value or b"" for row in rows}
    emptied: Any = FakeInventory(society, 0, 1)
    emptied.rows = []
    again = Claims(society.spec.network, emptied, kept)
    assert (again.of(7), again.root(7), again.get_statements(6)) == (first.of(7), first.root(7), {2: bytes(72)})
    assert again.find_replicas(7, tuple(row.root for row in shelf.rows)) == []  # the replicas are gone
    for row in rows:
        for damaged in (b"", (row.value or b"")[:-1], bytes(40)):
            other = Claims(society.spec.network, shelf, kept | {(row.table, row.key): damaged})
            assert (other.of(7) is None, dict(other.get_statements(6)) == {}) == (
                row.table == "claims",
                row.table == "statements",
            )
    swapped = Claims(society.spec.network, shelf, {("statements", (5, 2)): rows[1].value or b""})
    assert swapped.get_statements(5) == {}
    assert again.forget(8) == [Persist("claims", (7,), None), Persist("statements", (6, 2), None)]
    assert again.of(7) is None


def test_every_node_is_witnessed_by_all_and_credited_for_its_storage() -> None:
    seen = simulate()
    assert seen.reports
    assert all(report.statements == report.witnesses == NODES - 1 for report in seen.reports if report.epoch > 0)
    megabytes = HELD * SIZE // 1_000_000
    for node in range(NODES):
        # Storage counts only if it was attested in the previous epoch.
        assert settled_work(seen, node, 2) == Work(megabytes, 0, 1_000), node
        assert {work.uptime for work in seen.works[node]} == {1_000}
    assert not seen.world.facts[Rejected]


def test_restarted_node_reports_and_proves_previously_attested_claim() -> None:
    """The node stops after receiving all statements and has one more replica after the restart; the old claim
    applies.
    """
    seen = simulate(epochs=2.9)
    world, node = seen.world, seen.world.nodes[NODES - 1]
    before = node.machine
    assert isinstance(before, Observer)
    stated, claim = dict(before.witnessing.claims.get_statements(2)), before.witnessing.claims.of(3)
    assert len(stated) == NODES - 1
    assert claim is not None
    world.stop_node(node.index, "to start again")
    world.start(node)
    after = node.machine
    assert isinstance(after, Observer)
    assert after is not before
    assert (after.witnessing.claims.get_statements(2), after.witnessing.claims.of(3)) == (stated, claim)
    after.shelf.rows.append(after.shelf._row(seen.society, NODES - 1, HELD, 0))
    world.run(world.now + int(1.3 * EPOCH_MS))
    for epoch in (2, 3):
        work = settled_work(seen, NODES - 1, epoch)
        assert work is not None
        assert work.storage == HELD * SIZE // 1_000_000
    assert {key[0] for table, key in node.records if table == "statements"} <= {4}
    assert {key[0] for table, key in node.records if table == "claims"} <= {4, 5}


@pytest.mark.parametrize(
    "lie",
    [
        "shows other bytes",
        "has lost them",
        "owns them itself",
        "claims one twice",
        "never heard of the second",
        "shows what it has in place of what is asked",
        "answers what was not asked",
        "claims again and again",
        "tells two roots",
    ],
)
def test_unprovable_claim_earns_nothing_and_penalises_no_node(lie: str) -> None:
    seen = simulate(lie)
    assert {work.storage for work in seen.works[NODES - 1]} <= {0}
    assert {work.uptime for work in seen.works[NODES - 1]} <= {333, 666, 1_000}
    if lie in {"answers what was not asked", "tells two roots"}:  # nothing that could be attested
        assert seen.works[NODES - 1] == []
    assert settled_work(seen, 0, 2) == Work(HELD * SIZE // 1_000_000, 0, 1_000)


def test_answering_one_of_three_checks_gives_one_third_uptime() -> None:
    seen = simulate("is there at the last look only", epochs=2)
    assert seen.works[NODES - 1] == [Work(0, 0, 333)] * (NODES - 1)


def test_missing_one_of_three_checks_gives_two_thirds_uptime() -> None:
    seen = simulate("is silent at first", epochs=3)
    assert {work.uptime for work in seen.works[NODES - 1]} == {666}
    assert {work.storage for work in seen.works[NODES - 1]} == {0}


def test_non_witness_frames_and_unsolicited_responses_are_rejected() -> None:
    seen = simulate(epochs=2)
    one, now = seen.world.nodes[0].machine, Millis(seen.world.now)
    assert isinstance(one, Observer)
    epoch = one.participant.slot_at(now) // MAINNET.hour_slots
    stranger = NodeId(b"\7" * 32)
    for record, exchange in (
        (Stated(epoch, 0, bytes(72)), -5),
        (Next(Digest(bytes(32))), 99_999),
        (Claim(b"", ()), 99_999),
        (ClaimAsked(epoch + 5), -5),
        (NextAsked(epoch - 1), -5),
    ):
        out = one.witnessing.on_frame(now, stranger, write_witness(record), exchange)
        assert [type(action) for action in out] == [Noted]
        assert isinstance(out[0], Noted)
        assert isinstance(out[0].fact, Rejected)


def test_sample_requests_are_limited_to_claim_and_rate_limited() -> None:
    one, now, epoch = at_epoch_start()
    asker = one.society.ids[1]
    unknown = write_witness(SampleAsked(epoch, (Digest(b"x" * 32),)))
    assert one.witnessing.on_frame(now, asker, unknown, -1) == []
    one.witnessing.claims.fix(epoch)
    names = tuple(sorted(row.root for row in one.shelf.rows))
    for question in (SampleAsked(epoch, names), ClaimAsked(epoch), NextAsked(epoch)):
        for _ in range(SERVED_MAX - isinstance(question, SampleAsked)):
            assert rejection(one.witnessing.on_frame(now, asker, write_witness(question), -1)) is None
        refused = rejection(one.witnessing.on_frame(now, asker, write_witness(question), -1))
        assert refused == "too many requests from a witness"
    assert len(one.witnessing._reading) == SERVED_MAX - 1
    assert one.witnessing.on_read(SegmentsRead(-999, ())) == []


def at_epoch_start() -> tuple[Observer, Millis, int]:
    """Return node 0 at the start of the third epoch, before any witness has checked it."""
    seen = simulate(epochs=2.03)
    one = seen.world.nodes[0].machine
    assert isinstance(one, Observer)
    return one, Millis(seen.world.now), 2


def rejection(out: Sequence[Out]) -> str | None:
    """Return the rejection reason, or None. A rejection must be the only action."""
    reasons = [one.fact.reason for one in out if isinstance(one, Noted) and isinstance(one.fact, Rejected)]
    assert not reasons or len(out) == 1
    return reasons[0] if reasons else None


def test_statement_is_accepted_only_if_valid_in_a_report() -> None:
    one, now, epoch = at_epoch_start()
    society, me = one.society, one.me
    registry = one.participant.next()[0].checkpoint.registry
    at = one.witnessing._checkpoint(epoch)
    assert at is not None
    drawn = witnesses(society.spec.network, at.seed, epoch, me, registry.entities, registry.order)
    asker, index = drawn[1], 1
    key = society.keys[registry.members[asker].era_key].signing
    one.witnessing.claims.fix(epoch + 1)
    root = one.witnessing.claims.root(epoch + 1)
    said = sign_statement(key, society.spec.network, me, epoch, root, Work(1, 0, 1_000))
    more = said[:6] + (1_001).to_bytes(2, "big")
    more += key.sign_as_is(statement_signable(society.spec.network, me, epoch, root, more))
    other = sign_statement(key, society.spec.network, me, epoch, Digest(b"o" * 32), Work(1, 0, 1_000))

    def judged(peer: NodeId, index: int, statement: bytes) -> str | None:
        one.witnessing._served.clear()
        return rejection(one.witnessing.on_frame(now, peer, write_witness(Stated(epoch, index, statement)), -1))

    assert judged(asker, index, more) == "a statement with an impossible uptime or about an unrequested claim"
    assert judged(asker, index, other) == judged(drawn[0], 0, said) == "a statement with an invalid witness signature"
    assert judged(asker, 0, said) == judged(asker, 8, said) == "a statement with the wrong witness index"
    assert one.witnessing.claims.get_statements(epoch) == {}
    assert judged(asker, index, said) is None
    assert one.witnessing.claims.get_statements(epoch) == {index: said}
    one.witnessing.claims = Claims(society.spec.network, one.shelf, {})
    assert judged(asker, index, said) == "a statement with an impossible uptime or about an unrequested claim"


def test_response_must_match_request_kind_peer_and_epoch() -> None:
    one, now, epoch = at_epoch_start()
    me, (peer, other) = one.witnessing, one.society.ids[1:3]
    (send,) = me._check(0, peer)
    assert isinstance(send, Send)
    claim = write_witness(Claim(b"", ()))
    for node, answer in (
        (peer, write_witness(Next(Digest(bytes(32))))),
        (peer, write_witness(Taken())),
        (other, claim),
    ):
        assert rejection(me.on_frame(now, node, answer, send.exchange)) == "an unsolicited witness response"
    assert me.on_frame(now, peer, claim, send.exchange) == []
    assert rejection(me.on_frame(now, peer, claim, send.exchange)) == "an unsolicited witness response"
    (late,) = me._check(1, peer)
    assert isinstance(late, Send)
    me.on_timer(Millis(now + EPOCH_MS), ("witness", "hour"))
    assert me._epoch == epoch + 1
    before = dict(me._targets)
    assert me.on_frame(Millis(now + EPOCH_MS), peer, write_witness(Next(Digest(bytes(32)))), late.exchange) == []
    assert me._targets == before


def test_failed_last_check_still_sends_statement_of_observed_uptime() -> None:
    one, now, _ = at_epoch_start()
    me, peer = one.witnessing, one.society.ids[1]
    sends = [send for turn in (1, 2) for send in me._check(turn, peer)]
    first, last = (send.exchange for send in sends if isinstance(send, Send))
    assert me.on_frame(now, peer, write_witness(Next(Digest(b"n" * 32))), first) == []
    told = me.on_failed(last)
    assert [type(out.fact) for out in told if isinstance(out, Noted)] == [Witnessed]
    (stated,) = (read_witness(out.frame) for out in told if isinstance(out, Send))
    assert int.from_bytes(stated.statement[6:8], "big") == 333
    assert me.on_failed(last) == me._check(2, peer) == []


@settings(max_examples=examples(60), deadline=None)
@given(st.data())
def test_sampling_eventually_covers_every_segment_for_any_size(data: st.DataObject) -> None:
    one, _, epoch = cached_epoch_start()
    segments = data.draw(st.integers(1, 40))
    size = (segments - 1) * SEGMENT + 1
    seen: set[int] = set()
    for number in range(200):
        drawn = one.witnessing._segments_of(epoch, Digest(bytes((number,)) * 32), size)
        assert 1 <= len(drawn) <= SEGMENTS
        seen |= {*drawn}
    assert seen == {*range(segments)}


@cache
def cached_epoch_start() -> tuple[Observer, Millis, int]:
    return at_epoch_start()


RECORDS = (
    ClaimAsked(3),
    Claim(b"a" * 32 + b"b" * 32, (1, 2)),
    SampleAsked(3, (Digest(b"a" * 32),)),
    WitnessSample(()),
    NextAsked(1),
    Next(Digest(b"n" * 32)),
    Stated(2, 8, b"s" * 72),
    Taken(),
)


@pytest.mark.parametrize("record", RECORDS, ids=lambda record: type(record).__name__)
def test_every_frame_round_trips(record: Any) -> None:
    assert read_witness(write_witness(record)) == record


@given(st.sampled_from(RECORDS), st.binary(max_size=4), st.floats(0, 1))
def test_damaged_frame_is_rejected_unless_canonical(record: Any, more: bytes, where: float) -> None:
    frame = write_witness(record)
    at = int(where * len(frame))
    damaged = frame[:at] + more + frame[at + len(more) :]
    try:
        read = read_witness(damaged)
    except MalformedError:
        return
    assert write_witness(read) == damaged


@pytest.mark.parametrize(
    "claim", [Claim(b"b" * 32 + b"a" * 32, (1, 1)), Claim(b"a" * 64, (1, 1)), Claim(b"a" * 32, (1, 1)), Claim(b"a", ())]
)
def test_claim_must_list_each_replica_once_with_its_size(claim: Claim) -> None:
    with pytest.raises(MalformedError, match="ascending"):
        read_witness(write_witness(claim))


def test_witness_request_opens_an_exchange() -> None:
    one, _, _ = cached_epoch_start()
    (sent,) = one.witnessing._ask(one.society.ids[1], 1, NextAsked(0))
    assert isinstance(sent, Send)
    assert sent.channel is Channel.WITNESS
    assert sent.exchange > 0


def test_witness_that_earns_but_attests_nothing_is_named_in_an_alert(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("node.overlay.consensus.denials.NAMED_FROM", 2)
    seen = simulate("attests nothing", epochs=5)
    machines: list[Any] = [node.machine for node in seen.world.nodes]
    denier = seen.society.ids[-1]
    assert [machine.witnessing.denials.deniers for machine in machines] == [{denier}] * 4 + [set()]
    assert machines[0].witnessing._claimed_mb == HELD * SIZE // 1_000_000
    calendar = Timeline(Millis(0), MAINNET.slot_ms, MAINNET.hour_slots, MAINNET.era_hours)
    status: Any = {
        "directory": 0,
        "chain": chain_status(machines[0].participant, calendar, seen.world.now, deniers={denier}),
    }
    findings = {finding.code: finding.message for finding in status_findings(status)}
    assert denier.hex()[:12] in findings["witness.denying"]
    assert [alert.alert for alert in evaluate_rules({}, findings, Millis(0), Millis(1))[1]] == ["WitnessDenies"]


@pytest.mark.parametrize(("rules_4_era", "hours"), [(None, [0, 0, 0]), (0, [0.5, 1, 1])])
def test_laptop_earns_from_the_epoch_in_which_it_is_switched_on(rules_4_era: int | None, hours: list[float]) -> None:
    society = SharedConsensusSetup(5, NODES, NODES, MAINNET, 0, 0, rules_4_era)
    world = World(5, lambda me, _rng, records: Observer(society, society.ids.index(me), records, ""))
    began = world.now
    laptop = [world.add(node) for node in society.ids][-1]
    world.run(began + EPOCH_MS // 2)
    world.end(laptop)
    world.run(began + 2 * EPOCH_MS + 2 * EPOCH_MS // 5)  # after the first check
    world.start(laptop)
    world.run(began + 8 * EPOCH_MS + EPOCH_MS // 10)
    tally = world.nodes[0].machine.participant.head().checkpoint.tally
    earned = [epoch.get(laptop.id).work for epoch in tally.epochs if epoch.epoch in {2, 3, 4}]
    assert earned == [share * (HELD * SIZE // 1_000_000) for share in hours]
