"""The driver of `SyncMachine`: its attempts to fetch a checkpoint, and the report on a node that is behind.

    a block far in the past ───────┐
    every peer has pruned ours ────┼─→ compare the peers ──→ download ──→ verify ──→ restart the daemon, install
    the account state is lost ─────┘                 └─→ no checkpoint: replay meanwhile, and ask again

Source: docs/internals/protocol.md §11.
"""

import math
import random
from collections.abc import Awaitable, Callable, Iterable, Mapping, Sequence
from typing import Final

import trio

from consensus.blocks.actions import BeginsLater, EmptyEpochs, NewBlock, NewFinal
from consensus.blocks.block import block_id
from consensus.history.catchup import replayable
from consensus.history.paged_tree import STALLED_EPOCHS
from consensus.history.snapshot import SNAPSHOT_EPOCHS
from consensus.history.trusted_block import TrustedBlock
from consensus.ids import NodeId
from node.chain.follower import Chain
from node.exits import reason
from node.files.failures import clear_failure, load_failures, reporting_failure
from node.home.data_directory import Home
from node.joining.sync.download import discard_download, download, download_path, verify_download
from node.joining.sync.install import FILE_BYTES_MAX, INSTALLATION, WorkerOutcome
from node.joining.sync.progress import SyncProgress, describe_progress
from node.joining.sync.protocol import CheckpointOffer, HeaderPage, SyncRequest, Wanted, ask_peer
from node.joining.sync.sync_machine import AttemptResult, SyncMachine, SyncPhase
from node.joining.sync.trusted_block import read_trusted_block, write_trusted_block
from node.net.host import Host
from node.net.swarm import Swarm
from node.network_spec.calls import OwnProblem
from node.overlay.machine import PeerUp
from node.runtime.log import EventLog
from node.text.console import format_time, size, span

COMPARED_PEERS: Final = 3
"""How many peers a node without a trusted block waits for, for up to a minute."""
ASKED_PEERS: Final = 8
STUCK_S: Final = 600
"""A replay that adds no block for this long is stuck."""
LOG_PROGRESS_S: Final = 10
_LOAD: Final = "stop it and run `lucid-node checkpoint load FILE` with a file from a member that you trust"
_INVITE: Final = "ask a member that you trust for a new invitation, and run `lucid-node network join LINK`"


class ChainSyncer:
    """The task that brings a node that is far behind up to date. It does nothing while the node follows the chain."""

    def __init__(
        self,
        home: Home,
        chain: Chain,
        host: Host,
        swarm: Swarm,
        peers: Callable[[], Iterable[NodeId]],
        position: Callable[[], TrustedBlock],
        log: EventLog,
    ) -> None:
        self._home = home
        self._chain = chain
        self._participant = chain.participant
        self._network = chain.participant.spec.network
        self._clock = host.clock
        self._swarm = swarm
        self._peers = peers
        self._position = position
        self._log = log
        self._slot_s = chain.participant.params.slot_ms / 1000
        self._epoch_slots = chain.participant.params.hour_slots
        self.uses_checkpoints = True
        self._prefers_replay = False
        self.before_gap: Callable[[], Awaitable[None]] = trio.lowlevel.checkpoint
        """Awaited before a returning node skips blocks."""
        self.accepted = trio.Event()
        """Set when a checkpoint waits for the next daemon to install it."""
        self._machine = SyncMachine(self._slot_s)
        self._stirred = trio.Event()
        """Set when `run` must look at the machine again."""
        self._turn = trio.lowlevel.ParkingLot()
        """The task that waits to execute a block."""
        self._finalised = trio.Event()
        self._gap: BeginsLater | None = None
        self._problem: OwnProblem | None = None
        self._wrong_chain: OwnProblem | None = None
        self._replay: SyncProgress | None = None
        self._has_replayed = False
        self._empty_epochs: tuple[EmptyEpochs, SyncProgress] | None = None
        self._origin: int | None = None
        """The slot at which this catch-up began."""
        self._percent = 0
        self._next_log = -math.inf
        self._invalid: dict[NodeId, bytes] = {}
        """The last invalid file of each connected peer, which is not downloaded again."""
        chain.wait_for_turn = self._wait_for_turn
        chain.on_empty_epochs = self._on_empty_epochs
        host.on_fact(EmptyEpochs, self._on_empty_epochs)
        host.on_fact(PeerUp, self._on_peer)
        host.on_fact(BeginsLater, self._on_gap)
        host.on_fact(NewBlock, self._on_block)
        host.on_fact(NewFinal, lambda _fact: self._finalised.set())

    @property
    def _slot(self) -> int:
        return self._participant.slot_at(self._clock.now())

    def prefer_replay(self) -> None:
        """Fetch no avoidable checkpoint until caught up, since the chain may grow faster than this node installs."""
        self._prefers_replay = True

    def _on_gap(self, gap: BeginsLater) -> None:
        self._log.info("chain.begins_later", peer=gap.peer, slot=gap.slot)
        self._gap = gap
        if self._is_cut_off:
            self._machine.on_gap(trio.current_time())
            self._stirred.set()

    def _on_peer(self, _peer: PeerUp) -> None:
        self._machine.on_peer_connected()
        self._stirred.set()

    def _on_empty_epochs(self, step: EmptyEpochs) -> None:
        if self._is_replaying:  # its next block will probably make this work unnecessary
            return
        last, progress = self._empty_epochs or (None, SyncProgress(step.reached))
        if last is not None and (last.since != step.since or last.reached > step.reached):
            progress = SyncProgress(step.reached)
        progress.advance(step.reached)
        self._empty_epochs = step, progress
        self._replay = None
        self._log_progress(*self._estimate(progress, step.since))

    def _estimate(self, stage: SyncProgress, since: int) -> tuple[int, int | None]:
        """Return the progress of the whole catch-up, in which empty epochs and replayed blocks alternate.

        A block can arrive for a time that was already processed as empty. The percentage then pauses.
        """
        self._origin = since if self._origin is None else self._origin
        percent, left_s = stage.estimate(self._slot, start=self._origin)
        self._percent = max(self._percent, percent)
        return self._percent, left_s

    def _log_progress(self, percent: int, left_s: int | None) -> None:
        if left_s and trio.current_time() >= self._next_log:
            self._next_log = trio.current_time() + LOG_PROGRESS_S
            self._log.info("chain.catching_up", percent=percent, left_s=left_s)

    def _on_block(self, block: NewBlock) -> None:
        self._empty_epochs = None
        self._has_replayed = block.slot < self._slot - self._epoch_slots
        if self._has_replayed:
            self._replay = self._replay or SyncProgress(block.slot)
            self._replay.advance(block.slot)
            self._log_progress(*self._estimate(self._replay, block.slot))
        else:
            self._replay = None
            self._origin, self._percent = None, 0
            self._prefers_replay = False

    async def _wait_for_turn(self, slot: int | None) -> None:
        """Delay executing a block, or rebuilding the accounts (None), while a checkpoint may replace that work."""
        is_far = slot is None or self._slot - slot > self._chain.replay_max
        while self._wrong_chain or self.accepted.is_set() or (is_far and not self._machine.may_replay):
            if is_far:
                self._machine.on_old_block(trio.current_time())
                self._stirred.set()
            await self._turn.park()

    # ------------------------------------------------------------------ the report

    @property
    def _is_replaying(self) -> bool:
        return self._has_replayed and self._replay is not None and self._replay.idle_s < min(60, 5 * self._slot_s)

    def problem(self) -> OwnProblem | None:
        """Return how far this node has caught up, or why it cannot. Return None if it follows the chain."""
        if self._wrong_chain or (self._problem and not self._is_replaying):
            return self._wrong_chain or self._problem
        if self._chain.lacks_state:
            return _catching_up("by rebuilding its account state")
        if self._empty_epochs and self._participant.is_approaching:
            step, progress = self._empty_epochs
            since = format_time(self._participant.start_of(step.since))
            return _catching_up(f"from {since}", self._estimate(progress, step.since))
        if not self._participant.is_syncing:
            if not self._participant.is_behind:
                self._origin, self._percent = None, 0
            return None
        slot = self._participant.head().slot
        self._replay = self._replay or SyncProgress(slot)
        if self._replay.idle_s < STUCK_S:
            since = format_time(self._participant.start_of(slot))
            return _catching_up(f"from {since}", self._estimate(self._replay, slot))
        if not any(self._peers()):
            return _stuck("it has no peers", "check its connection with `lucid-node doctor`")
        cause = f"its peers have sent no block that it accepts for {span(1000 * self._replay.idle_s)}"
        return _stuck(cause, f"update it and its network file, or {_LOAD}")

    def _stop(self, cause: str, remedy: str) -> None:
        if self._problem != (problem := _stuck(cause, remedy)):
            self._log.error("chain.stuck", reason=cause, mend=remedy)
        self._problem = problem

    # ------------------------------------------------------------------ the trusted block

    async def track_finality(self) -> None:
        """Stop on a chain without the trusted block. Otherwise keep that block recent."""
        while True:
            self._finalised = trio.Event()
            trusted = read_trusted_block(self._home, self._network)
            final = self._participant.final
            self._wrong_chain = None
            if trusted is not None and self._contradicts(trusted):
                source = "was final on this node" if trusted.voters else "its invitation names"
                cause = f"its chain does not contain block {trusted.block.hex()}, which {source}"
                self._wrong_chain = _stuck(cause, _LOAD if trusted.voters else f"{_INVITE}, or {_LOAD}")
            elif not self._is_lagging and final.hour >= (trusted.epoch if trusted else 0) + SNAPSHOT_EPOCHS:
                with reporting_failure(self._home.path, "final-block", "the last final block cannot be saved"):
                    await trio.to_thread.run_sync(write_trusted_block, self._home, self._network, self._position())
            self._turn.unpark_all()
            with trio.move_on_after(self._slot_s if self._wrong_chain else math.inf):
                await self._finalised.wait()

    def _contradicts(self, trusted: TrustedBlock) -> bool:
        past = self._participant.finalised.past
        if past.height < trusted.height:
            return self._participant.final.hour >= trusted.epoch
        return (name := past.at(trusted.height)) is not None and not trusted.matches(name)

    @property
    def _is_lagging(self) -> bool:
        return self._slot // self._epoch_slots > self._participant.final.hour + STALLED_EPOCHS

    @property
    def _is_cut_off(self) -> bool:
        """Whether a peer has shown that the chain continues with blocks that no peer could send."""
        gap = self._gap
        if gap is None or gap.slot < self._participant.final.hour * self._epoch_slots:
            return False
        return self._is_lagging and gap.peer in self._peers()

    # ------------------------------------------------------------------ fetching a checkpoint

    async def run(self) -> None:
        """Look for a checkpoint whenever one is needed, until one is accepted."""
        if failure := load_failures(self._home.path).get(INSTALLATION):
            self._stop(failure, "check its disk and memory; it tries again by itself")
            await trio.sleep(5 * self._slot_s)
            clear_failure(self._home.path, INSTALLATION)
        self._problem = None
        machine = self._machine
        while machine.phase is not SyncPhase.INSTALLING:
            if machine.phase in {SyncPhase.COMPARING, SyncPhase.FETCHING}:
                result = await self._attempt_or_replay()
                machine.on_result(trio.current_time(), result)
                self._turn.unpark_all()
            elif machine.phase is SyncPhase.GATHERING:
                await self._gather()
            else:
                await self._wait_for_event()

    async def _gather(self) -> None:
        self._problem = _catching_up("by asking its peers for a checkpoint")
        if len([*self._peers()]) >= (1 if read_trusted_block(self._home, self._network) else COMPARED_PEERS):
            self._machine.on_enough_peers()
        else:
            await self._wait_for_event()

    async def _wait_for_event(self) -> None:
        self._stirred = trio.Event()
        with trio.move_on_at(self._machine.deadline):
            await self._stirred.wait()
        if trio.current_time() >= self._machine.deadline:
            is_far = self._slot - self._participant.head().slot > self._chain.replay_max
            self._machine.on_timer(is_behind=is_far or self._is_cut_off or self._chain.lacks_state)
            if self._machine.phase is SyncPhase.FOLLOWING:
                self._problem = None
                discard_download(self._home)

    async def _attempt_or_replay(self) -> AttemptResult:
        try:
            return await self._attempt()
        except OSError as error:
            self._stop(f"it cannot store a checkpoint ({reason(error)})", "check its disk and free some space")
            return AttemptResult.ACCEPTED if self.accepted.is_set() else AttemptResult.REPLAY

    async def _attempt(self) -> AttemptResult:
        trusted = read_trusted_block(self._home, self._network)
        positions = await self._positions()
        if self._machine.last_result is AttemptResult.CONFLICT and not positions:
            return AttemptResult.CONFLICT
        own = self._position()
        references = [*dict.fromkeys(positions.values())] if trusted is None else [trusted]
        if trusted is not None and own.height >= trusted.height:
            references = [own]
        dissenters = {peer: at for peer, at in positions.items() if await self._dissents(peer, at, references)}
        agreeing = {peer: at for peer, at in positions.items() if peer not in dissenters}
        if dissenters and (trusted is None or not agreeing):
            self._report_conflict(next(iter(dissenters)), trusted and references[0])
            return AttemptResult.CONFLICT
        rival = None if references == [own] else await self._find_rival(own, dissenters)
        return await self._seek(agreeing, references, rival)

    async def _find_rival(self, own: TrustedBlock, positions: Mapping[NodeId, TrustedBlock]) -> NodeId | None:
        """Return one of these peers whose blocks could attach to this node's own final block."""
        for peer, position in positions.items():
            if not own.height or not await self._dissents(peer, position, [own]):
                return peer
        return None

    async def _seek(
        self, agreeing: Mapping[NodeId, TrustedBlock], references: Sequence[TrustedBlock], rival: NodeId | None
    ) -> AttemptResult:
        """Fetch a checkpoint from one of these peers, or else let the replay go on, unless it could follow `rival`."""
        past_fork = math.inf if rival is None else references[0].height
        lowest = min(self._lowest_useful_height(), past_fork)
        sources = [peer for peer, at in agreeing.items() if at.height >= lowest and self.uses_checkpoints]
        outcomes = await self._try_sources(sources, [*agreeing], past_fork, references)
        if WorkerOutcome.DONE in outcomes:
            return AttemptResult.ACCEPTED
        if not outcomes:
            self._report_waiting(rival, has_sources=bool(sources))
        is_safe = rival is None and WorkerOutcome.CONFLICT not in outcomes
        return AttemptResult.REPLAY if is_safe else AttemptResult.UNSAFE

    async def _positions(self) -> Mapping[NodeId, TrustedBlock]:
        """Return the last final blocks of some peers that have one."""
        positions = {}

        async def ask(peer: NodeId) -> None:
            position = await ask_peer(self._swarm, peer, SyncRequest(Wanted.POSITION), TrustedBlock)
            if position is not None and position.height and len(position.block) == len(self._network):
                positions[peer] = position

        peers = [*self._peers()]
        self._invalid = {peer: digest for peer, digest in self._invalid.items() if peer in peers}
        peers = random.SystemRandom().sample(peers, min(len(peers), ASKED_PEERS))
        async with trio.open_nursery() as nursery:
            for peer in peers:
                nursery.start_soon(ask, peer)
        return {peer: positions[peer] for peer in peers if peer in positions}

    async def _dissents(self, peer: NodeId, position: TrustedBlock, references: Iterable[TrustedBlock]) -> bool:
        """Return whether a peer says that it has another final block in the place of a reference."""
        for reference in references:
            if reference.height == position.height or reference.epoch == position.epoch:
                if not reference.matches(position.block):
                    return True
            elif (reference.height < position.height) != (reference.epoch < position.epoch):
                return True
            elif reference.height < position.height:
                page = await ask_peer(self._swarm, peer, SyncRequest(Wanted.HEADERS, reference.height, 1), HeaderPage)
                if page and page.headers and not reference.matches(block_id(page.headers[0], self._network)):
                    return True
        return False

    def _lowest_useful_height(self) -> float:
        height = self._participant.finalised.past.height
        if self._chain.lacks_state and self._prefers_replay and self._chain.can_rebuild:
            return math.inf  # or it would install the same checkpoint again
        if self._chain.lacks_state:  # a peer keeps a file for up to five snapshots
            return max(1, height - 5 * SNAPSHOT_EPOCHS * self._epoch_slots)
        if self._is_cut_off:
            return height + 1
        return math.inf if self._prefers_replay else self._participant.head().height + self._chain.replay_max

    async def _try_sources(
        self, sources: Sequence[NodeId], peers: Sequence[NodeId], past_fork: float, references: Sequence[TrustedBlock]
    ) -> set[WorkerOutcome]:
        """Try the checkpoints of these peers in turn, starting with the one that is partly here."""
        outcomes = set()
        for peer, offer in await self._offers(sources):
            lowest = min(self._lowest_useful_height(), past_fork)  # the replay went on while the peer prepared it
            if offer.height < lowest or not self._can_continue_from(offer.height):
                continue
            outcome = WorkerOutcome.INVALID
            if offer.size > FILE_BYTES_MAX:
                self._stop(f"the checkpoint of {peer.hex()[:8]} exceeds {size(FILE_BYTES_MAX)}", "update it")
            elif self._invalid.get(peer) != offer.digest:
                outcome = await self._fetch(peer, offer, peers, references)
            outcomes.add(outcome)
            if outcome is WorkerOutcome.DONE:
                break
        return outcomes

    async def _offers(self, sources: Sequence[NodeId]) -> list[tuple[NodeId, CheckpointOffer]]:
        """Return the first offer, or all up to the one that continues a download. Each costs its peer some work."""
        offers = []
        for peer in sources:
            if (offer := await ask_peer(self._swarm, peer, SyncRequest(Wanted.OFFER), CheckpointOffer)) is not None:
                offers.append((peer, offer))
                if download_path(self._home, offer).exists() or not self._home.checkpoint_download.exists():
                    break
        return offers[::-1]

    def _can_continue_from(self, height: int) -> bool:
        """Return whether this node has its final blocks above a height, so that a checkpoint there undoes none."""
        past = self._participant.finalised.past
        names = (past.at(above) for above in range(height + 1, past.height + 1))
        return all(name is not None and replayable(self._participant.block(name)) for name in names)

    async def _fetch(
        self, peer: NodeId, offer: CheckpointOffer, peers: Sequence[NodeId], references: Sequence[TrustedBlock]
    ) -> WorkerOutcome:
        self._machine.on_offer()
        self._log.info("checkpoint.fetching", peer=peer, height=offer.height, bytes=offer.size)
        is_resumed = download_path(self._home, offer).exists()
        report = self._reporter(f"by fetching a checkpoint of {size(offer.size)}", offer.size)
        if not await download(self._home, self._swarm, peer, offer, report):
            self._stop(f"{peer.hex()[:8]} stopped sending its checkpoint", "keep it running, since it tries again")
            return WorkerOutcome.FAILED
        is_repeated = self._problem is not None and self._problem["cause"] == "stuck"
        report = (lambda _percent: None) if is_repeated else self._reporter("by verifying a checkpoint", 100)
        report(0)
        own = self._position()
        trusted = [block for block in dict.fromkeys([own, *references]) if block.height]
        outcome, cause = await verify_download(
            self._home, self._swarm, [*dict.fromkeys([peer, *peers])], offer, trusted, report
        )
        if outcome is WorkerOutcome.DONE and references == [own] and not self._chain.lacks_state:
            await self.before_gap()
        if outcome is not WorkerOutcome.DONE:
            if outcome is WorkerOutcome.INVALID:
                if not is_resumed:  # otherwise this node's disk or another peer may be at fault
                    self._invalid[peer] = offer.digest
                discard_download(self._home)
            remedy = _LOAD if own.height else f"{_INVITE}, or {_LOAD}"
            self._stop(f"it cannot accept the checkpoint of {peer.hex()[:8]} ({cause})", remedy)
        elif own != self._position():  # the next attempt compares the newer final block
            self._log.info("checkpoint.skipped", height=offer.height, reason="another block became final meanwhile")
            return WorkerOutcome.UNLINKED
        else:
            download_path(self._home, offer).replace(self._home.accepted_checkpoint)
            self.accepted.set()
            self._log.info("checkpoint.accepted", height=offer.height, peers=len(peers))
            discard_download(self._home)
        return outcome

    def _reporter(self, how: str, total: int) -> Callable[[int], None]:
        """Return a function that reports how much of a piece of work is done."""
        progress: SyncProgress | None = None

        def report(done: int) -> None:
            nonlocal progress
            progress = progress or SyncProgress(done)
            progress.advance(done)
            self._problem = _catching_up(how, progress.estimate(total, start=0))

        return report

    def _report_conflict(self, peer: NodeId, trusted: TrustedBlock | None) -> None:
        if trusted is None:
            self._stop(f"its peers have conflicting final blocks ({peer.hex()[:8]} differs from another)", _INVITE)
        elif trusted.voters:
            self._stop("its peers' chain does not contain its own last final block", _LOAD)
        else:
            self._stop(f"its peers' chain lacks block {trusted.block.hex()}, which its invitation names", _INVITE)

    def _report_waiting(self, rival: NodeId | None, *, has_sources: bool) -> None:
        if self._chain.lacks_state and not self._chain.can_rebuild:
            cause = "it has lost its account state"
        elif self._is_cut_off:
            cause = "its peers have pruned the blocks that it needs"
        elif rival is not None:
            cause = f"a replay could follow the chain of {rival.hex()[:8]}, which lacks the block that this node trusts"
        else:
            self._problem = None
            return
        if not self.uses_checkpoints:
            self._stop(f"{cause}, and chain.replay_max is 0", f"remove that setting, or {_LOAD}")
        elif has_sources:
            self._stop(f"{cause}, and no peer has a checkpoint ready", f"wait for their next one, or {_LOAD}")
        else:
            self._stop(f"{cause}, and no connected peer serves checkpoints", f"ask a member to update, or {_LOAD}")


def _catching_up(how: str, estimate: tuple[int, int | None] | None = None) -> OwnProblem:
    detail = "" if estimate is None else f" ({describe_progress(*estimate)})"
    message = f"this node is behind, and is catching up {how}{detail}: keep it running"
    if estimate is None:
        return {"cause": "behind", "message": message}
    return {"cause": "behind", "message": message, "percent": estimate[0], "left_s": estimate[1]}


def _stuck(cause: str, remedy: str) -> OwnProblem:
    return {"cause": "stuck", "message": f"this node cannot catch up, because {cause}: {remedy}"}
