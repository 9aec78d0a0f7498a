"""The job of upkeep that keeps the search index current, or removes it once it is turned off."""

import os
from typing import Final

from consensus.time_units import HOUR_MS
from node.upkeep.declaration import (
    JobContext,
    TriggerInputs,
    UpkeepJob,
    UpkeepOutcome,
)

_OFF: Final = "off"


def _index(context: JobContext) -> UpkeepOutcome:
    from node.search.indexer import lower_priority, update_index

    cpu_share = lower_priority() if context.has_own_process else 1
    problems = update_index(context.home, context.keys(), cpu_share, lambda _line: context.progress(0, 0))
    return UpkeepOutcome(waiting={"index": problems[-1]} if problems else {})


def _trigger(inputs: TriggerInputs) -> object:
    has_index = os.path.exists(inputs.home.search.path)
    if not inputs.config.search_index:
        return _OFF if has_index else None
    closed, deleted = inputs.sessions["closed"], inputs.sessions["deleted"]
    return (closed, deleted, inputs.config.search_languages, has_index) if closed else None


INDEX: Final = UpkeepJob(
    "index",
    "indexing",
    "index",
    _index,
    _trigger,
    gap_ms=5_000,
    retry_ms=HOUR_MS,
    patience_ms=None,
    urgent_trigger=_OFF,
)
