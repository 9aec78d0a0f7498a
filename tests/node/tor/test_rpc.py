"""JSON-RPC over an onion service: only the holder of the client authorisation key has access, with any tor."""

import json
import secrets
from pathlib import Path
from types import SimpleNamespace
from typing import Any

import pytest
import trio

from node.chain.jsonrpc.server import RpcServer
from node.daemon.features.chain_features import RPC_PORT, publish_rpc
from node.home.data_directory import Home
from node.runtime.log import EventLog
from node.tor.interface import Tor
from node.tor.onion import onion_of, parse_onion, reader_key
from node.tor.socks import DialFailedError
from tests.node.tor.implementations import Pair, every_tor
from tests.rpc.stage import SPEC, Served


async def call_rpc(tor: Tor, address: str, host: str) -> tuple[int, str]:
    """Make an RPC call to an onion address and return the HTTP status and body."""
    body = json.dumps({"jsonrpc": "2.0", "id": 1, "method": "eth_chainId", "params": []}).encode()
    head = (
        f"POST / HTTP/1.1\r\nHost: {host}\r\nContent-Type: application/json\r\nContent-Length: "
        f"{len(body)}\r\nConnection: close\r\n\r\n"
    )
    async with await tor.dial(parse_onion(address), RPC_PORT, "rpc") as stream:
        await stream.send_all(head.encode() + body)
        answer = b""
        while part := await stream.receive_some(4_096):
            answer += part
    status, _, rest = answer.partition(b"\r\n")
    return int(status.split()[1]), rest.rpartition(b"\r\n\r\n")[2].decode()


@every_tor
async def test_rpc_onion_requires_client_authorisation_key(
    pair: Pair, request: pytest.FixtureRequest, tmp_path: Path
) -> None:
    secret = secrets.token_bytes(32)
    rpc = RpcServer(Served(), 0)
    async with pair(request) as (server, client), trio.open_nursery() as nursery:
        with trio.fail_after(120):
            await nursery.start(rpc.run)
            config = SimpleNamespace(rpc_reader=reader_key(secret))
            daemon: Any = SimpleNamespace(
                opened=SimpleNamespace(config=config, home=Home(tmp_path)), tor=server, log=EventLog(level="error")
            )
            await publish_rpc(daemon, rpc)
            assert rpc.onion == onion_of(Home(tmp_path).rpc_onion.read_bytes()) + ".onion"
            with pytest.raises(DialFailedError):
                await call_rpc(client, rpc.onion, rpc.onion)
            await client.add_reader(parse_onion(rpc.onion), secret)
            status, body = await call_rpc(client, rpc.onion, f"{rpc.onion}:{RPC_PORT}")
            assert (status, json.loads(body)["result"]) == (200, hex(SPEC.chain_id))
            assert (await call_rpc(client, rpc.onion, "another.onion"))[0] == 403
        nursery.cancel_scope.cancel()


@pytest.mark.parametrize(("reader", "has_tor"), [("", True), ("A" * 52, False)])
async def test_rpc_onion_is_not_published_without_client_key_or_tor(reader: str, has_tor: bool, tmp_path: Path) -> None:
    rpc = RpcServer(Served(), 0)
    rpc.address = "127.0.0.1:1"
    opened = SimpleNamespace(config=SimpleNamespace(rpc_reader=reader), home=Home(tmp_path))
    await publish_rpc(SimpleNamespace(opened=opened, tor=object() if has_tor else None), rpc)  # type: ignore[arg-type]
    assert rpc.onion is None
    assert not Home(tmp_path).rpc_onion.exists()
