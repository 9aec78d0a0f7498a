"""The values and provider records that this node publishes, with their republishing schedule.

They are stored in the "dht" table under ("value", key) and ("provided", key), and reloaded at the next start.

Source: Kademlia §2.5; libp2p specs, kad-dht ("Content routing").
"""

from collections.abc import Iterable, Iterator
from dataclasses import dataclass
from typing import TYPE_CHECKING, Final

from consensus.ids import Millis
from consensus.time_units import HOUR_MS
from node.overlay.kademlia.queries import Provide, PutValue
from node.overlay.machine import Action, Persist

if TYPE_CHECKING:
    import random

TABLE: Final = "dht"
VALUE: Final = "value"
PROVIDED: Final = "provided"


@dataclass(frozen=True, slots=True)
class PublishLimits:
    """Limits and intervals for publishing. Values take at most 1,024 × 16 KiB, or 16 MiB."""

    entries: int = 1_024  # of each kind
    republish_ms: int = 6 * HOUR_MS  # a quarter of a provider record's lifetime, since nodes go offline for hours
    start_ms: int = 600_000  # everything is republished within this time after startup


class PublishedRecords:
    """A node's own values and provider records, by key."""

    def __init__(self, rng: "random.Random", limits: PublishLimits, kept: Iterable[Persist]) -> None:
        self._rng = rng
        self._limits = limits
        self._values: dict[bytes, bytes] = {}
        self.provided: dict[bytes, None] = {}
        self._again: dict[tuple[str, bytes], Millis] = {}
        for row in kept:
            match row.key:
                case ("value", bytes() as key) if row.value is not None:
                    self._values[key] = row.value
                case ("provided", bytes() as key):
                    self.provided[key] = None
                case _:
                    raise ValueError(f"{row.key!r} is not a valid key in the table {TABLE}")

    def start(self, now: Millis) -> None:
        """Schedule all stored records for republishing soon, spread over time."""
        names = [(VALUE, key) for key in self._values] + [(PROVIDED, key) for key in self.provided]
        for name in names:
            self._again[name] = Millis(now + self._rng.randrange(self._limits.start_ms))

    def put(self, now: Millis, key: bytes, value: bytes) -> list[Action] | None:
        """Start publishing a value. Return None if the limit has been reached."""
        held = self._values.get(key)
        if held is None and len(self._values) >= self._limits.entries:
            return None
        self._values[key] = value
        self._postpone(now, (VALUE, key))
        return [] if held == value else [Persist(TABLE, (VALUE, key), value)]

    def provide(self, now: Millis, key: bytes) -> list[Action] | None:
        """Start providing a key. Return None if the limit has been reached."""
        known = key in self.provided
        if not known and len(self.provided) >= self._limits.entries:
            return None
        self.provided[key] = None
        self._postpone(now, (PROVIDED, key))
        return [] if known else [Persist(TABLE, (PROVIDED, key), b"")]

    def withdraw(self, key: bytes) -> list[Action]:
        """Stop publishing and providing a key."""
        actions: list[Action] = []
        if self._values.pop(key, None) is not None:
            del self._again[VALUE, key]
            actions.append(Persist(TABLE, (VALUE, key), None))
        if key in self.provided:
            del self.provided[key], self._again[PROVIDED, key]
            actions.append(Persist(TABLE, (PROVIDED, key), None))
        return actions

    def due(self, now: Millis) -> Iterator[PutValue | Provide]:
        """Yield the commands for the records that are due for republishing."""
        for (kind, key), at in self._again.items():
            if at <= now:
                yield PutValue(key, self._values[key]) if kind == VALUE else Provide(key)

    def _postpone(self, now: Millis, name: tuple[str, bytes]) -> None:
        # jitter spreads out records that were added together
        early = self._rng.randrange(self._limits.republish_ms // 8)
        self._again[name] = Millis(now + self._limits.republish_ms - early)
