"""The stored result of the last health check, so that a restart repeats no alert and readers need not check again."""

import json
from collections.abc import Mapping
from dataclasses import asdict, dataclass, field
from typing import Any, Final

from consensus.ids import Millis
from node.alerts import overflow, parse_cause
from node.alerts.rules import HeldAlert, HeldCause
from node.files.state_file import OnDamage, StateFile
from node.home.data_directory import Home


@dataclass(frozen=True, slots=True)
class HealthState:
    """The result of one health check."""

    looked: Millis = Millis(0)  # noqa: RUF009 - no more than an integer
    found: Mapping[str, str] = field(default_factory=dict)
    """The message of each finding, by code."""
    held: Mapping[str, HeldAlert] = field(default_factory=dict)
    """The state of each rule, by alert name."""
    figures: Mapping[str, int] = field(default_factory=dict)
    """Values for the next check to compare with, which the metrics also export."""

    @property
    def firing(self) -> dict[str, HeldAlert]:
        """The alerts that have fired and are not resolved."""
        return {name: condition for name, condition in self.held.items() if condition.told}


def _parse_held(fields: Mapping[str, Any]) -> HeldAlert:
    since, seen = Millis(int(fields["since"])), Millis(int(fields["seen"]))
    causes = tuple(
        HeldCause(parse_cause(cause), Millis(int(began)), Millis(int(last_seen)), Millis(int(told)))
        for cause, began, last_seen, told in fields.get("causes", ())
    )
    return HeldAlert(since, seen, str(fields["says"]), fields["told"] is True, causes)


def _parse(data: bytes) -> HealthState:
    record: Mapping[str, Any] = json.loads(data)
    findings = {str(code): str(message) for code, message in record["found"].items()}
    held = {str(name): _parse_held(fields) for name, fields in record["held"].items()}
    figures = {str(name): int(value) for name, value in record["figures"].items()}
    return HealthState(Millis(int(record["looked"])), findings, held, figures)


HEALTH_STATE: Final = StateFile("alerts/watched", _parse, OnDamage.REBUILD, "current alerts are sent again")


def load_health_state(home: Home) -> HealthState:
    """Load the last result; an empty one if there is none or its file is damaged."""
    return HEALTH_STATE.read(overflow.current(home, home.alerts / "watched")) or HealthState()


def store_health_state(home: Home, state: HealthState) -> None:
    """Store a result for the next check. Raises OSError."""
    record = {**asdict(state), "held": {name: held._asdict() for name, held in state.held.items()}}
    overflow.write(home, home.alerts / "watched", json.dumps(record, ensure_ascii=False).encode("utf-8", "replace"))
