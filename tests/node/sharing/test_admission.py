"""The guest list, admission by the owner, and rights that belong to one guest."""

import json
from dataclasses import replace

import pytest
import trio
from trio.testing import wait_all_tasks_blocked

from node.exits import UsageError
from node.sharing.connections.entrance import GOODBYE_S, OpenStreams
from node.sharing.connections.guest_list import REUSES_NOTED_MAX
from node.sharing.connections.guest_rights import GuestChannel, Level
from node.sharing.connections.guests import GuestRefusedError, LinkGuest
from node.sharing.host.host_commands import HostCommand, parse_command
from node.sharing.policies.policy import UNRESTRICTED
from node.sharing.protocol import DIALOG_S
from node.sharing.protocol import SharingMessageKind as Kind
from pipeline.proofs.manifest import consent
from pipeline.proofs.rights import Right
from pipeline.stream import Fragment
from tests.node.sharing.desktop_harness import KEYS, NETWORK, OPENING, Owner, desktop_harness

pytestmark = pytest.mark.usefixtures("at_once")
ANN, BOB = (keys.public for keys in KEYS[:2])


async def arrive(stage, keys, name="", *, watches=False):
    guest = stage.connect(keys)
    guest.secret = stage.desk.invite(1_000, watches=watches)[0]
    guest.welcome = await guest.join(guest.secret)
    await guest.send(Kind.HELLO, name.encode())
    await wait_all_tasks_blocked()
    return guest


async def received(guest):
    """Return the messages that have arrived since the last call."""
    messages = []
    with trio.move_on_after(0.001):
        async for message in guest._reader:
            messages.append(message)
    return messages


async def typed(owner, line):
    result = await owner.orders.execute(parse_command(line)._replace(interactive=True))
    await wait_all_tasks_blocked()
    return result


def states(owner):
    return [(row["state"], row["rights"]) for row in owner.orders.to_json()["guest_list"]]


async def test_nothing_passes_until_the_owner_admits_the_guest(tmp_path, autojump_clock):
    async with desktop_harness(asks=True) as stage:
        owner, desk = Owner(stage, tmp_path), stage.desk
        for right in Right:
            desk.allow(right)
        desk.say("the password is in the drawer")
        guest = await arrive(stage, KEYS[0], "Ann")
        await guest.send(Kind.OPTIONS, ["chat"])
        for kind, content in ((Kind.INPUT, [["t", "a"]]), (Kind.PASTE, b"x"), (Kind.CHAT, b"hi")):
            await guest.send(kind, content)
        await guest.send(Kind.POINT, {"x": 1, "y": 2})
        stage.show_frame(1, key=True)
        desk.sound(Fragment(b"sound", 0, 0))
        desk.say("who is there?")
        assert guest.welcome["waiting"]
        assert {message.kind for message in await received(guest)} == {Kind.RIGHTS}
        assert (stage.devices.done, stage.participants, desk.pointers) == ([], [], {})
        assert all(desk.refusal(ANN, channel) for channel in (*Right, *GuestChannel))
        assert states(owner) == [("waiting", [])]

        assert await typed(owner, "admit control") == {}
        stage.show_frame(2, key=True)
        assert {Kind.CHAT, Kind.FRAME} <= {message.kind for message in await received(guest)}
        assert [participant.key for participant in stage.participants] == [ANN]
        assert states(owner) == [("admitted", ["keyboard", "mouse", "sound"])]


async def test_rights_from_admission_and_answers_belong_to_one_guest(tmp_path, autojump_clock):
    async with desktop_harness(asks=True) as stage:
        owner = Owner(stage, tmp_path)
        ann, bob = await arrive(stage, KEYS[0], "Ann"), await arrive(stage, KEYS[1], "Bob")
        with pytest.raises(UsageError, match="several guests are waiting"):
            await typed(owner, "admit")
        await typed(owner, "admit watch bob")
        await typed(owner, "admit control")
        for guest, text in ((ann, "a"), (bob, "b")):
            await guest.send(Kind.INPUT, [["t", text]])
        await wait_all_tasks_blocked()
        assert (stage.devices.done, stage.desk.allowed) == ([["t", "a"]], set())
        await owner.execute(do="allow", rights=["paste"], node=BOB.hex(), only=True)
        assert states(owner) == [("admitted", ["keyboard", "mouse"]), ("admitted", ["paste"])]
        await owner.execute(do="allow", rights=["copy"], node=BOB.hex())  # as the released API: for everyone
        assert states(owner) == [("admitted", ["copy", "keyboard", "mouse"]), ("admitted", ["copy", "paste"])]
        await typed(owner, "deny")
        assert states(owner) == [("admitted", [])] * 2


async def test_admission_needs_a_confirmation_while_another_guest_has_control(tmp_path, autojump_clock):
    async with desktop_harness(asks=True) as stage:
        owner = Owner(stage, tmp_path)
        ann = await arrive(stage, KEYS[0])
        await typed(owner, "admit control")
        await ann.stream.aclose()  # what she typed may still be on its way to the terminal
        await arrive(stage, KEYS[1])
        code = (await typed(owner, "admit full"))["confirmation"]["code"]
        await arrive(stage, KEYS[2])
        assert [state for state, _ in states(owner)] == ["away", "waiting", "waiting"]
        await owner.orders.execute(HostCommand("confirm", code=code))
        assert [state for state, _ in states(owner)] == ["away", "admitted", "waiting"]


async def test_a_level_gives_only_what_the_policy_permits(tmp_path, autojump_clock):
    async with desktop_harness(asks=True) as stage:
        owner = Owner(stage, tmp_path)
        await arrive(stage, KEYS[0])
        stage.desk.grants.policy = replace(UNRESTRICTED, rights=("mouse",))
        await typed(owner, "admit full")
        assert states(owner) == [("admitted", ["mouse"])]
        assert "Left out, because the policy of this session never allows keyboard." in owner.output
        await arrive(stage, KEYS[1], watches=True)
        with pytest.raises(UsageError, match="view-only invitation"):
            await typed(owner, "admit control")  # before any confirmation, although a guest has the mouse


@pytest.mark.parametrize("state", ["invited", "waiting", "admitted", "away"])
async def test_a_guest_can_be_ended_in_any_state(state, tmp_path, autojump_clock):
    async with desktop_harness(asks=True) as stage:
        owner, secret = Owner(stage, tmp_path), stage.desk.invite(1_000)[0]
        guest = stage.connect(KEYS[0])
        if state == "invited":
            await guest.send(Kind.HELLO, secret)
            await guest.expect(Kind.TERMS)
        else:
            await guest.join(secret)
        if state in {"admitted", "away"}:
            await typed(owner, "admit full")
        if state == "away":
            await guest.stream.aclose()
        await wait_all_tasks_blocked()
        assert states(owner)[0][0] == state
        await typed(owner, f"end {ANN.hex()[:4]}")
        if state != "away":
            assert b"ended your visit" in await guest.expect(Kind.NO)
        assert "ended your visit" in await stage.connect(KEYS[0]).refused(secret)
        assert len(stage.participants) == (state in {"admitted", "away"})
        await arrive(stage, KEYS[0])  # a new invitation brings back neither the admission nor the rights
        await typed(owner, "admit")
        assert states(owner) == [("admitted", [])]


async def test_an_admitted_guest_returns_without_a_question(tmp_path, autojump_clock):
    async with desktop_harness(asks=True) as stage:
        owner, first = Owner(stage, tmp_path), await arrive(stage, KEYS[0])
        await typed(owner, "admit control")
        await first.stream.aclose()
        again = stage.connect(KEYS[0])
        await again.send(Kind.HELLO, first.secret)
        assert "waiting" not in json.loads(await again.expect(Kind.WELCOME))
        assert json.loads(await again.expect(Kind.RIGHTS))["allowed"] == ["keyboard", "mouse"]


async def test_each_dialog_lasts_ten_minutes_and_can_be_retried(autojump_clock):
    async with desktop_harness(asks=True) as stage:
        secret = stage.desk.invite(1_000)[0]
        for question in ("consent", "admission"):
            guest = stage.connect(KEYS[0])
            await guest.send(Kind.HELLO, secret)
            await guest.expect(Kind.TERMS)
            if question == "admission":
                await trio.sleep(DIALOG_S - 1)
                message = consent(OPENING.session, OPENING.policy, OPENING.started)
                await guest.send(Kind.CONSENT, guest.keys.sign("consent", NETWORK, message))
            await trio.sleep(DIALOG_S - 1)
            assert Kind.NO not in {message.kind for message in await received(guest)}
            await trio.sleep(2)
            *_, last_rights, refusal = await received(guest)
            assert json.loads(last_rights.content)["expired"]
            assert b"ten minutes" in refusal.content
            assert ("unanswered", {"node": ANN.hex(), "question": question}) in stage.trail
        guest = stage.connect(KEYS[0])
        await guest.send(Kind.HELLO, secret)
        assert json.loads(await guest.expect(Kind.WELCOME))["waiting"]


async def test_second_uses_are_reported_but_cannot_fill_the_trail(autojump_clock):
    async with desktop_harness() as stage:
        guest = await arrive(stage, KEYS[0])
        for number in range(REUSES_NOTED_MAX + 5):
            with pytest.raises(GuestRefusedError, match="already used"):
                stage.desk.redeem(guest.secret, number.to_bytes(32, "big"))
        assert stage.desk.reused == REUSES_NOTED_MAX + 5
        assert [kind for kind, _ in stage.trail].count("reused") == REUSES_NOTED_MAX
        await arrive(stage, KEYS[1])
        assert [(listed.node, listed.is_contested) for listed in stage.desk.guest_list] == [(ANN, True), (BOB, False)]


async def test_a_guest_is_found_by_a_word_of_the_name_and_errors_list_the_choices(tmp_path, autojump_clock):
    async with desktop_harness(asks=True) as stage:
        owner = Owner(stage, tmp_path)
        await arrive(stage, KEYS[0], "Ann Smith")
        await arrive(stage, KEYS[1], "Bob Smith")
        with pytest.raises(UsageError, match=r"2 guests match “smith”: choose from .*Ann Smith.*Bob Smith"):
            await typed(owner, "end Smith")
        with pytest.raises(UsageError, match="the levels are watch, control, full"):
            await typed(owner, "admit contrl")
        await typed(owner, "end Bob")
        assert [state for state, _ in states(owner)] == ["waiting", "ended"]


async def test_a_single_use_covers_one_item_until_it_has_arrived(autojump_clock):
    async with desktop_harness() as stage:
        desk = stage.desk
        await arrive(stage, KEYS[0])
        await arrive(stage, KEYS[1])
        for end in (lambda: desk.finish(ANN, Right.DOWNLOAD, "a"), lambda: desk.allow(Right.DOWNLOAD, yes=False)):
            desk.allow(Right.DOWNLOAD, once=True)
            desk.spend(ANN, Right.DOWNLOAD, "a")
            assert not desk.refusal(ANN, Right.DOWNLOAD, "a")
            assert all(desk.refusal(node, Right.DOWNLOAD, item) for node, item in ((ANN, "b"), (ANN, ""), (BOB, "a")))
            end()
            assert desk.refusal(ANN, Right.DOWNLOAD, "a")


async def test_an_observer_points_except_during_a_pause(autojump_clock):
    async with desktop_harness() as stage:
        guest = await arrive(stage, KEYS[0], watches=True)
        await guest.send(Kind.POINT, {"x": 10**30, "y": -(10**30)})
        await wait_all_tasks_blocked()
        assert stage.desk.pointers == {ANN: (32_767, 0)}
        stage.desk.set_recording_state(is_paused=True, missing="")
        await guest.send(Kind.POINT, {"x": 1, "y": 2})
        await wait_all_tasks_blocked()
        assert (stage.desk.pointers, stage.devices.done) == ({}, [])


async def test_a_name_cannot_pose_as_the_code(autojump_clock):
    async with desktop_harness(asks=True) as stage:
        await arrive(stage, KEYS[0], "Bob”? Code 111 111\n")
        (listed,) = stage.desk.guest_list.waiting
        listed.link = LinkGuest(ANN, True, "939 462")
        assert listed.question == "Admit “Bob? Code 111 111”? Code 939 462"


async def test_draining_waits_for_streams_but_not_for_ever(autojump_clock):
    streams, ends = OpenStreams(), []

    async def stay(seconds):
        with streams.track():
            await trio.sleep(seconds)
        ends.append(trio.current_time())

    async with trio.open_nursery() as nursery:
        nursery.start_soon(stay, 1)
        nursery.start_soon(stay, 1_000)
        await wait_all_tasks_blocked()
        await streams.drain()
        assert ends == [1, GOODBYE_S]


@pytest.mark.parametrize(
    ("line", "command"),
    [
        ("admit", HostCommand("admit")),
        ("Admit CONTROL", HostCommand("admit", level=Level.CONTROL)),
        ("admit ab12 full", HostCommand("admit", node="ab12", level=Level.FULL)),
        ("admit watch Mary Ann", HostCommand("admit", node="mary ann", level=Level.WATCH)),
        ("refuse ab12", HostCommand("refuse", node="ab12")),
        ("allow copy once for ab12", HostCommand("allow", (Right.COPY,), once=True, node="ab12", only=True)),
        ("deny for ab12", HostCommand("deny", node="ab12", only=True)),
        ("allow everything for ab12", None),
        ("allow for", None),
    ],
)
def test_typed_commands(line, command):
    assert parse_command(line) == command


async def test_admit_names_a_guest_who_is_still_reading_the_notice(tmp_path, autojump_clock):
    async with desktop_harness(asks=True) as stage:
        owner = Owner(stage, tmp_path)
        with pytest.raises(UsageError, match="nobody is waiting"):
            await typed(owner, "admit")
        secret, expires = stage.desk.invite(1_000, watches=False)
        stage.desk.guest_list.redeem(secret, ANN, expires - 1)
        with pytest.raises(UsageError, match=f"not been accepted yet by {ANN.hex()[:12]}"):
            await typed(owner, "admit")
