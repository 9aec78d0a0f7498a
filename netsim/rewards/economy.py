"""The economy simulation: PoOT leader election and rewards for a population of operators, using the daemon's code.

    epoch x ── nine witnesses per node ──→ reports ── included by proposers ──→ settled at x + 4
    slot n  ── `state.leaders`: weights of two epochs earlier, seed, cooldown ──→ first online leader, or fallback
            ── `reward`: sessions closed 60 slots earlier ──→ LUCID

There are no frames, signatures or forks. Every node sees every block, and the VRF output is replaced by BLAKE3 of the
proposer, slot and seed. Each modelling assumption is documented at its constant. All nodes are founders and separate
entities. Under rules 1 the first is the fallback proposer. Under rules 2 every node is a voter
and takes turns as one, which is the best case for an operator with many identities. Votes affect only who publishes.

Source: docs/internals/protocol.md §4 to §8.
"""

from collections import Counter, defaultdict, deque
from collections.abc import Collection, Iterable, Mapping, Sequence
from dataclasses import replace
from itertools import islice, takewhile
from math import exp
from random import Random
from typing import Final

from blake3 import blake3

from consensus.blocks.block import REPORTS_MAX, next_seed, skipped_seed
from consensus.blocks.checkpoint import ConsensusConfig, EpochChanges, IncludedReport
from consensus.blocks.epoch_transition import next_checkpoint
from consensus.blocks.finality import vote_slot
from consensus.blocks.state import (
    RECENT,
    State,
    counts_for_leaders,
    fallback_proposers,
    genesis_state,
    leaders,
    must_publish,
)
from consensus.ids import MB, Digest, Network, NodeId, SessionId
from consensus.members.registry import genesis_registry
from consensus.members.report import MB_MAX, pack_statements, witnesses
from consensus.members.statements import statement_rule, statements_needed
from consensus.members.tally import Work
from consensus.params import (
    PER_MILLE,
    RULES_1,
    RULES_4,
    SERVER_RANK,
    STATE_EPOCHS,
    UNCLE_SLOTS,
    Params,
    settled_epochs,
    usual_epochs,
)
from consensus.rewards.reward import (
    BASE_BYTES,
    OWNER_EPOCHS,
    OWNER_SESSIONS,
    RECEIPTS,
    ChainReceipt,
    ClosedSession,
    eligible_sessions,
    paid_slot,
    reward,
    work_done,
)
from consensus.time_units import MINUTE_MS
from netsim.engine.seeds import derive
from netsim.rewards.operators import Operator, Persona, attendance, create_identities, work_of
from netsim.rewards.strategies import HONEST, Collude, Strategy
from node.overlay.consensus.witness_frames import SAMPLED
from node.overlay.consensus.witnessing import BEGUN_PER_MILLE, LAST, REPORTED_PER_MILLE, WHEN

NETWORK: Final = Network(blake3(b"economy").digest())
ERROR: Final = 0.1
"""A witness measures the true values times a uniform factor of 0.9 to 1.1, one for the MB and another for uptime."""

UNSEEN: Final = 0.02
"""The probability that an honest online witness makes no statement. It is higher if the witness was partly offline."""

ARRIVES_SLOTS: Final = 10
"""A report reaches the proposers at a uniformly random time within this many slots after its epoch."""

SESSION_MB: Final = 60.0
SESSION_SPREAD: Final = 1.0
"""Session sizes are log-normal with a median of 60 MB. No two sessions share data."""

HOLDERS_ASKED: Final = 32
"""The maximum number of nodes that are asked to store a session."""

WASH_MB: Final = 12
"""The size of a wash session, which is opened only to earn rewards."""


class Economy:
    """The state of an economy simulation. Slot 0 is the genesis. It is determined by seed, operators and parameters."""

    def __init__(
        self,
        seed: int,
        operators: Sequence[Operator],
        params: Params,
        slots: int,
        sessions: float,
        *,
        rules_2_era: int | None = None,
        rules_3_era: int | None = None,
        rules_4_era: int | None = None,
        schedules: Mapping[int, bytearray] | None = None,
        voters: Collection[int] | None = None,
    ) -> None:
        """Create an economy. The first identity is the first founder, and `sessions` is the mean number per epoch.

        `schedules` (netsim.engine.hours) belong to computers, which are numbered in the order of their operators.
        `voters` are the numbers of the identities that vote, if not all do.
        """
        self.seed = seed
        self.operators = operators
        self.params = params
        self.slots = slots
        self.sessions = sessions
        self.identities = create_identities(operators, seed)
        self.by_node = {identity.node: identity for identity in self.identities}
        nodes = [identity.node for identity in self.identities]
        everything = [rig for operator in operators for rig in operator.rigs]
        self.up = [attendance(seed, number, one.up, slots + 1) for number, one in enumerate(everything)]
        self.switched_on = {
            rig: bytes(on[slot * params.slot_ms // MINUTE_MS % len(on)] for slot in range(slots + 1))
            for rig, on in (schedules or {}).items()
        }
        for rig, on in self.switched_on.items():
            self.up[rig] = bytearray(map(min, self.up[rig], on))
        for identity in self.identities:
            if 0 < (gone := operators[identity.operator].gone_epoch * params.hour_slots) <= slots:
                self.up[identity.rig][gone:] = bytes(slots + 1 - gone)
        self.spec = ConsensusConfig(
            NETWORK, params, tuple(nodes), rules_2_era=rules_2_era, rules_3_era=rules_3_era, rules_4_era=rules_4_era
        )
        self.times_witnesses = rules_4_era is not None or bool(schedules)
        """Whether witnesses and reports keep the daemon's times, which matters wherever sleeping witnesses do."""
        self.state: State = genesis_state(self.spec, genesis_registry(nodes, {}))
        if voters is not None:
            self.state = _with_voters(self.state, {nodes[number] for number in voters})
        self.server = nodes[0]
        self.begins = params.hour_slots * (usual_epochs(params) // 2 + 1 + settled_epochs(params) + STATE_EPOCHS)
        """The first slot whose leaders are selected by work. Counting starts here."""
        self.arriving: dict[int, list[tuple[int, NodeId, IncludedReport]]] = {}
        self.pending: dict[tuple[int, NodeId], tuple[int, IncludedReport]] = {}
        self.voting: Counter[int] = Counter()
        self.voted: list[NodeId] = []
        """The voters that vote in the current epoch."""
        self.closed: dict[int, list[ClosedSession]] = {}
        self.paid: deque[tuple[int, bytes]] = deque()
        self.earlier: Counter[bytes] = Counter()
        self.washes = self._washes()
        self.due: deque[tuple[int, tuple[bytes, ...], tuple[bytes, ...]]] = deque()
        self.included: dict[tuple[int, NodeId], IncludedReport] = {}
        self.missed: Counter[bytes] = Counter()
        self.counted: Counter[bytes] = Counter()
        self.trace = blake3()
        self.minted = 0
        # Totals by identity: slots, LUCID, misses, MB of real work and of credit, and votes.
        self.led: Counter[bytes] = Counter()
        self.earned: Counter[bytes] = Counter()
        self.misses: Counter[bytes] = Counter()
        self.worked: Counter[bytes] = Counter()
        self.credited: Counter[bytes] = Counter()
        self.votes_cast: Counter[bytes] = Counter()
        self.epochs = 0
        self.led_while_off: defaultdict[frozenset[int], Counter[bytes]] = defaultdict(Counter)
        """The slots again, by the computers that were outside their hours at the time."""
        self.fallbacks = self.reports = self.reports_lost = self.wash_paid = 0
        self.acts: Counter[str] = Counter()
        """How often each strategy could act."""
        self.unwitnessed = 0
        """The MB of real work that too few witnesses observed."""
        self.slot = 0
        self._begin_epoch(0)

    def run(self, until: int) -> None:
        """Advance up to and including slot `until`."""
        while self.slot < until:
            self.slot += 1
            if self.slot % self.params.hour_slots == 0:
                self._new_epoch(self.slot // self.params.hour_slots)
            self._new_slot(self.slot)

    @property
    def counts(self) -> bool:
        """Whether the current slot counts towards the results, which it does once work determines the leaders."""
        return self.slot >= self.begins

    def reset_totals(self) -> None:
        """Count the results from the next slot on."""
        for totals in (self.led, self.earned, self.misses, self.worked, self.credited, self.votes_cast):
            totals.clear()
        self.led_while_off.clear()
        self.epochs = 0
        self.fallbacks = self.reports = self.reports_lost = self.wash_paid = self.unwitnessed = 0

    def digest(self) -> str:
        """Return the digest of the sequence of proposers so far."""
        return self.trace.hexdigest()

    def is_up(self, entity: bytes) -> bool:
        """Return whether the computer that runs a node is online in the current slot."""
        return bool(self.up[self.by_node[NodeId(entity)].rig][self.slot])

    # Epochs

    def _new_epoch(self, epoch: int) -> None:
        """Produce the reports of the epoch that ended and compute the next checkpoint."""
        self._witness(epoch - 1)
        state = self.state
        happened = replace(state.happened, reports=self.included, misses=self.missed, led=self.counted, votes={})
        made = next_checkpoint(self.spec, state.recent, state.at_final, happened, state.seed, state.seed)
        if self.counts:
            self.epochs += 1
            self.credited.update({node: credit.work for node, credit in made.tally.epochs[-1].entries()})
            self.votes_cast.update(self.voted)
        kept = settled_epochs(self.params) + RECENT
        self.included, self.missed, self.counted = {}, Counter(), Counter()
        votes = {(epoch - 1, voter): made.final for voter in self.voted}
        happened = EpochChanges(made.justified, made.final, votes=votes)
        self.state = replace(state, recent=(*state.recent, made)[-kept:], happened=happened)
        self._begin_epoch(epoch)

    def _begin_epoch(self, epoch: int) -> None:
        self._schedule_votes(epoch)
        for operator in self.operators:
            operator.strategy.begin_epoch(epoch)

    def _schedule_votes(self, epoch: int) -> None:
        """Schedule the votes of the voters that are online in their slot. Each vote makes the next slot busy."""
        seed = self.state.checkpoint.seed
        slots = {
            voter: slot
            for voter, _ in self.state.checkpoint.voters
            if (slot := vote_slot(self.params, seed, epoch, voter)) <= self.slots
            and self.up[self.by_node[voter].rig][slot]
        }
        self.voted = [*slots]
        self.voting = Counter(slot + 1 for slot in slots.values())

    def _witness(self, epoch: int) -> None:
        """Build the reports of a finished epoch from witness statements and schedule their arrival at the proposers."""
        at = next(checkpoint for checkpoint in reversed(self.state.recent) if checkpoint.epoch == epoch)
        rng = derive(self.seed, "witness", epoch)
        size = self.params.hour_slots
        begin = epoch * size
        end = (epoch + 1) * size
        shares = [here.count(1, begin, end) / size for here in self.up]
        watching = self._were_on(epoch, BEGUN_PER_MILLE, WHEN[LAST][1]) if self.times_witnesses else shares
        reporting = self._were_on(epoch, WHEN[LAST][1], PER_MILLE + REPORTED_PER_MILLE)
        entities = at.registry.entities
        order = at.registry.order
        for node in self.identities:
            uptime = int(PER_MILLE * shares[node.rig])
            truth = Work(node.storage, node.relay, uptime)
            if self.counts:
                self.worked[node.node] += work_of(*truth)
            if not uptime:
                continue
            if self.times_witnesses and not reporting[node.rig]:
                self.unwitnessed += work_of(*truth) if self.counts else 0
                continue
            drawn = witnesses(NETWORK, at.seed, epoch, node.node, entities, order)
            stated = self._reported(rng, node, truth, [self.by_node[one] for one in drawn], shares, watching)
            combine = statement_rule(at.rules, at.tally, node.node, usual_epochs(self.params))
            work = combine([*stated.values()], len(drawn))
            if work is None:
                self.unwitnessed += work_of(*truth) if self.counts else 0
            else:
                self.reports += 1
                report = IncludedReport(work, b"", pack_statements(stated) if at.rules >= RULES_4 else b"")
                self.arriving.setdefault(end + rng.randrange(ARRIVES_SLOTS), []).append((epoch, node.node, report))

    def _were_on(self, epoch: int, first: int, last: int) -> list[float]:
        """Return 1 for each computer that was online at two moments, in thousandths of an epoch, and else 0."""
        size = self.params.hour_slots
        early, late = (min(self.slots, epoch * size + size * moment // PER_MILLE) for moment in (first, last))
        return [up[early] * up[late] for up in self.up]

    def _reported(
        self,
        rng: Random,
        node: Persona,
        truth: Work,
        drawn: Sequence[Persona],
        shares: Sequence[float],
        watching: Sequence[float],
    ) -> dict[int, Work]:
        """Return the statements that a node includes in its report, by the position of their witness.

        `shares` is each computer's time online, and `watching` the chance that it would check as an honest witness.
        """
        stated: dict[int, tuple[Work, bool]] = {}
        operators = self.operators
        own = node.operator
        self.acts["false storage claims"] += bool(operators[own].strategy.overclaim)
        for position, (_, operator, rig, _, _) in enumerate(drawn):
            strategy = operators[operator].strategy
            fellow = operator == own
            if isinstance(strategy, Collude) and shares[rig]:
                self.acts["dishonest witness checks"] += 1
            if strategy is HONEST:
                if rng.random() < watching[rig] * (1 - UNSEEN):
                    stated[position] = _sample(rng, _measure(rng, truth), operators[own].strategy.overclaim), fellow
            elif shares[rig] and (statement := strategy.state(_measure(rng, truth), fellow=fellow)) is not None:
                capped = Work(min(MB_MAX, statement.storage), min(MB_MAX, statement.relay), statement.uptime)
                stated[position] = capped, fellow
        needed = statements_needed(self.state.checkpoint.rules, len(drawn))
        unused = {position: work for position, (work, _) in stated.items()}
        chosen = {}
        for work in operators[own].strategy.assemble([*stated.values()], needed):
            position = next(position for position in unused if unused[position] == work)
            chosen[position] = unused.pop(position)
        return chosen

    # Slots

    def _new_slot(self, slot: int) -> None:
        for epoch, node, report in self.arriving.pop(slot, ()):
            self.pending[epoch, node] = slot, report
        self._close(slot)
        has_content = bool(self.pending or self.voting[slot] or self.closed[slot])
        self.acts["idle slots"] += not has_content
        self.acts["slots with a node outside its hours"] += not all(on[slot] for on in self.switched_on.values())
        busy = has_content or must_publish(self.spec, self.state, slot)
        drawn = leaders(self.spec, self.state, slot)
        rank = self._rank(drawn) if busy else self._preempting_rank(drawn)
        publisher = drawn[rank] if rank < SERVER_RANK else self._fallback(slot)
        if publisher is None:
            self.state = replace(self.state, slot=slot, seed=skipped_seed(NETWORK, self.state.seed, slot))
            return
        if counts_for_leaders(self.spec, self.state, slot, has_content=has_content or rank < SERVER_RANK):
            late = (one for one in drawn[:rank] if not (self.is_up(one) and self._strategy(one).late_header))
            self.due.append((slot, drawn[rank : rank + 1], tuple(late)))
        while self.due and self.due[0][0] < slot - UNCLE_SLOTS:
            _, publishers, late_ones = self.due.popleft()
            self.counted.update(publishers)
            self.missed.update(late_ones)
            self.misses.update(late_ones)
        self._include(slot, publisher)
        self._pay(slot, publisher, rank)
        self.state = self.after(self.state, slot, publisher)
        self.trace.update(publisher)

    def _strategy(self, entity: bytes) -> Strategy:
        return self.operators[self.by_node[NodeId(entity)].operator].strategy

    def _preempting_rank(self, drawn: Sequence[bytes]) -> int:
        """Return the position of the first leader that publishes in an idle slot, with content of its own."""
        eager = (rank for rank, one in enumerate(drawn) if self._strategy(one).preempts and self.is_up(one))
        return next(eager, SERVER_RANK)

    def _fallback(self, slot: int) -> bytes | None:
        """Return the fallback proposer that publishes, or None if the slot stays empty."""
        if self.state.checkpoint.rules == RULES_1:
            return self.server if self.is_up(self.server) else None
        turns = fallback_proposers(self.spec, self.state.checkpoint, slot)
        turn = self._rank(turns)
        return turns[turn] if turn < len(turns) else None

    def _rank(self, drawn: Sequence[bytes]) -> int:
        """Return the position of the first proposer that is online and does not withhold its block, or SERVER_RANK."""
        decided: dict[int, bytes | None] = {}
        for rank, entity in enumerate(drawn):
            operator = self.by_node[NodeId(entity)].operator
            strategy = self.operators[operator].strategy
            if not self.is_up(entity):
                continue
            if strategy is HONEST:
                return rank
            if operator not in decided:
                able = [one for one in drawn[rank:] if self.is_up(one)]
                decided[operator] = strategy.choose_proposer(able, Foresight(self, operator, able))
                self.acts["first ranks given up"] += decided[operator] != entity
            if decided[operator] == entity:
                return rank
        return SERVER_RANK

    def after(self, state: State, slot: int, publisher: bytes) -> State:
        """Return the state after a slot, updating only the fields that the next leader election reads."""
        output = blake3(b"vrf" + publisher + slot.to_bytes(8, "big") + state.seed).digest(64)
        kept = (publisher for publisher in state.publishers if publisher[0] > slot - self.params.cooldown_slots)
        return replace(
            state,
            slot=slot,
            seed=next_seed(NETWORK, state.seed, output),
            publishers=(*kept, (slot, publisher)),
        )

    def _include(self, slot: int, publisher: bytes) -> None:
        """Include pending reports in a block, oldest first, and count the expired ones as lost."""
        operator = self.by_node[NodeId(publisher)].operator
        strategy = self._strategy(publisher)
        size = self.params.hour_slots
        last = self.params.report_slots
        # Reports arrive within a few slots of their epoch's end, so they are ordered by epoch.
        gone = [*takewhile(lambda key: slot >= (key[0] + 1) * size + last, self.pending)]
        self.reports_lost += len(gone)
        for key in gone:
            del self.pending[key]
        able: Iterable[tuple[int, NodeId]] = self.pending
        if strategy is not HONEST:
            self.acts["censoring blocks"] += bool(self.pending) and not strategy.includes(fellow=False)
            able = (key for key in self.pending if strategy.includes(fellow=self.by_node[key[1]].operator == operator))
        for key in list(islice(able, REPORTS_MAX)):
            self.included[key] = self.pending.pop(key)[1]._replace(includer=publisher)

    # Sessions and rewards

    def _close(self, slot: int) -> None:
        """Generate the sessions closed in a slot, each stored by three online entities if there are enough."""
        rng = derive(self.seed, "sessions", slot)
        holders = derive(self.seed, "holders", slot)
        owners = len(self.up)  # one for each computer, so that the limit per owner applies to any load
        made = []
        for turn in range(_poisson(rng, self.sessions / self.params.hour_slots)):
            size = int(MB * SESSION_MB * rng.lognormvariate(0, SESSION_SPREAD))
            made.append(_session(slot, turn, b"owner %d" % rng.randrange(owners), size, self._holders(holders)))
        made += [
            _session(slot, len(made) + n, owner, WASH_MB * MB, self._holders(holders))
            for n, owner in enumerate(self.washes.get(slot, ()))
        ]
        self.acts["wash sessions"] += len(self.washes.get(slot, ()))
        self.closed[slot] = made

    def _holders(self, rng: Random) -> list[bytes]:
        """Choose online entities to store a replica."""
        holders: dict[bytes, None] = {}
        for _ in range(HOLDERS_ASKED):
            one = self.identities[rng.randrange(len(self.identities))]
            if self.up[one.rig][self.slot]:
                holders[one.node] = None
                if len(holders) == RECEIPTS:
                    break
        return [*holders]

    def _washes(self) -> dict[int, list[bytes]]:
        """Schedule the sessions opened only to earn rewards: two per account in every 24 epochs, at random times."""
        day = OWNER_EPOCHS * self.params.hour_slots
        washes: dict[int, list[bytes]] = {}
        for number, operator in enumerate(self.operators):
            for account in range(operator.owners):
                rng = derive(self.seed, "wash", number, account)
                for begin in rng.sample(range(day), OWNER_SESSIONS):
                    for slot in range(begin, self.slots + 1, day):
                        washes.setdefault(slot, []).append(b"wash %d %d" % (number, account))
        return washes

    def _pay(self, slot: int, publisher: bytes, rank: int) -> None:
        """Mint the slot's reward and record its recipient."""
        size = self.params.hour_slots
        paid = paid_slot(slot, size)
        kept: tuple[ClosedSession, ...] = ()
        if paid is not None:
            # Maintain the reward module's per-owner counts incrementally. Recounting them would take half of the run
            # time.
            while self.paid and self.paid[0][0] <= paid - OWNER_EPOCHS * size:
                self.earlier[self.paid.popleft()[1]] -= 1
            closed = self.closed.pop(paid, [])
            kept = eligible_sessions(closed, {one.owner: self.earlier[one.owner] for one in closed})
            self.paid.extend((paid, one.owner) for one in kept)
            self.earlier.update(one.owner for one in kept)
        tally = self.state.recent[max(0, len(self.state.recent) - 1 - STATE_EPOCHS)].tally
        # The sessions' own epoch is settled two epochs after this slot, so use the latest settled one instead.
        entities = tally.epochs[-1].count if tally.epochs else 0
        has_bonus = publisher == self.server and self.state.checkpoint.rules == RULES_1
        amount = reward(work_done(kept, entities), self.minted, BASE_BYTES, to_server=has_bonus)
        self.minted += amount
        if self.counts:
            self.led[publisher] += 1
            asleep = frozenset(rig for rig, on in self.switched_on.items() if not on[slot])
            self.led_while_off[asleep][publisher] += 1
            self.earned[publisher] += amount
            self.wash_paid += sum(one.owner.startswith(b"wash") for one in kept)
            self.fallbacks += rank == SERVER_RANK


class Foresight:
    """An operator's view of the next leader election, given the VRF output of every possible proposer of this slot.

    A real operator would not know the outputs of other proposers, so the resulting gain is an upper bound.
    """

    def __init__(self, economy: Economy, operator: int, able: Sequence[bytes]) -> None:
        self.economy = economy
        self.operator = operator
        self.able = able

    def own(self, entity: bytes) -> bool:
        """Return whether a node belongs to this operator."""
        return self.economy.by_node[NodeId(entity)].operator == self.operator

    def lead(self, entity: bytes | None) -> tuple[bool, int]:
        """Return whether the operator leads the next slot if `entity` publishes now, and its first ranks then."""
        economy = self.economy
        others = (one for one in self.able if not self.own(one))
        publisher = entity or next(others, economy.server)
        after = economy.after(economy.state, economy.slot, publisher)
        run = 0
        for one in leaders(economy.spec, after, economy.slot + 1):
            if not self.own(one):
                break
            run += 1
        return run > 0, run


def _with_voters(genesis: State, nodes: Collection[NodeId]) -> State:
    """Return a genesis state in which the other members were admitted without a vote."""
    at = genesis.checkpoint
    assert at.roster is not None, "voters cannot be chosen under rules 1"
    voters = tuple(voter for voter in at.voters if voter.node in nodes)
    decisions = {node: decision._replace(admitted=node in nodes) for node, decision in at.roster.decisions.items()}
    at = replace(at, electors=voters, voters=voters, successors=voters, roster=replace(at.roster, decisions=decisions))
    return replace(genesis, recent=(at,), at_final=at)


def _measure(rng: Random, truth: Work) -> Work:
    """Return the true work with a witness's measurement error."""
    size = 1 - ERROR + 2 * ERROR * rng.random()
    time = 1 - ERROR + 2 * ERROR * rng.random()
    return Work(int(truth.storage * size), int(truth.relay * size), min(PER_MILLE, int(truth.uptime * time)))


def _sample(rng: Random, seen: Work, overclaim: int) -> Work:
    """Return a witness's statement on a claim that is `overclaim` per cent too large: all of it, or no storage."""
    if not overclaim:
        return seen
    is_caught = any(rng.randrange(100 + overclaim) < overclaim for _ in range(SAMPLED))
    return seen._replace(storage=0 if is_caught else seen.storage * (100 + overclaim) // 100)


def _session(slot: int, turn: int, owner: bytes, size: int, holders: Sequence[bytes]) -> ClosedSession:
    name = blake3(b"session %d %d" % (slot, turn)).digest()
    held = (ChainReceipt(Digest(name), size, holder, placed=True) for holder in holders)
    return ClosedSession(SessionId(name), owner, tuple(held), 1)


def _poisson(rng: Random, mean: float) -> int:
    """Sample a Poisson variable with the given mean, using Knuth's product of uniforms."""
    limit = exp(-mean)
    product = rng.random()
    count = 0
    while product > limit:
        product *= rng.random()
        count += 1
    return count
