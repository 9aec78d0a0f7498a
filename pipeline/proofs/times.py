"""Compares the times that a recording claims with each other, and with trusted timestamps and verified anchors.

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
from pipeline.proofs.manifest import Closer, Head
from pipeline.proofs.timestamps import OPENING, RecordKind, Subject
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


class DatedRecord(NamedTuple):
    """The opening or a head, with the Unix time in ms that it states."""

    subject: Subject
    at: int


@dataclass(frozen=True, slots=True)
class TimeVerdict:
    """The result of the comparison."""

    contradictions: tuple[Contradiction, ...] = ()
    """The largest contradiction for each source and kind of record."""
    unconfirmed_until: int | None = None
    """The earliest independent time, if it is too long after the claimed start to confirm it."""
    ends_before: DatedRecord | None = None
    """The record that is dated after the manifest's end. It is no fault: the first release read the wall clock."""

    def to_json(self) -> dict[str, object]:
        """Return the field `times` of `verify --json`."""
        later = self.ends_before
        return {
            "tolerance_s": CLOCK_TOLERANCE_S,
            "contradictions": [
                {"source": source, **_subject_to_json(subject), "claimed": claimed, "no_later_than": no_later_than}
                for (source, subject, no_later_than), claimed in self.contradictions
            ],
            "unconfirmed_until": self.unconfirmed_until,
            "ends_before": None if later is None else {**_subject_to_json(later.subject), "at": later.at},
        }


def _subject_to_json(subject: Subject) -> dict[str, object]:
    return {"record": subject.kind.name.lower(), "head": subject.number if subject.kind is RecordKind.HEAD else None}


def compare_times(verdict: Verdict, bounds: Sequence[TimeBound]) -> TimeVerdict:
    """Compare the end with the earlier records, and each bound with its record. An invalid session claims nothing."""
    if not verdict.valid or verdict.opening is None:
        return TimeVerdict()
    tolerance_ms = 1000 * CLOCK_TOLERANCE_S
    claim_of = cache(partial(_latest_claim, verdict))
    largest = dict[tuple[str, RecordKind], Contradiction]()
    for bound in sorted(bounds):
        key = (bound.source, bound.subject.kind)
        candidate = Contradiction(bound, min(claim_of(bound.subject), TIME_MAX))
        if candidate.ahead_ms > (largest[key].ahead_ms if key in largest else tolerance_ms):
            largest[key] = candidate
    earliest = min((bound.no_later_than for bound in bounds), default=0)
    unconfirmed_until = earliest if earliest > verdict.opening.started + tolerance_ms else None
    return TimeVerdict(tuple(largest.values()), unconfirmed_until, _record_after_end(verdict))


def _record_after_end(verdict: Verdict) -> DatedRecord | None:
    """Return the last record that must precede the manifest's end, if it does not.

    One clock gives all these times, so there is no tolerance. A recovered session ends with its last content, and its
    heads may have continued for hours, as during a pause.
    """
    assert verdict.manifest is not None
    compares_heads = verdict.heads and verdict.manifest.closer is Closer.EPHEMERAL
    subject = Subject(RecordKind.HEAD, len(verdict.heads) - 1) if compares_heads else OPENING
    at = _latest_claim(verdict, subject)
    return DatedRecord(subject, at) if at > verdict.manifest.ended else None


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
