"""Yamux without I/O: two sessions against each other, and one against arbitrary input."""

from collections.abc import Callable
from random import Random

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from consensus.encoding import MalformedError
from node.libp2p.yamux import CONTROL_BYTES_MAX, WINDOW_BYTES, WINDOW_BYTES_MAX, Allowance, Yamux, YamuxStream
from tests.examples import examples
from tests.node.libp2p.yamux_frames import ACK, DATA, FIN, PING, RST, SYN, WINDOW, frame


class RecordingListener:
    """A stream listener that records its callbacks; with `reads` it consumes data immediately."""

    def __init__(self, reads: bool = True) -> None:
        self.reads = reads
        self.stream: YamuxStream
        self.heard = bytearray()
        self.fate = ""
        self.then: Callable[[], None] = lambda: None

    def data(self, data: bytes) -> None:
        self.heard += data
        if self.reads:
            self.stream.consumed(len(data))
        self.then()

    def ended(self) -> None:
        self.fate += "ended "

    def broken(self) -> None:
        self.fate += "broken "

    def writable(self) -> None:
        pass

    def late(self, now: float) -> None:
        pass

    def stuck(self) -> None:
        pass


class Session:
    def __init__(
        self, *, client: bool = False, reads: bool = True, most: int = 8, allowance: Allowance | None = None
    ) -> None:
        self.ears: list[RecordingListener] = []
        self.reads = reads
        self.now = 0.0
        self.mux = Yamux(
            client=client,
            streams_max=most,
            opened=self.opened,
            wake=lambda: None,
            clock=lambda: self.now,
            allowance=allowance,
        )

    def opened(self, stream: YamuxStream) -> None:
        ear = RecordingListener(self.reads)
        ear.stream = stream
        stream.listener = ear
        self.ears.append(ear)

    def open(self, first: bytes) -> RecordingListener:
        ear = RecordingListener(self.reads)
        ear.stream = self.mux.open(first, ear)
        return ear

    def drain(self) -> bytes:
        out = b""
        while self.mux.pending:
            out += self.mux.take(65_519)
        return out


@settings(max_examples=examples(25))
@given(st.integers(0, 1 << 32), st.lists(st.integers(0, 400_000), min_size=1, max_size=4))
def test_data_arrives_once_and_in_order_for_any_fragmentation(seed: int, sizes: list[int]) -> None:
    rng = Random(seed)
    one, other = Session(client=True), Session()
    texts = [rng.randbytes(size) for size in sizes]
    opened = [one.open(b"#%d " % index) for index in range(len(texts))]
    left = [bytearray(text) for text in texts]
    while any(left) or one.mux.pending or other.mux.pending:
        for ear, text in zip(opened, left, strict=True):
            if text and rng.random() < 0.5:
                count = rng.randrange(1, 100_000)
                ear.stream.write(bytes(text[:count]))
                del text[:count]
                if not text:
                    ear.stream.finish()
        for source, target in ((one, other), (other, one)):
            data = source.mux.take(rng.choice([16_408, 65_519]))
            while data:
                cut = rng.randrange(1, 50_000)
                target.mux.receive(data[:cut])
                data = data[cut:]
    assert [bytes(ear.heard) for ear in other.ears] == [b"#%d " % n + text for n, text in enumerate(texts)]
    assert all(ear.fate == ("ended " if text else "") for ear, text in zip(other.ears, texts, strict=True))


def test_sender_respects_window_and_violation_ends_session() -> None:
    one, other = Session(client=True), Session(reads=False)
    ear = one.open(b"x")
    ear.stream.write(bytes(1_000_000))
    other.mux.receive(one.drain())
    assert len(other.ears[0].heard) == WINDOW_BYTES
    assert ear.stream.stalled
    other.ears[0].stream.consumed(WINDOW_BYTES)
    one.mux.receive(other.drain())
    other.mux.receive(one.drain())
    assert len(other.ears[0].heard) == 2 * WINDOW_BYTES
    with pytest.raises(MalformedError, match="more than the stream's window"):
        other.mux.receive(frame(DATA, 0, 1, 1, b"x"))


def bulk_transfer(allowance: Allowance, *, round_trip: float, rounds: int) -> tuple[Session, Session, list[int]]:
    """Transfer bulk data to a fast reader over a fast link; return both sessions and the bytes per round trip."""
    one, other = Session(client=True), Session(allowance=allowance)
    ear = one.open(b"x")
    ear.stream.write(bytes(64 << 20))
    came = []
    for _ in range(rounds):
        data = one.drain()
        before = len(other.ears[0].heard) if other.ears else 0
        for at in range(0, len(data), 65_536):
            other.mux.receive(data[at : at + 65_536])
        came.append(len(other.ears[0].heard) - before)
        one.now = other.now = one.now + round_trip
        one.mux.receive(other.drain())
    return one, other, came


def test_window_grows_on_high_latency_link_and_allowance_is_returned() -> None:
    allowance = Allowance(64 << 20)
    _, other, came = bulk_transfer(allowance, round_trip=0.6, rounds=20)
    assert came[0] == WINDOW_BYTES
    assert other.ears[0].stream.widened == WINDOW_BYTES_MAX - WINDOW_BYTES
    assert sum(came[-8:]) >= 8 * WINDOW_BYTES_MAX // 2, "half a window is granted at the latest when half was read"
    assert allowance.left == (64 << 20) - (WINDOW_BYTES_MAX - WINDOW_BYTES)
    other.mux.close()
    assert allowance.left == 64 << 20


def test_window_growth_is_limited_by_shared_allowance() -> None:
    *_, came = bulk_transfer(Allowance(), round_trip=0.6, rounds=20)
    assert max(came) == WINDOW_BYTES
    allowance = Allowance(1 << 20)
    *_, came = bulk_transfer(allowance, round_trip=0.6, rounds=20)
    assert WINDOW_BYTES < max(came) < WINDOW_BYTES + (1 << 20)
    assert allowance.left > 0


def test_finishing_after_peer_sends_fin_and_removes_stream() -> None:
    session = Session()
    session.mux.receive(frame(DATA, SYN, 1, 1, b"x"))
    stream = session.ears[0].stream
    stream.write(b"y")
    assert session.drain() == frame(WINDOW, ACK, 1, 0) + frame(DATA, 0, 1, 1, b"y")
    session.ears[0].ended = stream.finish  # type: ignore[method-assign]
    session.mux.receive(frame(WINDOW, FIN, 1, 0))
    assert session.drain() == frame(WINDOW, FIN, 1, 0), "else the peer waits for it"
    assert session.mux.streams == ()


def test_streams_take_turns() -> None:
    one, other = Session(client=True), Session()
    bulk, short = one.open(b""), one.open(b"")
    bulk.stream.write(bytes(200_000))
    short.stream.write(b"short")
    other.mux.receive(one.mux.take(65_519))
    assert other.ears[1].heard == b"short"
    assert len(other.ears[0].heard) < 65_519


def test_queued_writes_can_be_dropped_unless_started() -> None:
    one, other = Session(client=True), Session(reads=False)
    ear = one.open(b"")
    for letter in b"abc":
        ear.stream.write(bytes([letter]) * 200_000)
    other.mux.receive(one.drain())
    assert ear.stream.waiting == 2
    assert ear.stream.give_up_oldest()
    assert not ear.stream.give_up_oldest()
    assert ear.stream.queued == 400_000 - WINDOW_BYTES
    other.ears[0].stream.consumed(WINDOW_BYTES)
    one.mux.receive(other.drain())
    other.mux.receive(one.drain())
    assert other.ears[0].heard == b"a" * 200_000 + b"b" * 200_000


def test_session_closed_during_receive_processes_no_more_data() -> None:
    session = Session()
    two = frame(DATA, SYN, 1, 1, b"x") + frame(DATA, 0, 1, 1, b"y") + frame(DATA, SYN, 3, 1, b"z")
    session.mux.receive(frame(WINDOW, SYN, 5, 0))
    session.drain()
    session.ears[0].then = session.mux.close
    session.mux.receive(frame(DATA, 0, 5, 1, b"!") + two)
    assert len(session.ears) == 1
    assert session.ears[0].fate == "broken "
    assert not session.mux.pending


def test_streams_over_limit_are_reset_until_a_slot_is_free() -> None:
    session = Session(most=2)
    session.mux.receive(b"".join(frame(WINDOW, SYN, number, 0) for number in (1, 3, 5)))
    assert session.drain() == frame(WINDOW, ACK, 1, 0) + frame(WINDOW, ACK, 3, 0) + frame(WINDOW, RST, 5, 0)
    session.mux.receive(frame(WINDOW, RST, 1, 0) + frame(WINDOW, SYN, 7, 0))
    assert session.drain() == frame(WINDOW, ACK, 7, 0)
    assert [ear.fate for ear in session.ears] == ["broken ", "", ""]


TAKEN = "the peer opened a stream with an invalid ID"
UNREAD = "the peer sends requests but does not read the replies"


@pytest.mark.parametrize(
    ("client", "data", "reason"),
    [
        (False, frame(DATA, SYN, 1, 0, version=1), "unsupported yamux version 1"),
        (False, frame(4, 0, 0, 0), "unknown yamux frame type 4"),
        (False, frame(DATA, SYN, 2, 0), TAKEN),
        (True, frame(DATA, SYN, 1, 0), TAKEN),
        (True, frame(DATA, SYN, 0, 0), TAKEN),
        (False, frame(DATA, SYN, 1, 0) * 2, TAKEN),
        (
            False,
            frame(DATA, SYN, 1, 0) + frame(WINDOW, 0, 1, 0xFFFFFFFF),
            "the peer increased a stream's flow-control window to over 32 bits",
        ),
        (
            False,
            frame(DATA, SYN, 1, WINDOW_BYTES + 1, bytes(WINDOW_BYTES + 1)),
            "the peer sent more than the stream's window",
        ),
        (False, frame(PING, SYN, 0, 1) * (CONTROL_BYTES_MAX // 12 + 1), UNREAD),
        (False, b"".join(frame(DATA, SYN, n, 0) for n in range(1, 12_000, 2)), UNREAD),
    ],
    ids=[
        "another version",
        "no such frame",
        "a server's number to a server",
        "a client's number to a client",
        "number 0",
        "a number twice",
        "the peer increased a stream's flow-control window to over 32 bits",
        "more than the window",
        "pings that it does not let be answered",
        "streams that it does not let be refused",
    ],
)
def test_protocol_violation_ends_session(client: bool, data: bytes, reason: str) -> None:
    with pytest.raises(MalformedError) as refusal:
        Session(client=client, reads=False).mux.receive(data)
    assert str(refusal.value) == reason


def test_4_gb_frame_for_unknown_stream_is_not_buffered() -> None:
    session = Session()
    session.mux.receive(frame(DATA, 0, 9, 0xFFFFFFFF))
    for _ in range(100):
        session.mux.receive(bytes(100_000))
    assert session.ears == []
    assert not session.mux.pending


frames = st.builds(
    frame,
    st.integers(0, 3),
    st.integers(0, 15),
    st.integers(0, 9),
    st.integers(0, 40),
    st.binary(max_size=40),
)


@given(st.lists(st.one_of(frames, st.binary(max_size=30)), max_size=30))
def test_arbitrary_input_is_handled_or_rejected_within_bounds(pieces: list[bytes]) -> None:
    session = Session()
    session.open(b"ours")
    try:
        for piece in pieces:
            session.mux.receive(piece)
            session.drain()
    except MalformedError:
        pass
    assert len(session.mux.streams) <= 9
    session.mux.close()
    assert all(ear.fate.count("broken") <= 1 for ear in session.ears)
