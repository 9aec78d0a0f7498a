"""`lucid-node share` through the portal, with a guest who connects to the session's socket as the daemon does."""

import json
import struct
from collections import Counter
from contextlib import AsyncExitStack, closing
from pathlib import Path
from typing import Any

import pytest
import trio

from node.sharing.connections.guest_rights import CONFIRMING
from node.sharing.host.owner_view import NO_INDICATOR, REPLY_BY_COMMAND, UNREACHABLE
from node.sharing.host.portal_consent import WITHHELD
from node.sharing.indicator.view import ARMING_S
from node.sharing.input.devices import WINDOW_ONLY
from node.sharing.input.portal_input import NOT_IN_LAYOUT
from node.sharing.protocol import SharingMessageKind as Kind
from node.virtual_desktops.x_server import virtual_display
from pipeline.sources.portal.session import ASKING, EXTENDING, LOCKED, STOPPED
from pipeline.sources.x11.display import open_display
from tests.desktops.desktop import WINDOW_SIZE, Desktop
from tests.desktops.fake import fake_gnome
from tests.desktops.matrix import on_desktops
from tests.injecting import CLICK
from tests.system.homes import typed
from tests.system.portal_guest import SocketGuest, unlocking, visiting
from tests.system.programs import Program, program
from tests.system.waiting import awaited, within

SMALL = ((800, 600),)


async def check_consent_without_input(desktop: Desktop, share: Program, guest: SocketGuest, home: Path) -> None:
    """The owner has left remote interaction off, and is asked again."""
    await guest.is_blocked(WITHHELD)
    await share.type("allow")
    await awaited("second dialog", desktop.owner.is_asked)
    await share.type("invite watch")
    async with visiting(home, await share.until("http://"), 2) as latecomer:
        await latecomer.is_blocked(ASKING)
    await desktop.owner.agree(remember=False)  # so that the next gap lasts until the owner answers again
    await guest.may_use("keyboard", "mouse")


async def check_prompt(desktop: Desktop, guest: SocketGuest) -> None:
    """A guest cannot answer a request, but the owner can."""
    await guest.send(Kind.ASK, b"paste")
    x, y = await desktop.owner.find_button("Allow")
    await guest.is_blocked(CONFIRMING)
    await trio.sleep(ARMING_S)  # an earlier click would not count even if it arrived
    await guest.play(["m", x, y], *CLICK, ["t", "no"])
    assert await desktop.owner.pointer() != (x, y)
    await desktop.owner.press_button("Allow")
    await guest.may_use("keyboard", "mouse", "paste")
    await guest.resume()
    await guest.send(Kind.PASTE, " ü".encode())
    await guest.play(["k", "v", "c"])
    await awaited("pasted text", lambda: desktop.typed() == "Hello ü")

    await guest.send(Kind.ASK, b"copy")
    await desktop.owner.find_button("Deny")
    await desktop.owner.dismiss_notifications()
    await guest.expect(Kind.RIGHTS, lambda fields: not fields["asked"] and "suspended" not in fields)
    await guest.may_use("keyboard", "mouse", "paste")


@on_desktops(pytest.mark.long, lambda version: "Clipboard" not in version.lacking and not version.is_plasma)
async def test_guest_works_only_while_the_owner_consents_and_the_picture_is_live(
    start: Any, offline_home: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    async with start(SMALL) as desktop, AsyncExitStack() as stack:
        desktop.enter(monkeypatch)
        owner = desktop.owner
        words = "share", "--allow", "keyboard", "--allow", "mouse", *unlocking(offline_home)
        share = await stack.enter_async_context(program(offline_home, *words))
        await owner.agree(interaction=False)
        guest = await stack.enter_async_context(visiting(offline_home, await share.until("http://")))
        await check_consent_without_input(desktop, share, guest, offline_home)

        await guest.play(["m", 300, 400], *CLICK, ["t", "Helloä"])
        await guest.expect(Kind.RIGHTS, lambda fields: fields["lost_keys"]["reason"].startswith(NOT_IN_LAYOUT))
        await awaited("text", lambda: desktop.typed() == "Hello")
        assert desktop.clicks() == [(1, True, 300, 400, 0), (1, False, 300, 400, 0)]
        await check_prompt(desktop, guest)

        gaps = (owner.rotate, "there is no video", owner.agree), (owner.lock, LOCKED, owner.unlock)
        for interrupt, reason, resume in gaps:
            desktop.forget_input()
            await interrupt()
            await guest.is_blocked(reason)
            before = await owner.pointer()
            await guest.play(["m", 111, 222], *CLICK, ["t", "blind"])
            assert await owner.pointer() == before
            await resume()
            await guest.may_use("keyboard", "mouse", "paste")
            await guest.resume()
            await guest.play(["t", "seen"])
            await awaited("whole text", lambda: desktop.typed() == "seen")
            assert [click[:2] for click in desktop.clicks()] == [(1, True), (1, False)]

        await owner.press_stop()
        assert await guest.expect(Kind.NO) == f"the session is over: {STOPPED}"
        assert await share.wait() == 0
    trail = offline_home.parent / "trail"
    await typed(offline_home, "extract", "last", "--stream", "audit", "--out", str(trail), *unlocking(offline_home))
    events = [json.loads(line) for line in trail.read_text().splitlines()]
    counts = sum((Counter(event["n"]) for event in events if event["k"] in {"key", "button"}), Counter[str]())
    assert counts == {"char": len("Hello" + "v" + "seen" * 2), "1": 4}
    typist, _latecomer = dict.fromkeys(event["node"] for event in events if event["k"] == "guest")
    assert {event.get("node") for event in events if event["k"] in {"key", "button"}} == {typist}


@pytest.mark.long
@on_desktops(pytest.mark.long, real=False)
async def test_guest_works_on_the_chosen_monitor_before_and_after_a_lock(
    start: Any, offline_home: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    async def check_input() -> None:
        await guest.may_use("keyboard", "mouse")
        await guest.resume()
        await guest.play(["t", "Hello"])
        await awaited("text", lambda: desktop.typed() == "Hello")
        assert desktop.clicks() == [(1, True, 300, 400, 1), (1, False, 300, 400, 1)]
        desktop.forget_input()

    async with start(SMALL * 2) as desktop, desktop.agreeing():
        desktop.enter(monkeypatch)
        await desktop.owner.keep_private(0)
        async with (
            program(
                offline_home, "share", "--allow", "keyboard", "--allow", "mouse", *unlocking(offline_home)
            ) as share,
            visiting(offline_home, await share.until("http://")) as guest,
        ):
            await awaited("frame", lambda: Kind.FRAME in guest.newest)
            await check_input()
            await desktop.owner.lock()
            await guest.is_blocked(LOCKED)
            await guest.play(*CLICK, ["t", "blind"])
            await desktop.owner.unlock()
            await check_input()
            await desktop.owner.press_stop()
            assert await share.wait() == 0


async def notified(desktop: Desktop, ending: str) -> None:
    with within(lambda: f"no notification ends with {ending!r}"):
        while not any(shown.body.endswith(ending) for shown in await desktop.owner.notifications()):
            await trio.sleep(0.02)


async def check_request_across_lock_and_dialog(desktop: Desktop, share: Program, guest: SocketGuest) -> None:
    """A lock closes a request until it ends, and the desktop's dialog has the last word on the right."""
    owner = desktop.owner
    await guest.send(Kind.ASK, b"keyboard")
    await owner.find_button("Allow")
    await owner.lock()
    with within(lambda: "the request is still shown"):
        while await owner.notifications():
            await trio.sleep(0.02)
    await owner.unlock()
    await owner.find_button("Allow")
    await trio.sleep(2 * ARMING_S)
    await owner.press_button("Allow")
    await guest.is_blocked(EXTENDING)
    await owner.cancel()
    assert (await share.until("Revoked")).endswith("keyboard. Guests may use: nothing.")
    await guest.expect(Kind.RIGHTS, lambda fields: not {"suspended", "refused"} & fields.keys())
    await share.type("allow keyboard")
    await owner.agree()
    assert (await share.until("Your desktop has allowed it")).endswith("Guests may use: keyboard.")
    await guest.may_use("keyboard")


async def check_empty_clipboard(desktop: Desktop, share: Program, guest: SocketGuest) -> None:
    """Empty content crosses in neither direction, and does not use up a right."""
    await share.type("allow paste copy once")
    await guest.may_use("copy", "keyboard", "paste")
    await desktop.owner.copy(b"")
    await guest.expect(Kind.RIGHTS, lambda fields: fields["copies"])
    await guest.play()
    await desktop.owner.copy(b"kept")
    assert await guest.expect(Kind.COPIED) == "kept"
    await guest.send(Kind.PASTE, b"")
    await guest.play()
    assert await desktop.owner.paste() == b"kept"
    await guest.may_use("keyboard", "paste")


@pytest.mark.component
async def test_owner_and_guest_are_told_the_true_state(offline_home: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    async with fake_gnome(SMALL) as desktop:
        desktop.enter(monkeypatch)
        async with program(offline_home, "share", *unlocking(offline_home)) as share:
            await desktop.owner.agree(interaction=False)
            await share.until(NO_INDICATOR)
            async with visiting(offline_home, await share.until("http://")) as guest:
                await notified(desktop, "has connected.")
                for text in (b"first", b"<b>second</b>\nline"):
                    await guest.send(Kind.CHAT, text)
                await notified(desktop, f"writes: &lt;b&gt;second&lt;/b&gt; line ({REPLY_BY_COMMAND})")
                notifications = await desktop.owner.notifications()  # without a network, one may be about the link
                news = [shown for shown in notifications if UNREACHABLE not in shown.body]
                assert [shown.buttons for shown in news] == [("Stop recording",)] * 3
                assert any("Lucid is recording" in shown.body for shown in news)
                await check_request_across_lock_and_dialog(desktop, share, guest)
                await check_empty_clipboard(desktop, share, guest)
            await notified(desktop, "has disconnected.")


async def check_view_only(home: Path, share: Program, size: tuple[int, int]) -> None:
    async with visiting(home, await share.until("http://")) as guest:
        rights = await guest.expect(Kind.RIGHTS)
        assert rights["refused"]["keyboard"] == rights["refused"]["mouse"] == WINDOW_ONLY
        assert not {"keyboard", "mouse"} & {*rights["possible"]}
        await share.type("allow")
        assert await share.until("Failed: ") == f"Failed: {WINDOW_ONLY}."
        assert await guest.expect(Kind.MONITORS) == []
        await awaited("frame", lambda: Kind.FRAME in guest.newest)
        assert struct.unpack_from(">HH", guest.newest[Kind.EPOCH].rpartition(b"avc1")[2], 24) == size
        assert (await guest.expect(Kind.RIGHTS))["allowed"] == []
        assert await share.interrupt() == 0


@on_desktops(pytest.mark.long)
async def test_picked_window_is_view_only(start: Any, offline_home: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    async with start() as desktop:
        desktop.enter(monkeypatch)
        await desktop.owner.open_window()
        async with program(offline_home, "share", "--window", *unlocking(offline_home)) as share:
            await desktop.owner.agree(window=True)
            await check_view_only(offline_home, share, WINDOW_SIZE)


@pytest.mark.system
async def test_x11_window_is_view_only(offline_home: Path) -> None:
    async with virtual_display(320, 240) as display:
        with closing(open_display(display)) as connection:
            window = connection.screen().root.create_window(10, 10, 200, 100, 0, 0, background_pixel=0x20A040)
            window.set_wm_name("Report")
            window.map()
            connection.sync()
            words = "share", "--display", display, "--window", "Report", *unlocking(offline_home)
            assert WINDOW_ONLY in str(await typed(offline_home, *words, "--allow", "mouse", expected=2))
            async with program(offline_home, *words) as share:
                await check_view_only(offline_home, share, (200, 100))


@pytest.mark.system
@pytest.mark.parametrize("remember", [True, False])
async def test_recording_starts_with_the_first_guest(
    remember: bool, offline_home: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    async with fake_gnome(SMALL) as desktop:
        desktop.enter(monkeypatch)
        words = (
            "share",
            "--record-from",
            "admission",
            "--allow",
            "keyboard",
            "--allow",
            "mouse",
            *unlocking(offline_home),
        )
        async with program(offline_home, *words) as share:
            await desktop.owner.agree(remember=remember)
            link = await share.until("http://")
            await share.type("who")
            await share.until("NOT RECORDING YET")
            async with visiting(offline_home, link) as guest:
                await guest.may_use("keyboard", "mouse")
                await guest.play(["m", 300, 400], *CLICK, ["t", "Hello"])
                await awaited("text", lambda: desktop.typed() == "Hello")
                assert await share.interrupt() == 0
    verdict = await typed(offline_home, "verify", "last")
    assert (verdict["valid"], verdict["complete"]) == (True, True)
