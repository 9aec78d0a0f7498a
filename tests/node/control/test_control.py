"""The control server over real sockets: handlers receive exactly the client's request, and invalid input is
rejected.
"""

import io
import os
import socket
from collections.abc import AsyncIterator, Mapping
from contextlib import asynccontextmanager
from functools import partial
from pathlib import Path
from typing import Any

import pytest
import trio
import trio.testing

from node.control import client
from node.control.client import DaemonUnresponsiveError, NoDaemonError, answers, ask
from node.control.server import ControlServer, Request
from node.exits import CheckFailedError, UnavailableError, UsageError
from node.runtime.log import EventLog


@asynccontextmanager
async def served(home: Path, **calls: Any) -> AsyncIterator[ControlServer]:
    control = ControlServer(home)
    for name, call in calls.items():
        control.add(name, call)
    async with trio.open_nursery() as nursery:
        await nursery.start(control.serve)
        yield control
        nursery.cancel_scope.cancel()


async def ask_in_thread(home: Path, call: str, args: Mapping[str, Any] | None = None, **more: Any) -> dict[str, Any]:
    return await trio.to_thread.run_sync(partial(ask, home, call, args, **more))


async def echo(request: Request) -> dict[str, Any]:
    return {"said": dict(request.args), "raw": b"\x01\xff"}


async def test_request_gets_a_response_with_bytes_as_hex(tmp_path: Path) -> None:
    async with served(tmp_path, echo=echo):
        assert await ask_in_thread(tmp_path, "echo", {"a": [1, "ü"]}) == {"said": {"a": [1, "ü"]}, "raw": "01ff"}
        assert (tmp_path / "control").stat().st_mode & 0o777 == 0o600
    assert not (tmp_path / "control").exists()


async def test_directories_that_other_tasks_make_during_the_start_can_be_entered(tmp_path: Path) -> None:
    modes = set()

    async def make_directories() -> None:
        while True:
            (tmp_path / "made").mkdir(mode=0o700)
            modes.add((tmp_path / "made").stat().st_mode & 0o777)
            (tmp_path / "made").rmdir()
            await trio.lowlevel.checkpoint()

    async with trio.open_nursery() as nursery:
        nursery.start_soon(make_directories)
        async with served(tmp_path, echo=echo):
            nursery.cancel_scope.cancel()
    assert modes == {0o700}


async def test_path_longer_than_a_socket_address_is_reachable(tmp_path: Path) -> None:
    deep = tmp_path / ("d" * 100) / ("e" * 100)
    deep.mkdir(parents=True)
    async with served(deep, echo=echo):
        assert (await ask_in_thread(deep, "echo"))["said"] == {}


@pytest.mark.parametrize("kind", [CheckFailedError, UsageError, UnavailableError])
async def test_errors_reach_the_client_with_their_type(tmp_path: Path, kind: type[Exception]) -> None:
    async def ends(_request: Request) -> dict[str, Any]:
        raise kind("because")

    async with served(tmp_path, ends=ends):
        with pytest.raises(kind, match="because"):
            await ask_in_thread(tmp_path, "ends")
        with pytest.raises(UsageError, match="no call 'other'"):
            await ask_in_thread(tmp_path, "other")


@pytest.mark.parametrize("reports_progress", [False, True])
async def test_client_that_hangs_up_is_no_failure(tmp_path: Path, reports_progress: bool) -> None:
    calls = 0

    async def works(request: Request) -> dict[str, Any]:
        nonlocal calls
        calls += 1
        if reports_progress:
            await request.progress({"done": 1})
        return {}

    async with served(tmp_path, works=works) as control:
        for _ in range(20):  # the response and the notice of the hang-up race each other
            with socket.socket(socket.AF_UNIX) as gone:
                gone.connect(str(control.path))
                gone.sendall(b'{"call": "works"}\n')
        await ask_in_thread(tmp_path, "works")
        await trio.testing.wait_all_tasks_blocked()
    assert (calls, control.serving.failures) == (21, 0)


async def test_progress_comes_before_the_result(tmp_path: Path) -> None:
    async def works(request: Request) -> dict[str, Any]:
        await request.progress({"done": 1})
        await request.progress({"done": 2})
        return {}

    seen: list[dict[str, Any]] = []
    async with served(tmp_path, works=works):
        await ask_in_thread(tmp_path, "works", progress=seen.append)
    assert seen == [{"done": 1}, {"done": 2}]


async def test_file_descriptor_can_be_passed(tmp_path: Path) -> None:
    async def reads(request: Request) -> dict[str, Any]:
        with os.fdopen(request.take_fd()) as file:
            return {"text": file.read()}

    (tmp_path / "file").write_text("content")
    async with served(tmp_path, reads=reads):
        with (tmp_path / "file").open() as file:
            assert await ask_in_thread(tmp_path, "reads", fd=file.fileno()) == {"text": "content"}
        with pytest.raises(UsageError, match="none was sent"):
            await ask_in_thread(tmp_path, "reads")


async def test_client_disconnect_cancels_its_call(tmp_path: Path) -> None:
    begun, ended = trio.Event(), trio.Event()

    async def waits(_request: Request) -> dict[str, Any]:
        begun.set()
        try:
            await trio.sleep_forever()
        finally:
            ended.set()

    async with served(tmp_path, waits=waits, echo=echo):
        with socket.socket(socket.AF_UNIX) as sock:
            sock.connect(str(tmp_path / "control"))
            sock.sendall(b'{"call": "waits"}\n')
            await begun.wait()
        await ended.wait()
        assert "said" in await ask_in_thread(tmp_path, "echo")


@pytest.mark.parametrize("line", [b"\n", b"[]\n", b"{}\n", b'{"call": "echo", "args": 3}\n', b"\xff\n", b"x" * 70_000])
async def test_malformed_request_is_rejected_and_others_are_served(tmp_path: Path, line: bytes) -> None:
    def sent() -> bytes:
        with socket.socket(socket.AF_UNIX) as sock:
            sock.connect(str(tmp_path / "control"))
            sock.sendall(line)
            return sock.recv(4096)

    async with served(tmp_path, echo=echo):
        assert b'"code": 2' in await trio.to_thread.run_sync(sent)
        assert "said" in await ask_in_thread(tmp_path, "echo")


async def test_missing_daemon_error_names_the_fix(tmp_path: Path) -> None:
    with pytest.raises(NoDaemonError, match="lucid-node run"):
        await ask_in_thread(tmp_path, "echo")
    with socket.socket(socket.AF_UNIX) as dead:
        dead.bind(str(tmp_path / "control"))  # a stale socket left by a killed daemon
    with pytest.raises(NoDaemonError):
        await ask_in_thread(tmp_path, "echo")
    async with served(tmp_path, echo=echo):
        assert "said" in await ask_in_thread(tmp_path, "echo")


async def test_frozen_daemon_is_distinguished_from_a_busy_one(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(client, "PATIENCE_S", 0.2)
    at_work = trio.Event()

    async def works(_request: Request) -> dict[str, Any]:
        await at_work.wait()
        return {"done": True}

    async def end_it() -> None:
        await trio.sleep(1)
        at_work.set()

    async with served(tmp_path, works=works), trio.open_nursery() as nursery:
        nursery.start_soon(end_it)
        with pytest.raises(TimeoutError):
            await ask_in_thread(tmp_path, "works", patience_s=0.1)
        assert await ask_in_thread(tmp_path, "works") == {"done": True}, "as long as it answers others it is waited for"
    with socket.socket(socket.AF_UNIX) as frozen:
        frozen.bind(str(tmp_path / "control"))
        frozen.listen(0)
        for _ in range(3):  # the kernel queues the first connection and no more
            with pytest.raises(DaemonUnresponsiveError, match=r"is frozen and does not respond: run `kill -KILL"):
                await ask_in_thread(tmp_path, "works")
        with pytest.raises(TimeoutError):
            await ask_in_thread(tmp_path, "works", patience_s=0.1)
        assert answers(tmp_path)


async def fetch_raw(home: Path, request: bytes) -> bytes:
    def fetch() -> bytes:
        with socket.socket(socket.AF_UNIX) as connection:
            connection.connect(str(home / "control"))
            connection.sendall(request)
            parts = []
            while part := connection.recv(65536):
                parts.append(part)
            return b"".join(parts)

    return await trio.to_thread.run_sync(fetch)


async def test_pages_are_served_to_http_clients(tmp_path: Path) -> None:
    async def figures() -> str:
        return "größe 1\n"

    async with served(tmp_path, echo=echo) as control:
        control.add_page("/metrics", figures)
        head, _, body = (await fetch_raw(tmp_path, b"GET /metrics HTTP/1.1\r\nHost: lucid\r\n\r\n")).partition(
            b"\r\n\r\n"
        )
        assert head.startswith(b"HTTP/1.1 200 OK\r\n")
        assert (body, int(head.split(b"Content-Length: ")[1].split(b"\r\n")[0])) == ("größe 1\n".encode(), len(body))
        assert (await fetch_raw(tmp_path, b"GET /other HTTP/1.1\r\n\r\n")).startswith(b"HTTP/1.1 404 ")
        assert b"200" not in await fetch_raw(tmp_path, b"GET \n")


async def test_unexpected_error_fails_only_its_request_and_is_logged_and_counted(tmp_path: Path) -> None:
    async def fails(_request: Request) -> dict[str, Any]:
        raise ZeroDivisionError("by zero")

    async def unspellable(_request: Request) -> dict[str, Any]:
        return {"what": object()}

    async def page() -> str:
        raise AttributeError("no such thing")

    log = io.StringIO()
    control = ControlServer(tmp_path, EventLog(out=log))
    control.add("fails", fails)
    control.add("unspellable", unspellable)
    control.add("echo", echo)
    control.add_page("/bad", page)
    async with trio.open_nursery() as nursery:
        await nursery.start(control.serve)
        for call, kind in (("fails", "ZeroDivisionError"), ("unspellable", "TypeError")):
            with pytest.raises(UnavailableError, match=kind):
                await ask_in_thread(tmp_path, call)
        assert (await fetch_raw(tmp_path, b"GET /bad HTTP/1.1\r\n\r\n")).startswith(b"HTTP/1.1 500 ")
        assert "said" in await ask_in_thread(tmp_path, "echo"), "the others are served all the same"
        nursery.cancel_scope.cancel()
    assert control.serving.failures == 3
    told = log.getvalue().splitlines()
    assert len(told) == 3
    assert "tests/node/control/test_control.py".removeprefix("tests/") in told[0]


async def test_only_early_calls_are_served_during_startup(tmp_path: Path) -> None:
    async def done(_request: Request) -> dict[str, object]:
        return {"done": True}

    control = ControlServer(tmp_path)
    control.add("keep", done, early=True)
    control.add("status", done)
    control.starting = True
    async with trio.open_nursery() as nursery:
        await nursery.start(control.serve)
        assert await trio.to_thread.run_sync(ask, tmp_path, "keep") == {"done": True}
        with pytest.raises(UnavailableError, match="is starting"):
            await trio.to_thread.run_sync(ask, tmp_path, "status")
        control.starting = False
        assert await trio.to_thread.run_sync(ask, tmp_path, "status") == {"done": True}
        nursery.cancel_scope.cancel()


async def test_response_with_ten_years_of_sessions_arrives_complete(tmp_path: Path) -> None:
    rows = [f"{number:0400}" for number in range(100_000)]

    async def lists(_request: Request) -> dict[str, Any]:
        return {"sessions": rows}

    async with served(tmp_path, lists=lists):
        assert (await ask_in_thread(tmp_path, "lists"))["sessions"] == rows


async def test_large_request_is_served_and_oversized_one_is_rejected(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    named = {"sessions": [f"{number:064}" for number in range(20_000)]}
    async with served(tmp_path, echo=echo):
        assert (await ask_in_thread(tmp_path, "echo", named))["said"] == named
        monkeypatch.setattr("node.control.server.REQUEST_BYTES_MAX", 1 << 20)
        with pytest.raises(UsageError, match="limited to 1 MiB"):
            await ask_in_thread(tmp_path, "echo", named)
