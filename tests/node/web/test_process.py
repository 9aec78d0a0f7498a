"""The real web UI process: served on a port, a Unix socket and an onion service, and restarted when it dies."""

import os
import secrets
import signal
from pathlib import Path

import httpx
import pytest
import trio

from node.exits import UnavailableError
from node.home.settings import Config
from node.tor.onion import parse_onion, reader_key
from node.tor.socks import DialFailedError
from node.web.process import ONION_PORT
from tests.node.tor.implementations import loopback
from tests.node.web.processes import make_web_process
from tests.reservations import free_port

pytestmark = pytest.mark.component
ASKED_S = 60


async def test_address_is_stable_across_process_restarts(tmp_path: Path) -> None:
    port = free_port()
    page = make_web_process(tmp_path, Config(web_listen=f"127.0.0.1:{port}"))
    async with trio.open_nursery() as nursery:
        with trio.fail_after(2 * ASKED_S):
            await nursery.start(page.run)
            assert page.address == f"http://127.0.0.1:{port}/"
            other = make_web_process(tmp_path, Config(web_listen=f"127.0.0.1:{port}"))
            await nursery.start(other.run)
            assert other.address not in {None, page.address}, "a port that is taken keeps no node from running"
            async with httpx.AsyncClient(base_url=page.address, timeout=ASKED_S) as client:
                assert (await client.get("/login")).status_code == 200
                assert page.worker is not None
                first = page.worker.pid
                os.kill(first, signal.SIGKILL)
                while os.path.exists(f"/proc/{first}"):
                    await trio.sleep(0.01)
            async with httpx.AsyncClient(base_url=page.address, timeout=ASKED_S) as client:
                assert (await client.get("/login")).status_code == 200
        nursery.cancel_scope.cancel()


async def test_unix_socket_is_accessible_only_to_its_owner(tmp_path: Path) -> None:
    path = tmp_path / "page"
    path.touch()
    with pytest.raises(UnavailableError, match=r"web\.listen"):
        await make_web_process(tmp_path, Config(web_listen=f"unix:{path}")).run()
    path.unlink()
    page = make_web_process(tmp_path, Config(web_listen=f"unix:{path}"))
    for _ in range(2):  # the second run finds the socket left by the first
        async with trio.open_nursery() as nursery:
            with trio.fail_after(ASKED_S):
                await nursery.start(page.run)
                assert path.stat().st_mode & 0o777 == 0o600
                transport = httpx.AsyncHTTPTransport(uds=str(path))
                async with httpx.AsyncClient(
                    transport=transport, base_url="http://localhost", timeout=ASKED_S
                ) as client:
                    assert (await client.get("/login")).status_code == 200
            nursery.cancel_scope.cancel()


async def test_onion_service_requires_the_client_authorisation_key(
    tmp_path: Path, request: pytest.FixtureRequest
) -> None:
    secret = secrets.token_bytes(32)
    config = Config(web_listen=f"127.0.0.1:{free_port()}", web_reader=reader_key(secret))
    async with loopback(request) as (server, client), trio.open_nursery() as nursery:
        page = make_web_process(tmp_path, config, server)
        with trio.fail_after(ASKED_S):
            await nursery.start(page.run)
            while page.onion is None:
                await trio.sleep(0.01)
            onion = parse_onion(page.onion)
            with pytest.raises(DialFailedError):
                await client.dial(onion, ONION_PORT, "page")
            await client.add_reader(onion, secret)
            async with await client.dial(onion, ONION_PORT, "page") as stream:
                await stream.send_all(
                    f"GET /login HTTP/1.1\r\nHost: {page.onion}\r\nConnection: close\r\n\r\n".encode()
                )
                assert (await stream.receive_some(100)).startswith(b"HTTP/1.1 200 ")
        nursery.cancel_scope.cancel()
