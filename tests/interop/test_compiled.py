"""Stock go-libp2p and rust-libp2p programs talk to a peer, and follow a devnet through restarts and bursts."""

import signal
import tempfile
from collections import Counter
from contextlib import ExitStack
from pathlib import Path
from random import Random

import httpx
import pytest
import trio

from node.chain.contract_calls import pay
from node.chain.execution.transactions import sign
from node.chain.follower import TOPIC
from node.chain.mempool import ACCOUNT_MOST
from node.ethereum.secp256k1 import address_of
from node.network_spec.network_file import Carrier
from node.testbed.devnet import devnet
from node.wallet.vault import open_vault
from tests.interop.compiled import LANGUAGES, compiled_peer
from tests.interop.conversation import converse
from tests.system.homes import connected, typed
from tests.system.waiting import awaited, within

pytestmark = [pytest.mark.system, pytest.mark.long]

NODES = 3
ROUNDS, ROUND_S = 24, 150
BURSTS = (500, 1, 1, 20, 20)
ACCOUNTS = -(-max(BURSTS) // (ACCOUNT_MOST - 1))
"""Per follower, since a node's mempool limits the transactions of one account."""
PATIENCE_S = 600
PURSE = bytes([9]) * 32


class Followers:
    """A devnet, the programs that follow it, and the transactions that they have published."""

    def __init__(self, net, peers):
        self.net, self.peers = net, peers
        self.nonces, self.published = Counter(), Counter()

    async def call(self, method, *params):
        async with httpx.AsyncClient(trust_env=False, timeout=PATIENCE_S, verify=False) as client:  # loads no CA file
            request = {"jsonrpc": "2.0", "id": 1, "method": method, "params": params}
            reply = (await client.post(f"http://{self.net.nodes[0].home.config().rpc}", json=request)).json()
        assert "error" not in reply, reply
        return int(reply["result"], 16)

    async def ask_about(self, method, secret):
        return await self.call(method, f"0x{address_of(secret).hex()}", "latest")

    @staticmethod
    def secrets_of(peer):
        return [bytes([1 + LANGUAGES.index(peer.language), 1 + number]) * 16 for number in range(ACCOUNTS)]

    async def fund(self):
        """Share some of the founder's coins among the followers' accounts. Only the node may sign for its own."""
        home = self.net.nodes[0].home
        founder = open_vault(home.vault.read_bytes(), None).account_key
        await awaited("coins", lambda: self.ask_about("eth_getBalance", founder), PATIENCE_S, pause_s=1)
        await typed(home.path, "account", "send", f"0x{address_of(PURSE).hex()}", "0.05")
        coins = await awaited("coins", lambda: self.ask_about("eth_getBalance", PURSE), PATIENCE_S, pause_s=1)
        self.chain_id = await self.call("eth_chainId")
        secrets = [secret for peer in self.peers for secret in self.secrets_of(peer)]
        for nonce, secret in enumerate(secrets):
            signed = sign(PURSE, self.chain_id, nonce, *pay(address_of(secret)), value=coins // 2 // len(secrets))
            await self.call("eth_sendRawTransaction", f"0x{signed.hex()}")
        await awaited("funds", lambda: self.ask_about("eth_getBalance", secrets[-1]), PATIENCE_S, pause_s=1)

    async def restart(self, number, how):
        running = self.net.nodes[number].running
        running.signal(how)
        await awaited("exit", lambda: running.process.poll() is not None)
        await self.net.restart(number)

    async def until(self, peer, what, holds):
        async def is_met():
            return holds(await peer.request("state"))

        await awaited(f"{what} in {peer.language}", is_met, PATIENCE_S, pause_s=0.5)

    async def connect(self):
        """Dial every node, and wait until the followers know who wants their transactions."""

        async def addresses():
            await self.net.refresh()
            known = [address for status in self.net.said.values() for address in status.get("libp2p_addresses", ())]
            return known if len(known) == NODES else None

        to = await awaited("addresses", addresses, PATIENCE_S, pause_s=0.5)
        for peer in self.peers:
            await peer.request("dial", to=to)
            await self.until(peer, "subscribers", lambda state: state["subscribers"][TOPIC] >= NODES)

    async def publish(self, peer, count):
        secrets, messages = self.secrets_of(peer), []
        for number in range(count):
            secret = secrets[number % ACCOUNTS]
            messages.append(sign(secret, self.chain_id, self.nonces[secret], *pay(address_of(secret))).hex())
            self.nonces[secret] += 1
        await peer.request("send", topic=TOPIC, messages=messages)
        self.published[peer] += count

    async def check(self):
        """Every transaction is included and reaches the other follower, and both still hear blocks and find nodes."""

        async def missing():
            counts = {secret: await self.ask_about("eth_getTransactionCount", secret) for secret in self.nonces}
            return {
                secret[:2].hex(): (count, self.nonces[secret])
                for secret, count in counts.items()
                if count != self.nonces[secret]
            }

        blocks = {peer: (await peer.request("state"))["heard"].get("blocks", 0) for peer in self.peers}
        behind = await missing()
        with within(lambda: f"accounts with their included and published transactions: {behind}", PATIENCE_S):
            while behind := await missing():
                await trio.sleep(2)
        for peer in self.peers:
            await self._check_hearing(peer, blocks[peer], self.published.total() - self.published[peer])
            assert await peer.request("fill") >= NODES
        for node in self.net.nodes:
            assert "peer.banned" not in node.home.log.read_text()

    async def _check_hearing(self, peer, blocks_before, transactions):
        await self.until(peer, "the other's transactions", lambda state: state["heard"].get(TOPIC, 0) >= transactions)
        await self.until(peer, "new block", lambda state: state["heard"].get("blocks", 0) > blocks_before)


@pytest.mark.parametrize("language", LANGUAGES)
async def test_peer_gossips_and_uses_the_dht(language):
    await converse(language)


@pytest.mark.timeout(3 * 3600)
async def test_programs_follow_a_devnet_for_an_hour():
    dice = Random(1)
    with tempfile.TemporaryDirectory(prefix="df-") as folder, ExitStack() as stack:
        peers = [stack.enter_context(compiled_peer(name, topics=["blocks", TOPIC])) for name in LANGUAGES]
        async with devnet(Path(folder), NODES, Carrier.LOOPBACK, has_services=True) as net:
            await connected(net)
            followers, began = Followers(net, peers), trio.current_time()
            await followers.connect()
            await followers.fund()
            for number in range(ROUNDS):
                await followers.restart(dice.randrange(NODES), dice.choice((signal.SIGTERM, signal.SIGKILL)))
                await followers.connect()
                for offset, peer in enumerate(peers):
                    await followers.publish(peer, BURSTS[(number - 2 * offset) % len(BURSTS)])
                await followers.check()
                listed = await typed(dice.choice(net.nodes).home.path, "network", "members")
                assert {member["node"] for member in listed["members"]} == {node.node.hex() for node in net.nodes}
                print(f"{trio.current_time() - began:5.0f} s: {followers.published.total()} transactions included")
                await trio.sleep_until(began + (number + 1) * ROUND_S)
