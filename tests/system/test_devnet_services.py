"""Every address that `devnet --services` prints works: libp2p, JSON-RPC, the web UI's link and the metrics."""

import json
import os
import re
import signal
from contextlib import asynccontextmanager
from pathlib import Path

import httpx
import pytest
import trio

from consensus.signing import KeyPair
from node.libp2p.secure import Identity
from node.overlay.wire import format_peer_id
from pipeline.child import child
from pipeline.programs import python_command
from tests.system.waiting import PATIENCE_S, awaited

pytestmark = pytest.mark.system


@asynccontextmanager
async def running_devnet(folder, ending, *words, seconds=PATIENCE_S):
    """Run `devnet` in folder/net, and yield its output once that contains `ending`."""
    output = folder / "output"
    command = python_command("node", "devnet", "--transport", "loopback", "--dir", folder / "net", *words)
    with output.open("wb") as file:
        async with child(
            command, stdout=file.fileno(), stderr=file.fileno(), ending=signal.SIGTERM, grace_s=PATIENCE_S
        ) as devnet:
            await awaited(ending, lambda: ending in output.read_text() or devnet.process.poll() is not None, seconds)
            assert devnet.process.poll() is None, output.read_text()
            yield output.read_text()


async def use_addresses(node) -> None:
    """Use each address in a node's JSON as its client would, and check that it leads to this node."""
    (address,) = node["libp2p_addresses"]
    port, peer_id = re.fullmatch(r"/ip4/127\.0\.0\.1/tcp/(\d+)/p2p/(\w+)", address).groups()
    assert peer_id == format_peer_id(bytes.fromhex(node["node"]))
    async with await trio.open_tcp_stream("127.0.0.1", int(port)) as stream:
        await Identity(KeyPair.from_seed(os.urandom(32))).secure_outbound(stream, bytes.fromhex(node["node"]))

    async with httpx.AsyncClient(trust_env=False, timeout=PATIENCE_S) as client:
        request = {"jsonrpc": "2.0", "id": 1, "method": "eth_getBlockByNumber", "params": ["0x0", False]}
        assert (await client.post(node["rpc"], json=request)).json()["result"]["number"] == "0x0"

        assert (await client.get(node["metrics"])).status_code == 401
        token = Path(node["metrics_token_file"])
        assert token.stat().st_mode & 0o777 == 0o600
        metrics = await client.get(node["metrics"], headers={"authorization": f"Bearer {token.read_text().strip()}"})
        assert "lucid_peers" in metrics.text

        assert (await client.get(node["web_link"])).status_code == 200
        assert (await client.post(node["web_link"])).status_code == 303
        assert (await client.get(f"{node['web']}api/v1/status")).json()["node"] == node["node"]


async def test_addresses_work_and_survive_a_restart(folder) -> None:
    async with running_devnet(folder, "Ctrl-C", "--nodes", "2", "--services") as text:
        assert re.findall(r"(?m)^  (libp2p|JSON-RPC|web UI|metrics) ", text) == 2 * [
            *("libp2p", "JSON-RPC", "web UI", "metrics")
        ]
        tokens = [file.read_text() for file in sorted(folder.glob("net/*.token"))]
    async with running_devnet(folder, "}\n", "--nodes", "2", "--json") as line:
        nodes = json.loads(line)["nodes"]
        for node in nodes:
            assert f"JSON-RPC  {node['rpc']}\n" in text
            assert f"web UI    {node['web']}link/" in text
            assert f"metrics   {node['metrics']} with the token in {node['metrics_token_file']}\n" in text
            await use_addresses(node)
        assert [Path(node["metrics_token_file"]).read_text() for node in nodes] == tokens


@pytest.mark.long
@pytest.mark.timeout(2400)  # the demonstration takes ten minutes
async def test_club_serves_its_addresses(folder) -> None:
    async with running_devnet(folder, "}\n", "--club", "--services", "--json", seconds=1_800) as line:
        nodes = json.loads(line)["nodes"]
        assert len(nodes) == 3
        for node in nodes:
            await use_addresses(node)
