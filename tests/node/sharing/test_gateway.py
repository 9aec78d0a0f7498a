"""The gateway of a link: the handshake, its limits before authentication, signed deliveries and chat."""

import fcntl
import io
import json
import termios
from contextlib import ExitStack, asynccontextmanager
from dataclasses import replace

import pytest
import trio
from blake3 import blake3
from hypothesis import given
from hypothesis import strategies as st
from trio.testing import memory_stream_pair, open_stream_to_socket_listener, wait_all_tasks_blocked

from consensus.records import unpack
from node.exits import CheckFailedError, UsageError
from node.sharing.connections.guests import GuestRefusedError
from node.sharing.guest.visit_file import VisitFile
from node.sharing.host.desktop import SUBMITTING_S
from node.sharing.links.gateway_connections import (
    GUEST_CONNECTIONS_MAX,
    STRANGER_BYTES_MAX,
    STRANGER_S,
    STRANGERS_MAX,
    GatewayConnections,
)
from node.sharing.links.link import is_link, read_link
from node.sharing.links.link_handshake import MESSAGE_BYTES, GuestHandshake, OwnerHandshake
from node.sharing.protocol import BadMessageError, SharingMessage
from node.sharing.protocol import SharingMessageKind as Kind
from node.sharing.view_receipts import receipt_fields
from pipeline.proofs.delivery import Delivery, ReceiptClaim, SeenFrames, receipt_message
from pipeline.proofs.manifest import Signed
from pipeline.video.boxes import time_of
from tests.node.sharing.desktop_harness import EPOCH, KEYS, NETWORK, OPENING, FakeGuest
from tests.node.sharing.linked import LINK, OWNER, UPGRADE, LinkedHarness, linked_desktop


@asynccontextmanager
async def joined(stage, keys=KEYS[0], options=("delivery", "chat")):
    link = stage.link()
    async with stage.connector(link, keys).open() as (socket, _):
        guest = FakeGuest(keys, socket)
        await guest.join(link.secret)
        if options:
            await guest.send(Kind.OPTIONS, options)
        yield guest


async def send_receipt(guest, frames, claim=ReceiptClaim.SHOWN):
    digest = blake3(b"".join(blake3(frame).digest() for frame in frames)).digest()
    seen = SeenFrames(OPENING.session, time_of(frames[0]), time_of(frames[-1]), len(frames), digest)
    signature = guest.keys.sign(claim.domain, NETWORK, receipt_message(seen))
    await guest.send(Kind.RECEIPT, receipt_fields(seen, signature) | {"claim": claim.name.lower()})
    return seen


async def next_statement(guest):
    return unpack(Delivery, unpack(Signed, await guest.expect(Kind.DELIVERY)).body)


def owner_handshake():
    return OwnerHandshake(LINK.address, replace(OPENING, identity=OWNER.public), OWNER, lambda _secret, _key: None)


@pytest.mark.parametrize(
    "written",
    [
        "{}",
        "<{}>.",
        "Open {} today",
        f"> {LINK.text()[:70]}\r\n> {LINK.text()[70:]}",
        LINK.text().upper(),
        LINK.text().removeprefix("http://"),
        LINK.text().replace("#", "%23"),
    ],
)
def test_link_is_read_as_people_pass_it_on(written):
    assert is_link(written.format(LINK.text()))
    assert read_link(written.format(LINK.text())) == LINK


@pytest.mark.parametrize(
    ("written", "cause"),
    [
        (LINK.text()[:-3], "not a complete link"),
        (LINK.text().replace("//", "//a")[:62] + ".onion/#" + "a" * 52, "link"),
    ],
)
def test_damaged_link_is_refused(written, cause):
    with pytest.raises(UsageError, match=cause):
        read_link(written)


async def test_link_admits_one_key_again_and_again_with_the_same_code():
    async with linked_desktop() as stage:
        link = stage.link()
        codes = set()
        for _ in range(2):
            async with stage.connector(link, KEYS[0]).open() as (_, desktop):
                codes.add(desktop.code)
        with pytest.raises(CheckFailedError, match="already used"):
            async with stage.connector(link, KEYS[1]).open():
                pass
        assert [(guest.key, {guest.code}, guest.in_browser) for guest in stage.announced] == [
            (KEYS[0].public, codes, False)
        ]


async def test_expired_link_and_another_owner_are_refused():
    async with linked_desktop() as stage:
        late, foreign = stage.link(1_000), replace(stage.link(), fingerprint=bytes(16))
        stage.now += 1_001
        for link, cause in ((late, "expired"), (foreign, "does not have the key")):
            with pytest.raises(CheckFailedError, match=cause):
                async with stage.connector(link, KEYS[0]).open():
                    pass


async def post(stage, body):
    async with await trio.open_tcp_stream("127.0.0.1", stage.port) as stream:
        await stream.send_all(b"POST /desk HTTP/1.0\r\nContent-Length: %d\r\n\r\n%s" % (len(body), body))
        head, _, content = b"".join([part async for part in stream]).partition(b"\r\n\r\n")
    return int(head.split()[1]), content


async def test_handshake_that_begins_with_a_request_continues_on_one_websocket():
    async with linked_desktop() as stage:
        link = stage.link()
        guest = GuestHandshake(link, KEYS[0])
        status, message = await post(stage, guest.hello())
        assert (status, message[0]) == (200, Kind.KEY)
        reply, desktop = guest.answer(message[1:])
        reply = json.dumps(json.loads(reply) | {"challenge": json.loads(message[1:])["challenge"]}).encode()
        answers = []
        for _ in range(2):
            async with stage.connector(link, KEYS[0]).open_socket() as socket:
                await socket.send(Kind.KEY, reply)
                await socket.send(Kind.HELLO, link.secret)
                answers.append((await socket.receive_some())[:1])
        assert answers == [bytes((Kind.TERMS,)), b""]
        assert [(one.key, one.code) for one in stage.announced] == [(KEYS[0].public, desktop.code)]


async def test_request_with_a_used_link_or_no_handshake_is_refused():
    async with linked_desktop() as stage:
        link = stage.link()
        first, second = (GuestHandshake(link, keys).hello() for keys in KEYS[:2])
        await post(stage, first)
        _, message = await post(stage, second)
        assert (message[0], "already used" in json.loads(message[1:])) == (Kind.NO, True)
        for body in (b"", b"[", first + b" " * MESSAGE_BYTES):
            assert (await post(stage, body))[0] == 400


async def test_message_after_a_small_one_does_not_wait_for_a_delayed_acknowledgement():
    (listener,) = await trio.open_tcp_listeners(0, host="127.0.0.1")
    connections = GatewayConnections()
    async with listener, await open_stream_to_socket_listener(listener) as tor, await listener.accept() as accepted:
        with connections.track(accepted) as connection:
            connections.authenticate(connection, KEYS[0].public)
            for _ in range(20):  # after a few replies, Linux starts to delay its acknowledgements
                await tor.send_all(b"key")
                await connection.receive_some()
                assert fcntl.ioctl(tor.socket.fileno(), termios.TIOCOUTQ, bytes(4)) == bytes(4)
                await connection.send_all(b"frame")
                await tor.receive_some()


def test_guest_cannot_choose_another_value_after_seeing_the_nonce():
    owner, guest = owner_handshake(), GuestHandshake(LINK, KEYS[0])
    owner.challenge(guest.hello())
    chosen = b"c" * 32
    hello = json.loads(guest.hello()) | {"commitment": blake3(chosen).hexdigest()}
    challenge = owner.challenge(json.dumps(hello).encode())
    reply = json.loads(guest.answer(challenge.message)[0]) | {"reveal": chosen.hex()}
    with pytest.raises(GuestRefusedError):
        owner.finish(challenge, json.dumps(reply).encode())


def test_recorded_handshake_cannot_be_replayed():
    owner, guest = owner_handshake(), GuestHandshake(LINK, KEYS[0])
    first = owner.challenge(guest.hello())
    reply, desktop = guest.answer(first.message)
    assert owner.finish(first, reply).code == desktop.code
    with pytest.raises(GuestRefusedError):
        owner.finish(owner.challenge(guest.hello()), reply)


JSON = st.recursive(
    st.none() | st.integers() | st.text() | st.binary(max_size=40).map(bytes.hex),
    lambda inner: st.lists(inner) | st.dictionaries(st.sampled_from(["secret", "key", "commitment"]), inner),
    max_leaves=6,
)


@given(st.binary() | JSON.map(lambda value: json.dumps(value).encode()))
def test_malformed_handshake_is_only_ever_a_bad_message(content):
    with pytest.raises(BadMessageError):
        owner_handshake().challenge(content)


def masked(payload):
    return bytes((0x82, 0x80 | len(payload))) + bytes(4) + payload


SEEDS = [
    UPGRADE + masked(b"K{}"),
    b"PUT /files/x/y/z?a=[ HTTP/1.1\r\nHost: x\r\nTransfer-Encoding: chunked\r\n\r\n1\r\n",
]
MUTATED = st.tuples(st.sampled_from(SEEDS), st.integers(0, 170), st.integers(0, 8), st.binary(max_size=16)).map(
    lambda drawn: drawn[0][: drawn[1]] + drawn[3] + drawn[0][drawn[1] + drawn[2] :]
)


@given(st.binary() | MUTATED | st.binary(max_size=100).map(lambda data: UPGRADE + masked(data) + data))
def test_fuzzed_connection_ends_without_an_error_or_a_guest(data):
    async def serve():
        async with trio.open_nursery() as nursery:
            stage = LinkedHarness(nursery, 1)
            ours, theirs = memory_stream_pair()
            await ours.send_all(data)
            await stage.gateway.serve(theirs)
            return stage.announced, stage.trail

    assert trio.run(serve, clock=trio.testing.MockClock(autojump_threshold=0)) == ([], [])


async def test_strangers_are_limited_in_number_time_and_bytes(autojump_clock):
    async with trio.open_nursery() as nursery:
        stage = LinkedHarness(nursery, 1)
        ended = []

        async def connect(name, data=b""):
            ours, theirs = memory_stream_pair()
            await ours.send_all(data)
            await stage.gateway.serve(theirs)
            ended.append((name, trio.current_time()))

        endless = b"POST / HTTP/1.1\r\nHost: x\r\nContent-Length: 999999\r\n\r\n" + bytes(STRANGER_BYTES_MAX)
        await connect("large", endless)
        for number in range(STRANGERS_MAX + 2):
            nursery.start_soon(connect, number)
            await wait_all_tasks_blocked()
        assert ended == [("large", 0), (0, 0), (1, 0)]
    assert {at for _, at in ended[3:]} == {STRANGER_S}


async def test_too_many_transfers_close_the_oldest_transfer_and_not_the_desktop():
    connections, opened = GatewayConnections(), []
    with ExitStack() as stack:
        for number in range(GUEST_CONNECTIONS_MAX + 2):
            opened.append(stack.enter_context(connections.track(memory_stream_pair()[0])))
            opened[-1].is_desktop = number == 0
            connections.authenticate(opened[-1], KEYS[0].public)
        assert [number for number, one in enumerate(opened) if one.scope.cancel_called] == [1, 2]


async def test_files_need_the_token_of_a_proven_key():
    async with linked_desktop() as stage, await trio.open_tcp_stream("127.0.0.1", stage.port) as stream:
        await stream.send_all(b"GET /files/%s/secret.txt HTTP/1.1\r\nHost: x\r\n\r\n" % (b"0" * 32))
        assert (await stream.receive_some()).startswith(b"HTTP/1.1 404")


@pytest.mark.parametrize("claim", ReceiptClaim)
async def test_owner_countersigns_only_receipts_for_frames_that_were_sent(claim):
    async with linked_desktop() as stage, joined(stage) as guest:
        frames = [stage.show_frame(1, key=True), stage.show_frame(2)]
        for _ in frames:
            await guest.expect(Kind.FRAME)
        await send_receipt(guest, [frames[0], frames[1] + b"forged"], claim)
        seen = await send_receipt(guest, frames, claim)
        while not (statement := await next_statement(guest)).receipts:
            pass
        assert [(receipt.seen, receipt.claim) for receipt in statement.receipts] == [(seen, claim)]
        assert stage.trail[-1][0] == claim.domain


async def test_last_receipt_is_countersigned_after_the_session_ends():
    async with linked_desktop() as stage, joined(stage) as guest:
        frame = stage.show_frame(1, key=True)
        await guest.expect(Kind.FRAME)
        await guest.send(Kind.CHAT, b"bye")
        await guest.expect(Kind.CHAT)
        await stage.desk.close()
        await guest.expect(Kind.NO)
        seen = await send_receipt(guest, [frame])
        while not (statement := await next_statement(guest)).receipts:
            pass
        assert statement.receipts[0].seen == seen


async def test_guest_of_an_earlier_release_gets_no_new_kind_of_message():
    async with linked_desktop() as stage, joined(stage, options=()) as guest:
        frame = stage.show_frame(1, key=True)
        await guest.expect(Kind.FRAME)
        await send_receipt(guest, [frame])
        stage.desk.say("hello")
        await stage.desk.close()
        kinds = set()
        while (message := await guest._reader.next()).kind is not Kind.NO:
            kinds.add(message.kind)
        await guest.stream.aclose()
        assert not kinds & {Kind.DELIVERY, Kind.CHAT}


async def test_owners_message_just_after_a_guests_input_is_marked(autojump_clock):
    async with linked_desktop() as stage:
        stage.desk.say("before")
        stage.desk.broadcast.note_input()
        stage.desk.say("I owe Ann 500")
        stage.desk.say("a notice", is_notice=True)
        await trio.sleep(SUBMITTING_S + 1)
        stage.desk.say("later")
        assert [fields["text"] for _, fields in stage.trail if fields.get("after_guest_input")] == ["I owe Ann 500"]


async def test_chat_is_recorded_and_replayed_to_later_guests():
    async with linked_desktop() as stage, joined(stage) as first:
        await first.send(Kind.CHAT, " <b>Grüße</b> ".encode())
        await first.expect(Kind.CHAT)
        stage.desk.say("Hello")
        with pytest.raises(UsageError, match="2,000"):
            stage.desk.say("x" * 2_001)
        async with joined(stage, KEYS[1]) as second:
            lines = [json.loads(await second.expect(Kind.CHAT)) for _ in range(2)]
        expected = [(KEYS[0].public.hex(), "<b>Grüße</b>"), ("owner", "Hello")]
        assert [(line["from"], line["text"]) for line in lines] == expected
        assert [(fields["node"], fields["text"]) for kind, fields in stage.trail if kind == "chat"] == expected


async def test_saved_file_takes_only_what_the_owner_signed():
    async with linked_desktop() as stage, joined(stage) as guest:
        frame = stage.show_frame(1, key=True)
        await guest.expect(Kind.FRAME)
        await send_receipt(guest, [frame])
        statement = SharingMessage(Kind.DELIVERY, await guest.expect(Kind.DELIVERY))

    def save(received):
        out = io.BytesIO()
        file = VisitFile(out, OWNER.public, OPENING.session)
        for message in (SharingMessage(Kind.EPOCH, EPOCH), SharingMessage(Kind.FRAME, bytes(4) + received), statement):
            file.add(message)
        return out.getvalue()

    assert save(frame).startswith(EPOCH + frame)
    with pytest.raises(CheckFailedError, match="does not match"):
        save(frame[:-1] + b"?")
