"""What the last look at a node found, kept in its home: a node that was begun anew tells nothing twice, and whoever asks need not look again."""

import json
from collections.abc import Mapping
from contextlib import suppress
from dataclasses import asdict, dataclass, field
from typing import Any

from consensus.ids import Millis
from node.alerts import UNREADABLE
from node.alerts.rules import HeldAlert
from node.config import Home
from pipeline import durable


@dataclass(frozen=True, slots=True)
class NodeWatch:
    """One look."""

    looked: Millis = Millis(0)  # noqa: RUF009 - no more than an integer
    found: Mapping[str, str] = field(default_factory=dict)
    """A sentence by the code of each finding."""
    held: Mapping[str, HeldAlert] = field(default_factory=dict)
    """By the names of alerts."""
    figures: Mapping[str, int] = field(default_factory=dict)
    """What the next look compares with, and what metrics tell beside a status."""

    @property
    def firing(self) -> dict[str, HeldAlert]:
        """What was told, and is not over."""
        return {name: one for name, one in self.held.items() if one.told}


def watched(home: Home) -> NodeWatch:
    """The last look; an empty one where nobody looked yet, or the file is none."""
    with suppress(OSError, *UNREADABLE):
        facts: Mapping[str, Any] = json.loads((home.alerts / "watched").read_bytes())
        found = {str(code): str(says) for code, says in facts["found"].items()}
        held = {
            str(name): HeldAlert(
                Millis(int(one["since"])), Millis(int(one["seen"])), str(one["says"]), one["told"] is True
            )
            for name, one in facts["held"].items()
        }
        figures = {str(name): int(one) for name, one in facts["figures"].items()}
        return NodeWatch(Millis(int(facts["looked"])), found, held, figures)
    return NodeWatch()


def keep_watched(home: Home, one: NodeWatch) -> None:
    """Keep a look for the next one; raises OSError."""
    home.alerts.mkdir(mode=0o700, exist_ok=True)
    facts = {**asdict(one), "held": {name: held._asdict() for name, held in one.held.items()}}
    durable.replace(home.alerts / "watched", json.dumps(facts, ensure_ascii=False).encode("utf-8", "replace"))
