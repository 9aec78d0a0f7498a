"""A node's signing duties: when it proposes, votes and registers, and how it avoids signing conflicting messages.

Keys restored from an export have signed messages that the local journal does not know, and the computer that was
presumed lost may still be running. A node therefore only listens for one whole epoch after a restore, or after it sees
an unknown signature by its own key. One epoch is enough because a voter votes in every epoch, and two processes with
the same key vote in the same slot. The suspension is stored as a separate journal so that it survives a restart.

After the suspension it proposes blocks, but votes only on a branch that others have confirmed (see `restore_wait`).

Source: docs/internals/protocol.md §3, §6, §7.
"""

from collections.abc import Callable, Collection, Mapping
from dataclasses import dataclass, replace
from typing import Any, Final

from consensus import vrf
from consensus.blocks.actions import ConsensusAction, DoubleHeard, DutyDone, Keep, Notify, Prove, Silent, Wake
from consensus.blocks.block import Block, BlockHeader, SignedHeader, body_digest, vrf_input
from consensus.blocks.checkpoint import ConsensusConfig
from consensus.blocks.finality import SignedVote, Vote, vote_slot
from consensus.blocks.inclusion import Rules
from consensus.blocks.state import State, fallback_proposers, must_publish
from consensus.ids import Address, Digest, Millis, NodeId
from consensus.machine.pools import VOTES_KEPT, RecordPools
from consensus.machine.restore_wait import RestoreWait, WaitReason, joining_voters, missing_confirmations
from consensus.machine.signing_journal import FRESH, Signer, SigningJournal, journal_key
from consensus.members.admission import Registration, SignedRegistration, registration_signable
from consensus.params import SERVER_RANK, STATE_EPOCHS, turn_ms
from consensus.records import pack, unpack
from consensus.rewards.governed import params_in_force
from consensus.signing import EraKeys, KeyPair

LISTEN_SLOTS: Final = 1
"""The number of slots after startup in which a node only listens, to detect another process that uses its key."""
SILENCE: Final = journal_key(bytes(32))
"""The journal key under which the end of a signing suspension is stored. No real key has this value."""
DATED: Final = 1
"""The `rank` in that row once its end has been computed from a clock that other members confirmed."""
IN_DOUBT: Final = pack(replace(FRESH, target_hour=1 << 40))
"""That row after a repair that may have lost signatures. `Signatory.start` gives the suspension its end."""


@dataclass(frozen=True, slots=True)
class LocalKeys:
    """The local node's identity, keys and registration settings.

    `keys_of` looks up the secret keys for a public era key, and `new_keys` creates the keys for an era.
    """

    node: NodeId
    identity: KeyPair
    keys_of: Callable[[bytes], EraKeys | None]
    new_keys: Callable[[int], EraKeys]
    address: Address = Address(bytes(20))  # noqa: RUF009 - no more than bytes
    pool: bytes | None = None
    capacity: int = 0
    retire: Callable[[Collection[bytes]], None] = lambda _named: None
    """Called periodically with the era keys that the chain still refers to. Older keys are no longer needed."""
    has_signed: bool = False
    """Whether the keys have signed on this chain. If so and there is no journal, they signed on another computer."""


class Signatory:
    """Signs one node's blocks, votes and registrations.

    `rows` holds its signing journals, which prevent conflicting signatures, and `since` is the slot in which this
    process started.
    """

    def __init__(self, spec: ConsensusConfig, own: LocalKeys, rows: Mapping[Any, bytes], since: int) -> None:
        self.spec = spec
        self.own = own
        self.pool = own.pool
        """The pool that the next registration names."""
        self.is_doubled = False
        self._rows = rows
        self._since = since
        self._signers: dict[bytes, Signer] = {}
        self._journals = {key: unpack(SigningJournal, row) for key, row in rows.items()}
        """The journals of all era keys. A node can have different keys on different branches and is liable for all."""
        self._proving: dict[int, Registration] = {}
        self._tried = -1
        """The epoch of the last registration attempt."""
        self._is_silence_reported = False
        self.trusts_branch = False
        """Set by the operator to vote after a restore in spite of `restore_wait`."""
        self.is_clock_confirmed = True
        """Cleared by a host that compares clocks, which then calls `confirm_clock`."""

    def start(self) -> list[ConsensusAction]:
        """Return the rows to persist at startup. They suspend signing if the keys have signed but have no journal."""
        epoch = self._since // self.spec.params.hour_slots + 1
        suspension = self._suspension()
        if suspension is not None and suspension.target_hour > epoch + 1:  # the clock has been set back
            return [self._move_suspension(epoch, rank=0)]
        return [self._abstain(epoch)] if self.own.has_signed and not self._journals else []

    def confirm_clock(self, since: int) -> list[Keep]:
        """Note that most members agree with the clock, which has run undisturbed from slot `since`.

        A suspension that began by an unconfirmed clock may end too early, so it begins again in that slot.
        """
        self.is_clock_confirmed = True
        suspension = self._suspension()
        if suspension is None or suspension.rank == DATED:
            return []
        return [self._move_suspension(max(suspension.target_hour, since // self.spec.params.hour_slots + 1), DATED)]

    def stop(self) -> None:
        """Stop signing, because another process has this node's keys and the two could sign conflicting messages."""
        self.is_doubled = True

    def is_listening(self, slot: int) -> bool:
        """Return whether the node must not sign in a slot, as it has just started or its key is in use elsewhere."""
        return self.is_doubled or slot <= self._since + LISTEN_SLOTS

    def silence(self, state: State) -> Silent | None:
        """Return the current signing suspension, or None.

        A node that has signed on a chain but has none of its blocks must wait, or it would start a second chain.
        """
        if state.height == 0 and self._has_lost_chain():
            return Silent(0)
        epoch = self._journals.get(("journal", SILENCE), FRESH).target_hour
        return Silent(epoch + 1) if epoch >= max(1, state.checkpoint.epoch) else None

    def _has_lost_chain(self) -> bool:
        """Return whether a node without blocks once had some. Its first signatures alone do not show that."""
        journals = [journal for row, journal in self._journals.items() if row != ("journal", SILENCE)]
        if any(journal.source_hour for journal in journals):
            return True
        return self.own.has_signed and (self._suspension() is not None or all(journal == FRESH for journal in journals))

    def restore_wait(self, state: State) -> RestoreWait | None:
        """Return why this node, if restored or repaired, does not vote on a branch after any suspension, or None."""
        if any(journal.source_hour > state.justified.hour for journal in self._journals.values()):
            return RestoreWait(WaitReason.LOST_SOURCE if state.height else WaitReason.NO_CHAIN)
        suspension = self._suspension()
        if suspension is None and state.height == 0 and self._has_lost_chain():
            return RestoreWait(WaitReason.NO_CHAIN)
        if suspension is None or self.trusts_branch:
            return None
        if state.height == 0:
            return RestoreWait(WaitReason.NO_CHAIN)
        wait = missing_confirmations(self.spec, state, self.own.node, suspension.target_hour)
        return wait or (None if self.is_clock_confirmed else RestoreWait(WaitReason.CLOCK))

    def unconfirmed(self, state: State) -> int:
        """Return how many more nodes must confirm a branch before this node votes: at least 1 while it waits."""
        wait = self.restore_wait(state)
        return 0 if wait is None else wait.needed

    def abandon_lost_source(self, state: State) -> list[Keep]:
        """On the operator's request, replace a wait for lost blocks with the wait of a restored voter.

        The next vote may surround the last one, so the suspension lasts until other nodes no longer compare the two.
        Return the rows to persist, or none if the node does not wait for lost blocks.
        """
        if self.restore_wait(state) != RestoreWait(WaitReason.LOST_SOURCE):
            return []
        source = state.justified.hour
        lowered = {
            row: replace(journal, source_hour=source)
            for row, journal in self._journals.items()
            if journal.source_hour > source
        }
        last_target = max(journal.target_hour for journal in lowered.values())
        suspension = self._abstain(max(state.checkpoint.epoch + 1, last_target + VOTES_KEPT))
        self.trusts_branch = False
        self._journals |= lowered
        self._rows = {row: pack(journal) for row, journal in self._journals.items()}
        self._signers.clear()
        return [suspension, *(Keep(table, key, self._rows[table, key]) for table, key in lowered)]

    def _suspension(self) -> SigningJournal | None:
        """Return the last suspension, unless the node has voted since, so that its journal protects it again."""
        suspension = self._journals.get(("journal", SILENCE))
        if suspension is None or any(kept.target_hour > suspension.target_hour for kept in self._journals.values()):
            return None
        return suspension

    def _abstain(self, epoch: int) -> Keep:
        """Suspend votes and proposals until an epoch ends, even across restarts, to detect a duplicate process."""
        kept = self._journals.get(("journal", SILENCE), FRESH)
        return self._move_suspension(max(kept.target_hour, epoch), kept.rank if epoch <= kept.target_hour else 0)

    def _move_suspension(self, epoch: int, rank: int) -> Keep:
        """Set the suspension's last epoch, but not before a known vote, which would then pass for a new one."""
        epoch = max([epoch, *(kept.target_hour for row, kept in self._journals.items() if row != ("journal", SILENCE))])
        made = replace(FRESH, target_hour=epoch, slot=(epoch + 1) * self.spec.params.hour_slots - 1, rank=rank)
        self._journals["journal", SILENCE] = made
        return Keep("journal", SILENCE, pack(made))

    def schedule_duties(
        self, state: State, slot: int, drawn: tuple[bytes, ...], start: Millis
    ) -> list[ConsensusAction]:
        """Return the timers for proposing and voting in a slot, given the state at its start."""
        if self.is_listening(slot):
            return []
        if (silence := self.silence(state)) is not None:
            was_reported = self._is_silence_reported
            self._is_silence_reported = True
            return [] if was_reported else [Notify(silence)]
        params = params_in_force(self.spec.params, state.checkpoint.governed)
        me = self.own.node
        at = state.checkpoint
        turns = [(rank, 0) for rank, entity in enumerate(drawn) if entity == me]
        if me in (fallbacks := fallback_proposers(self.spec, at, slot)):
            turns.append((SERVER_RANK, fallbacks.index(me)))
        out: list[ConsensusAction] = [
            Wake(("propose", slot, rank), Millis(start + turn_ms(params, rank, turn))) for rank, turn in turns
        ]
        signer = self._signer(at.vote_keys.get(me))
        owes = signer is not None and signer.journal.target_hour < at.epoch
        if owes and slot >= vote_slot(params, at.seed, at.epoch, me):
            out.append(Wake(("vote", slot), Millis(start + params.vote_ms)))
        return out

    def _signer(self, public: bytes | None) -> Signer | None:
        """Return the signer for one of this node's era keys, or None if it is unavailable."""
        if public is None or self.is_doubled:
            return None
        if public not in self._signers:
            keys = self.own.keys_of(public)
            if keys is None:
                return None
            self._signers[public] = Signer(
                keys.signing, self.spec.network, self._rows.get(("journal", journal_key(public)))
            )
        return self._signers[public]

    def propose(
        self, rules: Rules, pools: RecordPools, state: State, slot: int, rank: int, name: Digest, payload: bytes
    ) -> tuple[Block | None, list[ConsensusAction]]:
        """Build and sign a block for a slot and rank. A leader without content builds one only if it must."""
        member = state.checkpoint.registry.members.get(self.own.node)
        signer = self._signer(None if member is None else member.era_key)
        keys = None if member is None else self.own.keys_of(member.era_key)
        if signer is None or keys is None:
            return None, []
        if self.own.node in joining_voters(state.checkpoint) and self.restore_wait(state) is not None:
            return None, []  # its block would confirm the branch
        body = pools.body(rules, state, slot, payload)
        if rank < SERVER_RANK and not (body.is_busy or must_publish(self.spec, state, slot)):
            return None, []
        proof = rules.prove(keys.vrf_secret, vrf_input(self.spec.network, state.seed, slot))
        header = BlockHeader(slot, rank, state.id, self.own.node, proof, body_digest(body), name, state.state)
        signed = None if any(kept.slot >= slot for kept in self._journals.values()) else signer.propose(header)
        if signed is None:
            return None, []
        return Block(signed, body), [self._journal(signer), Notify(DutyDone("block", slot))]

    def vote(self, state: State, head: Digest) -> tuple[SignedVote | None, list[ConsensusAction]]:
        """Sign this epoch's finality vote, once. Its source is the highest checkpoint that a quorum has voted for.

        `state` is the state at the current slot.
        """
        at = state.checkpoint
        signer = self._signer(at.vote_keys.get(self.own.node))
        if signer is None or self.restore_wait(state) is not None:
            return None, []
        epoch = max(at.justified)
        if any(kept.target_hour >= at.epoch or kept.source_hour > epoch for kept in self._journals.values()):
            return None, []
        successors = at.successors_root(self.spec.network)
        vote = signer.vote(Vote(self.own.node, epoch, at.justified[epoch], at.epoch, at.block, successors, head))
        return vote, [] if vote is None else [self._journal(signer), Notify(DutyDone("vote", at.epoch))]

    def register(self, state: State, slot: int, call: int) -> list[ConsensusAction]:
        """Start a registration for the next era.

        Retry once per epoch until it is on the chain, because an earlier attempt may have used another branch's
        checkpoint.
        """
        at = state.checkpoint
        member = at.registry.members.get(self.own.node)
        if member is not None and self.own.keys_of(member.era_key) is None:
            # `keys_of` searches only the eras that it knows of, and a clock that was ahead may have left a later key.
            self.own.new_keys(at.registry.era + 1)
        if self._tried == at.epoch or self.is_listening(slot):
            return []
        if at.epoch % self.spec.params.era_hours >= self.spec.params.era_hours - STATE_EPOCHS:
            return []  # too late for the next era's registry, and it would count for no other era
        if self.own.node in at.joining or self.own.node in state.happened.registrations:
            return []
        self._tried = at.epoch
        keys = self.own.new_keys(at.registry.era + 1)
        out: list[ConsensusAction] = []
        if state.at_final.registry.era >= at.registry.era - 1:  # a stale branch cannot show that a key is unused
            in_use = self._keys_in_use(state)
            out += self._open_journal(in_use)
            self.own.retire(in_use)
        one = Registration(
            node=self.own.node,
            era=at.registry.era + 1,
            checkpoint_hour=at.epoch,
            checkpoint=at.block,
            nonce=bytes(16),
            era_key=keys.signing.public,
            vrf_key=vrf.public_key(keys.vrf_secret),
            address=self.own.address,
            pool=self.pool,
            capacity=self.own.capacity,
        )
        self._proving = {call: one}
        return [*out, Prove(call, at.block, at.difficulty)]

    def _open_journal(self, in_use: set[bytes]) -> list[Keep]:
        """Store an empty journal if the chain names one of this node's era keys before it has signed anything.

        From then on the keys count as having signed, so without a journal the next start would look like a restore.
        A restored node never stores one, because its suspension is a journal.
        """
        identity = self.own.identity.public
        if self._journals or in_use <= {identity}:
            return []
        self._journals["journal", journal_key(identity)] = FRESH
        return [Keep("journal", journal_key(identity), pack(FRESH))]

    def forget_erased(self) -> list[ConsensusAction]:
        """Drop the era keys that have been erased from memory too, and delete the journals that protect nothing.

        The highest source, target and slot restrict all of this node's keys, so the journals that hold them are kept.
        """
        self._signers = {public: one for public, one in self._signers.items() if self.own.keys_of(public) is not None}
        journals = {row: kept for row, kept in self._journals.items() if row != ("journal", SILENCE)}
        highest = {
            max((getattr(kept, field), row) for row, kept in journals.items())[1]
            for field in (("source_hour", "target_hour", "slot") if journals else ())
        }
        gone = [row for row in journals if row not in highest and self.own.keys_of(row[1][1]) is None]
        self._journals = {row: kept for row, kept in self._journals.items() if row not in gone}
        return [Keep(table, key, None) for table, key in gone]

    def _keys_in_use(self, state: State) -> set[bytes]:
        """Return this node's era keys that may still have to sign. While finality is stalled, old keys keep voting."""
        known = (state.at_final, *state.recent)
        voters = {voter for at in known for voter in (*at.voters, *at.successors, *at.electors)}
        members = [at.registry.members.get(self.own.node) for at in known]
        return {voter.key for voter in voters if voter.node == self.own.node} | {
            member.era_key for member in members if member
        }

    def finish_registration(self, call: int, nonce: bytes) -> SignedRegistration | None:
        """Return the signed registration with its proof of work, or None if the call was superseded."""
        one = self._proving.pop(call, None)
        if one is None:
            return None
        one = replace(one, nonce=nonce)
        return SignedRegistration(one, self.own.identity.sign_as_is(registration_signable(one, self.spec.network)))

    def observe_vote(self, public: bytes, signed: SignedVote) -> list[ConsensusAction]:
        """Check a received vote. If signed with this node's key, update the journal or detect a duplicate process."""
        signer = self._signer(public) if signed.vote.voter == self.own.node else None
        if signer is None:
            return []
        before = signer.journal
        epoch = signed.vote.target_hour
        since = epoch if self._may_be_behind() else self._since // self.spec.params.hour_slots
        return self._on_own_signature(signer, before, "vote", epoch, is_doubled=signer.observe_vote(signed, since))

    def observe_block(self, state: State, block: Block) -> list[ConsensusAction]:
        """Check a block's header and votes for this node's signatures. A syncing node sees them nowhere else."""
        member = state.checkpoint.registry.members.get(NodeId(block.header.entity))
        out = [] if member is None else self.observe_header(member.era_key, block.signed)
        for signed in block.body.votes:
            if signed.vote.voter == self.own.node:
                at = next(checkpoint for checkpoint in state.recent if checkpoint.epoch == signed.vote.target_hour)
                out += self.observe_vote(at.vote_keys[self.own.node], signed)
        return out

    def observe_header(self, public: bytes, signed: SignedHeader) -> list[ConsensusAction]:
        """Check a received header in the same way as `observe_vote` checks a vote."""
        signer = self._signer(public) if signed.header.entity == self.own.node else None
        if signer is None:
            return []
        before = signer.journal
        epoch = signed.header.slot // self.spec.params.hour_slots
        since = signed.header.slot if self._may_be_behind() else self._since
        return self._on_own_signature(signer, before, "block", epoch, is_doubled=signer.observe_proposal(signed, since))

    def _may_be_behind(self) -> bool:
        """Return whether signatures from before a restore may seem to be later than the start of this process."""
        return not self.is_clock_confirmed and self._suspension() is not None

    def _on_own_signature(
        self, signer: Signer, before: SigningJournal, what: str, epoch: int, *, is_doubled: bool
    ) -> list[ConsensusAction]:
        """Return the actions after seeing a signature that this node's key made in an epoch.

        `before` is the journal without that signature, and `is_doubled` says whether a duplicate process made it.
        """
        if is_doubled:
            self.is_doubled = True
            return [self._abstain(epoch + 1), Notify(DoubleHeard(what))]
        if signer.journal == before:
            return []
        return [self._journal(signer), self._abstain(max(epoch, self._since // self.spec.params.hour_slots) + 1)]

    def _journal(self, signer: Signer) -> Keep:
        self._journals["journal", journal_key(signer.public)] = signer.journal
        return Keep("journal", journal_key(signer.public), signer.row)
