"""Credits and weights: converts witnessed work into per-epoch credits, sums them over a window and applies misses.

    HourReport ── medians ──→ Work ──→ Credit ──→ Tally ── per entity, × liveScore ──→ weights

Uptime and votes are multipliers. If they were added, twenty identities on one computer would earn ten times its work. A
node that was online but did no work earns a floor of 1, and all floors together are capped at a twentieth of the
weight. Idle identities thus gain almost nothing, while new nodes are not shut out.

An epoch counts for at most 1.5 times a node's usual work. An operator with a fifth of all nodes controls five of a
node's nine witnesses in one epoch out of fifty, and those witnesses could attest a hundred times its real storage.
`usual` and `attestation` have the rules 4 for this.

Source: docs/internals/protocol.md §4.
"""

from bisect import bisect_left
from collections import defaultdict
from collections.abc import Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass
from itertools import pairwise
from struct import Struct
from typing import Final, NamedTuple, Self

from consensus.encoding import MalformedError
from consensus.ids import NodeId
from consensus.params import PER_MILLE, PPM, RULES_4

RELAY_SHARE: Final = 4
"""Relayed bytes count up to a quarter of the stored bytes."""

FLOORS_SHARE: Final = 20
"""All floors together are at most a twentieth of the total weight."""

LED_PRIOR: Final = 19
"""The number of slots that every entity is assumed to have led before the window, for its liveScore."""

LIVE_MIN_PPM: Final = 100_000
"""The minimum liveScore, one tenth. A node that comes back online is still selected and can prove itself."""


class Work(NamedTuple):
    """A node's work in one epoch: MB stored, MB relayed and uptime in thousandths.

    The values are either the observation of one witness (a node that checks it) or the median over its witnesses.
    """

    storage: int
    relay: int
    uptime: int


class Credit(NamedTuple):
    """The work accepted for a node in one epoch, or a sum over epochs.

    It consists of MB, and of floors: minimal credits for epochs in which the node was online without credited work.
    """

    work: int
    floors: int
    epochs: int = 0
    """The number of epochs with a report."""
    uptime: int = 0
    """The sum of the uptimes of those epochs, in thousandths."""
    witnessed: int = 0
    """The MB that witnesses observed, whether credited or not. Under rules 4, only what enough of them confirmed."""


_NOTHING: Final = Credit(0, 0)
_NAME_BYTES: Final = 32
_ENTRY: Final = Struct(f">{_NAME_BYTES}sQIIIQ")
"""An ID and the fields of a Credit, big-endian. Entries are read and written by the tens of thousands."""
_WITNESSED: Final = Struct(f">{_NAME_BYTES}s20xQ")
"""Only the ID and the last field of an entry."""
_EPOCH_BYTES: Final = 8


@dataclass(frozen=True, slots=True)
class EpochCredits:
    """The credits (accepted work) of all nodes or pools in one epoch whose reports are complete.

    They are held in encoded form, 60 bytes each. A window has 720 epochs of all nodes, and objects would need five
    times as much memory.
    """

    epoch: int
    packed: bytes = b""
    """The concatenated entries, sorted by ID."""

    @classmethod
    def of(cls, epoch: int, entries: Iterable[tuple[bytes, Credit]]) -> Self:
        """Build the credits from entries with distinct IDs, which must already be sorted."""
        return cls(epoch, b"".join(_ENTRY.pack(name, *credit) for name, credit in entries))

    @property
    def count(self) -> int:
        """The number of nodes or entities with credits."""
        return len(self.packed) // _ENTRY.size

    def entries(self) -> Iterator[tuple[bytes, Credit]]:
        """Yield each ID with its credit, sorted by ID."""
        return ((name, Credit(*numbers)) for name, *numbers in _ENTRY.iter_unpack(self.packed))

    def witnessed(self) -> Iterator[tuple[bytes, int]]:
        """Yield each ID with the MB that its witnesses observed, sorted by ID; three times faster than `entries`."""
        return _WITNESSED.iter_unpack(self.packed)

    def get(self, name: bytes) -> Credit | None:
        """Return the credit of an ID by binary search, or None if it has none."""

        def name_at(number: int) -> bytes:
            return self.packed[_ENTRY.size * number : _ENTRY.size * number + _NAME_BYTES]

        at = bisect_left(range(self.count), name, key=name_at)
        if at == self.count or name_at(at) != name:
            return None
        return Credit(*_ENTRY.unpack_from(self.packed, _ENTRY.size * at)[1:])


class Tally(NamedTuple):
    """The work credits of the recent epochs that count for leader election, oldest first, and their sum per ID.

    It is immutable: `advance` returns the next one.
    """

    epochs: tuple[EpochCredits, ...] = ()
    sums: Mapping[bytes, Credit] = {}


def quorum(witnesses: int) -> int:
    """Return how many witnesses must attest a node's work for it to count: more than half, so five of nine."""
    return witnesses // 2 + 1


def median(reported: Sequence[Work], witnesses: int) -> Work | None:
    """Return the lower median of each value, counting a missing witness as zero, or None if too few reported.

    A node assembles its own report and can omit any statement. If missing witnesses were not counted, three colluding
    witnesses out of nine could decide the result.
    """
    if len(reported) < quorum(witnesses):
        return None
    all_of_them = [*reported, *[Work(0, 0, 0)] * (witnesses - len(reported))]
    middle = (len(all_of_them) - 1) // 2
    storage, relay, uptime = zip(*all_of_them, strict=True)
    return Work(sorted(storage)[middle], sorted(relay)[middle], sorted(uptime)[middle])


def seen_mb(work: Work, cap_mb: int) -> int:
    """Return the MB of an observation: storage + min(relay, storage/4), up to the cap."""
    return min(cap_mb, work.storage + min(work.relay, work.storage // RELAY_SHARE))


def credit(work: Work, votes: int, cap_mb: int, usual_mb: int) -> Credit:
    """Return a node's credit for an epoch in MB: min(cap, 3/2 × usual, seen) × uptime‰ × votes‰ ÷ 10⁶, or the floor.

    `votes` is the share of the node's due votes that were included, in thousandths, or 1000 if none were due.
    `usual_mb` is the median of its recent epochs. Rules 4 replace this function with `attested_credit`.
    """
    seen = seen_mb(work, cap_mb)
    counted = min(seen, 3 * usual_mb // 2) * work.uptime * votes // PER_MILLE**2
    return Credit(counted, 0 if counted else 1, 1, work.uptime, seen)


def usual_work(tally: Tally, span: int) -> dict[bytes, int]:
    """Return each node's lower median of witnessed MB over the last `span` epochs. Costs O(span × nodes).

    An epoch without a report counts as zero. Otherwise a node could report only the epochs in which it controls its
    witnesses, and those would become its usual work. A node that is new, or was offline for half of the span, starts at
    0.
    """
    seen = defaultdict[bytes, list[int]](list)
    for epoch in tally.epochs[-span:]:
        for name, mb in epoch.witnessed():
            seen[name].append(mb)
    made = {}
    for name, numbers in seen.items():
        at = (span - 1) // 2 - (span - len(numbers))
        if at >= 0:
            made[name] = sorted(numbers)[at]
    return made


def mean_storage(summed: Credit, rules: int) -> int:
    """Return the MB that a node has stored on average in the epochs of its summed credits.

    Under rules 4 an epoch with few witnesses confirms nothing but earns credit, so the credit can be the better
    measure. It counts only beside some confirmed storage, because an idle proposer earns credit by including reports.
    """
    stored = max(summed.witnessed, summed.work) if rules >= RULES_4 and summed.witnessed else summed.witnessed
    return stored // max(1, summed.epochs)


def sum_credits(epoch: int, earned: Iterable[tuple[bytes, Credit]]) -> EpochCredits:
    """Sum (ID, credited work) pairs, given in any order, into one entry per ID for epoch `epoch`."""
    sums: dict[bytes, Credit] = {}
    for name, one in earned:
        _add(sums, name, one, 1)
    return EpochCredits.of(epoch, sorted(sums.items()))


def encode_credits(made: EpochCredits) -> bytes:
    """Encode an epoch's credits: hour u64, then ID ‖ work u64 ‖ floors u32 ‖ hours u32 ‖ uptime u32 ‖ witnessed u64."""
    return made.epoch.to_bytes(_EPOCH_BYTES, "big", signed=True) + made.packed


def decode_credits(data: bytes) -> EpochCredits:
    """Decode an epoch's credits. Raise MalformedError unless the encoding is canonical."""
    if len(data) < _EPOCH_BYTES or (len(data) - _EPOCH_BYTES) % _ENTRY.size:
        raise MalformedError("an epoch's work credits are truncated: the data is not a whole number of entries")
    made = EpochCredits(int.from_bytes(data[:_EPOCH_BYTES], "big", signed=True), data[_EPOCH_BYTES:])
    if any(one >= other for (one, _), (other, _) in pairwise(made.witnessed())):
        raise MalformedError("an epoch's work credits are malformed: the IDs are not in ascending order")
    return made


def advance(tally: Tally, latest: EpochCredits, window_epochs: int) -> Tally:
    """Return a copy of the summed work credits with epoch `latest` added and epochs beyond `window_epochs` dropped."""
    epochs = (*tally.epochs, latest)
    sums = dict(tally.sums)
    for name, credit in latest.entries():
        _add(sums, name, credit, 1)
    while epochs[0].epoch <= latest.epoch - window_epochs:
        for name, one in epochs[0].entries():
            _add(sums, name, one, -1)
        epochs = epochs[1:]
    return Tally(epochs, sums)


def recompute(epochs: Iterable[EpochCredits]) -> Tally:
    """Sum the work credits of the given epochs, as needed when starting from a checkpoint.

    10,000 nodes × 168 epochs take seconds.
    """
    kept = tuple(epochs)
    sums: dict[bytes, list[int]] = {}
    for epoch in kept:
        for name, (work, floors, reported, uptime, witnessed) in epoch.entries():
            sofar = sums.get(name)
            if sofar is None:
                sums[name] = [work, floors, reported, uptime, witnessed]
            else:
                sofar[0] += work
                sofar[1] += floors
                sofar[2] += reported
                sofar[3] += uptime
                sofar[4] += witnessed
    return Tally(kept, {name: Credit(*numbers) for name, numbers in sums.items()})


def _add(sums: dict[bytes, Credit], name: bytes, one: Credit, sign: int) -> None:
    work, floors, epochs, uptime, witnessed = sums.get(name, _NOTHING)
    after = Credit(
        work + sign * one.work,
        floors + sign * one.floors,
        epochs + sign * one.epochs,
        uptime + sign * one.uptime,
        witnessed + sign * one.witnessed,
    )
    if after == _NOTHING:
        sums.pop(name, None)
    else:
        sums[name] = after


def sum_by_entity(sums: Mapping[bytes, Credit], entity_of: Mapping[NodeId, bytes]) -> dict[bytes, Credit]:
    """Sum the credited work of nodes by pool. A node outside a pool counts for itself.

    Nodes that are not in `entity_of` are ignored (docs/internals/protocol.md §10).
    """
    made: dict[bytes, Credit] = {}
    for node, entity in entity_of.items():
        if node in sums:
            _add(made, entity, sums[node], 1)
    return made


def live_ppm(led: int, misses: int) -> int:
    """Return the liveScore in ppm, the factor by which missed slots reduce a proposer's weight in leader election.

    It is (19 + led) ÷ (19 + led + misses − 1). The first miss is free, and a new node's second miss costs a twentieth.
    The score is a ratio because a proposer that leads often also misses often. With absolute counts, the same work led
    four times as often once it was split.
    """
    kept = LED_PRIOR + led
    return max(LIVE_MIN_PPM, PPM * kept // (kept + max(0, misses - 1)))


def weights(sums: Mapping[bytes, Credit], live: Mapping[bytes, int]) -> dict[bytes, int]:
    """Return the leader election weight of each node or pool in `live`: its credited work times its liveScore.

    `live` holds the liveScores in ppm, which reflect missed slots. The minimal credits for being online (floors)
    together weigh at most a twentieth. As long as no work has been credited, the weights are the liveScores alone.
    """
    counted = {entity: sums[entity] for entity in live if entity in sums}
    total = sum(one.work for one in counted.values())
    floors = sum(one.floors for one in counted.values())
    if total == 0:
        return dict(live)
    part, whole = (total, (FLOORS_SHARE - 1) * floors) if (FLOORS_SHARE - 1) * floors > total else (1, 1)
    return {
        entity: live[entity] * one.work + live[entity] * one.floors * part // whole for entity, one in counted.items()
    }
