"""Both sides of a connection over several circuits, on a mock clock."""

from contextlib import asynccontextmanager, suppress
from itertools import count, pairwise
from math import inf
from random import Random

import pytest
import trio

from consensus.ids import NodeId
from node.exits import UnavailableError
from node.sharing.circuits import addresses, bundle
from node.sharing.circuits.addresses import TemporaryAddresses
from node.sharing.circuits.bundle import Circuit, CircuitBundle
from node.sharing.circuits.choice import CANDIDATES, KEPT, OPEN_MAX
from node.sharing.circuits.guest_bundle import GuestBundle
from node.sharing.circuits.messages import PIECE_BYTES, CircuitMessage, CircuitMessageType
from node.sharing.circuits.owner_bundle import CIRCUITS_MAX, OwnerBundle
from node.sharing.protocol import GUEST_BYTES_MAX, SharingMessage, SharingMessageKind, SharingMessageReader
from node.tor.onion import onion_of
from tests.node.sharing.wires import Wire

GUEST = NodeId(b"g" * 32)
START = CircuitMessage(CircuitMessageType.START)


def owners_end(wire):
    return Circuit(wire.owner, SharingMessageReader(wire.owner.receive_some, GUEST_BYTES_MAX))


class Connection:
    """An owner who sends numbered frames, and a guest who sends numbered keys."""

    def __init__(self, nursery, round_trips, *, rate=500_000, by_address=False, dial_times=()):
        self._nursery, self._round_trips, self._rate, self._by_address = nursery, iter(round_trips), rate, by_address
        self.wires = [Wire(next(self._round_trips), rate)]
        self.dialled_at, self.most_open, self.published, self.addresses = [], 1, set(), 0
        self._dialling, self._dial_times = 0, iter(dial_times)
        self.is_admitted = True
        self.renewed = []
        temporary = TemporaryAddresses(self._host, self._close_circuits)
        self.owner = OwnerBundle(owners_end(self.wires[0]), nursery, GUEST, temporary, lambda: self.is_admitted)
        self.guest = GuestBundle(self.wires[0].guest, nursery)
        self.frames, self.frame_times, self.keys, self.has_ended = [], [], [], False

    @property
    def open(self):
        return [wire for wire in self.wires if wire.is_open]

    @property
    def chosen(self):
        return next(wire for wire in self.wires if wire.guest is self.guest.chosen.stream)

    def play(self, frame_bytes=2_000, frame_s=0.2):
        self._nursery.start_soon(self._send, self.owner, SharingMessageKind.FRAME, frame_bytes, frame_s)
        self._nursery.start_soon(self._send, self.guest, SharingMessageKind.INPUT, 10, 0.3)
        self._nursery.start_soon(self._watch)
        self._nursery.start_soon(self._inject)

    def assert_nothing_is_lost_or_repeated(self):
        assert self.frames == [*range(len(self.frames))]
        assert self.keys == [*range(len(self.keys))]

    def longest_gap_s(self, since):
        return max(b - a for a, b in pairwise([*self.frame_times, trio.current_time()]) if b > since)

    async def _send(self, side, kind, size, pause_s):
        with suppress(trio.BrokenResourceError, trio.ClosedResourceError):
            for number in count():
                await side.send_all(SharingMessage(kind, b"%d" % number + b" " * size).pack())
                await trio.sleep(pause_s)

    async def _watch(self):
        async for message in self.guest:
            self.frames.append(int(message.content))
            self.frame_times.append(trio.current_time())
            self.guest.spread(self._open_circuit)
        self.has_ended = True

    async def _inject(self):
        async for message in self.owner:
            self.keys.append(int(message.content))

    async def _close_circuits(self, host):
        self.renewed.append(host)

    async def _host(self, announce):
        self.addresses += 1
        host = f"{onion_of(self.addresses.to_bytes(32))}.onion"
        self.published.add(host)
        try:
            await trio.sleep(3)
            announce(host)
            await trio.sleep_forever()
        finally:
            self.published.remove(host)

    @asynccontextmanager
    async def _open_circuit(self, temporary_address):
        self.dialled_at.append(trio.current_time())
        self._dialling += 1
        self.most_open = max(self.most_open, len(self.guest.circuits) + self._dialling)
        try:
            assert not self._by_address or await temporary_address() in self.published
            await trio.sleep(next(self._dial_times, 2))
        finally:
            self._dialling -= 1
        if (round_trip := next(self._round_trips, None)) is None:
            raise UnavailableError("no circuit")
        self.wires.append(wire := Wire(round_trip, self._rate))
        self._nursery.start_soon(self._join, owners_end(wire))
        yield wire.guest

    async def _join(self, circuit):
        if (await circuit.reader.next()).content == b"j" + self.owner.secret:
            await self.owner.join(circuit)


async def settled(nursery, round_trips, **options):
    connection = Connection(nursery, round_trips, **options)
    connection.play()
    await trio.sleep(25)
    return connection


@pytest.mark.parametrize("by_address", [False, True])
async def test_session_moves_to_the_best_of_eight_without_a_pause(autojump_clock, nursery, by_address):
    connection = await settled(nursery, [0.5, 0.45, 0.7, 0.4, 0.6, 0.25, 0.9, 0.55, 0.65], by_address=by_address)
    await trio.sleep(10)
    assert connection.chosen.round_trip_s == 0.25
    assert (len(connection.dialled_at), connection.most_open, len(connection.open)) == (CANDIDATES, OPEN_MAX, KEPT)
    assert connection.longest_gap_s(0) < 0.3
    await trio.sleep(addresses.LIFETIME_S if by_address else 70)
    assert len(connection.dialled_at) == CANDIDATES
    assert (connection.addresses, connection.published) == (by_address, set())
    connection.assert_nothing_is_lost_or_repeated()


async def test_search_goes_on_without_a_slow_dial_and_always_has_a_spare(autojump_clock, nursery):
    connection = Connection(nursery, [0.5, 0.45, 0.7, 0.4, 0.6, 0.9, 0.25, 0.55, 0.65], dial_times=[2, 2, 100])
    connection.play()
    await trio.sleep(5)
    for _ in range(90):
        assert len(connection.open) >= 2
        await trio.sleep(0.5)
    assert (connection.chosen.round_trip_s, len(connection.dialled_at)) == (0.25, CANDIDATES)
    await trio.sleep(60)
    assert (connection.most_open, len(connection.open), connection.wires[0].is_open) == (OPEN_MAX, KEPT, False)
    connection.assert_nothing_is_lost_or_repeated()


async def test_circuits_that_recover_one_after_another_from_a_long_shared_stall_are_kept(autojump_clock, nursery):
    connection = await settled(nursery, [0.3] * 9)
    kept = connection.open
    for number, wire in enumerate(kept):
        wire.freeze(12 + number)
    await trio.sleep(30)
    assert (connection.open, len(kept)) == (kept, KEPT)
    connection.assert_nothing_is_lost_or_repeated()


async def test_dead_spares_are_replaced_although_shared_stalls_keep_coming(autojump_clock, nursery):
    connection = await settled(nursery, [0.3] * 9)
    dead = [wire for wire in connection.open if wire is not connection.chosen]
    for wire in dead:
        wire.freeze(inf)
    for _ in range(3):
        connection.chosen.freeze(3)
        await trio.sleep(8)
    assert [wire.is_open for wire in dead] == [False, False]
    assert len(connection.open) == 2
    connection.assert_nothing_is_lost_or_repeated()


async def test_first_circuit_is_left_to_file_transfers_even_if_it_is_the_best(autojump_clock, nursery):
    connection = await settled(nursery, [0.2, *[0.3] * 8])
    assert not connection.wires[0].is_open
    assert connection.longest_gap_s(0) < 0.5


async def test_first_circuit_stays_and_dials_become_rare_if_no_other_can_be_built(autojump_clock, nursery):
    connection = await settled(nursery, [0.3])
    await trio.sleep(200)
    assert connection.open == connection.wires
    assert len(connection.dialled_at) < CANDIDATES
    assert connection.longest_gap_s(0) < 0.3


@pytest.mark.parametrize("phase", [0.0, 0.25])
@pytest.mark.parametrize("fault", [Wire.cut, lambda wire: wire.freeze(inf)], ids=["closed", "frozen"])
async def test_picture_returns_within_a_second_and_a_half(autojump_clock, nursery, fault, phase):
    connection = await settled(nursery, [0.4, 0.3, *[0.4] * 12])
    await trio.sleep(phase)
    began, victim = trio.current_time(), connection.chosen
    fault(victim)
    await trio.sleep(60)
    assert connection.longest_gap_s(began) <= 1.5
    assert not victim.is_open
    assert len(connection.open) == KEPT
    connection.assert_nothing_is_lost_or_repeated()


async def test_keys_do_not_wait_for_the_switch(autojump_clock, nursery):
    connection = await settled(nursery, [0.4, 0.3, *[0.4] * 7])
    connection.chosen.freeze(5)
    before = len(connection.keys)
    await trio.sleep(0.6)
    assert len(connection.keys) >= before + 1


async def test_best_circuit_is_used_again_some_time_after_its_stall(autojump_clock, nursery):
    connection = await settled(nursery, [0.4, 0.3, *[0.4] * 7])
    (best := connection.chosen).freeze(3)
    await trio.sleep(6)
    assert connection.chosen is not best
    await trio.sleep(8)
    assert connection.chosen is best


async def test_stall_of_all_circuits_replaces_one_spare_and_keeps_the_choice(autojump_clock, nursery):
    connection = await settled(nursery, [0.4, 0.3, *[0.4] * 12])
    await trio.sleep(55)
    before = connection.open
    for wire in before:
        wire.freeze(30)
    await trio.sleep(1.9)
    assert connection.open == before
    await trio.sleep(10)
    assert len(connection.dialled_at) == CANDIDATES + 1
    assert connection.frame_times[-1] > trio.current_time() - 1, "the new circuit takes over"
    connection.assert_nothing_is_lost_or_repeated()


async def test_large_frames_on_a_slow_circuit_are_not_taken_for_stalls(autojump_clock, nursery):
    connection = Connection(nursery, [0.4, 0.3, *[0.4] * 7], rate=125_000)
    connection.play(frame_bytes=200_000, frame_s=4)
    await trio.sleep(40)
    best, sent = connection.chosen, sum(wire.owner.sent for wire in connection.wires)
    await trio.sleep(40)
    assert connection.chosen is best
    assert sum(wire.owner.sent for wire in connection.wires) - sent < 10.5 * 200_000


async def test_connection_ends_with_its_last_circuit(autojump_clock, nursery):
    connection = await settled(nursery, [0.3] * 9)
    for wire in connection.open:
        assert not connection.has_ended
        wire.cut()
        await trio.sleep(1)
    assert connection.has_ended
    with pytest.raises(trio.BrokenResourceError):
        await connection.owner.send_all(SharingMessage(SharingMessageKind.FRAME, b"").pack())


async def play_faults(nursery, seed):
    draw = Random(seed)
    connection = Connection(nursery, (draw.uniform(0.2, 0.9) for _ in count()))
    connection.play(frame_bytes=draw.choice([10, 3 * PIECE_BYTES]), frame_s=0.4)
    await trio.sleep(draw.uniform(0, 10))
    for _ in range(15):
        victim = draw.choice([connection.chosen, *connection.open])
        has_spare = sum(wire.frozen_until < inf for wire in connection.open if wire is not victim) > 1
        if has_spare and draw.randrange(2):
            draw.choice([victim.cut, lambda victim=victim: victim.freeze(inf)])()
        elif victim.frozen_until < inf:
            victim.freeze(draw.uniform(0, 8))
        await trio.sleep(draw.choice([0, 0.3, 2, 9]))
    await trio.sleep(15)
    connection.assert_nothing_is_lost_or_repeated()
    assert connection.frame_times[-1] > trio.current_time() - 1
    assert len(connection.keys) > (trio.current_time() - 2) / 0.31
    assert connection.most_open <= OPEN_MAX


@pytest.mark.parametrize("seed", range(6))
async def test_random_faults_lose_and_repeat_nothing(autojump_clock, nursery, seed):
    await play_faults(nursery, seed)


async def test_random_faults_find_a_receiver_that_keeps_duplicates(autojump_clock, nursery, monkeypatch):
    accept = CircuitBundle._accept
    monkeypatch.setattr(CircuitBundle, "_accept", lambda self, _at, piece: accept(self, self._received, piece))
    with pytest.raises(AssertionError):
        await play_faults(nursery, 1)


async def started_owner(nursery, *messages):
    """Return a connection whose guest is played by the test, and has sent START and these messages."""
    connection = Connection(nursery, [0.1])
    nursery.start_soon(connection._inject)
    await connection.wires[0].guest.send_all(b"".join(message.pack() for message in (START, *messages)))
    await trio.sleep(1)
    return connection


@pytest.mark.parametrize(
    "message",
    [
        START,
        SharingMessage(SharingMessageKind.INPUT, b"1"),
        SharingMessage(SharingMessageKind.CIRCUIT, b""),
        SharingMessage(SharingMessageKind.CIRCUIT, b"?"),
        SharingMessage(SharingMessageKind.CIRCUIT, b"p1234"),
        CircuitMessage(CircuitMessageType.DATA, (1,), b"x"),
        CircuitMessage(CircuitMessageType.DATA, (0,), bytes(PIECE_BYTES + 1)),
        CircuitMessage(CircuitMessageType.PING, (1, 0, 1)),
        CircuitMessage(CircuitMessageType.PONG, (0, 0)),
    ],
)
async def test_invalid_message_ends_the_connection(autojump_clock, nursery, message):
    assert (await started_owner(nursery)).owner.circuits
    connection = await started_owner(nursery, message)
    assert (connection.owner.circuits, connection.keys) == ([], [])


async def test_guest_who_acknowledges_nothing_blocks_the_sender(autojump_clock, nursery, monkeypatch):
    monkeypatch.setattr(bundle, "WINDOW_BYTES", 50_000)
    connection = await started_owner(nursery)
    nursery.start_soon(connection._send, connection.owner, SharingMessageKind.FRAME, 10_000, 0)
    await trio.sleep(60)
    assert 50_000 < connection.wires[0].owner.sent < 61_000


async def test_owner_keeps_a_bounded_number_of_circuits(autojump_clock, nursery):
    connection = await started_owner(nursery)
    for _ in range(3 * CIRCUITS_MAX):
        nursery.start_soon(connection.owner.join, owners_end(Wire(0.1)))
    await trio.sleep(1)
    assert len(connection.owner.circuits) == CIRCUITS_MAX


def ask(number):
    return CircuitMessage(CircuitMessageType.ADDRESS, (number,))


async def test_guest_gets_four_addresses_at_a_time_and_they_expire(autojump_clock, nursery):
    connection = await started_owner(nursery, *map(ask, range(10)))
    await trio.sleep(20)
    assert len(connection.published) == OPEN_MAX
    await connection.wires[0].guest.send_all(CircuitMessage(CircuitMessageType.WITHDRAW, (2,)).pack())
    await trio.sleep(1)
    assert len(connection.published) == OPEN_MAX - 1
    await trio.sleep(addresses.LIFETIME_S + 3)
    assert not connection.published


async def test_guest_who_keeps_asking_for_addresses_is_slowed_down(autojump_clock, nursery):
    connection = await started_owner(nursery)
    for number in range(200):
        await connection.wires[0].guest.send_all(ask(number).pack())
        await trio.sleep(0.5)
        await connection.wires[0].guest.send_all(CircuitMessage(CircuitMessageType.WITHDRAW, (number,)).pack())
    assert addresses.BURST < connection.addresses <= addresses.BURST + 10


async def test_guest_who_is_not_admitted_learns_no_address(autojump_clock, nursery):
    connection = await started_owner(nursery, ask(1))
    connection.is_admitted = False
    sent = connection.wires[0].owner.sent
    await connection.wires[0].guest.send_all(ask(2).pack())
    await trio.sleep(10)
    assert (connection.addresses, connection.wires[0].owner.sent) == (1, sent)


async def test_search_ends_when_the_best_candidates_are_alike(autojump_clock, nursery):
    connection = await settled(nursery, [0.5, 0.3, 0.6, 0.31, 0.305, *[0.3] * 4])
    assert (len(connection.dialled_at), len(connection.open)) == (4, KEPT)


async def test_address_that_is_asked_for_again_loses_its_circuits_and_lasts_longer(autojump_clock, nursery):
    connection = await started_owner(nursery, ask(1), ask(1))
    await trio.sleep(addresses.LIFETIME_S - 10)
    (host,) = connection.published
    assert not connection.renewed
    await connection.wires[0].guest.send_all(ask(1).pack())
    await trio.sleep(60)
    assert (connection.addresses, connection.published, connection.renewed) == (1, {host}, [host])
    reader = SharingMessageReader(connection.wires[0].guest.receive_some, GUEST_BYTES_MAX)
    with trio.fail_after(1):
        assert [host.encode() in (await reader.next()).content for _ in range(3)] == [False, True, True]


async def test_guests_take_turns_and_share_no_address(autojump_clock, nursery):
    tor, numbers, guests = trio.StrictFIFOLock(), count(), {}

    async def host(announce):
        async with tor:
            await trio.sleep(10)
        announce(next(numbers))
        await trio.sleep_forever()

    temporary = TemporaryAddresses(host)
    for guest in "aaabbbccc":
        nursery.start_soon(
            temporary.publish, guest, lambda name, to=guest: guests.update({name: to}), trio.sleep_forever
        )
        await trio.sleep(0.1)
    await trio.sleep(100)
    assert "".join(guests.values()) == "abcabcabc"
