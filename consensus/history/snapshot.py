"""State snapshots, which let a node restart from a recent state instead of replaying the chain from the genesis.

    State at the start of a final epoch  ←──→  snapshot row: version ‖ BLAKE3 ‖ body      credits: one row per epoch

Most of the data is the credit window. An epoch's credits never change, so each epoch has its own row that is written
once. The state digest in the epoch's headers covers everything, so a snapshot that is proven final can be accepted from
an untrusted source.
"""

from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from contextlib import contextmanager
from dataclasses import replace
from functools import partial
from typing import Any, Final, NamedTuple

from blake3 import blake3

from consensus.blocks.actions import Keep
from consensus.blocks.checkpoint import (
    Checkpoint,
    ConsensusConfig,
    Duty,
    EpochChanges,
    IncludedReport,
    checkpoint_digest,
    compute_weights,
    rules_2_value,
)
from consensus.blocks.finality import Point, Voter
from consensus.blocks.state import PublishedSlot, State, pending_state_value, state_digest
from consensus.encoding import MalformedError, Value, decode, encode
from consensus.history.ancestry import RowReader
from consensus.ids import Digest
from consensus.members.admission import PoolRegistration, Registration
from consensus.members.registry import Member, Pool, Registry, registry_of
from consensus.members.roster import read_roster
from consensus.members.tally import EpochCredits, Tally, Work, advance, decode_credits, encode_credits, recompute
from consensus.records import from_value, to_value
from consensus.replicas.storage import read_storage
from consensus.rewards.electorate import decode_uptimes, electorate_value, encode_uptimes, read_electorate
from consensus.rewards.facts import BlockReward
from consensus.rewards.governed import read_governed

VERSION: Final = 4
SNAPSHOT_EPOCHS: Final = 6
"""The number of epochs between snapshots. Blocks after the last snapshot are replayed at startup."""
LAST: Final = b"last"
PROOF: Final = "proof"
"""The table that holds the finality proof of the last snapshot."""
_HASH_BYTES: Final = 32
_NAMES: Final = 5
"""The index of the credit digests in an encoded checkpoint."""


class Rows(NamedTuple):
    """An encoded state snapshot, and the per-epoch credits (each node's accepted work) stored in separate rows."""

    snapshot: bytes
    epochs: Mapping[Digest, EpochCredits]


def rows_of(state: State) -> Rows:
    """Encode a state at the start of its epoch. Costs O(nodes) per retained checkpoint."""
    checkpoints = [*state.recent]
    if not any(checkpoint is state.at_final for checkpoint in checkpoints):
        checkpoints.append(state.at_final)
    registries: list[Registry] = []
    for checkpoint in checkpoints:
        if not any(checkpoint.registry is known for known in registries):
            registries.append(checkpoint.registry)
    periods = [
        *dict.fromkeys(encode_uptimes(period) for checkpoint in checkpoints for period in checkpoint.electorate.periods)
    ]
    epochs = {
        name: epoch
        for checkpoint in checkpoints
        for name, epoch in zip(checkpoint.credit_digests, checkpoint.tally.epochs, strict=True)
    }
    body: Value = [
        state.state,
        [_of_registry(registry) for registry in registries],
        [
            _of_checkpoint(
                checkpoint, next(at for at, known in enumerate(registries) if checkpoint.registry is known), periods
            )
            for checkpoint in checkpoints
        ],
        [len(state.recent), next(at for at, checkpoint in enumerate(checkpoints) if checkpoint is state.at_final)],
        pending_state_value(state),
        list[Value](periods),
    ]
    return Rows(wrap_row(encode(body)), epochs)


def read(spec: ConsensusConfig, snapshot: bytes, credits_of: Callable[[Digest], bytes | None]) -> tuple[State, Point]:
    """Decode a snapshot into its state and checkpoint. Raise MalformedError if it is damaged or incomplete.

    `credits_of` looks up the separately stored row with one epoch's credits (each node's accepted work) by its digest.
    """
    with _well_formed():
        return _read(spec, snapshot, credits_of)


@contextmanager
def _well_formed() -> Iterator[None]:
    """Convert any error from decoding an untrusted row, which may have any structure, into MalformedError."""
    try:
        yield
    except (ValueError, TypeError, KeyError, IndexError, AttributeError, OverflowError, ZeroDivisionError) as error:
        raise MalformedError(f"the snapshot data does not encode a consensus state: {type(error).__name__}") from error


def _read(spec: ConsensusConfig, snapshot: bytes, credits_of: Callable[[Digest], bytes | None]) -> tuple[State, Point]:
    body: Any = decode(unwrap_row(snapshot))
    name, registries, checkpoints, (recent, at_final), rest, periods = body
    (height, rank, payload, granted, payout, minted), published, publishers, links, votes, stored = rest
    kept = [_registry(registry) for registry in registries]
    sums = [decode_uptimes(period) for period in periods]
    made: list[Checkpoint] = []
    for *one, (numbers, others, *rules_2) in checkpoints:
        read_before = _checkpoint(spec, one, kept, made, credits_of)
        electorate = read_electorate([sums[number] for number in numbers], others)
        roster = read_roster(rules_2[0]["roster"]) if rules_2 else None
        if rules_2 and "governed" in rules_2[0]:
            read_before = replace(read_before, governed=read_governed(rules_2[0]["governed"]))
        made.append(replace(read_before, electorate=electorate, roster=roster))
    at = made[recent - 1]
    state = State(
        id=at.block,
        state=name,
        slot=at.epoch * spec.params.hour_slots - 1,
        height=height,
        rank=rank,
        seed=at.seed,
        recent=tuple(made[:recent]),
        names=tuple(checkpoint_digest(spec, one) for one in made[:recent]),
        at_final=made[at_final],
        happened=EpochChanges(
            at.justified, at.final, votes={(epoch, node): Point(*source) for epoch, node, source in votes}
        ),
        published=tuple(
            PublishedSlot(at, tuple(drawn), its, busy, before, tuple(uncles))
            for at, drawn, its, busy, before, uncles in published
        ),
        publishers=tuple((at, entity) for at, entity in publishers),
        payload=payload,
        granted=tuple(granted),
        payout=BlockReward(*payout) if payout else None,
        minted=minted,
        storage=read_storage(stored),
        links={(Point(*source), Point(*target)): frozenset(who) for source, target, who in links},
    )
    if state_digest(spec, state) != name:
        raise MalformedError("snapshot does not match its state digest")
    return state, at.point


class Snapshots:
    """A node's stored snapshot: loads it at startup and replaces it periodically."""

    def __init__(self, spec: ConsensusConfig, stored: RowReader) -> None:
        self._spec = spec
        self._stored = stored
        self.point: Point | None = None
        """The final checkpoint of the current snapshot."""
        self._credits = frozenset[Digest]()

    def load(self) -> tuple[State, Point] | None:
        """Load the snapshot and its checkpoint. Return None if missing or unreadable, to start from the genesis."""
        row = self._stored("snapshot", LAST)
        if row is None:
            return None
        try:
            state, final = read(self._spec, row, partial(self._stored, "credits"))
        except MalformedError:
            return None
        self.point = final
        self._credits = frozenset(name for one in (*state.recent, state.at_final) for name in one.credit_digests)
        return state, final

    def renew(self, state: State, final: Point, at: Callable[[State, int], State]) -> list[Keep]:
        """Return the rows of a new snapshot if one is due.

        `state` is the state after the final checkpoint's block, and `at` advances a state as `at_slot` does.
        """
        if final.hour < (0 if self.point is None else self.point.hour) + SNAPSHOT_EPOCHS:
            return []
        rows = rows_of(at(state, final.hour * self._spec.params.hour_slots))
        new = [
            Keep("credits", (name,), credits_row(epoch))
            for name, epoch in rows.epochs.items()
            if name not in self._credits
        ]
        gone = [Keep("credits", (name,), None) for name in sorted(self._credits - {*rows.epochs})]
        self.point, self._credits = final, frozenset(rows.epochs)
        return [*new, Keep("snapshot", (LAST,), rows.snapshot), Keep(PROOF, (LAST,), None), *gone]


# Rows


def wrap_row(data: bytes) -> bytes:
    """Return a row: version ‖ hash of the data ‖ data."""
    return bytes((VERSION,)) + blake3(data).digest() + data


def unwrap_row(row: bytes) -> bytes:
    """Return the data of a row. Raise MalformedError if its version or hash is wrong."""
    if row[:1] != bytes((VERSION,)):
        raise MalformedError(
            f"the snapshot data has format version {row[:1].hex()}; this program reads version {VERSION}"
        )
    data = row[1 + _HASH_BYTES :]
    if blake3(data).digest() != row[1 : 1 + _HASH_BYTES]:
        raise MalformedError("the snapshot data is damaged: its checksum does not match")
    return data


# Credits


def credits_row(epoch: EpochCredits) -> bytes:
    """Encode an epoch's credits (each node's accepted work) as a database row with a version and a checksum."""
    return wrap_row(encode_credits(epoch))


def _credits(data: bytes | None) -> EpochCredits:
    if data is None:
        raise MalformedError("snapshot is incomplete: an epoch's credits (the work of each node) are missing")
    return decode_credits(unwrap_row(data))


def referenced_credits(snapshot: bytes) -> list[Digest]:
    """Return the distinct digests of the per-epoch work credits that a snapshot needs, without loading those rows.

    Raise MalformedError if the snapshot is damaged.
    """
    with _well_formed():
        body: Any = decode(unwrap_row(snapshot))
        return [*dict.fromkeys(Digest(name) for one in body[2] for name in one[_NAMES])]


def _tally(
    spec: ConsensusConfig,
    names: tuple[Digest, ...],
    before: Checkpoint | None,
    credits_of: Callable[[Digest], bytes | None],
) -> Tally:
    """Sum the stored per-epoch work credits with these digests, reusing the previous checkpoint's sums if possible."""
    if len(names) > spec.params.window_hours or len({*names}) < len(names):
        raise MalformedError("snapshot lists credits twice, or more credits than fit in the window")
    # A single name overlaps with nothing, and the final checkpoint can be far older than the one before it.
    if before is not None and len(names) > 1 and names == (*before.credit_digests, names[-1])[-len(names) :]:
        return advance(before.tally, _credits(credits_of(names[-1])), len(names))  # a vote can shorten the window
    return recompute(_credits(credits_of(name)) for name in names)


# Parts


def _of_registry(registry: Registry) -> Value:
    members: Value = [list(member) for member in registry.members.values()]
    pools: Value = [[name, list(pool.keys), *pool[1:]] for name, pool in registry.pools.items()]
    return [registry.era, members, pools]


def _registry(value: Any) -> Registry:
    era, members, pools = value
    made = {name: Pool(tuple(keys), *rest) for name, keys, *rest in pools}
    return registry_of(era, (Member(*member) for member in members), made)


def _of_checkpoint(at: Checkpoint, registry: int, periods: Sequence[bytes]) -> Value:
    numbers: Value = [periods.index(encode_uptimes(period)) for period in at.electorate.periods]
    return [
        [at.epoch, at.block, at.seed, registry, at.named, at.difficulty, at.newcomers, list(at.final)],
        [[list(voter) for voter in voters] for voters in (at.electors, at.voters, at.successors)],
        _of_numbered(at.justified),
        _of_records(at.joining),
        _of_records(at.joining_pools),
        list(at.credit_digests),
        [[epoch, _of_included(of)] for epoch, of in sorted(at.reports.items())],
        [[node, *duty] for node, duty in sorted(at.duties.items())],
        [[[entity, list(epochs)] for entity, epochs in sorted(of.items())] for of in (at.misses, at.led)],
        [list(one) for one in sorted(at.expelled.items())],
        list(at.points),
        [numbers, electorate_value(at.electorate), *rules_2_value(at)],
    ]


def _checkpoint(
    spec: ConsensusConfig,
    value: Any,
    registries: list[Registry],
    before: list[Checkpoint],
    credits_of: Callable[[Digest], bytes | None],
) -> Checkpoint:
    header, sets, justified, joining, pools, names, reports, duties, charged, expelled, points = value
    epoch, block, seed, registry, named, difficulty, newcomers, final = header
    electors, voters, successors = (tuple(Voter(*one) for one in of) for of in sets)
    misses, led = ({entity: tuple(epochs) for entity, epochs in of} for of in charged)
    made = Checkpoint(
        epoch=epoch,
        block=block,
        seed=seed,
        registry=registries[registry],
        electors=electors,
        voters=voters,
        successors=successors,
        named=named,
        justified=dict(justified),
        final=Point(*final),
        joining=_records(Registration, joining),
        joining_pools=_records(PoolRegistration, pools),
        difficulty=difficulty,
        newcomers=newcomers,
        tally=_tally(spec, tuple(names), before[-1] if before else None, credits_of),
        credit_digests=tuple(names),
        reports={at: _included(of) for at, of in reports},
        duties={node: Duty(voted, due) for node, voted, due in duties},
        misses=misses,
        led=led,
        expelled=dict(expelled),
        points=tuple(points),
    )
    if epoch == 0:
        return replace(made, weights=dict.fromkeys(made.registry.entities.values(), 1))
    return replace(made, weights=compute_weights(made))


def _of_included(reports: Mapping[Any, IncludedReport]) -> Value:
    return [[node, *report.value] for node, report in sorted(reports.items())]


def _included(value: Iterable[Any]) -> dict[Any, IncludedReport]:
    return {node: IncludedReport(Work(*work), *rest) for node, work, *rest in value}


def _of_numbered(of: Mapping[int, Digest]) -> Value:
    return [[epoch, of[epoch]] for epoch in sorted(of)]


def _of_records(of: Mapping[Any, Any]) -> Value:
    return [[name, to_value(of[name])] for name in sorted(of)]


def _records(kind: type[Any], value: Iterable[Any]) -> dict[Any, Any]:
    return {name: from_value(kind, one) for name, one in value}
