"""Admission, video and permissions of a shared desktop, tested without a network or a display."""

import json
import random
from typing import Any, cast

import pytest
import trio

from consensus.ids import Millis, NodeId
from node.sessions.recording.recorder import Recorder
from node.sharing.connections.guests import GONE_S, NOTES_BURST, SOUNDS_MAX, Guest
from node.sharing.input.input_stream import RESUME_S
from node.sharing.protocol import GUESTS_MAX, SharingMessage, SharingMessageKind, SharingMessageReader
from pipeline.proofs.manifest import Role, consent
from pipeline.proofs.rights import RIGHT_NAMES
from pipeline.stream import Fragment
from pipeline.video.boxes import frame
from tests.node.sharing.desktop_harness import EPOCH, KEYS, NETWORK, OPENING, desktop_harness
from tests.system.waiting import PATIENCE_S


async def test_guest_signs_consent_then_receives_frames_from_a_keyframe() -> None:
    async with desktop_harness() as stage:
        stage.show_frame(1, key=True)
        guest = stage.connect(KEYS[0])
        welcome = await guest.join(stage.desk.invite(1_000)[0])
        assert (welcome["watches"], stage.devices.keys) == (False, 1)
        assert [(one.role, one.key) for one in stage.participants] == [(Role.CLIENT, KEYS[0].public)]
        stage.show_frame(2)  # cannot be decoded without the previous frame
        third, fourth = stage.show_frame(3, key=True), stage.show_frame(4)
        assert await guest.expect(SharingMessageKind.EPOCH) == EPOCH
        assert await guest.expect(SharingMessageKind.FRAME) == (3).to_bytes(4, "big") + third
        assert await guest.expect(SharingMessageKind.FRAME) == (4).to_bytes(4, "big") + fourth


async def test_desktop_that_starts_after_the_first_frame_still_has_the_header() -> None:
    recorder = Recorder()
    for data in (EPOCH + frame(1, 40, b"first", key=True), frame(2, 80, b"second", key=False)):
        recorder._on_frame(Fragment(data, Millis(0), Millis(0)))
    async with desktop_harness() as stage:
        with recorder.subscribe(on_frame=stage.desk.show):
            guest = stage.connect(KEYS[0])
            await guest.join(stage.desk.invite(1_000)[0])
            assert await guest.expect(SharingMessageKind.EPOCH) == EPOCH


async def test_guest_input_is_injected_only_while_allowed() -> None:
    async with desktop_harness() as stage:
        guest = stage.connect(KEYS[0])
        await guest.join(stage.desk.invite(1_000)[0])
        await guest.send(SharingMessageKind.INPUT, [["t", "no"], ["m", 1, 2]])
        await guest.send(SharingMessageKind.ASK, b"keyboard")
        while stage.trail[-1][0] != "ask":
            await trio.testing.wait_all_tasks_blocked()
        stage.desk.allow("keyboard")
        await guest.send(SharingMessageKind.INPUT, [["t", "yes"], ["m", 1, 2]])
        while len(stage.devices.done) < 3:
            await trio.sleep(0.001)
        stage.desk.allow("keyboard", yes=False)
        await guest.send(SharingMessageKind.INPUT, [["t", "no more"]])
        while stage.trail[-1][0] != "input_lost":
            await trio.sleep(0.001)
        await guest.stream.aclose()
        while stage.trail[-1][0] != "left":
            await trio.sleep(0.001)
        assert stage.devices.done == [["t", letter] for letter in "yes"]
        assert [kind for kind, _ in stage.trail] == ["arrive", "guest", "ask", "allow", "deny", "input_lost", "left"]


async def test_clipboard_text_is_transferred_only_while_allowed(at_once, autojump_clock) -> None:
    async with desktop_harness() as stage:
        guest, observer = stage.connect(KEYS[0]), stage.connect(KEYS[1])
        await guest.join(stage.desk.invite(1_000)[0])
        await observer.join(stage.desk.invite(1_000, watches=True)[0])
        for one, text in (
            (guest, "not allowed"),
            (observer, "of an observer"),
            (guest, "x" * 200_001),
            (guest, "für dort"),
        ):
            await one.send(SharingMessageKind.PASTE, text.encode())
            await trio.sleep(RESUME_S + 1)
            if text == "not allowed":
                await one.send(SharingMessageKind.ASK, b"paste")
                while stage.trail[-1][0] != "ask":
                    await trio.sleep(0.001)
                stage.desk.allow("paste")
        while stage.trail[-1][0] != "paste":
            await trio.sleep(0.001)
        assert stage.devices.done == ["für dort"]
        assert stage.trail[-1][1] == {"node": KEYS[0].public.hex(), "characters": 8}


async def test_audio_is_sent_only_while_allowed_and_never_blocks() -> None:
    async with desktop_harness() as stage:
        guest = stage.connect(KEYS[0])
        await guest.join(stage.desk.invite(1_000)[0])
        for number in range(2 * SOUNDS_MAX):
            stage.desk.sound(Fragment(bytes((number,)), Millis(0), Millis(0)))
            stage.desk.allow("sound", yes=0 < number < 2 * SOUNDS_MAX - 2)
        assert [await guest.expect(SharingMessageKind.SOUND) for _ in range(SOUNDS_MAX)] == [
            b"\x04",
            b"\x05",
            b"\x06",
            b"\x07",
            b"\x08",
        ]


async def test_invitation_expires_and_is_bound_to_its_first_guest() -> None:
    async with desktop_harness() as stage:
        secret, expires = stage.desk.invite(1_000)
        late, _ = stage.desk.invite(10)
        stage.now = expires
        assert "has expired" in await stage.connect(KEYS[1]).refused(late)
        first, second = stage.connect(KEYS[0]), stage.connect(KEYS[1])
        await first.join(secret)
        assert "already used" in await second.refused(secret), "it is his who came first"
        assert len(stage.refused) == 2
        stage.now += 3_600_000
        returned = stage.connect(KEYS[0])
        await returned.send(SharingMessageKind.HELLO, secret)
        assert json.loads(await returned.expect(SharingMessageKind.WELCOME))["network"] == NETWORK.hex()
        assert "from somewhere else" in json.loads(await first.expect(SharingMessageKind.NO))
        assert len(stage.desk.guests) == len(stage.participants) == 1


async def test_rdp_guest_is_refused_without_rdp_but_can_join_by_browser() -> None:
    async with desktop_harness() as stage:
        secret, _ = stage.desk.invite(1_000)
        assert "run the command again without --rdp" in await stage.connect(KEYS[0]).refused(secret + b"rdp")
        assert stage.participants == []
        await stage.connect(KEYS[0]).join(secret)


async def test_guest_without_valid_consent_is_refused() -> None:
    async with desktop_harness() as stage:
        secret, _ = stage.desk.invite(1_000)
        guest = stage.connect(KEYS[0])
        await guest.join(secret, signs=False)
        assert "has not signed" in json.loads(await guest.expect(SharingMessageKind.NO))
        assert (stage.participants, stage.trail) == ([], [("arrive", {"node": KEYS[0].public.hex()})])


async def test_observer_input_and_requests_are_ignored() -> None:
    async with desktop_harness() as stage:
        stage.desk.allow("keyboard")
        guest = stage.connect(KEYS[0])
        assert (await guest.join(stage.desk.invite(1_000, watches=True)[0]))["watches"]
        result = {"allowed": [], "possible": [*RIGHT_NAMES], "asked": [], "guests": 1, "since": stage.now}
        assert json.loads(await guest.expect(SharingMessageKind.RIGHTS)) == result | {"ms": 0, "missing": ""}
        await guest.send(SharingMessageKind.INPUT, [["t", "no"]])
        await guest.send(SharingMessageKind.ASK, b"keyboard")
        await guest.stream.aclose()
        while stage.trail[-1][0] != "left":
            await trio.sleep(0.001)
        assert stage.devices.done == []
        assert "ask" not in [kind for kind, _ in stage.trail]


async def test_owner_preview_starts_at_keyframe_and_is_not_a_guest() -> None:
    async with desktop_harness() as stage:
        sent, shown = bytearray(), trio.Event()

        async def send(data: bytes) -> None:
            sent.extend(data)
            shown.set()

        async with trio.open_nursery() as nursery:
            nursery.start_soon(stage.desk.serve_owner, send)
            await trio.testing.wait_all_tasks_blocked()
            stage.show_frame(1)
            second = stage.show_frame(2, key=True)
            with trio.fail_after(PATIENCE_S):
                await shown.wait()
            assert (
                bytes(sent)
                == SharingMessage(SharingMessageKind.EPOCH, EPOCH).pack()
                + SharingMessage(SharingMessageKind.FRAME, b"\0\0\0\2" + second).pack()
            )
            assert (stage.trail, stage.desk.guests, stage.participants) == ([], [], [])
            nursery.cancel_scope.cancel()


async def test_guest_limit_is_enforced_and_removed_guest_cannot_return() -> None:
    async with desktop_harness() as stage:
        secrets = [stage.desk.invite(1_000)[0] for _ in range(GUESTS_MAX + 1)]
        guests = [stage.connect(keys) for keys in KEYS[: GUESTS_MAX + 1]]
        for guest, secret in zip(guests[:-1], secrets, strict=False):
            await guest.join(secret)
        await guests[-1].join(secrets[-1], signs=False)
        assert "has not signed" in json.loads(await guests[-1].expect(SharingMessageKind.NO))
        late = stage.connect(KEYS[GUESTS_MAX])
        await late.send(SharingMessageKind.HELLO, secrets[-1])
        await late.expect(SharingMessageKind.TERMS)
        message = consent(OPENING.session, OPENING.policy, OPENING.started)
        await late.send(SharingMessageKind.CONSENT, late.keys.sign("consent", NETWORK, message))
        assert "guests has been reached" in json.loads(await late.expect(SharingMessageKind.NO))
        await stage.desk.end(NodeId(KEYS[GUESTS_MAX - 1].public))
        assert "ended your visit" in json.loads(await guests[-2].expect(SharingMessageKind.NO))
        assert "ended your visit" in await stage.connect(KEYS[GUESTS_MAX - 1]).refused(secrets[-2])


@pytest.mark.parametrize("nonsense", [b"GET / HTTP/1.1\r\n\r\n", b"H\xff\xff\xff\xff", b"I\0\0\0\2[]", b""])
async def test_connection_with_another_protocol_is_closed_silently(nonsense: bytes) -> None:
    async with desktop_harness() as stage:
        guest = stage.connect(KEYS[0])
        if nonsense:
            await guest.stream.send_all(nonsense)
        else:
            await cast(trio.StapledStream[Any, Any], guest.stream).send_eof()
        with trio.fail_after(PATIENCE_S):
            assert await guest.stream.receive_some() == b""


async def test_flooding_guest_is_disconnected_and_audit_trail_is_bounded() -> None:
    async with desktop_harness() as stage:
        guest = stage.connect(KEYS[0])
        await guest.join(stage.desk.invite(1_000)[0])
        with pytest.raises(trio.BrokenResourceError), trio.fail_after(PATIENCE_S):
            while True:
                await guest.send(SharingMessageKind.ASK, b"keyboard")
                await trio.sleep(0)
        while stage.trail[-1][0] != "left":
            await trio.sleep(0.001)
        assert NOTES_BURST <= len(stage.trail) <= NOTES_BURST + 5


async def test_slow_guest_lowers_frame_rate_but_silent_guest_does_not(
    at_once: None, autojump_clock: trio.testing.MockClock
) -> None:
    async with desktop_harness() as stage, trio.open_nursery() as nursery:
        nursery.start_soon(stage.desk.monitor_guests)
        guest = stage.connect(KEYS[0])
        await guest.join(stage.desk.invite(1_000)[0])
        took = 0.1

        async def watch() -> None:
            async for message in SharingMessageReader(guest.stream.receive_some, 1 << 20):
                if message.kind is SharingMessageKind.FRAME:
                    await trio.sleep(took)
                    await guest.send(SharingMessageKind.SHOWN, message.content[:4])

        nursery.start_soon(watch)
        for number in range(1, 400):
            stage.show_frame(number, key=number == 1)
            if number == 20:
                took = 1.0
            if number == 60:
                assert stage.devices.fps[-1] < 10
                nursery.cancel_scope.deadline = trio.current_time() + 10 * GONE_S
                took = 1e6
            await trio.sleep(1 / 15)
        assert stage.devices.fps[-1] == 15
        nursery.cancel_scope.cancel()


@pytest.mark.parametrize(("delay", "jitter"), [(0.3, 0.0), (0.7, 0.0), (0.3, 0.4)], ids=["near", "far", "as over Tor"])
async def test_scrolling_page_keeps_its_frame_rate_from_the_start(
    delay: float, jitter: float, at_once: None, autojump_clock: trio.testing.MockClock
) -> None:
    """The link carries 150 kB/s. Every 12 s, a 170 kB keyframe delays the 5 kB frames behind it."""
    async with desktop_harness() as stage, trio.open_nursery() as nursery:
        nursery.start_soon(stage.desk.monitor_guests)
        guest = stage.connect(KEYS[0])
        await guest.join(stage.desk.invite(1_000)[0])
        chance, shown, came = random.Random(7), list[float](), trio.open_memory_channel[tuple[float, bytes]](1000)

        async def carry() -> None:
            free = 0.0
            async for message in SharingMessageReader(guest.stream.receive_some, 1 << 20):
                if message.kind is SharingMessageKind.FRAME:
                    free = max(free, trio.current_time()) + len(message.content) / 150_000
                    await came[0].send((free + delay + jitter * chance.random() ** 3, message.content[:4]))

        async def confirm() -> None:
            async for at, number in came[1]:
                await trio.sleep_until(at)
                shown.append(trio.current_time())
                await guest.send(SharingMessageKind.SHOWN, number)

        nursery.start_soon(carry)
        nursery.start_soon(confirm)
        for number in range(1, 300):
            stage.show_frame(number, key=number % 120 == 1, size=170_000 if number % 120 == 1 else 5_000)
            await trio.sleep(0.1)
        assert min(stage.devices.fps, default=15) >= 10, "a keyframe has it recorded with fewer"
        assert len(shown) > 270
        nursery.cancel_scope.cancel()


def test_lag_is_round_trip_time_to_guest_screen() -> None:
    async def main() -> None:
        sent = list[bytes]()

        async def send(data: bytes) -> None:
            sent.append(data)

        guest = Guest(NodeId(bytes(32)), Millis(0), send, watches=False)
        async with trio.open_nursery() as nursery:
            nursery.start_soon(guest.serve)
            guest.offer(EPOCH, 1, b"frame", is_key=True)
            await trio.sleep(0.3)
            guest.acknowledge(1)
            nursery.cancel_scope.cancel()
        assert guest.lag_ms == 300

    trio.run(main, clock=trio.testing.MockClock(autojump_threshold=0))
