"""The parts of joining from a checkpoint: the invitation's block, the transfer, old blocks and the report."""

import math
import sys
from dataclasses import replace
from random import Random
from types import SimpleNamespace
from unittest.mock import AsyncMock, Mock

import pytest
import trio

from consensus.blocks.actions import BeginsLater, EmptyEpochs, NewBlock
from consensus.history.trusted_block import TrustedBlock
from consensus.params import MAINNET
from consensus.records import pack, unpack
from node.exits import CheckFailedError, UsageError
from node.files.input_files import read_input
from node.home.data_directory import Home
from node.joining.checkpoint import read_checkpoint
from node.joining.link import JoinLink, is_wrapped_link, read_link
from node.joining.sync import worker
from node.joining.sync.download import download, download_path
from node.joining.sync.install import FILE_BYTES_MAX, WorkerOutcome
from node.joining.sync.protocol import PIECE_BYTES, CheckpointOffer, SyncRequest, Wanted, ask_peer
from node.joining.sync.server import RATE_BYTES_PER_S, TRANSFERS_MAX, SyncServer
from node.joining.sync.sync_machine import AttemptResult
from node.joining.sync.syncer import STUCK_S, ChainSyncer
from node.joining.sync.trusted_block import write_trusted_block
from node.net import loopback
from node.net.swarm import PeerRejectedError, PeerUnreachableError
from node.network_spec.network_file import Carrier
from node.overlay.machine import PeerUp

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
    participant.head().height = 0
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


@pytest.mark.parametrize(
    ("size", "words"),
    [
        (FILE_BYTES_MAX + 1, "exceeds 2.1 GB"),
        (PIECE_BYTES, "stopped sending"),
    ],
)
async def test_oversized_checkpoint_is_not_downloaded(tmp_path, autojump_clock, monkeypatch, nursery, size, words):
    monkeypatch.setattr("node.joining.sync.syncer.download", AsyncMock(return_value=False))
    responses = {
        Wanted.POSITION: TrustedBlock(330, 9_900, PEER, PEER),
        Wanted.OFFER: CheckpointOffer(324, 9_720, size, PEER),
    }

    async def serve(stream):
        await stream.write(pack(responses[unpack(SyncRequest, await stream.read(256)).wanted]))

    syncer, chain, _ = newcomer(tmp_path, serve)
    nursery.start_soon(syncer.run)
    with trio.fail_after(61):
        await chain.wait_for_turn(1)
    assert words in syncer.problem()["message"]


def test_oversized_checkpoint_file_is_not_read(tmp_path, monkeypatch):
    monkeypatch.setattr("node.joining.checkpoint.law_of", Mock())
    with (tmp_path / "file").open("wb") as file:
        file.truncate(FILE_BYTES_MAX + 1)
    with pytest.raises(CheckFailedError, match=f"larger than {FILE_BYTES_MAX} bytes"):
        read_checkpoint(Mock(), tmp_path / "file")


def test_reading_a_small_file_does_not_allocate_its_limit(tmp_path):
    (tmp_path / "file").write_bytes(b"small")
    assert read_input(tmp_path / "file", 1 << 60, "checkpoint") == b"small"


async def test_worker_stays_within_its_memory_and_does_not_blame_the_file(tmp_path):
    script = """
from node.joining.sync import worker
worker.worker_memory = lambda: 1 << 29
worker._unpack = lambda *_: bytes(1 << 29)[:1]
raise SystemExit(worker.main("unpack", "home", "file"))
"""
    done = await trio.run_process([sys.executable, "-c", script], cwd=tmp_path, capture_stdout=True, check=False)
    assert (done.returncode, done.stdout) == (WorkerOutcome.FAILED, b"this machine has too little memory for it")


def test_worker_saves_a_checkpoint_if_its_priority_cannot_be_lowered(monkeypatch, capsysbinary):
    monkeypatch.setattr("os.nice", Mock(side_effect=PermissionError))
    monkeypatch.setattr(worker, "_limit_memory", Mock())
    monkeypatch.setattr(worker, "_save", Mock(return_value=b"saved"))
    assert (worker.main("save", "home", "file"), capsysbinary.readouterr().out) == (0, b"saved")


async def test_further_transfers_wait_for_a_free_place_but_positions_do_not(tmp_path, autojump_clock, nursery):
    server = SyncServer(Home(tmp_path), Mock(), Mock(**{"participant.params": MAINNET}), lambda: False, Mock())
    server.position = lambda: INVITATION.final
    readers = []

    async def stall(_data):
        readers.append(trio.Event())
        await readers[-1].wait()

    for _ in range(TRANSFERS_MAX + 1):
        read = AsyncMock(side_effect=[pack(SyncRequest(Wanted.PIECE)), b""])
        nursery.start_soon(server.serve, SimpleNamespace(read=read, write=stall))
    await trio.sleep(10)
    assert await ask_peer(swarm_of(server.serve), PEER, SyncRequest(Wanted.POSITION), TrustedBlock) == INVITATION.final
    assert len(readers) == TRANSFERS_MAX
    readers[0].set()
    await trio.sleep(10)
    assert len(readers) == TRANSFERS_MAX + 1


async def test_fork_before_the_invitations_block_is_named_and_skipped(tmp_path, autojump_clock, monkeypatch, nursery):
    rival, invited = b"\2" * 32, TrustedBlock(100, 3_000, PEER[:18])
    offer = CheckpointOffer(96, 2_880, 1, PEER)

    async def ask(_swarm, peer, request, _kind):
        return {Wanted.POSITION: replace(invited, block=peer), Wanted.OFFER: offer}.get(request.wanted)

    monkeypatch.setattr("node.joining.sync.syncer.ask_peer", ask)
    write_trusted_block(Home(tmp_path), bytes(32), invited)
    syncer, chain, _ = newcomer(tmp_path, None)
    chain.participant.finalised.past.height = offer.height
    syncer._position = lambda: TrustedBlock(96, 2_880, bytes(32), PEER)
    syncer._peers = lambda: [PEER, rival]
    syncer._fetch = AsyncMock(return_value=WorkerOutcome.DONE)
    nursery.start_soon(syncer.run)
    with pytest.raises(trio.TooSlowError), trio.fail_after(10):
        await chain.wait_for_turn(2_881)
    assert "a replay could follow the chain of 02020202" in syncer.problem()["message"]
    assert "wait for their next one" in syncer.problem()["message"]
    offer = CheckpointOffer(100, 3_000, 1, PEER)
    await trio.sleep(60)
    assert syncer._fetch.call_args.args[:2] == (PEER, offer)


@pytest.mark.parametrize(
    ("state", "replays"),
    [
        ("behind", False),
        ("overtaken", True),
        ("installed", True),
        ("installed, cut off", False),
        ("installed, caught up", False),
        ("no state", False),
        ("installed, no state", True),
        ("installed, no state, no blocks", False),
    ],
)
async def test_checkpoint_is_fetched_only_if_it_helps(tmp_path, autojump_clock, monkeypatch, state, replays):
    syncer, chain, events = newcomer(tmp_path, None)

    async def ask(_swarm, _peer, request, _kind):
        if request.wanted is Wanted.POSITION:
            return TrustedBlock(330, 9_900, PEER, PEER)
        if state == "overtaken":
            chain.participant.head().height = 9_800
        return CheckpointOffer(324, 9_720, 1, PEER)

    monkeypatch.setattr("node.joining.sync.syncer.ask_peer", ask)
    syncer._fetch = AsyncMock(return_value=WorkerOutcome.DONE)
    chain.lacks_state, chain.can_rebuild = "no state" in state, "no blocks" not in state
    if "installed" in state:
        syncer.prefer_replay()
    if "cut off" in state:
        events[BeginsLater](BeginsLater(PEER, 9_000))
    if "caught up" in state:
        events[NewBlock](Mock(slot=10_000))
    result = await syncer._attempt()
    assert (result is AttemptResult.REPLAY, syncer._fetch.called) == (replays, not replays)


async def test_empty_epochs_show_progress_however_long_they_take(tmp_path, autojump_clock):
    syncer, _, events = newcomer(tmp_path, None)
    syncer.problem()
    for reached in range(0, 2_501, 10):
        await trio.sleep(4)
        events[EmptyEpochs](EmptyEpochs(0, reached, 10_000))
    assert trio.current_time() > STUCK_S
    problem = syncer.problem()
    assert (problem["cause"], problem["percent"], problem["left_s"]) == ("behind", 25, 3_000)
    assert syncer._log.info.call_count == 84
    syncer._log.info.assert_called_with("chain.catching_up", percent=25, left_s=3_000)
    syncer._participant.is_approaching = False
    assert syncer.problem()["cause"] == "behind"


async def test_progress_never_falls_within_one_catch_up(tmp_path, autojump_clock):
    syncer, _, events = newcomer(tmp_path, None)
    steps = [EmptyEpochs(0, 1_100, 10_000), EmptyEpochs(0, 6_100, 10_000), 100, 200, 6_500]
    steps += [EmptyEpochs(6_500, 7_000, 7_100), 8_000, 10_000, 9_000]
    percents = []
    for step in steps:
        await trio.sleep(60)
        events[NewBlock](Mock(slot=step)) if isinstance(step, int) else events[EmptyEpochs](step)
        percents.append(None if step == 10_000 else syncer.problem()["percent"])
    assert percents == [11, 61, 61, 61, 65, 70, 80, None, 0]
    assert [call.kwargs["percent"] for call in syncer._log.info.call_args_list] == [61, 61, 65]


async def test_waiting_node_sleeps_until_a_peer_connects(tmp_path, autojump_clock, nursery):
    syncer, chain, events = newcomer(tmp_path, AsyncMock(side_effect=PeerRejectedError("unknown protocol")))
    peers = syncer._peers = Mock(return_value=[])
    nursery.start_soon(syncer.run)
    nursery.start_soon(chain.wait_for_turn, 1)
    await trio.sleep(30)
    assert peers.call_count == 1
    peers.return_value = [bytes([number]) * 32 for number in range(3)]
    events[PeerUp](PeerUp(PEER, True))
    with trio.fail_after(0.01):
        await chain.wait_for_turn(1)


async def test_second_long_stop_prefers_a_checkpoint_again(tmp_path, autojump_clock, nursery):
    syncer, chain, _ = newcomer(tmp_path, None)
    syncer._attempt = AsyncMock(return_value=AttemptResult.REPLAY)
    nursery.start_soon(syncer.run)
    chain.participant.head().slot = 10_000
    for attempts in (1, 2):
        await chain.wait_for_turn(1)
        await trio.sleep(3_600)
        assert syncer._attempt.call_count == attempts
