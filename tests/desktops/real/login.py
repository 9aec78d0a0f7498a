"""As much of logind and GDM as GNOME Shell needs to have a lock screen. It runs on the session's private system bus."""

from collections.abc import AsyncIterator
from contextlib import asynccontextmanager

import trio

from tests.desktops.bus import open_bus
from tests.desktops.service import Service

_LOGIN = "org.freedesktop.login1"
_SESSION, _USER = "/org/freedesktop/login1/session/test", "/org/freedesktop/login1/user/self"


@asynccontextmanager
async def login_services(address: str) -> AsyncIterator[None]:
    async with open_bus(address) as bus, trio.open_nursery() as nursery:
        service = Service(bus, nursery)
        service.properties = {
            "org.gnome.DisplayManager.Manager": {"Version": ("s", "48.0")},
            f"{_LOGIN}.Manager": {},
            f"{_LOGIN}.Session": {"Id": ("s", "test"), "Active": ("b", True), "Class": ("s", "user")},
            f"{_LOGIN}.User": {"Display": ("(so)", ("test", _SESSION)), "Sessions": ("a(so)", [("test", _SESSION)])},
        }
        service.offer(f"{_LOGIN}.Manager.GetSession", "s", "o", lambda *_: _SESSION)
        service.offer(f"{_LOGIN}.Manager.GetUser", "u", "o", lambda *_: _USER)
        service.offer(f"{_LOGIN}.Manager.CanSuspend", "", "s", lambda _: "no")
        service.offer(f"{_LOGIN}.Session.SetLockedHint", "b", "", lambda *_: None)
        await nursery.start(service.serve)
        for name in (_LOGIN, "org.gnome.DisplayManager"):
            await service.own(name)
        yield
        nursery.cancel_scope.cancel()
