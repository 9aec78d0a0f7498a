"""What a node's witnesses attest under rules 4, where some of them may be asleep.

A node assembles its own report, so a missing statement can mean that the witness slept, or that the node omitted a
statement that it disliked. The other reports of the epoch tell the two apart: a witness is *on duty* if any of them
contains a statement of its own. Those on duty decide by majority, a silent one counting as zero.

At night those on duty may all be allies. They can therefore attest hours, but no more storage than the node's usual
work, and only a value that a fixed number of witnesses has *confirmed* can raise that.

Source: docs/internals/protocol.md §4.
"""

from collections.abc import Collection, Iterable, Mapping, Sequence
from typing import Final, NamedTuple

from consensus.ids import NodeId
from consensus.members.tally import Credit, Work, quorum, seen_mb
from consensus.params import PER_MILLE, WITNESSES

CARTEL_SHARE: Final = 5
"""The fairness bound covers an operator with up to a fifth of the nodes."""
NO_WORK: Final = Work(0, 0, 0)


class Attestation(NamedTuple):
    """The result of a node's statements in one epoch. No amount exceeds `agreed`, which is in MB like the others."""

    uptime: int
    agreed: int
    """What at least half of the witnesses on duty attest."""
    confirmed: int
    """What `confirmations_needed` witnesses attest."""
    beyond_cartel: int
    """What so many attest that they and the node are more than a fifth of all nodes."""
    is_thin: bool
    """Whether so few witnesses were on duty that the result says nothing against the node."""
    is_sample: bool
    """Whether the witnesses were drawn from a larger network, so that allies can be their majority by luck."""


class StorageLimits(NamedTuple):
    """The amounts in MB that limit a node's credit in an epoch."""

    usual: int
    """The node's usual work, or 0 if it has none."""
    largest_usual: int
    """The largest usual work of any node."""


def confirmations_needed(witnesses: int) -> int:
    """Return how many of a node's selected witnesses confirm its storage.

    In a club they are all the other members, and must be half of the club together with the node. That many could
    cancel the others' work anyway. Nine witnesses are a random sample, so it takes their majority.
    """
    return quorum(witnesses) if witnesses == WITNESSES else max(1, witnesses // 2)


def attest(
    drawn: Sequence[NodeId], stated: Mapping[int, Work], on_duty: Collection[NodeId], members: int, cap_mb: int
) -> Attestation:
    """Combine a node's statements, which are keyed by the position of their witness in `drawn`."""
    works = [stated.get(index, NO_WORK) for index, witness in enumerate(drawn) if witness in on_duty]
    amounts = [seen_mb(work, cap_mb) for work in works]
    half = max(1, (len(works) + 1) // 2)
    needed = confirmations_needed(len(drawn))
    return Attestation(
        uptime=_attested_by(half, (work.uptime for work in works)),
        agreed=_attested_by(half, amounts),
        confirmed=_attested_by(max(half, needed), amounts),
        beyond_cartel=_attested_by(max(half, members // CARTEL_SHARE), amounts),
        is_thin=len(works) < min(len(drawn), max(2, needed)),
        is_sample=len(drawn) == WITNESSES,
    )


def _attested_by(count: int, values: Iterable[int]) -> int:
    """Return the highest value that `count` of the values reach, or 0 if there are fewer."""
    ordered = sorted(values, reverse=True)
    return ordered[count - 1] if len(ordered) >= count else 0


def attested_mb(attested: Attestation, limits: StorageLimits) -> int:
    """Return the MB that count for an epoch, before uptime and votes are applied."""
    confirmed = min(attested.confirmed, 3 * limits.usual // 2) if attested.is_sample else attested.confirmed
    if limits.usual:
        return max(confirmed, min(attested.agreed, limits.usual))
    # A new node, or one in a time zone that most members never share, has only the word of those that see it.
    return max(confirmed, min(attested.beyond_cartel, limits.largest_usual))


def attested_credit(attested: Attestation, limits: StorageLimits, votes: int, unattended: Work = NO_WORK) -> Credit:
    """Return a node's credit for an epoch. `votes` is the share of its due votes that were included, in thousandths.

    `unattended` is the work that the node's own blocks show. It counts only if its witnesses were too few: otherwise a
    server would earn nothing while all laptops sleep, or while the only other member awake denies its work.
    """
    earned = attested_mb(attested, limits) * attested.uptime
    uptime = attested.uptime
    if attested.is_thin:
        earned = max(earned, unattended.storage * unattended.uptime)
        uptime = max(uptime, unattended.uptime)
    if not uptime:
        return Credit(0, 0)
    work = earned * votes // PER_MILLE**2
    # `latest_confirmed` reads a floor as proof of an empty disk, which a thinly attended epoch is not.
    has_floor = not work and not (attested.is_thin and limits.usual)
    return Credit(work, int(has_floor), 1, uptime, attested.confirmed)
