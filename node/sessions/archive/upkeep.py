"""The jobs of upkeep that deliver and collect recordings. status.py alerts for them."""

from functools import partial
from typing import Final

from consensus.time_units import HOUR_MS, MINUTE_MS
from node.exits import CommandError
from node.sessions.archive.links import ArchiveLinks, Side
from node.upkeep.declaration import JobContext, TriggerInputs, UpkeepJob, UpkeepOutcome, modified


def _run(side: Side, context: JobContext) -> UpkeepOutcome:
    from node.sessions.archive.collecting import collect
    from node.sessions.archive.sending import deliver
    from node.sessions.local_fallback import NodeCaller

    caller = NodeCaller(context.home, None)
    caller.secrets = context.keys()
    results = (deliver if side == "to" else collect)(caller, context.now, context.progress)
    if side == "from":  # its interval is shorter than most delays of a retry
        return UpkeepOutcome()
    waiting = {
        one.name: one.problem or f"{one.name} has not answered yet" for one in results if one.problem or one.waiting
    }
    return UpkeepOutcome(waiting=waiting)


def _trigger(side: Side, inputs: TriggerInputs) -> object:
    links = ArchiveLinks(inputs.home.archive)
    try:
        keys = links.keys(side)
    except CommandError:
        return "unreadable"  # the job reports it
    if not keys:
        return None
    if side == "from":
        return modified(links.path / side), [modified(links.path / "news" / key) for key in keys]
    queues = [modified(links.path / queue / key) for queue in ("owed", "changed", "asked") for key in keys]
    counts = inputs.sessions["closed"], inputs.sessions["deleted"], inputs.sessions.get("edits")
    return modified(links.path / side), counts, queues


DELIVERY: Final = UpkeepJob(
    "delivery",
    "delivering recordings",
    "delivery",
    partial(_run, "to"),
    partial(_trigger, "to"),
    interval_ms=HOUR_MS,
    gap_ms=10_000,
    patience_ms=None,
)
COLLECTION: Final = UpkeepJob(
    "collection",
    "collecting recordings",
    "collection",
    partial(_run, "from"),
    partial(_trigger, "from"),
    interval_ms=5 * MINUTE_MS,
    gap_ms=10_000,
    patience_ms=None,
)
