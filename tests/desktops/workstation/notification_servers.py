"""Alerts and questions on each notification server of Debian 13 that runs without a screen."""

import os
from contextlib import AsyncExitStack

import pytest
import trio
from jeepney import HeaderFields, MessageType
from jeepney.bus_messages import Monitoring
from jeepney.io.trio import open_dbus_connection

from node.alerts import Severity
from node.alerts.desktop import show_on_desktop
from node.alerts.notification_bus import SERVICE
from node.alerts.notifications import Notification
from node.sharing.indicator.notification import notify
from node.sharing.indicator.view import Question
from node.virtual_desktops.x_server import x_server
from pipeline.child import child
from tests.desktops.alert_checks import check_worst_alert_stays_until_solved
from tests.desktops.bus import open_bus, path_of
from tests.node.wallet.gnome_keyring import private_login
from tests.system.waiting import awaited

ON_X11 = {
    "dunst": "dunst",
    "xfce": "/usr/lib/*/xfce4/notifyd/xfce4-notifyd",
    "mate": "/usr/libexec/mate-notification-daemon/mate-notification-daemon",
    "lxqt": "lxqt-notificationd",
    "notify-osd": "/usr/libexec/notify-osd",
    "notification-daemon": "/usr/lib/notification-daemon/notification-daemon",
    "awesome": "awesome",
    "flashback": "gnome-flashback",
    "plasma": "plasmawindowed org.kde.plasma.notifications",
    "cinnamon": "cinnamon --x11 --sm-disable",
}
ON_WAYLAND = {"mako": "mako", "fnott": "fnott", "swaync": "swaync", "phosh": "/usr/libexec/phosh --unlocked"}
HEADLESS = ("WLR_BACKENDS=headless", "WLR_RENDERER=pixman", "QT_QUICK_BACKEND=software", "GSK_RENDERER=cairo")


@pytest.fixture
async def server(request, monkeypatch):
    async with private_login(monkeypatch) as login, AsyncExitStack() as stack:

        async def start(command):
            # Its own PID namespace ends the programs that a desktop shell starts.
            alone = ["bwrap", "--die-with-parent", "--unshare-pid", "--dev-bind", "/", "/", "env", *HEADLESS]
            await stack.enter_async_context(child([*alone, "sh", "-c", command], stderr=2))

        monkeypatch.setenv("DBUS_SYSTEM_BUS_ADDRESS", address := os.environ["DBUS_SESSION_BUS_ADDRESS"])
        if request.param in ON_X11:
            monkeypatch.setenv("DISPLAY", await stack.enter_async_context(x_server(["Xvfb"], "xvfb")))
        else:
            await start("phoc")
            await awaited("compositor", (login.folder / "run/wayland-0").exists)
            monkeypatch.setenv("WAYLAND_DISPLAY", "wayland-0")
        await start((ON_X11 | ON_WAYLAND)[request.param])
        async with open_bus(address) as bus:
            await awaited("notification server", lambda: bus.has(SERVICE))
            print(await bus.call(SERVICE, path_of(SERVICE), f"{SERVICE}.GetServerInformation"))
        yield


async def watch_server(task_status):
    """Keep the texts of the notifications that the server has accepted, and has not reported as closed."""
    asked, shown = {}, {}
    async with await open_dbus_connection() as bus:
        await bus.send(Monitoring().BecomeMonitor([]))
        while (await bus.receive()).header.message_type != MessageType.method_return:
            pass
        task_status.started(shown)
        while message := await bus.receive():
            field = message.header.fields.get
            if field(HeaderFields.member) == "Notify" and message.body[0].startswith("Lucid"):
                asked[field(HeaderFields.sender), message.header.serial] = message.body[4]
            elif field(HeaderFields.member) == "NotificationClosed":
                shown.pop(message.body[0], None)
            elif text := asked.pop((field(HeaderFields.destination), field(HeaderFields.reply_serial)), None):
                assert message.header.message_type == MessageType.method_return, message.body
                shown[message.body[0]] = text


@pytest.mark.parametrize("server", sorted({*ON_X11, *ON_WAYLAND} - {"notify-osd"}), indirect=True)
async def test_alerts_and_questions_appear_and_close(server, nursery, tmp_path):
    shown = await nursery.start(watch_server)

    async def open_texts():
        return list(shown.values())

    await check_worst_alert_stays_until_solved(tmp_path, open_texts)
    async with trio.open_nursery() as asking:
        asking.start_soon(notify, Question(1, "Admit Ann?", (("allow", "Admit"), ("deny", "Refuse"))), pytest.fail)
        await awaited("question", lambda: "Admit Ann?" in shown.values())
        asking.cancel_scope.cancel()
    await awaited("end of the question", lambda: "Admit Ann?" not in shown.values())


@pytest.mark.parametrize("server", ["notify-osd"], indirect=True)
async def test_dialogs_without_a_number_displace_no_later_alert(server, nursery):
    shown = await nursery.start(watch_server)
    for text in "abcde":
        assert await trio.to_thread.run_sync(show_on_desktop, [Notification("Lucid", text, severity=Severity.CRITICAL)])
        await awaited("dialog", lambda text=text: shown == {0: text})
