"""What `export`, `verify` and `extract` print about an excerpt."""

from collections.abc import Iterator
from typing import TYPE_CHECKING, Final

from node.sessions.export.coverage import ExcerptCoverage, format_spans
from node.text.console import Console, format_time
from pipeline.stream import Stream

if TYPE_CHECKING:
    from node.proofs.excerpt_plan import ExcerptPlan

_NAMES: Final = {Stream.VIDEO: "picture", Stream.SOUND: "sound", Stream.AUDIT: "trail"}


def print_coverage(coverage: ExcerptCoverage, console: Console) -> None:
    """Print the times that each stream covers, and those that are withheld."""
    for stream, name in _NAMES.items():
        if stream in coverage.disclosed:
            console.say(f"  {name:8} {format_spans(coverage.disclosed[stream])}")
    console.say(f"  WITHHELD {format_spans(coverage.withheld)}")


def print_plan(plan: "ExcerptPlan", console: Console) -> None:
    """Print everything that an excerpt will disclose, and warn of what it cannot prove or hide."""
    from node.proofs.excerpt_plan import LIMIT_TEXTS  # loads the video code

    console.say(plan.headline)
    console.say(f"  chosen   {format_spans(plan.requested)}; cuts round inwards")
    print_coverage(plan, console)
    console.say("The signed records still show, for the whole session:")
    for line in _describe_records(plan):
        console.say(f"  {line}")
    for limit in plan.limits:
        console.warn(LIMIT_TEXTS[limit])


def _describe_records(plan: "ExcerptPlan") -> Iterator[str]:
    records = plan.records
    yield f"its time, {format_time(records.started)} to {format_time(records.ended)}"
    yield "your key and account, the recorder's settings, and the amount of activity every 30 seconds"
    yield from (f"the guest with key {key}" for key in records.guests)
    yield from (f"the times of gaps with the reason: {reason}" for reason in records.gaps)
    yield from (f"the note: {note}" for note in records.notes)
    if records.has_policy:
        yield "the guest policy"
