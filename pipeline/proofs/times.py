"""Compares the times that a recording claims with independent ones: trusted timestamps and verified anchors.

An independent time is an upper bound. It disproves a later claim, but not an earlier one, because a record can be
timestamped or anchored long after it was signed. Guests sign only the recorder's times, so they add no bound. The
auditor's page (page/times.mjs) implements the same rules.
"""

from collections.abc import Sequence
from dataclasses import dataclass
from functools import cache, partial
from typing import Final, Literal, NamedTuple

from consensus.records import unpack
from pipeline.proofs.bundle import Verdict
from pipeline.proofs.manifest import Head
from pipeline.proofs.timestamps import RecordKind, Subject
from pipeline.proofs.visit_verdict import TIME_MAX

CLOCK_TOLERANCE_S: Final = 300


class TimeBound(NamedTuple):
    """Independent evidence that a record existed no later than a Unix time in ms."""

    source: Literal["anchor", "timestamp"]
    subject: Subject
    no_later_than: int


class Contradiction(NamedTuple):
    """A record that claims a time after it is known to have existed."""

    bound: TimeBound
    claimed: int

    @property
    def ahead_ms(self) -> int:
        """The least by which the claim is wrong."""
        return self.claimed - self.bound.no_later_than


@dataclass(frozen=True, slots=True)
class TimeVerdict:
    """The result of the comparison."""

    contradictions: tuple[Contradiction, ...] = ()
    """The largest contradiction for each source and kind of record."""
    unconfirmed_until: int | None = None
    """The earliest independent time, if it is too long after the claimed start to confirm it."""

    def to_json(self) -> dict[str, object]:
        """Return the field `times` of `verify --json`."""
        return {
            "tolerance_s": CLOCK_TOLERANCE_S,
            "contradictions": [
                {
                    "source": source,
                    "record": subject.kind.name.lower(),
                    "head": subject.number if subject.kind is RecordKind.HEAD else None,
                    "claimed": claimed,
                    "no_later_than": no_later_than,
                }
                for (source, subject, no_later_than), claimed in self.contradictions
            ],
            "unconfirmed_until": self.unconfirmed_until,
        }


def compare_times(verdict: Verdict, bounds: Sequence[TimeBound]) -> TimeVerdict:
    """Compare each bound with the claims of the record that it covers. An invalid session claims nothing."""
    if not bounds or not verdict.valid or verdict.opening is None:
        return TimeVerdict()
    tolerance_ms = 1000 * CLOCK_TOLERANCE_S
    claim_of = cache(partial(_latest_claim, verdict))
    largest = dict[tuple[str, RecordKind], Contradiction]()
    for bound in sorted(bounds):
        key = (bound.source, bound.subject.kind)
        candidate = Contradiction(bound, min(claim_of(bound.subject), TIME_MAX))
        if candidate.ahead_ms > (largest[key].ahead_ms if key in largest else tolerance_ms):
            largest[key] = candidate
    earliest = min(bound.no_later_than for bound in bounds)
    return TimeVerdict(tuple(largest.values()), earliest if earliest > verdict.opening.started + tolerance_ms else None)


def _latest_claim(verdict: Verdict, subject: Subject) -> int:
    """Return the latest time in a record and in those that it commits to. A valid session's heads are in time order."""
    opening, manifest = verdict.opening, verdict.manifest
    assert opening is not None
    assert manifest is not None
    if subject.kind is RecordKind.OPENING:
        return opening.started
    if subject.kind is RecordKind.HEAD:
        return unpack(Head, verdict.heads[subject.number].body).at
    return max(
        opening.started,
        manifest.ended,
        *(unpack(Head, head.body).at for head in verdict.heads[-1:]),
        *(max(chunk.first, chunk.last) for chunk in verdict.chunks),
        *(max(gap.first, gap.last) for gap in manifest.gaps),
        *(incident.at for incident in manifest.incidents),
    )
