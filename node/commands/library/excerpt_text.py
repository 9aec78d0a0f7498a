"""What `export`, `verify` and `extract` print about an excerpt."""

from collections.abc import Iterator, Sequence
from typing import TYPE_CHECKING, Final

from node.proofs.excerpt_clock import format_times_of_day
from node.sessions.export.coverage import ExcerptCoverage, Span, format_spans
from node.text.console import Console, format_count, format_time, shell_word
from pipeline.stream import Stream

if TYPE_CHECKING:
    from node.proofs.excerpt_plan import ExcerptPlan, RoundingLoss

_NAMES: Final = {Stream.VIDEO: "picture", Stream.SOUND: "sound", Stream.AUDIT: "trail"}


def print_coverage(coverage: ExcerptCoverage, console: Console, zone: str = "UTC") -> None:
    """Print the times that each stream covers, and those that are withheld."""
    for stream, name in _NAMES.items():
        if stream in coverage.disclosed:
            console.say(f"  {name:8} {format_spans(coverage.disclosed[stream])}")
        if stream is Stream.VIDEO:
            console.say(f"           {format_times_of_day(coverage.disclosed[stream], coverage.origin, zone)}")
    withheld = {name: spans for stream, name in _NAMES.items() if (spans := coverage.withheld_by_stream.get(stream))}
    for name, spans in withheld.items():
        console.say(f"  WITHHELD {name} {format_spans(spans)}")
    if not withheld:
        console.say("  WITHHELD nothing")
    if coverage.unprovable:
        console.say(f"  not provable: {format_spans(coverage.unprovable)}, because the recorder stopped unexpectedly")


def print_plan(plan: "ExcerptPlan", console: Console) -> None:
    """Print everything that an excerpt will disclose, and warn of what it cannot prove or hide."""
    from node.proofs.excerpt_plan import LIMIT_TEXTS  # loads the video code

    console.say(plan.headline)
    console.say(f"  chosen   {format_spans(plan.requested)}; cuts round inwards")
    console.say(f"           {format_times_of_day(plan.requested, plan.origin, plan.zone or 'UTC')}")
    print_coverage(plan, console, plan.zone or "UTC")
    console.say("The signed records still show, for the whole session:")
    for line in _describe_records(plan):
        console.say(f"  {line}")
    for limit in plan.limits:
        console.warn(LIMIT_TEXTS[limit])
    for reading in plan.other_readings:
        console.warn(f"Times without a zone are positions in the player. If you meant times of day, write '{reading}'.")
    for loss in plan.dropped_picture:
        chosen_s = (loss.span[1] - loss.span[0]) // 1000
        console.warn(_describe_loss(plan, loss, f"the picture for {loss.count} of the {chosen_s} s that you chose"))
    for loss in plan.dropped_events:
        console.warn(_describe_loss(plan, loss, f"{format_count(loss.count, 'event')} of the chosen time"))


def _describe_loss(plan: "ExcerptPlan", loss: "RoundingLoss", what: str) -> str:
    def times(spans: Sequence[Span]) -> str:
        return format_times_of_day(spans, plan.origin, plan.zone) if plan.zone else format_spans(spans)

    problem = f"Rounding leaves out {what}, in {times(loss.times)}."
    if loss.suggestion is None:
        return f"{problem} No wider span helps without covering withheld or unprovable time."
    return (
        f"{problem} To keep {loss.regained} of {loss.count}, add --include {shell_word(loss.suggestion)}, "
        f"which also discloses {times(loss.added)}."
    )


def _describe_records(plan: "ExcerptPlan") -> Iterator[str]:
    records = plan.records
    yield f"its time, {format_time(records.started)} to {format_time(records.ended)}"
    yield "the recorder's key, account and settings, and the amount of activity every 30 seconds"
    yield from (f"the guest with key {key}" for key in records.guests)
    yield from (f"the times of gaps with the reason: {reason}" for reason in records.gaps)
    yield from (f"the note: {note}" for note in records.notes)
    if records.has_policy:
        yield "the guest policy"
