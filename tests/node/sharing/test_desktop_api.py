"""The daemon's API for shared desktops: status from responsive processes, and an error message for the others."""

import json
import socket
from collections.abc import Mapping
from pathlib import Path
from typing import Any

import pytest
import trio

from node.control.client import ask, short_socket_path
from node.control.server import ControlServer, Request
from node.exits import CheckFailedError, NotFoundError, UnavailableError, UsageError
from node.home.data_directory import Home
from node.sharing.managing import desktop_api
from node.sharing.protocol import OWNER, SharingMessageKind
from tests.node.control.declared import assert_declared
from tests.node.sharing.desktop_harness import KEYS, Owner, desktop_harness

SESSIONS = ["ab" * 32, "ac" * 32, "bb" * 32, "cc" * 32]


def owner_socket_path(home: Home, session: str) -> Path:
    folder = home.path / "journals" / session
    folder.mkdir(parents=True)
    return folder / OWNER


async def test_each_shared_desktop_is_queried_independently(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(desktop_api, "ANSWER_S", 0.2)
    home, daemon = Home(tmp_path), ControlServer(tmp_path)
    desktop_api.DesktopApi(home).register(daemon)

    def one(session: str, since: int) -> ControlServer:
        async def tell(_request: Request) -> Mapping[str, Any]:
            return {"session": session, "since": since}

        async def obey(request: Request) -> Mapping[str, Any]:
            if request.args["do"] == "allow":
                raise CheckFailedError("the policy never allows it")
            return {"obeyed": request.args["do"], "by": session}

        control = ControlServer(tmp_path, folder=owner_socket_path(home, session))
        control.add("desk", tell)
        control.add("obey", obey)
        return control

    async def asked(call: str, **args: Any) -> dict[str, Any]:
        return await trio.to_thread.run_sync(ask, tmp_path, call, args)

    with socket.socket(socket.AF_UNIX) as stopped, socket.socket(socket.AF_UNIX) as dead:
        for one_of, session in ((stopped, SESSIONS[2]), (dead, SESSIONS[3])):
            with short_socket_path(owner_socket_path(home, session)) as name:
                one_of.bind(name)
        stopped.listen()
        (home.path / "journals" / ("dd" * 32)).mkdir()
        async with trio.open_nursery() as nursery:
            for control in (daemon, one(SESSIONS[0], 5), one(SESSIONS[1], 7)):
                await nursery.start(control.serve)
            daemon.starting = True  # these calls need only the data directory
            assert await asked("desks") == {
                "desks": [
                    {"session": SESSIONS[1], "since": 7, "answers": True},
                    {"session": SESSIONS[0], "since": 5, "answers": True},
                    {"session": SESSIONS[2], "since": 0, "answers": False},
                ]
            }
            assert await asked("desk", session="ABAB", do="deny") == {"obeyed": "deny", "by": SESSIONS[0]}
            for session, kind, message in (
                (SESSIONS[0], CheckFailedError, "never allows it"),
                (SESSIONS[2], UnavailableError, "type fg in its terminal"),
                (SESSIONS[3], UsageError, "is no longer shared"),
                ("dd" * 32, NotFoundError, "is no longer shared"),
                ("x", UsageError, "by ID or ID prefix"),
            ):
                with pytest.raises(kind, match=message):
                    await asked("desk", session=session, do="allow")
            nursery.cancel_scope.cancel()


async def test_real_desktop_status_matches_declared_schema(tmp_path: Path) -> None:
    async with desktop_harness() as stage:
        owner, guest = Owner(stage, tmp_path), stage.connect(KEYS[0])
        await guest.join(stage.desk.invite(1_000)[0])
        stage.desk.invite(1_000)
        await guest.send(SharingMessageKind.ASK, b"mouse")
        while not owner.orders.to_json()["asks"]:
            await guest.expect(SharingMessageKind.RIGHTS)
        desktop = json.loads(json.dumps(owner.orders.to_json()))
        assert all(desktop[name] for name in ("guests", "asks", "invitations"))
        assert_declared("desks", {"desks": [desktop]})
        assert_declared("desk", await owner.execute(do="invite"))
