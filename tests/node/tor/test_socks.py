"""The SOCKS dialler against a fake SOCKS port: the bytes and writes of the handshake, and the error codes."""

from contextlib import closing
from pathlib import Path

import pytest
import trio
from hypothesis import given
from hypothesis import strategies as st

from node.net.endpoints import BadEndpointError, check_endpoint, format_endpoint, parse_endpoint
from node.tor.http import HttpClient, HttpError
from node.tor.onion import onion_of
from node.tor.socks import DialFailedError, dial_onion
from tests.node.tor.socks_port import Serve, socks_port

ONION = onion_of(bytes(32))
GRANTED = b"\x05\x00\x00\x01\x00\x00\x00\x00\x00\x00"


def answering(*answers: bytes, heard: list[bytes] | None = None) -> Serve:
    async def serve(stream: trio.SocketStream) -> None:
        for answer in answers:
            data = bytes(await stream.receive_some(1000))
            if heard is not None:
                heard.append(data)
            await stream.send_all(answer)
        await stream.aclose()

    return serve


async def test_handshake_takes_two_writes_and_preserves_early_peer_data() -> None:
    received: list[bytes] = []
    serve = answering(b"\x05\x02", b"\x01\x00" + GRANTED + b"the peer speaks first", heard=received)
    async with socks_port(serve) as socks:
        stream = await dial_onion(socks, ONION, 4001, "peer")
        assert await stream.receive_some(100) == b"the peer speaks first"
        await stream.aclose()
    method, rest = received
    assert method == b"\x05\x01\x02"
    size = rest[1]
    assert not rest[2 : 2 + size].startswith(b"<torS0X>")
    assert rest[2 + size :] == b"\x04peer" + b"\x05\x01\x00\x03\x3e" + f"{ONION}.onion".encode() + b"\x0f\xa1"


@pytest.mark.parametrize("code", [1, 2, 3, 4, 5, 6, 7, 8, 0xF0, 0xF1, 0xF2, 0xF3, 0xF4, 0xF5, 0xF6, 0xF7, 0x42])
async def test_socks_error_has_code_and_retry_flag(code: int) -> None:
    answer = bytearray(GRANTED)
    answer[1] = code
    async with socks_port(answering(b"\x05\x02", b"\x01\x00" + answer)) as socks:
        with pytest.raises(DialFailedError) as failed:
            await dial_onion(socks, ONION, 80, "p")
    assert failed.value.code == code
    assert failed.value.retry == (code in {1, 3, 4, 6, 0xF0, 0xF2, 0xF3, 0xF7, 0x42})
    assert ONION not in str(failed.value)  # logs must not reveal our peers


@pytest.mark.parametrize(
    ("code", "cause", "dials"),
    [(2, "do not allow", 1), (4, "cannot resolve", 1), (5, "refuses connections to port 80", 3), (6, "timed out", 3)],
)
async def test_error_from_an_exit_has_its_own_meaning(code: int, cause: str, dials: int) -> None:
    heard: list[bytes] = []
    async with socks_port(answering(b"\x05\x02", b"\x01\x00\x05" + bytes([code]) + GRANTED[2:], heard=heard)) as socks:
        with closing(HttpClient(socks, "test", 600)) as client, pytest.raises(HttpError, match=cause) as failed:
            await client.fetch("POST", "http://a.example", {}, max_bytes=0)
    assert (len(set(heard[1::2])), failed.value.retry) == (dials, code != 2)


@pytest.mark.parametrize(
    "answers",
    [
        [b"\x05\xff"],
        [b"\x01\x00"],
        [b"\x05"],
        [b"\x05\x02", b"\x01\x01"],
        [b"\x05\x02", b"\x01\x00\x04\x00\x00\x01"],
        [b"\x05\x02", b"\x01\x00\x05\x00\x00\x09"],
        [b"\x05\x02", b"\x01\x00\x05\x00\x00\x03\x10abc"],
    ],
)
async def test_malformed_socks_reply_is_a_retryable_error(answers: list[bytes]) -> None:
    async with socks_port(answering(*answers)) as socks:
        with pytest.raises(DialFailedError) as failed:
            await dial_onion(socks, ONION, 80, "p")
    assert failed.value.code is None
    assert failed.value.retry


async def test_hanging_dial_times_out_and_closes_connection(
    autojump_clock: trio.testing.MockClock,
) -> None:
    ended = trio.Event()

    async def silent(stream: trio.SocketStream) -> None:
        async for _ in stream:
            pass
        ended.set()

    async with socks_port(silent) as socks:
        autojump_clock.autojump_threshold = 0.1
        with pytest.raises(DialFailedError, match="within 120 s") as failed:
            await dial_onion(socks, ONION, 80, "p")
        await ended.wait()
    assert failed.value.retry


async def test_missing_socks_port_is_named_in_error() -> None:
    with pytest.raises(DialFailedError, match=r"unix:/nowhere/socks.*tor running"):
        await dial_onion(Path("/nowhere/socks"), ONION, 80, "p")
    for isolation in ("", "x" * 256):
        with pytest.raises(ValueError, match="1 to 255"):
            await dial_onion(Path("/nowhere/socks"), ONION, 80, isolation)


@pytest.mark.parametrize(
    ("text", "endpoint"),
    [
        ("unix:/a/b", Path("/a/b")),
        ("/a/b", Path("/a/b")),
        ("127.0.0.1:9050", ("127.0.0.1", 9050)),
        ("[::1]:1", ("::1", 1)),
    ],
)
def test_endpoints_round_trip(text: str, endpoint: Path | tuple[str, int]) -> None:
    assert parse_endpoint(text) == endpoint
    assert parse_endpoint(format_endpoint(endpoint)) == endpoint


@pytest.mark.parametrize(
    "text",
    [
        "",
        "localhost:80",
        "8.8.8.8:53",
        "127.0.0.1:0",
        "127.0.0.1:65536",
        "127.0.0.1:٣",
        "127.0.0.1",
        "[::]:1",
        "/" + "a" * 107,
    ],
)
def test_invalid_or_remote_endpoints_are_rejected(text: str) -> None:
    with pytest.raises(BadEndpointError):
        parse_endpoint(text)


@given(st.ip_addresses())
def test_non_loopback_addresses_are_rejected(address: object) -> None:
    if not getattr(address, "is_loopback"):  # noqa: B009 - typed as object
        with pytest.raises(BadEndpointError):
            check_endpoint((str(address), 80))
