"""The contract of the Tor interface, checked for the loopback, managed and system implementations."""

import secrets
import tempfile
from functools import partial
from pathlib import Path

import pytest
import trio

from node.tor.interface import (
    OnionService,
    Tor,
    TorOutdatedError,
    TorState,
    ensure_version,
)
from node.tor.onion import Onion, onion_of, reader_key
from node.tor.socks import DialFailedError, dial_onion
from tests.node.tor.echo import echo_at, echoed
from tests.node.tor.implementations import Pair, every_tor, system


@every_tor
async def test_every_tor_serves_and_dials(pair: Pair, request: pytest.FixtureRequest) -> None:
    ours, others, strangers = (secrets.token_bytes(32) for _ in range(3))
    with tempfile.TemporaryDirectory(prefix="b") as directory:
        folder = Path(directory)
        async with echo_at(folder / "b") as target, pair(request) as (server, client):
            with trio.fail_after(90):
                await open_service(server, client, target)
                await replaced_service(server, client, target)
                await service_with_readers(server, client, target, ours, others)
            with pytest.raises(DialFailedError) as failed:
                await client.dial(onion_of(strangers), 80, "x")
            assert (failed.value.code, failed.value.retry) == (0xF0, True)


async def open_service(server: Tor, client: Tor, target: Path) -> None:
    seed, before = secrets.token_bytes(32), server.status()
    service = OnionService(seed, {80: target, 81: target.with_name("nobody")})
    onion = await server.serve(service)
    assert onion == onion_of(seed)
    after = await server.changed(before)
    assert (after.state, after.reason, after.progress, after.onions) == (TorState.UP, "", 100, (onion,))
    async with await client.dial(onion, 80, "a") as stream:
        assert await echoed(stream) == b"hello"
        # For a port that it does not offer, tor both ends the stream (0x05) and closes the circuit (0x01).
        # The client reports whichever it learns first.
        for port, codes in ((81, {0x01}), (82, {0x01, 0x05})):
            assert await refusal(client, onion, port) in codes
        await server.withdraw(onion)
        await server.withdraw(onion)
        assert server.status().onions == ()
        assert await echoed(stream) == b"hello"  # open streams survive


async def refusal(client: Tor, onion: Onion, port: int) -> int:
    """Return the code of a failed dial. An entrance accepts and closes, where a socket would refuse."""
    try:
        async with await client.dial(onion, port, "a") as stream:
            assert await stream.receive_some() == b""
    except DialFailedError as failed:
        return failed.code
    return 0x01


async def replaced_service(server: Tor, client: Tor, target: Path) -> None:
    seed = secrets.token_bytes(32)
    onion = await server.serve(OnionService(seed, {80: target.with_name("nobody")}))
    assert await server.serve(OnionService(seed, {80: target})) == onion
    async with await dial_with_retry(client, onion, "replaced") as stream:
        assert await echoed(stream) == b"hello"
    assert server.status().onions == (onion,)
    await server.withdraw(onion)


async def service_with_readers(server: Tor, client: Tor, target: Path, ours: bytes, others: bytes) -> None:
    onion = await server.serve(OnionService(secrets.token_bytes(32), {80: target}, readers=(reader_key(ours),)))
    for secret, code in ((None, 0xF4), (others, 0xF5)):
        if secret is not None:
            await client.add_reader(onion, secret)
        with pytest.raises(DialFailedError) as failed:
            await client.dial(onion, 80, "r")
        assert (failed.value.code, failed.value.retry) == (code, False)
    await client.add_reader(onion, ours)
    async with await client.dial(onion, 80, "r") as stream:
        assert await echoed(stream) == b"hello"
    async with await server.dial(onion, 80, "own") as stream:
        assert await echoed(stream) == b"hello"
    await server.withdraw(onion)


async def dial_with_retry(tor: Tor, onion: Onion, isolation: str) -> trio.abc.Stream:
    """Return a stream to the onion service, retrying as any caller must."""
    while True:
        try:
            return await tor.dial(onion, 80, isolation)
        except DialFailedError as failed:
            if not failed.retry:
                raise


@pytest.mark.parametrize(
    ("version", "private", "allowed", "fine"),
    [
        ("0.4.9.11", False, False, True),
        ("0.4.10.1-alpha", False, False, True),
        ("0.5.0.0", False, False, True),
        ("0.4.9.10", False, False, False),
        ("0.4.8.10", False, False, False),
        ("0.4.8.10", False, True, True),
        ("0.4.8.10", True, False, True),
        ("0.4.7.16", True, True, False),
        ("a new one", False, True, False),
    ],
)
def test_tor_version_vulnerable_to_onion_impersonation_is_rejected(
    version: str, private: bool, allowed: bool, fine: bool
) -> None:
    if fine:
        ensure_version(version, private=private, allow_outdated=allowed)
    else:
        with pytest.raises(TorOutdatedError, match="upgrade tor with `lucid-node install-tor`") as refusal:
            ensure_version(version, private=private, allow_outdated=allowed)
        assert ("allow_outdated" in str(refusal.value)) is (version == "0.4.9.10")


@pytest.mark.component
async def test_closing_a_temporary_services_circuits_leaves_it_reachable_and_spares_others(request, private_tor):
    with tempfile.TemporaryDirectory(prefix="b") as directory:
        async with echo_at(Path(directory, "b")) as target, system(request) as (server, client):
            lasting = await server.serve(OnionService(secrets.token_bytes(32), {80: target}))
            temporary = await server.serve(OnionService(secrets.token_bytes(32), {80: target}, is_temporary=True))
            dial_as_browser = partial(dial_onion, private_tor.socks[1], temporary, 80, "one identity")
            async with await dial_with_retry(client, lasting, "peer") as spared, await dial_as_browser() as closed:
                for onion in (lasting, temporary):
                    await server.close_circuits(onion)
                assert not await closed.receive_some()
                async with await dial_as_browser() as renewed:
                    for stream in (spared, renewed):
                        await stream.send_all(b".")
                        assert await stream.receive_some() == b"."
