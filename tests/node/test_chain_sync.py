"""The parts of joining from a checkpoint: the invitation's block, the transfer, old blocks and the report."""

import math
from dataclasses import replace
from random import Random
from types import SimpleNamespace
from unittest.mock import AsyncMock, Mock

import pytest
import trio

from consensus.blocks.actions import BeginsLater, NewBlock
from consensus.history.trusted_block import TrustedBlock
from consensus.params import MAINNET
from consensus.records import pack, unpack
from node.exits import UsageError
from node.home.data_directory import Home
from node.joining.link import JoinLink, is_wrapped_link, read_link
from node.joining.sync.download import download, download_path
from node.joining.sync.install import FILE_BYTES_MAX
from node.joining.sync.protocol import PIECE_BYTES, CheckpointOffer, SyncRequest, Wanted
from node.joining.sync.server import RATE_BYTES_PER_S, SyncServer
from node.joining.sync.syncer import STUCK_S, ChainSyncer
from node.net import loopback
from node.net.swarm import PeerRejectedError, PeerUnreachableError
from node.network_spec.network_file import Carrier

PEER = b"\1" * 32
PLAIN = JoinLink(bytes(20), Carrier.LOOPBACK, (loopback.address(4001),))
INVITATION = replace(PLAIN, final=TrustedBlock(43_800, 1_314_000, bytes(range(18))))


def test_final_block_follows_the_link_that_earlier_releases_read():
    text = INVITATION.text()
    assert text.startswith(PLAIN.text())
    assert read_link(f"{text.upper()} see you") == INVITATION
    assert read_link(f"{PLAIN.text()} see you") == PLAIN
    assert all(is_wrapped_link([text[:cut], text[cut:]]) for cut in range(20, len(text)))
    assert not is_wrapped_link([text, "more"])


def test_damaged_final_block_is_refused_instead_of_ignored():
    text = INVITATION.text()
    for at in range(len(PLAIN.text()) + 3, len(text)):
        for damaged in (text[:at], text[:at] + "ab"[text[at] == "a"] + text[at + 1 :]):
            with pytest.raises(UsageError, match="copy it again"):
                read_link(damaged)


class Exchange:
    """Both ends of a stream: closing the request runs the handler, whose response is then read."""

    def __init__(self, handler):
        self.data, self._handler = bytearray(), handler
        self.aclose = AsyncMock()

    async def write(self, data):
        self.data += data

    async def read(self, most):
        part, self.data = bytes(self.data[:most]), self.data[most:]
        return part

    async def close_writing(self):
        await self._handler(self)


def swarm_of(handler):
    return SimpleNamespace(open_stream=AsyncMock(side_effect=lambda *_: Exchange(handler)))


async def test_interrupted_transfer_resumes_at_a_limited_rate(tmp_path, autojump_clock, monkeypatch):
    monkeypatch.setattr("node.joining.sync.protocol.EXCHANGE_S", math.inf)  # the clock jumps while a thread reads
    monkeypatch.setattr("node.joining.sync.server.EXCHANGE_S", math.inf)
    home = Home(tmp_path)
    content = Random(1).randbytes(3 * PIECE_BYTES + 5)
    home.sync.mkdir()
    home.offered_checkpoint.write_bytes(content)
    server = SyncServer(home, Mock(), Mock(**{"participant.params": MAINNET}), lambda: False, Mock())
    offer = server._offer = CheckpointOffer(6, 180, len(content), bytes(32))
    offsets = []

    async def serve(stream):
        if len(offsets) == 3:
            raise PeerUnreachableError("the circuit closed")
        await server.serve(stream)

    assert not await download(home, swarm_of(serve), PEER, offer, offsets.append)
    assert await download(home, swarm_of(serve), PEER, offer, offsets.append)
    assert [offset / PIECE_BYTES for offset in offsets] == [0, 1, 2, 2, 3]
    assert download_path(home, offer).read_bytes() == content
    assert trio.current_time() == pytest.approx(len(content) / RATE_BYTES_PER_S, rel=0.05)


def newcomer(folder, handler):
    """Return the syncer of a node at the genesis in slot 10,000, its chain, and the handlers of its events."""
    participant = Mock(params=MAINNET, slot_at=lambda _: 10_000, start_of=int, is_syncing=True)
    participant.head().slot = participant.final.hour = participant.finalised.past.height = 0
    participant.spec.network = bytes(32)
    chain = Mock(participant=participant, replay_max=5_000, lacks_state=False)
    events = {}
    host = Mock(on_fact=events.__setitem__)
    genesis = TrustedBlock(0, 0, bytes(32))
    return (
        ChainSyncer(Home(folder), chain, host, swarm_of(handler), lambda: [PEER], lambda: genesis, Mock()),
        chain,
        events,
    )


async def test_node_replays_from_released_peers_and_tells_progress_from_being_stuck(tmp_path, autojump_clock, nursery):
    syncer, chain, events = newcomer(tmp_path, AsyncMock(side_effect=PeerRejectedError("unknown protocol")))
    nursery.start_soon(syncer.run)
    with trio.fail_after(61):
        await chain.wait_for_turn(1)
    events[NewBlock](Mock(slot=0))
    await trio.sleep(100)
    events[NewBlock](Mock(slot=2_500))
    problem = syncer.problem()
    assert (problem["cause"], problem["percent"], problem["left_s"]) == ("behind", 25, 300)
    assert "25 % done, about 5 minutes left" in problem["message"]
    await trio.sleep(STUCK_S + 1)
    assert syncer.problem()["cause"] == "stuck"
    assert "no block that it accepts" in syncer.problem()["message"]
    events[BeginsLater](BeginsLater(PEER, 9_000))
    await trio.sleep(300)
    assert "pruned the blocks that it needs, and no connected peer serves" in syncer.problem()["message"]


async def test_oversized_checkpoint_is_not_downloaded(tmp_path, autojump_clock, nursery):
    responses = {
        Wanted.POSITION: TrustedBlock(330, 9_900, PEER, PEER),
        Wanted.OFFER: CheckpointOffer(324, 9_720, FILE_BYTES_MAX + 1, PEER),
    }

    async def serve(stream):
        await stream.write(pack(responses[unpack(SyncRequest, await stream.read(256)).wanted]))

    syncer, chain, _ = newcomer(tmp_path, serve)
    nursery.start_soon(syncer.run)
    with trio.fail_after(61):
        await chain.wait_for_turn(1)
    assert "exceeds 2.1 GB" in syncer.problem()["message"]
