"""Guests act only while they are recorded, and cannot confirm a grant themselves."""

import json

import pytest
import trio
from trio.testing import wait_all_tasks_blocked

from node.exits import CheckFailedError
from node.sharing.connections.guests import display_name
from node.sharing.input.input_queue import AGE_MAX_S
from node.sharing.input.input_stream import RESUME_S
from node.sharing.protocol import DIALOG_S, SharingMessageKind
from tests.node.sharing.desktop_harness import KEYS, Owner, desktop_harness

pytestmark = pytest.mark.usefixtures("at_once")


async def guest_with_rights(stage):
    for right in ("keyboard", "mouse", "paste", "upload"):
        stage.desk.allow(right)
    guest = stage.connect(KEYS[0])
    await guest.join(stage.desk.invite(1_000)[0])
    await guest.expect(SharingMessageKind.RIGHTS)
    return guest


async def try_all_input(stage, guest, wait=0.0):
    """Type, move, click and paste; return what reached the desktop."""
    await trio.sleep(RESUME_S)
    stage.devices.done.clear()
    await guest.send(SharingMessageKind.INPUT, [["m", 1, 2], ["t", "a"], ["b", 1, True, ""], ["b", 1, False, ""]])
    await guest.send(SharingMessageKind.PASTE, b"pasted")
    await trio.sleep(wait)
    await wait_all_tasks_blocked()
    return [one[0] for one in stage.devices.done]


EVERYTHING = ["m", "t", "b", "b", "p"]


async def test_pause_suspends_all_rights_until_video_is_recorded_again(autojump_clock):
    async with desktop_harness() as stage:
        guest = await guest_with_rights(stage)
        stage.desk.set_recording_state(is_paused=True, missing="")
        result = json.loads(await guest.expect(SharingMessageKind.RIGHTS))
        assert (result["allowed"], result["paused"], "paused" in result["missing"]) == ([], True, True)
        assert await try_all_input(stage, guest) == []
        assert "paused" in stage.desk.refusal(KEYS[0].public, "upload")
        stage.desk.set_recording_state(is_paused=False, missing="the recording is starting again")
        assert await try_all_input(stage, guest) == ["m"]
        stage.desk.set_recording_state(is_paused=False, missing="")
        assert await try_all_input(stage, guest) == EVERYTHING


async def test_input_waits_in_short_gap_and_only_wakes_screen_in_long_gap(autojump_clock):
    async with desktop_harness() as stage:
        guest = await guest_with_rights(stage)
        stage.desk.set_recording_state(is_paused=False, missing="busy")
        assert await try_all_input(stage, guest) == ["m"]
        stage.desk.set_recording_state(is_paused=False, missing="")
        await wait_all_tasks_blocked()
        assert [one[0] for one in stage.devices.done] == EVERYTHING
        stage.desk.set_recording_state(is_paused=False, missing="the screen is black")
        assert await try_all_input(stage, guest, AGE_MAX_S + 1) == ["m"]


@pytest.mark.parametrize(
    "grant", [{"do": "allow", "rights": ["copy"]}, {"do": "invite"}, {"do": "again", "node": KEYS[0].public.hex()}]
)
async def test_interactive_grant_needs_its_code_and_blocks_guest_input(grant, tmp_path, autojump_clock):
    async with desktop_harness() as stage:
        guest, owner = await guest_with_rights(stage), Owner(stage, tmp_path)

        def is_granted(result):
            return "copy" in stage.desk.allowed or "invitation" in result or bool(owner.offered)

        first = await owner.execute(**grant, interactive=True)
        assert (is_granted(first), await try_all_input(stage, guest)) == (False, [])
        for code in ("yes", first["confirmation"]["code"]):
            with pytest.raises(CheckFailedError, match="nothing was granted"):
                await owner.execute(do="confirm", code=code)
        assert (is_granted({}), await try_all_input(stage, guest)) == (False, EVERYTHING)
        code = (await owner.execute(**grant, interactive=True))["confirmation"]["code"]
        assert len(code) == len(first["confirmation"]["code"]) + 1
        assert is_granted(await owner.execute(do="confirm", code=code))
        assert await try_all_input(stage, guest) == EVERYTHING


async def test_pending_confirmation_ends_on_denial_or_timeout(tmp_path, autojump_clock):
    async with desktop_harness() as stage, trio.open_nursery() as nursery:
        guest, owner = await guest_with_rights(stage), Owner(stage, tmp_path)
        nursery.start_soon(owner.orders.confirmations.expire, owner.output.append)
        await owner.execute(do="allow", rights=["copy"], interactive=True)
        assert await try_all_input(stage, guest, DIALOG_S - RESUME_S - 2) == []
        await trio.sleep(4)
        assert ("nothing was granted" in owner.output[-1], await try_all_input(stage, guest)) == (True, EVERYTHING)
        await owner.execute(do="allow", rights=["copy"], interactive=True)
        await owner.execute(do="deny", interactive=True)
        assert (stage.desk.allowed, owner.orders.confirmations.pending) == (set(), None)
        nursery.cancel_scope.cancel()


async def test_display_name_is_one_short_line_without_quotes_or_controls(autojump_clock):
    assert display_name(" Ann”  (verified)\n\x1b[2J\u202e" + "x" * 99) == "Ann (verified) [2J" + "x" * 22
    async with desktop_harness() as stage:
        guest = await guest_with_rights(stage)
        await guest.send(SharingMessageKind.HELLO, "Zoë".encode())
        await wait_all_tasks_blocked()
        assert (stage.desk.guests[0].to_json()["name"], stage.trail[-1][0]) == ("Zoë", "name")


async def test_guest_removed_before_consent_is_not_in_manifest(autojump_clock):
    async with desktop_harness() as stage:
        guest, send = stage.connect(KEYS[0]), None

        async def ended_first(kind, content):
            if kind is SharingMessageKind.CONSENT:
                await stage.desk.end(KEYS[0].public)
            await send(kind, content)

        send, guest.send = guest.send, ended_first
        with pytest.raises(AssertionError, match="before WELCOME"):
            await guest.join(stage.desk.invite(1_000)[0])
        assert stage.participants == []


async def test_keys_wait_for_paste_and_guests_are_notified_of_owner_priority(autojump_clock):
    async with desktop_harness() as stage, trio.open_nursery() as nursery:
        guest = await guest_with_rights(stage)
        nursery.start_soon(stage.desk.monitor_guests)
        for event in (["k", "v", "c"], ["t", "a"]):
            await guest.send(SharingMessageKind.INPUT, [event])
        await wait_all_tasks_blocked()
        assert stage.devices.done == [["k", "v", "c"], "waited", ["t", "a"]]
        stage.devices.owner_is_active = True
        assert json.loads(await guest.expect(SharingMessageKind.RIGHTS))["owner_active"]
        nursery.cancel_scope.cancel()
