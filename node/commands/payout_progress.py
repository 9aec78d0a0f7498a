"""The progress display of `payout send`."""

from collections.abc import Mapping
from typing import Any

from node.console import Console, Progress


class SendingDisplay:
    """Shows how many transactions are finished, and prints each new problem at once, also without a terminal."""

    def __init__(self, console: Console, progress: Progress) -> None:
        self._console = console
        self._progress = progress
        self._shown = ""
        progress.show("checking the batch on TRON")

    def update(self, facts: Mapping[str, Any]) -> None:
        """Display a progress event of the daemon."""
        _count, _, reason = facts.get("problem", "").partition(": ")
        if reason and reason != self._shown:
            self._shown = reason
            self._progress.end()
            self._console.warn(facts["problem"])
        self._progress.show(f"{facts['done']} of {facts['of']} transactions finished")
