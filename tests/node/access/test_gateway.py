"""What a stranger can get from the permanent address, whatever they send."""

import json
from types import SimpleNamespace

import httpx
import pytest
import trio
import trio.testing
from hypothesis import example, given
from hypothesis import strategies as st

from node.access.listening.gateway import UNKNOWN_VISIT, AccessGateway
from node.access.listening.sign_in import WRONG
from node.exits import CheckFailedError
from node.runtime.log import EventLog
from node.sharing.links.gateway_connections import STRANGERS_MAX
from node.sharing.links.sign_in_messages import SIGN_IN_BYTES_MAX, SignIn, read_request
from node.sharing.protocol import SharingMessageKind as Kind
from tests.node.access.machine import add, new_home, running
from tests.websocket_client import websocket

VALUES = st.recursive(st.none() | st.integers() | st.text() | st.just("ab" * 32), st.lists, max_leaves=3)
BODIES = st.binary(max_size=100) | st.dictionaries(st.sampled_from(["secret", "password", "signature"]), VALUES).map(
    lambda fields: json.dumps(fields).encode()
)
UPGRADE = b"Upgrade: websocket\r\nConnection: Upgrade\r\nSec-WebSocket-Key: AAAAAAAAAAAAAAAAAAAAAA==\r\n"
HEADERS = st.sampled_from(
    [
        b"",
        UPGRADE + b"Sec-WebSocket-Version: 13\r\n",
        UPGRADE + b"Sec-WebSocket-Version: 8\r\n",
        UPGRADE + b"Sec-WebSocket-Version: 13\r\nSec-WebSocket-Protocol: \xff\r\n",
        b"Expect: 100-continue\r\n",
        b"Transfer-Encoding: chunked\r\n",
        b"Accept-Encoding: gzip\r\n",
    ]
)
REQUESTS = st.builds(
    lambda method, path, headers, body: (
        b"%b %b HTTP/1.1\r\nHost: x\r\n%bContent-Length: %d\r\n\r\n%b" % (method, path, headers, len(body), body)
    ),
    st.sampled_from([b"GET", b"POST", b"DELETE", b"OPTIONS", b"PUT", b"HEAD", b"CONNECT"]),
    st.sampled_from([b"/access", b"/", b"/visit/", b"/visit//desk", b"/visit/ab/desk", b"/visit/ab/files/x", b"*"]),
    HEADERS,
    BODIES,
)


@given(BODIES)
@example(b"[" * 2000)
@example(b'{"secret": "' + b"ab" * 32 + b'", "password": "\\ud800"}')
def test_request_is_parsed_or_refused(body):
    attempt = read_request(body)
    assert attempt is None or (len(attempt.secret) == 32 and isinstance(attempt.password.encode(), bytes))


def test_request_past_the_size_limit_is_refused():
    request = json.dumps({"secret": "ab" * 32, "password": "correct"}).encode()
    assert read_request(request.ljust(SIGN_IN_BYTES_MAX)).password == "correct"
    assert read_request(request.ljust(SIGN_IN_BYTES_MAX + 1)) is None


@given(st.lists(REQUESTS | st.binary(max_size=40), max_size=4))
def test_any_bytes_end_the_connection_without_an_error(parts):
    async def refuse(attempt):
        assert isinstance(attempt, SignIn)
        raise CheckFailedError(WRONG)

    async def talk():
        ours, theirs = trio.testing.memory_stream_pair()
        await ours.send_all(b"".join(parts))
        await ours.send_eof()
        await AccessGateway(refuse, SimpleNamespace(find=lambda _token: None), EventLog()).serve(theirs)
        await theirs.aclose()
        return b"".join([data async for data in ours])

    response = trio.run(talk, clock=trio.testing.MockClock(autojump_threshold=0))
    assert not response or response.startswith(b"HTTP/1.1 ")


@pytest.mark.component
async def test_link_alone_shows_the_same_as_on_any_machine(tmp_path):
    seen = []
    for name in ("one", "two"):
        home = new_home(tmp_path / name)
        added = add(home, name)
        async with running(home) as machine, httpx.AsyncClient(trust_env=False) as browser:
            pages = [await browser.get(f"http://{machine.address}{path}") for path in ("/access", "/", "/visit/ab/")]
            guesses = [{"secret": secret.hex(), "password": "guess"} for secret in (added.link.secret, bytes(32))]
            refusals = [await machine.post(json.dumps(guess).encode()) for guess in guesses]
            assert refusals[0] == refusals[1]
            async with websocket(f"ws://{machine.address}/visit/ab/desk") as socket:
                await socket.send_message(b"K{}")
                assert await socket.get_message() == bytes([Kind.NO]) + json.dumps(UNKNOWN_VISIT).encode()
            assert not machine.listener.visits.is_busy
            assert not machine.listener.desktops.devices
        seen.append(([(page.status_code, page.headers, page.content) for page in pages], refusals))
    assert seen[0] == seen[1]


@pytest.mark.component
async def test_idle_strangers_keep_no_device_out(tmp_path):
    home = new_home(tmp_path / "home")
    added = add(home)
    async with running(home) as machine:
        idle = [await machine.dial() for _ in range(3 * STRANGERS_MAX)]
        assert (await machine.sign_in(added)).path.startswith("/visit/")
        assert await idle[0].receive_some() == b""
        for stream in idle:
            await stream.aclose()
