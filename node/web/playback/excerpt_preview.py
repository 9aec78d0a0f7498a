"""The preview of an excerpt. It is built from the disclosed bytes alone, so it shows what the auditor will get."""

import hashlib
from dataclasses import dataclass

from node.proofs.excerpt_plan import ExcerptPlan, plan_excerpt
from node.proofs.excerpt_reading import excerpt_tracks
from node.proofs.excerpt_selection import ExcerptSelection
from node.sessions.export.playback import Recording
from node.web.playback.timeline import VideoPeriod
from node.web.playback.trail import AuditTrail
from pipeline.proofs.manifest import Manifest
from pipeline.stream import Stream
from pipeline.video.playback import SeekableMovie, seekable
from pipeline.video.samples import MS


@dataclass(frozen=True, slots=True)
class ExcerptPreview:
    """The plan for a selection, with its video and its events."""

    recording: Recording
    selection: ExcerptSelection
    plan: ExcerptPlan
    period: VideoPeriod
    """The time that the whole recording covers."""
    movie: SeekableMovie
    """The disclosed picture and sound. It starts with the first span."""
    trail: AuditTrail

    @property
    def digest(self) -> str:
        """Identifies the disclosed bytes and the limits, so that only what was previewed is exported."""
        shown = (self.recording.opening.session, sorted(self.plan.ranges.items()), self.plan.limits)
        return hashlib.sha256(repr(shown).encode()).hexdigest()


def build_preview(recording: Recording, manifest: Manifest, selection: ExcerptSelection) -> ExcerptPreview:
    """Plan an excerpt and index its content. Blocks; raises CommandError."""
    plan = plan_excerpt(recording, manifest, selection)
    period = VideoPeriod(plan.content.origin, plan.length_ms / MS)
    trail = AuditTrail(plan.content.parts(Stream.AUDIT), period, plan.records.guests)
    return ExcerptPreview(recording, selection, plan, period, seekable(excerpt_tracks(plan.content)), trail)
