"""The consensus state machine: turns incoming records into blocks, heads and finality, and proposes and votes on time.

    block, vote, report, registration ──→ Acceptance and actions        timers: slot, propose, vote
    ExecutePayload, BuildPayload, Prove ──→ host ──→ executed, built, proven        sync request ──→ following blocks

It uses no clock, socket or randomness. Within one step, the host must persist every `Keep` before it sends a `Spread`.
Invalid input has no effect, is reported once as `RecordRefused` and costs a bounded amount of work.

Source: docs/internals/protocol.md §2, §6, §7; docs/internals/architecture.md.
"""

from collections.abc import Iterator, Mapping, Sequence
from contextlib import suppress
from typing import Final

from consensus.blocks.actions import (
    BuildPayload,
    ConsensusAction,
    EmptyEpochs,
    ExecutePayload,
    FetchBlocks,
    Keep,
    NewBlock,
    NewFinal,
    Notify,
    RecordRefused,
    Spread,
    Topic,
    Wake,
)
from consensus.blocks.block import REPORTS_MAX, Block, BlockHeader, block_id, read_block
from consensus.blocks.compression import compress
from consensus.blocks.finality import Point, SignedVote, Vote, read_vote, vote_signable
from consensus.blocks.inclusion import InvalidBlockError, Rules, check_endorsement, era_keys
from consensus.blocks.payload import payload_attributes
from consensus.blocks.state import State, checkpoint_at_epoch, fallback_proposers, must_publish
from consensus.blocks.transition import extend
from consensus.encoding import MalformedError
from consensus.history import catchup
from consensus.history.ancestry import RowReader
from consensus.history.final_chain import FinalChain
from consensus.history.paged_tree import PagedTree, is_stalled
from consensus.history.pages import BlockPage, Pages, read_votes, votes_row
from consensus.history.stored_blocks import StoredBlocks
from consensus.ids import Digest, Millis, NodeId
from consensus.machine.intake import validate_record
from consensus.machine.orphans import EarlyBlocks, Orphans, insert_bounded
from consensus.machine.pool_messages import HeaderSigned, read_pool_message
from consensus.machine.pool_signer import PoolSigner
from consensus.machine.pool_terms import POOL_TABLE
from consensus.machine.pools import RecordPools
from consensus.machine.signatory import LocalKeys, Signatory
from consensus.machine.state_cache import EMPTY_PAUSE_MS, StateCache
from consensus.members.endorsement import Endorsement, sign_endorsement
from consensus.members.report import SignedReport
from consensus.params import EARLY_MS, LATE_MS, RULES_3, SERVER_RANK, turn_ms
from consensus.reasons import Acceptance, Reason
from consensus.records import pack, unpack
from consensus.rewards.governed import params_in_force

AHEAD_SLOTS: Final = 2
"""Blocks more than this many slots in the future are ignored."""
REMEMBERED_MAX: Final = 256
"""The maximum number of invalid payloads, and of peers being synced from, to track."""
SERVED_CACHE_BLOCKS: Final = 64
"""The number of recent blocks cached for sync requests. Older blocks are read from storage."""
INVALID_PAYLOAD: Final = "block has an invalid payload"


class ConsensusParticipant:
    """The consensus state machine of one node. `began` is the start time of slot 0.

    `rows` holds the journal and branches tables from the previous run, and the blocks table if no chain was stored yet.
    `stored` reads the other tables and all rows written from now on. If it is omitted, `rows` must hold every table.
    """

    def __init__(
        self,
        rules: Rules,
        genesis: State,
        began: Millis,
        own: LocalKeys | None,
        rows: Mapping[tuple[str, tuple[str | bytes, ...]], bytes],
        stored: RowReader | None = None,
    ) -> None:
        self.rules = rules
        self.spec = rules.spec
        self.params = rules.spec.params
        self.began = began
        self.own = own
        self.is_on_time = True
        self.signatory: Signatory | None = None
        self.pool_signer: PoolSigner | None = None
        self._rows = rows
        read_row = stored or (lambda table, name: rows.get((table, (name,))))
        self.stored_blocks = StoredBlocks(read_row, self.spec.network, rules.read_block)
        self._stored = self.stored_blocks.read
        self.finalised = FinalChain(self.spec, genesis, self._stored)
        self.tree = PagedTree(self.finalised.root, self.final, Pages(rules, self._stored))
        self.pools = RecordPools()
        self.latest: dict[NodeId, tuple[int, Digest]] = {}
        self._slot = 0
        self._epoch = 0
        self._was_pending = False
        """Whether the leaders had a block to publish at the start of the current slot."""
        self._call = 0
        self._bytes: dict[Digest, bytes] = {}
        self._full: set[Digest] = set()
        """The blocks that have no space for another report. Used only for membership tests."""
        self._orphans = Orphans()
        self._distant = Orphans()
        """Blocks that follow their parent by more empty epochs than one step can process."""
        self._loaded: list[ConsensusAction] | None = None
        """The actions that `load` leaves for `start`."""
        self._unplaced: dict[tuple[int, NodeId], SignedVote] = {}
        """Votes for checkpoints that are not known yet, at most one per voter and epoch."""
        self._early = EarlyBlocks()
        self._unpayable: dict[Digest, None] = {}
        """Blocks whose payload was invalid."""
        self._doubles: set[bytes] = set()
        """Voters known to have cast conflicting votes. The fork choice ignores them."""
        self._executing: dict[int, tuple[Block, bytes, State, bool]] = {}
        self._building: dict[int, tuple[State, int, int, bytes]] = {}
        self._views: dict[tuple[Digest, int], State] = {}
        self._known = StateCache(rules)
        self._head: State | None = None
        self._has_votes = False  # whether votes arrived since the head was computed
        self._catching: dict[NodeId, Digest] = {}
        """The peers being synced from, each with the block whose arrival triggers the next request."""

    # Timers

    def start_of(self, slot: int) -> Millis:
        """Return the start time of a slot."""
        return Millis(self.began + slot * self.params.slot_ms)

    def slot_at(self, now: Millis) -> int:
        """Return the slot that contains a time, or 0 before the genesis."""
        return max(0, (now - self.began) // self.params.slot_ms)

    def load(self, now: Millis) -> Iterator[EmptyEpochs | None]:
        """Replay the stored blocks, yielding after each block and each batch of empty epochs."""
        self._slot = self.slot_at(now)
        if self.own is not None:
            signed = {key: row for key, row in self._rows.items() if key[0] == "journal"}
            self.signatory = Signatory(self.spec, self.own, signed, self._slot)
            membership = self._stored(POOL_TABLE, self.spec.network)
            self.pool_signer = PoolSigner(self.rules, self.signatory, self.pools, membership)
        self._loaded = [] if self.signatory is None else [*self.signatory.start()]
        yield from self._replay(self._loaded)

    def start(self, now: Millis) -> list[ConsensusAction]:
        """Schedule the next slot. Call this once, before any other method but `load`, which is otherwise run here."""
        if self._loaded is None:
            for _ in self.load(now):
                pass
        self._slot = self.slot_at(now)
        kept = [one for one in (self._loaded or []) + self._follow(self._slot) if isinstance(one, Keep)]
        self._epoch = self._slot // self.params.hour_slots  # blocks stored before the clock was set back may be later
        self._rows, self._loaded = {}, []
        return [*kept, Wake(("slot", self._slot + 1), self.start_of(self._slot + 1)), *self._approach(now)]

    def _replay(self, out: list[ConsensusAction]) -> Iterator[EmptyEpochs | None]:
        """Rebuild the tree from the stored pages and blocks, in the order of their slots. Append actions to `out`."""
        pages, unchecked = self.tree.stored_pages(
            row for key, row in self._rows.items() if key[0] == "branches" and row
        )
        if pages:
            self.latest, self._doubles = read_votes(self._stored)
        rows = dict(self._rows)
        rows.update((("branches", (name,)), b"") for name in unchecked)
        blocks = self.finalised.past.stored_blocks(rows, self.rules.read_block)
        stored: list[BlockPage | tuple[Block, bytes]] = [*pages, *blocks]
        # The normal sync brings back a damaged block that is not final, unless the peers have abandoned its branch.
        out += [
            Keep(table, (name,), None)
            for name in self.stored_blocks.damaged
            if rows.get(("branches", (name,))) == b"" and self._stored("heights", name) is None
            for table in ("branches", "blocks")
        ]
        for one in sorted(stored, key=lambda one: one.first_slot if isinstance(one, BlockPage) else one[0].header.slot):
            if isinstance(one, BlockPage):
                self.tree.attach(one)
                self._head = None
            else:
                yield from self._replay_block(*one, out)

    def _replay_block(self, block: Block, data: bytes, out: list[ConsensusAction]) -> Iterator[EmptyEpochs | None]:
        header = block.header
        parent = None if block_id(header, self.spec.network) in self.tree else self.tree.state(header.parent)
        if parent is not None and not is_stalled(parent):
            out += self._follow(header.slot)
        if parent is not None and header.parent in self.tree:  # finality may just have removed it
            while not self._known.is_near(parent, header.slot):
                yield self._known.approach(parent, header.slot)
            with suppress(InvalidBlockError):  # a later release may reject a stored block: resync from peers
                state = (self.rules.replay or extend)(self.rules, self._known.latest_state(parent, header.slot), block)
                self._join(block, data, state, is_late=False)
        if self.tree.is_full:
            out += self._page_out()
        yield None

    def wake(self, now: Millis, key: tuple[str | int, ...]) -> list[ConsensusAction]:
        """Handle the timer that a `Wake` action set."""
        match key:
            case ("slot", int(slot)):
                return self._on_slot(now, slot)
            case ("propose", int(slot), int(rank)):
                return self._on_propose(slot, rank)
            case ("vote", int(slot)):
                return self._on_vote(slot)
            case ("pool", int(slot)):
                return self._on_pool_timer(slot)
            case ("approach",):
                return self._approach(now)
            case ("distant",):
                return self._approach_distant(now)
            case _:
                return self._on_early(now)

    def _on_slot(self, now: Millis, slot: int) -> list[ConsensusAction]:
        """Start a slot, and possibly an epoch, and schedule this node's duties in it."""
        self._slot = max(slot, self.slot_at(now))
        self._building.clear()  # a payload is of no use after its slot
        following = self._slot + 1
        out: list[ConsensusAction] = [Wake(("slot", following), self.start_of(following))]
        if self._slot != slot:
            return out + self._approach(now)  # the computer was suspended and the slot is over
        out += self._follow(slot)
        head = self.head()
        if self.is_behind:
            return out + self._approach(now)
        state = self._known.at(head, slot)
        self.pools.forget(state, slot)
        if self.signatory is not None and self.pool_signer is not None:
            out += self.pool_signer.on_slot(state, slot, self.start_of(slot))
            me = self.signatory.own.node
            drawn = tuple(me if self._builds(state, slot, one) else one for one in self.leaders(state, slot))
            waits = me in drawn[1:]
            self._was_pending = waits and (
                must_publish(self.spec, state, slot) or self.pools.is_pending(self.rules, state, slot)
            )
            out += self.signatory.schedule_duties(state, slot, drawn, self.start_of(slot))
        return out + self._register(state)

    @property
    def is_behind(self) -> bool:
        """Whether more epochs have passed since the head than one step can process. Nothing is validated meanwhile."""
        return not self._known.is_near(self._head or self.head(), self._slot)

    @property
    def is_approaching(self) -> bool:
        """Whether this node is working through empty epochs after its head, towards the present or a waiting block."""
        waiting = self._distant.oldest()
        return self.is_behind or (waiting is not None and waiting.header.parent == self.head().id)

    @property
    def is_syncing(self) -> bool:
        """Whether this node lags by more than an epoch, and has received blocks that it has not applied yet."""
        old = self._slot - self.params.hour_slots
        oldest = min([self._slot, *(state.slot for _, _, state, _ in self._executing.values())])
        return oldest < old or (bool(self._orphans or self._distant or self._catching) and self.head().slot < old)

    def _approach(self, now: Millis) -> list[ConsensusAction]:
        """Process one batch of empty epochs. The node performs no duties until it has caught up."""
        if not self.is_behind:
            return []
        if self._executing:  # during a replay, each new head would discard the result
            return [Wake(("approach",), Millis(now + self.params.slot_ms // 4))]
        progress = self._known.approach(self.head(), self._slot)
        report = [] if self._distant else [Notify(progress)]
        return [*report, Wake(("approach",), Millis(now + EMPTY_PAUSE_MS))]

    def _approach_distant(self, now: Millis) -> list[ConsensusAction]:
        """Process one batch of the empty epochs before a waiting block, or else that block. Duties continue."""
        if (block := self._distant.oldest()) is None:
            return []
        out: list[ConsensusAction] = [Wake(("distant",), Millis(now + EMPTY_PAUSE_MS))]
        parent = self.tree.state(block.header.parent)
        if parent is not None and not self._known.is_near(parent, block.header.slot):
            return [Notify(self._known.approach(parent, block.header.slot)), *out]
        for sibling, data in self._distant.take(block.header.parent):
            out += self._process_block(now, sibling, data, None)[1]
        return out

    def set_clock_status(self, *, is_on_time: bool) -> None:
        """Record whether the local clock agrees with the network. Signing requires this; it is assumed initially."""
        self.is_on_time = is_on_time

    # This node's duties

    @property
    def final(self) -> Point:
        """The last final checkpoint."""
        return self.finalised.final

    def head(self) -> State:
        """Return the state of the block to build on."""
        if self._head is None or self._has_votes:
            expelled = {*self.tree.parent(self.tree.root).checkpoint.expelled, *self._doubles}
            heads = {voter: block for voter, (_, block) in self.latest.items()}
            self._head = self.tree.head(heads, expelled, self.spec.rules_at(self._slot // self.params.hour_slots))
            self._has_votes = False
        return self._head

    def leaders(self, state: State, slot: int) -> tuple[bytes, ...]:
        """Return the leaders of a slot, rank 0 first, given the state at the start of that slot."""
        return self._known.leaders(state, slot)

    def _entitled(self, state: State, slot: int, rank: int) -> tuple[bytes, ...]:
        """Return the entities that may publish at a rank, in the order of their turns."""
        if rank == SERVER_RANK:
            return fallback_proposers(self.spec, state.checkpoint, slot)
        return self.leaders(state, slot)[rank : rank + 1]

    def _builds(self, state: State, slot: int, entity: bytes) -> bool:
        """Return whether this node builds an entity's block for a slot: its own, or its pool's when it has the turn."""
        is_own = self.own is not None and entity == self.own.node
        return is_own or (self.pool_signer is not None and self.pool_signer.builds(state, slot, entity))

    def _on_propose(self, slot: int, rank: int) -> list[ConsensusAction]:
        """When this node's turn in a slot comes, request transactions for a block.

        Do nothing if the slot already has a valid block or the node is not a leader on this branch.
        """
        head = self.head()
        if self.signatory is None or head.slot >= slot or slot != self._slot or self.is_behind or not self.is_on_time:
            return []
        state = self._known.at(head, slot)
        if 0 < rank < SERVER_RANK and not self._was_pending:
            # leave later arrivals to the next slot: earlier ranks had nothing to publish and must not be charged
            return []
        entity = next((one for one in self._entitled(state, slot, rank) if self._builds(state, slot, one)), None)
        if entity is None:
            return []
        self._call += 1
        self._building[self._call] = state, slot, rank, entity
        return [BuildPayload(self._call, payload_attributes(state, slot, entity), state)]

    def mempool_changed(self, *, is_empty: bool) -> None:
        """Record whether transactions are pending. If they are at a slot's start, ranks after the first may publish."""
        self.pools.transactions_wait = not is_empty

    def awaits_payload(self, call: int) -> bool:
        """Return whether the payload of a `BuildPayload` action is still needed. If not, the host can skip it."""
        return call in self._building

    def on_payload_built(self, now: Millis, call: int, name: Digest, payload: bytes) -> list[ConsensusAction]:
        """Complete a proposal with transactions: sign the header, store the signing journal and broadcast the block."""
        if not self.awaits_payload(call):
            return []  # its slot is over
        state, slot, rank, entity = self._building.pop(call)
        if self.signatory is None or self.head().id != state.id:
            return []  # another block arrived first
        if self.pool_signer is not None and entity != self.signatory.own.node:
            block, out = self.pool_signer.propose(state, slot, rank, entity, name, payload)
        else:
            block, out = self.signatory.propose(self.rules, self.pools, state, slot, rank, name, payload)
        return out + self._publish(now, block)

    def _publish(self, now: Millis, block: Block | None) -> list[ConsensusAction]:
        if block is None:
            return []
        data = pack(block)
        return [*self._process_block(now, block, data, None)[1], Spread(Topic.BLOCKS, data)]

    def _on_pool_timer(self, slot: int) -> list[ConsensusAction]:
        if self.pool_signer is None or slot != self._slot or self.is_behind:
            return []
        return self.pool_signer.prepare(self.next()[0], slot, is_on_time=self.is_on_time)

    def on_pool_message(self, now: Millis, peer: NodeId, data: bytes) -> list[ConsensusAction]:
        """Handle a message from a signer of this node's pool. Raise MalformedError if it cannot be decoded."""
        message = read_pool_message(data)
        if self.pool_signer is None or self.is_behind:
            return []
        if isinstance(message, HeaderSigned):
            return self._publish(now, self.pool_signer.collect(self._slot, peer, message.signature))
        if not isinstance(message, BlockHeader):
            return self.pool_signer.on_message(self.next()[0], self._slot, peer, message)
        slot = message.slot
        if not self.is_on_time or not self.slot_at(now) <= slot <= self.slot_at(Millis(now + EARLY_MS)):
            return []
        head = self.head()
        parent = head if head.slot < slot else self.tree.parent(head.id)  # a later rank may have published first
        if message.parent != parent.id or parent.slot >= slot:
            return []
        state = self._known.at(parent, slot)
        is_entitled = message.entity in self._entitled(state, slot, message.rank)
        return self.pool_signer.cosign(state, peer, message) if is_entitled else []

    def _on_vote(self, slot: int) -> list[ConsensusAction]:
        """Cast this node's vote, once per epoch."""
        if self.signatory is None or slot != self._slot or self.is_behind or not self.is_on_time:
            return []
        head = self.head()
        if head.id not in self._full and self.pools.omits_report(self.rules, head):
            head = self.tree.parent(head.id)
        vote, out = self.signatory.vote(self._known.at(head, slot), head.id)
        return out if vote is None else [*out, *self._process_vote(vote)[1], Spread(Topic.VOTES, pack(vote))]

    def _register(self, state: State) -> list[ConsensusAction]:
        """Register for the next era when due. If the network requires no proof of work, do so immediately."""
        if self.signatory is None:
            return []
        self._call += 1
        wanted = self.signatory.register(state, self._slot, self._call)
        if not wanted:
            return []
        if state.checkpoint.difficulty <= 1:
            wanted = [one for one in wanted if isinstance(one, Keep)] + self.on_work_proven(self._call, bytes(16))
        return self.signatory.forget_erased() + wanted

    def on_work_proven(self, call: int, nonce: bytes) -> list[ConsensusAction]:
        """Broadcast this node's registration after its proof of work (a `Prove` action). Ignore a superseded call."""
        signed = None if self.signatory is None else self.signatory.finish_registration(call, nonce)
        if signed is None:
            return []
        self.pools.add_registration(signed)
        return [Spread(Topic.ADMISSIONS, pack(signed))]

    def submit(self, signed: SignedReport) -> list[ConsensusAction]:
        """Queue this node's own epoch report for inclusion in a block, and broadcast it."""
        self.pools.add_report(signed, self._slot)
        return [Spread(Topic.REPORTS, pack(signed))]

    def endorse(self, node: NodeId, *, admit: bool) -> Reason | list[ConsensusAction]:
        """Broadcast this voter's request to admit or dismiss a node, or return why a block could not include it."""
        if self.own is None:
            return Reason.ENDORSER_NO_VOTER
        state = self.next()[0]
        one = Endorsement(self.own.node, node, admit, state.checkpoint.epoch)
        signed = sign_endorsement(one, self.own.identity, self.spec.network)
        if reason := check_endorsement(self.rules, state, signed):
            return reason
        self.pools.add_endorsement(signed)
        return [Spread(Topic.ENDORSEMENTS, pack(signed))]

    @property
    def is_doubled(self) -> bool:
        """Whether this process has stopped signing because another process is using the node's key."""
        return self.signatory is not None and self.signatory.is_doubled

    # Incoming records

    def on_record(
        self, now: Millis, topic: Topic, data: bytes, peer: NodeId
    ) -> tuple[Acceptance, list[ConsensusAction]]:
        """Validate a record from a peer, and return the result and the actions that follow."""
        try:
            if topic is Topic.BLOCKS:
                return self._process_block(now, read_block(data), data, peer)
            if self.is_behind:
                return Acceptance.IGNORE, []  # the state needed to validate it is not available yet
            if topic is Topic.VOTES:
                return self._process_vote(read_vote(data))
            outcome = validate_record(self.rules, self.pools, self.next, self._slot, topic, data)
        except MalformedError as error:
            return self._refuse(topic, str(error))
        return self._refuse(topic, outcome) if isinstance(outcome, Reason) else (outcome, [])

    def _refuse(self, topic: Topic, reason: str) -> tuple[Acceptance, list[ConsensusAction]]:
        return Acceptance.REJECT, [Notify(RecordRefused(topic, reason))]

    def next(self) -> tuple[State, int]:
        """Return the state and slot of the next possible block. Ignore the newest votes: a new head costs O(blocks)."""
        head = self._head or self.head()
        if self.is_behind:
            slot = self._known.latest_state(head, self._slot).slot + 1
            return self._known.at(head, slot), slot
        slot = max(self._slot, head.slot + 1)
        return self._known.at(head, slot), slot

    # Votes

    def _view(self, vote: Vote, *, is_signed: bool) -> State | None:
        """Return the state at the start of a vote's epoch on its target's branch, or None if it is not known.

        For a vote with an unverified signature, the state is computed only if the target is on this node's own branch.
        """
        key = vote.target, vote.target_hour
        if key not in self._views:
            start = vote.target_hour * self.params.hour_slots
            ours = checkpoint_at_epoch(self.next()[0], vote.target_hour)
            state = self.tree.state(vote.target) if is_signed or (ours and ours.block == vote.target) else None
            if state is None or state.slot >= start or not self._known.is_near(state, start):
                return None
            self._views[key] = self._known.at(state, start)
        return self._views[key]

    def _process_vote(self, signed: SignedVote) -> tuple[Acceptance, list[ConsensusAction]]:
        """Check a vote, add it to the pool, and return whether to forward it.

        A vote is judged by the voters of the branch that it names. If that branch is unknown, a vote that a known key
        has signed is still accepted, and kept as unplaced until its block arrives: it may be evidence of a double vote,
        and the block may merely be late. Only a placed vote of a voter counts towards finality.

        A vote is refused, which penalises its sender, only if its own branch shows it to be invalid. Whatever an honest
        peer with another view might have sent is ignored. The window of four epochs bounds the pool, and allows for a
        clock that is ahead and for a vote that is late.
        """
        vote = signed.vote
        epoch = self._slot // self.params.hour_slots
        key = vote.target_hour, vote.voter
        if not epoch - 2 <= vote.target_hour <= epoch + 1 or vote.voter in self._doubles:
            return Acceptance.IGNORE, []
        if self.pools.votes.get(key) == signed and (key not in self._unplaced or vote.target not in self.tree):
            return Acceptance.IGNORE, []
        message = vote_signable(vote, self.spec.network)
        known = era_keys(self.next()[0], vote.voter)
        public = next((one for one in known if self.rules.verify(one, signed.signature, message)), None)
        view = self._view(vote, is_signed=public is not None)
        if view is not None:
            theirs = view.checkpoint.vote_keys.get(vote.voter)
            if theirs is None or vote.voter in view.checkpoint.expelled:
                return self._refuse(Topic.VOTES, Reason.NO_VOTER)
            if theirs != public and not self.rules.verify(theirs, signed.signature, message):
                return self._refuse(Topic.VOTES, Reason.VOTE_UNSIGNED)
            public = theirs
        elif public is None or vote.target in self.tree:
            return Acceptance.IGNORE, []
        else:
            self._unplaced.setdefault(key, signed)
        self._count(signed, is_placed=view is not None and vote.voter in view.checkpoint.key_of)
        if self.signatory is None:
            return Acceptance.ACCEPT, []
        return Acceptance.ACCEPT, self.signatory.observe_vote(public, signed)

    def _count(self, signed: SignedVote, *, is_placed: bool = True) -> None:
        """Queue a validly signed vote for a block, and count it in the fork choice if it is by its target's voter."""
        vote = signed.vote
        self.pools.add_vote(signed)
        if vote.voter in self.pools.double_votes:
            self._doubles.add(vote.voter)
            self._has_votes = True
        elif is_placed and vote.target_hour > self.latest.get(vote.voter, (-1, b""))[0]:
            self.latest[vote.voter] = vote.target_hour, vote.head
            self._has_votes = True

    # Blocks

    def _process_block(
        self, now: Millis, block: Block, data: bytes, peer: NodeId | None
    ) -> tuple[Acceptance, list[ConsensusAction]]:
        """Process a block from a peer or from this node."""
        header = block.header
        name = block_id(header, self.spec.network)
        if (
            name in self.tree
            or data in self._orphans
            or data in self._distant
            or name in {execution[2].id for execution in self._executing.values()}
        ):
            return Acceptance.IGNORE, []
        if name in self._unpayable:
            return self._refuse(Topic.BLOCKS, INVALID_PAYLOAD)
        if header.slot > self.slot_at(now) + AHEAD_SLOTS or self._is_third(header, peer):
            return Acceptance.IGNORE, []
        parent = self.tree.state(header.parent)
        if parent is None:
            if header.slot <= self.tree.parent(self.tree.root).slot:
                return Acceptance.IGNORE, []  # the block is already final or never can be
            self._orphans.add(block, data)
            return Acceptance.IGNORE, [] if peer is None else [FetchBlocks(peer, self.block_locator())]
        if not self._known.is_near(parent, header.slot):
            self._distant.add(block, data)
            return Acceptance.IGNORE, [Wake(("distant",), now)]
        state = self._known.after(parent, block, name)
        if isinstance(state, InvalidBlockError):
            rules = {self.spec.rules_at(slot // self.params.hour_slots) for slot in (parent.slot, header.slot)}
            if peer is not None and len(rules) > 1:
                return Acceptance.IGNORE, []  # its sender may have missed the upgrade, and a ban would outlast that
            return self._refuse(Topic.BLOCKS, str(state))
        before = self._known.at(parent, header.slot)
        turn = self._entitled(before, header.slot, header.rank).index(header.entity)
        params = params_in_force(self.params, state.checkpoint.governed)
        due = Millis(self.start_of(header.slot) + turn_ms(params, header.rank, turn))
        if due > now + EARLY_MS:
            again = self._early.add(block, data, due)
            return Acceptance.IGNORE, [] if again is None else [Wake(("early",), again)]
        self._call += 1
        self._executing[self._call] = block, data, state, now > due + LATE_MS
        terms = payload_attributes(before, header.slot, header.entity)
        return Acceptance.ACCEPT, [ExecutePayload(self._call, block, terms)]

    def _is_third(self, header: BlockHeader, peer: NodeId | None) -> bool:
        """Return whether a gossiped block's proposer is already known to have signed two blocks for that slot.

        Blocks that this node requested are exempt.
        """
        known = self.pools.double_proposals.get(header.entity)
        return peer is not None and known is not None and known.first.header.slot == header.slot

    def _on_early(self, now: Millis) -> list[ConsensusAction]:
        out: list[ConsensusAction] = []
        for block, data in self._early.take():
            acceptance, actions = self._process_block(now, block, data, None)
            out += actions
            if acceptance is Acceptance.ACCEPT:
                out.append(Spread(Topic.BLOCKS, data))
        return out

    def on_payload_executed(self, now: Millis, call: int, *, valid: bool | None) -> list[ConsensusAction]:
        """Handle the execution result: add the block if its payload is valid, and process records waiting for it."""
        block, data, state, is_late = self._executing.pop(call)
        if valid is None:
            return []  # a local fault: the block is judged when it arrives again
        if block.header.parent not in self.tree:
            return []  # a checkpoint finalised in the meantime conflicts with it
        if not valid:
            insert_bounded(self._unpayable, state.id, None, REMEMBERED_MAX)
            return self._refuse(Topic.BLOCKS, INVALID_PAYLOAD)[1]
        out: list[ConsensusAction] = [
            # Under earlier rules, the node can be rolled back to a release that reads only plain blocks.
            Keep("blocks", (state.id,), compress(data) if state.checkpoint.rules >= RULES_3 else data),
            Keep("branches", (state.id,), b""),
        ]
        out += self._join(block, data, state, is_late=is_late) + self._process_dependents(now, state.id)
        for peer in [peer for peer, name in self._catching.items() if name == state.id]:
            del self._catching[peer]
            out.append(FetchBlocks(peer, self.block_locator(state.id)))
        return out + (self._drop_abandoned() + self._page_out() if self.tree.is_full else [])

    def _drop_abandoned(self) -> list[ConsensusAction]:
        """Delete old forks that nobody builds on or votes for."""
        parents = [execution[0].header.parent for execution in self._executing.values()]
        gone = self.tree.drop_abandoned([self.head().id, *parents, *(block for _, block in self.latest.values())])
        self._forget_blocks(gone)
        return [Keep(table, (name,), None) for name in gone for table in ("branches", "blocks")]

    def _page_out(self) -> list[ConsensusAction]:
        """Move old blocks that wait for finality out of memory."""
        paged = self.tree.page_out()
        self._forget_blocks(paged)
        return [*self.tree.take_rows(), votes_row(self.latest, self._doubles)] if paged else []

    def _forget_blocks(self, blocks: Sequence[Digest]) -> None:
        self._full.difference_update(blocks)
        self._known.forget_blocks(blocks)
        for name in blocks:
            self._bytes.pop(name, None)

    def _join(self, block: Block, data: bytes, state: State, *, is_late: bool) -> list[ConsensusAction]:
        """Add a fully validated block to the tree."""
        header = block.header
        self.tree.add(state, header.parent, is_late=is_late, block=block)
        self._head = None
        insert_bounded(self._bytes, state.id, data, SERVED_CACHE_BLOCKS)
        if len(block.body.reports) == REPORTS_MAX:
            self._full.add(state.id)
        self.pools.add_header(block.signed)
        nominees = {node for at in state.recent[-2:] for node in at.nominees}
        for signed in block.body.votes:
            self._count(signed, is_placed=signed.vote.voter not in nominees)
        self._doubles |= {evidence.first.vote.voter for evidence in block.body.double_votes}
        out: list[ConsensusAction] = [
            Notify(NewBlock(state.id, header.parent, header.slot, header.rank, header.entity))
        ]
        return out if self.signatory is None else out + self.signatory.observe_block(state, block)

    def _process_dependents(self, now: Millis, name: Digest) -> list[ConsensusAction]:
        """Process the orphans and votes that were waiting for a block."""
        out: list[ConsensusAction] = []
        for block, data in self._orphans.take(name):
            out += self._process_block(now, block, data, None)[1]
        for key in [key for key, signed in self._unplaced.items() if signed.vote.target == name]:
            out += self._process_vote(self._unplaced[key])[1]
            del self._unplaced[key]
        return out

    def _follow(self, slot: int) -> list[ConsensusAction]:
        """At a slot's start, update the justified checkpoint if an epoch begins, and prune to the final checkpoint."""
        epoch = slot // self.params.hour_slots
        if epoch > self._epoch:
            self._epoch = epoch
            self.tree.justify()
            self._head = None
        self._known.forget()
        final = self.head().final
        self._views = {key: state for key, state in self._views.items() if key[1] >= epoch - 1}
        self._unplaced = {key: one for key, one in self._unplaced.items() if key[0] >= epoch - 1}
        if final.hour <= self.final.hour:
            return [*self.tree.take_rows()]
        if not self.tree.load_finality(self.head().id):
            self._head = None
            return []
        root = self.tree.state(final.block)
        is_near = root is not None and self._known.is_near(root, final.hour * self.params.hour_slots)
        rows, gone = self.finalised.advance(self.tree, self.head(), self._known.at if is_near else None)
        self._head = None
        self._orphans.forget(self.tree.parent(final.block).slot)
        self._forget_blocks(gone)
        return [Notify(NewFinal(final)), *rows]

    # Block sync

    def peer_up(self, peer: NodeId) -> list[ConsensusAction]:
        """Request missing blocks from a newly connected peer."""
        return [FetchBlocks(peer, self.block_locator())]

    def block_locator(self, *got: Digest) -> bytes:
        """Return a sync request: a sample of the block IDs on this node's branch, from which a peer finds the missing
        ones.

        `got` lists blocks just received from another branch, which are put first.
        """
        return catchup.build_locator((*got, *self.tree.outline(self.head().id)), self.finalised.past)

    def serve_blocks(self, asked: bytes) -> bytes:
        """Return the blocks of this node's branch that a requester lacks. Raise MalformedError for a bad locator."""
        return catchup.blocks_after_locator(asked, self.finalised.past, self.tree.branch(self.head().id), self.block)

    def block(self, block: Digest) -> bytes | None:
        """Return the encoding of a stored block, or None."""
        return self._bytes.get(block) or self._stored("blocks", block)

    def on_sync_response(self, now: Millis, peer: NodeId, answer: bytes) -> tuple[Acceptance, list[ConsensusAction]]:
        """Process the blocks of a sync response in order, and request more as long as the peer sends new ones."""
        try:
            read = [(self.rules.read_block(data), data) for data in unpack(catchup.BlockAnswer, answer).blocks]
        except MalformedError as error:
            return self._refuse(Topic.BLOCKS, str(error))
        if read and (fact := catchup.detect_gap(peer, read[0][0].header, self.tree.__contains__, self.finalised.past)):
            return Acceptance.ACCEPT, [Notify(fact)]
        out: list[ConsensusAction] = []
        for block, data in read:
            acceptance, actions = self._process_block(now, block, data, None)
            out += actions
            if acceptance is Acceptance.REJECT:
                return acceptance, out
        before = self.tree.slot_of(self._catching.pop(peer, Digest(b"")))
        if not read:
            return Acceptance.ACCEPT, out
        last = block_id(read[-1][0].header, self.spec.network)
        known = self.tree.slot_of(last)
        if known is not None:  # nothing new: continue after it, as long as that makes progress
            if before is not None and before >= known:
                return Acceptance.ACCEPT, out
            out.append(FetchBlocks(peer, self.block_locator(last)))
        insert_bounded(self._catching, peer, last, REMEMBERED_MAX)
        return Acceptance.ACCEPT, out
