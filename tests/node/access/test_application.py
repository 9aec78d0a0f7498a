"""A desktop with one application: its command, its fixed layout, and when it runs."""

import os
from contextlib import closing
from functools import partial
from types import SimpleNamespace

import pytest
import trio

from node.access.desktops.sandbox import desktop_files
from node.access.devices import DeviceDesktop
from node.exits import CommandError
from node.sharing.connections.guest_rights import Level
from node.sharing.host.desktop import SharedDesktop
from node.sharing.input.x11_input import X11InputInjector
from node.virtual_desktops.application import supervision
from node.virtual_desktops.application.command import application_name, check_application
from node.virtual_desktops.application.layout import check_layout, set_layout
from node.virtual_desktops.application.notice import BUTTON
from node.virtual_desktops.x_server import virtual_display
from tests.injecting import send
from tests.keyboards import names_of, receiver
from tests.node.access.application_guest import ENTER, RESTART, visiting
from tests.node.access.machine import add, alerts, new_home
from tests.node.access.visits import processes_with, verified
from tests.system.waiting import awaited


@pytest.mark.parametrize(
    "command", ["xterm", "KEY='a secret' /usr/bin/xterm", "xterm<secret >log 2>&1", "xterm ';' \\& \"a|b\" /p:#secret"]
)
def test_name_is_that_of_the_program_alone(command):
    assert application_name(command) == "xterm"
    assert application_name(f"{command} '&& secret' && ssh&&{command}") == "xterm && ssh"


@pytest.mark.parametrize(
    ("command", "complaint"),
    [
        ("KEY=secret", "names no program"),
        ("xterm 'secret", "unfinished quotation"),
        ("echo secret | xterm", "must be one command"),
        ("xterm secret\nxterm", "must be one command"),
        ("KEY=$(echo secret) xterm", "must be one command"),
        ("sh secret &&", "names no program"),
        ("./xterm secret", "relative path"),
        ("no-such-program secret", "is not installed"),
    ],
)
def test_bad_command_is_refused_without_its_arguments(command, complaint):
    with pytest.raises(CommandError, match=complaint) as refusal:
        check_application(command)
    assert "secret" not in str(refusal.value)


@pytest.mark.component
def test_only_known_layouts_are_accepted():
    check_layout("de")
    check_layout("ch(fr)")
    for layout in ("german", "us,de", "de(fr)", "-print", "pc105"):
        with pytest.raises(CommandError, match="there is no keyboard layout"):
            check_layout(layout)


@pytest.mark.component
async def test_fixed_layout_types_on_real_keys_or_reports_a_loss(tmp_path):
    cases = [
        ("de", "üßé^", "udiaeresis ssharp dead_acute e eacute dead_circumflex space asciicircum", "ж日"),
        ("fr", "éê", "eacute dead_circumflex e ecircumflex", "ж"),
        ("us", "a", "a", "üé€±¦"),
    ]
    async with virtual_display(640, 360) as display, receiver(display, tmp_path) as program:
        for layout, text, keys, untypable in cases:
            await set_layout(display, layout)
            with closing(X11InputInjector(display, layout=layout)) as hands:
                for character in untypable:
                    assert f"“{layout}” has no key" in await send(hands, ["t", character])
                assert await send(hands, ["t", text], ["k", "F9", ""]) is None
                assert names_of(await program.take("F9")) == keys.split()
                assert await send(hands, ["t", "".join(map(chr, range(32, 127)))], ["k", "F9", ""]) is None
                await program.take("F9")


@pytest.mark.parametrize(("ending", "grace_s"), [("", supervision.RETURN_S), ("shut out", 0)])
async def test_application_survives_a_short_absence_only(ending, grace_s, autojump_clock):
    guest, changes = SimpleNamespace(watches=False, ending=""), trio.lowlevel.ParkingLot()
    desktop = SimpleNamespace(guests=[guest], guest_list=[guest], wait_changed=changes.park)
    desktop.has_working_guest = partial(SharedDesktop.has_working_guest, desktop)
    desktop.may_guest_return = partial(SharedDesktop.may_guest_return, desktop)
    async with trio.open_nursery() as nursery:
        nursery.start_soon(supervision._cancel_when_alone, desktop, nursery.cancel_scope)
        for guests, why in (([], ""), ([guest], ""), ([], ending)):
            await trio.sleep(100)
            desktop.guests, guest.ending = guests, why
            changes.unpark_all()
        await trio.sleep(1000)
    assert autojump_clock.current_time() == 300 + grace_s


@pytest.mark.parametrize(("first_frame_s", "greeting_s"), [(0.01, 0.001), (0, 5)])
async def test_trail_of_a_very_short_visit_names_the_application_before_its_end(
    first_frame_s, greeting_s, monkeypatch, autojump_clock
):
    events, changes = [], trio.lowlevel.ParkingLot()
    state = SimpleNamespace(has_guest=True, has_frames=not first_frame_s)
    desktop = SimpleNamespace(
        audit=lambda kind, **_fields: events.append(kind),
        has_working_guest=lambda: state.has_guest,
        may_guest_return=lambda: False,
        is_recorded=lambda: state.has_frames,
        wait_changed=changes.park,
    )

    async def run(on_running):
        await trio.sleep(greeting_s)
        on_running(True)
        await trio.sleep_forever()

    for window in ("show_until_window", "show_window_list", "offer_restart"):
        monkeypatch.setattr(supervision, window, lambda *_arguments: trio.sleep_forever())
    monkeypatch.setattr(supervision, "forget_windows", lambda _display: None)
    with trio.move_on_after(60):
        async with trio.open_nursery() as nursery:
            nursery.start_soon(supervision.supervise, supervision.SoleApplication("sh", "", run), desktop, print)
            await trio.sleep(first_frame_s)
            state.has_frames = True
            changes.unpark_all()
            await trio.sleep(0.01)
            state.has_guest = False
            changes.unpark_all()
    assert events == ["application_kept", "application_end"]


@pytest.mark.component
@pytest.mark.usefixtures("walls")
async def test_application_runs_once_for_each_request_and_only_during_the_visit(tmp_path):
    home, secret = new_home(tmp_path / "home"), f"secret-{os.getpid()}"
    command = f"sh -c 'echo >>runs; test -e works || exit 7; xterm -T Editor -e tee typed' {secret}"
    added = add(home, rights=Level.FULL.rights, desktop=DeviceDesktop(application=command, layout="de"))
    files = desktop_files(home, added.device.id) / "home"
    typed = files / "typed"

    def has_not_run():
        assert not (files / "runs").exists()

    async with visiting(home, added, has_not_run) as visitor:
        await visitor.sees(RESTART)
        (files / "works").touch()
        await visitor.click(BUTTON.x + 5, BUTTON.y + 5)
        await visitor.has_focus_on("Editor")
        # With its usual shortcuts, openbox would hide the window, open a menu and close the window.
        await visitor.act(["k", "d", "m"], ["k", " ", "a"], ["k", "F4", "a"], ["k", "u", "c"], ["t", "Grüße é"], ENTER)
        await awaited("typed line", lambda: typed.exists() and typed.read_text() == "Grüße é\n")
        await visitor.run("xdotool", "getactivewindow", "windowminimize", "--sync")
        await visitor.sees_window_list()
        await visitor.click(40, 710)
        await visitor.has_focus_on("Editor")
        await visitor.act(["k", "d", "c"])
        await visitor.sees(RESTART)
        await visitor.act(["k", "Return", "c"])
        await visitor.has_focus_on("Editor")
        await visitor.act(["t", "ж"])
        await awaited("reported loss", lambda: "“de” has no key" in visitor.lost_keys()["reason"])
        assert processes_with(secret)
    await awaited("end of the application", lambda: not processes_with(secret))
    assert (files / "runs").read_text() == "\n" * 3
    assert "sh has failed with exit status 7" in dict(alerts(home))["ApplicationFailed"]
    verdict = await verified(home, visitor.guest.session)
    assert "this desktop offered only one application" in verdict
    assert secret not in verdict
