"""Fault injection for testing clients: false, late, empty or failed responses."""

from collections.abc import Mapping
from typing import Any, NamedTuple


class AnswerFault(NamedTuple):
    """A fault to inject into the sandbox's next HTTP responses for a URL path."""

    path: str = ""
    """A path prefix such as "wallet/getaccount"; empty matches every path."""
    times: int = 1
    status: int = 200
    """A status other than 200, such as 429 or 503, replaces the response."""
    late_ms: int = 0
    empty: bool = False
    lost: bool = False
    """Whether to acknowledge a transaction and then drop it."""
    change: Mapping[str, object] = {}
    """Values that override the response's, such as {"balance": 1}."""


class FaultList:
    """The queue of pending faults."""

    def __init__(self) -> None:
        self._waiting: list[AnswerFault] = []

    def add(self, asked: Mapping[str, Any]) -> None:
        """Queue a fault. Raises TypeError for unknown fields."""
        self._waiting.append(AnswerFault(**asked))

    def clear(self) -> None:
        """Remove all pending faults."""
        self._waiting.clear()

    def take(self, path: str) -> AnswerFault:
        """Return and consume the next queued fault that matches a URL path; a fault with no effect if none does."""
        for at, fault in enumerate(self._waiting):
            if path.startswith(fault.path):
                self._waiting[at : at + 1] = [fault._replace(times=fault.times - 1)] if fault.times > 1 else []
                return fault
        return AnswerFault()


def override(answer: Any, change: Any) -> Any:
    """Return a response with values overridden, recursively."""
    if not isinstance(answer, dict) or not isinstance(change, Mapping):
        return change
    return answer | {name: override(answer.get(name), value) for name, value in change.items()}
