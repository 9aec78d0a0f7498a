"""The DHT's bounded, expiring storage for other nodes: signed values and provider records.

A value is stored only if the validator for its key's namespace (`/namespace/…`) accepts it and returns its sequence
number and expiry. Of two values the newer wins, compared by sequence, then expiry, then bytes, so that all nodes agree.
Nothing is kept longer than `value_ms` unless it is republished. When the store is full, the value with the latest
expiry is evicted first, because a flood asks for the longest lifetime. (One that asks for less is bounded by the
per-peer quota.)

A peer can announce only itself as a provider. When that store is full, existing providers can still renew.

Source: libp2p specs, kad-dht ("Entry validation", "Content routing"); docs/internals/architecture.md.
"""

from bisect import bisect_left, insort
from collections.abc import Mapping
from dataclasses import dataclass
from enum import Enum
from typing import NamedTuple, Protocol

from consensus.ids import Millis, NodeId
from consensus.time_units import HOUR_MS


class Freshness(NamedTuple):
    """The sequence number and expiry that a validator reads from a valid value."""

    sequence: int
    expires: Millis


class Validator(Protocol):
    """Validates the values of one namespace. It must be pure, because it runs on every value that any peer sends."""

    def __call__(self, key: bytes, value: bytes, now: Millis, /) -> Freshness | None:
        """Return the value's freshness, or None if it is not valid for its key or its signature is wrong."""


@dataclass(frozen=True, slots=True)
class StoredLimits:
    """Storage limits: at most 2,048 × 16 KiB of values and 8,192 × 4 × 256 B of providers, 40 MiB in all."""

    values: int = 2_048
    values_per_peer: int = 128  # new keys per peer; one that republishes for others spreads them over its neighbours
    value_bytes: int = 16_384
    value_ms: int = 48 * HOUR_MS  # as in libp2p
    provisions: int = 8_192  # pairs of key and provider
    provisions_per_key: int = 20
    provisions_per_peer: int = 256
    provision_ms: int = 24 * HOUR_MS  # libp2p specs, "Content routing"
    addresses: int = 4  # addresses kept per provider


class ValueStoreResult(Enum):
    """The outcome of storing a value."""

    YES = "kept"
    OLDER = "older than what is held"
    FULL = "no room for it"


class ValidatedValue(NamedTuple):
    """A validated value and its freshness. Of two, the greater is kept."""

    freshness: Freshness
    value: bytes


class _Held(NamedTuple):
    best: ValidatedValue
    until: Millis
    sender: NodeId  # the peer that first stored the key


class Values:
    """The stored values, by key."""

    def __init__(self, validators: Mapping[str, Validator], limits: StoredLimits) -> None:
        self._validators = validators
        self._limits = limits
        self._held: dict[bytes, _Held] = {}
        self._order: list[tuple[Millis, bytes]] = []  # earliest expiry first
        self._counts: dict[NodeId, int] = {}

    def __len__(self) -> int:
        return len(self._held)

    def validate(self, now: Millis, key: bytes, value: bytes) -> ValidatedValue | None:
        """Validate a value. Return None if it is too long, expired, in an unknown namespace or rejected."""
        if len(value) > self._limits.value_bytes or not key.startswith(b"/"):
            return None
        validator = self._validators.get(key[1:].partition(b"/")[0].decode("ascii", "replace"))
        freshness = validator(key, value, now) if validator is not None else None
        return None if freshness is None or freshness.expires <= now else ValidatedValue(freshness, value)

    def get(self, now: Millis, key: bytes) -> ValidatedValue | None:
        """Return the unexpired value for a key, or None."""
        held = self._held.get(key)
        return held.best if held is not None and held.until > now else None

    def put(self, now: Millis, key: bytes, value: ValidatedValue, sender: NodeId) -> ValueStoreResult:
        """Store a validated value, unless a newer one is stored or there is no space."""
        held = self._held.get(key)
        if held is not None and held.until > now and held.best > value:
            return ValueStoreResult.OLDER
        until = Millis(min(value.freshness.expires, now + self._limits.value_ms))
        if held is None:
            if self._counts.get(sender, 0) >= self._limits.values_per_peer:
                return ValueStoreResult.FULL
            if len(self._held) >= self._limits.values:
                if (until, key) > self._order[-1]:
                    return ValueStoreResult.FULL
                self._drop(self._order[-1][1])
            self._counts[sender] = self._counts.get(sender, 0) + 1
        else:
            del self._order[bisect_left(self._order, (held.until, key))]
            sender = held.sender
        self._held[key] = _Held(value, until, sender)
        insort(self._order, (until, key))
        return ValueStoreResult.YES

    def sweep(self, now: Millis) -> None:
        """Delete expired values."""
        while self._order and self._order[0][0] <= now:
            self._drop(self._order[0][1])

    def _drop(self, key: bytes) -> None:
        held = self._held.pop(key)
        del self._order[bisect_left(self._order, (held.until, key))]
        left = self._counts[held.sender] - 1
        if left:
            self._counts[held.sender] = left
        else:
            del self._counts[held.sender]


class _Provider(NamedTuple):
    until: Millis
    addresses: tuple[bytes, ...]


class ProviderRecords:
    """The stored provider records, by key."""

    def __init__(self, limits: StoredLimits) -> None:
        self._limits = limits
        self._providers: dict[bytes, dict[NodeId, _Provider]] = {}
        self._counts: dict[NodeId, int] = {}
        self._total = 0

    def __len__(self) -> int:
        return self._total

    def add(self, now: Millis, key: bytes, node: NodeId, addresses: tuple[bytes, ...]) -> bool:
        """Record that a node provides a key. Return False if there is no space."""
        limits = self._limits
        provider = _Provider(Millis(now + limits.provision_ms), addresses[: limits.addresses])
        providers = self._providers.get(key, {})
        if node not in providers:
            count = self._counts.get(node, 0)
            if (
                len(providers) >= limits.provisions_per_key
                or count >= limits.provisions_per_peer
                or self._total >= limits.provisions
            ):
                return False
            self._counts[node] = count + 1
            self._total += 1
            self._providers[key] = providers
        providers[node] = provider
        return True

    def of(self, now: Millis, key: bytes) -> list[tuple[NodeId, tuple[bytes, ...]]]:
        """Return a key's unexpired providers and the addresses they gave."""
        providers = self._providers.get(key, {})
        return [(node, provider.addresses) for node, provider in providers.items() if provider.until > now]

    def sweep(self, now: Millis) -> None:
        """Delete provider records that were not renewed in time."""
        for key, providers in list(self._providers.items()):
            for node in [node for node, provider in providers.items() if provider.until <= now]:
                del providers[node]
                self._total -= 1
                self._counts[node] -= 1
                if not self._counts[node]:
                    del self._counts[node]
            if not providers:
                del self._providers[key]
