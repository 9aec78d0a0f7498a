"""Clock offset measurement: which peers are queried, which samples count, and when a node may propose and vote."""

from dataclasses import replace
from itertools import count
from random import Random

import pytest
from hypothesis import given
from hypothesis import strategies as st

from consensus.ids import Millis, NodeId
from consensus.machine.participant import ConsensusParticipant
from consensus.params import SERVER_RANK
from node.overlay.consensus.agreement import Agreement, StubExecution
from node.overlay.consensus.clocks import ASK, ASKED, ENOUGH, OFFSET_MS_MAX, RTT_MS_MAX, WEIGH, ClockOffset, Clocks
from node.overlay.feeds.logs import Out
from node.overlay.machine import Channel, Noted, Rejected, Send, SetTimer
from tests.consensus.towns import BEGAN, LASTING, Town
from tests.consensus.worlds import key

NOW = Millis(BEGAN + 60_000)
STRANGER = NodeId(key(99).public)


@pytest.fixture(scope="module")
def town() -> Town:
    """Twenty founders; the first is the fallback proposer."""
    return Town(20)


def clocks(town: Town, me: int = 1) -> Clocks:
    participant = ConsensusParticipant(town.rules, town.village.genesis, BEGAN, town.own(me), {})
    exchanges = count(1)
    agreement = Agreement(participant, StubExecution(), exchanges.__next__)
    made = Clocks(town.village.nodes[me], Random(1), agreement, exchanges.__next__)
    agreement.start(NOW)
    assert made.start(NOW) == [SetTimer(ASK, Millis(NOW + LASTING.slot_ms * LASTING.hour_slots))]
    return made


def clock_requests(out: list[Out]) -> dict[NodeId, int]:
    return {
        one.peer: one.exchange
        for one in out
        if isinstance(one, Send) and one.channel is Channel.CLOCK and not one.frame
    }


def run_round(made: Clocks, offsets: dict[NodeId, int], rtt: int = 200) -> ClockOffset:
    """Run a round in which each peer responds with the given offset in ms."""
    for node in offsets:
        made.on_peer_up(NOW, node)
    questions = clock_requests(made.on_timer(NOW, ASK))
    for node, exchange in questions.items():
        answer = NOW + rtt // 2 + offsets[node]
        assert made.on_frame(Millis(NOW + rtt), node, answer.to_bytes(8, "big"), exchange) == []
    (noted,) = made.on_timer(Millis(NOW + RTT_MS_MAX + 1), WEIGH)
    assert isinstance(noted, Noted)
    assert isinstance(noted.fact, ClockOffset)
    return noted.fact


def test_samples_are_evaluated_before_next_round_with_shortest_epochs() -> None:
    town = Town(1, replace(LASTING, slot_ms=1_000, hour_slots=3, vote_ms=601, rank_ms=100))
    made = Clocks(
        STRANGER, Random(1), Agreement(town.up[0].participant, StubExecution(), count(1).__next__), count(1).__next__
    )
    timers = {one.key: one.at for one in made.on_timer(NOW, ASK) if isinstance(one, SetTimer)}
    assert NOW < timers[WEIGH] < timers[ASK]


def test_request_is_answered_with_local_time(town: Town) -> None:
    assert clocks(town).on_frame(NOW, STRANGER, b"", -5) == [Send(STRANGER, Channel.CLOCK, NOW.to_bytes(8, "big"), -5)]


def test_offset_is_median_of_peer_samples(town: Town) -> None:
    made = clocks(town)
    server, *others = (town.village.nodes[number] for number in (0, 2, 3, 4, 5))
    assert run_round(made, {server: 9_999, others[0]: -70, others[1]: 40, others[2]: 10, others[3]: 60}) == (40, 5)
    assert (made.offset, made.samples, made._participant.is_on_time) == (40, 5, True)


@pytest.mark.parametrize(
    ("offset", "is_on_time"), [(OFFSET_MS_MAX, True), (-OFFSET_MS_MAX - 1, False), (90_000, False)]
)
def test_node_more_than_five_seconds_off_signs_nothing(offset: int, is_on_time: bool) -> None:
    town = Town(1)
    town.run(5, into=10)
    me = town.up[0].participant
    made = Clocks(STRANGER, Random(1), Agreement(me, StubExecution(), count(1).__next__), count(1).__next__)
    assert run_round(made, {town.village.nodes[0]: offset}) == (offset, 1)
    assert me.is_on_time is is_on_time
    slot = me.slot_at(town.now)
    doing = [*me.wake(town.now, ("propose", slot, SERVER_RANK)), *me.wake(town.now, ("vote", slot))]
    assert bool(doing) is is_on_time


def test_fewer_than_three_samples_use_fallback_proposers_clock_or_none(town: Town) -> None:
    made = clocks(town)
    assert not made._participant.is_on_time, "nothing is known at the start"
    assert run_round(made, {town.village.nodes[2]: 30, town.village.nodes[3]: 40}) == (None, 0)
    assert not made._participant.is_on_time
    made = clocks(town)
    assert run_round(made, {town.village.nodes[2]: 30, town.village.nodes[0]: -800}) == (-800, 1)
    assert made._participant.is_on_time
    server = clocks(town, me=0)
    assert server._participant.is_on_time
    assert run_round(server, {town.village.nodes[2]: 30}) == (None, 0)
    assert server._participant.is_on_time


def test_slow_responses_are_ignored_and_each_round_starts_fresh(town: Town) -> None:
    made = clocks(town)
    peers = dict.fromkeys(town.village.nodes[2:6], 25)
    assert run_round(made, peers, rtt=RTT_MS_MAX + 2) == (None, 0)
    assert run_round(made, peers, rtt=RTT_MS_MAX) == (25, 4)
    assert run_round(made, peers, rtt=RTT_MS_MAX + 2) == (None, 0)
    assert not made._participant.is_on_time


def test_unsolicited_or_malformed_frames_are_rejected(town: Town) -> None:
    made = clocks(town)
    peer, other = town.village.nodes[2:4]
    exchange = clock_requests(made.on_peer_up(NOW, peer))[peer]
    for sender, frame, of in (
        (other, bytes(8), exchange),
        (peer, bytes(8), exchange + 1),
        (peer, bytes(7), exchange),
        (peer, b"x", -3),
    ):
        (noted,) = made.on_frame(NOW, sender, frame, of)
        assert isinstance(noted, Noted)
        assert isinstance(noted.fact, Rejected)
    assert made._samples == {}
    made.on_failed(exchange)
    (noted,) = made.on_frame(NOW, peer, bytes(8), exchange)
    assert isinstance(noted, Noted)


def test_admitted_peers_are_queried_on_connect_until_enough_samples(town: Town) -> None:
    made = clocks(town)
    assert made.on_peer_up(NOW, STRANGER) == []
    peers = town.village.nodes[2 : 2 + ENOUGH]
    for peer in peers:
        out = made.on_peer_up(NOW, peer)
        assert [*clock_requests(out)] == [peer]
        assert out[-1] == SetTimer(WEIGH, Millis(NOW + RTT_MS_MAX + 1))
    run_round(made, dict.fromkeys(peers, 1))
    assert made.on_peer_up(NOW, town.village.nodes[9]) == []


def test_round_queries_sixteen_peers_including_fallback_proposer(town: Town) -> None:
    made = clocks(town)
    nodes = [node for node in town.village.nodes if node != made._me]
    for node in (*nodes, STRANGER):
        made.on_peer_up(NOW, node)
    made.on_peer_lost(nodes[-1])
    for _ in range(20):
        questions = clock_requests(made.on_timer(NOW, ASK))
        assert ASKED <= len(questions) <= ASKED + 1
        assert {*questions} <= {*nodes[:-1]}
        assert nodes[0] in questions


@given(st.lists(st.integers(-2_000, 2_000), min_size=4, max_size=9), st.lists(st.integers(0, 1 << 62), max_size=3))
def test_lying_minority_cannot_move_offset_outside_honest_range(honest: list[int], lies: list[int]) -> None:
    town = _shared_network()
    said = dict(zip(town.village.nodes[2:], [*honest, *lies], strict=False))
    fact = run_round(clocks(town), said)
    assert fact.offset is not None
    assert min(honest) <= fact.offset <= max(honest)


_CROWD: list[Town] = []


def _shared_network() -> Town:
    if not _CROWD:
        _CROWD.append(Town(20))
    return _CROWD[0]
