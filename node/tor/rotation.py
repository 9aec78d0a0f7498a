"""Crash-safe rotation of a node's onion address, with a period in which both addresses work.

    rotate:  create and save `next` → serve it → dial it → save current → old, next → current
    overlap: both addresses work    → after `old_until`, withdraw the old one and delete its seed

State is saved before it is acted on, so no address is announced whose seed could be lost, and none is served whose seed
has been deleted. Peers learn both addresses from our entry in the peer directory. An entry lives for half the overlap,
so a peer whose entry lists only the old address can still reach us.

Source: docs/internals/architecture.md.
"""

import secrets
from collections.abc import Callable, Mapping
from contextlib import suppress
from dataclasses import dataclass, field, replace
from typing import Annotated, ClassVar, Final

import trio

from consensus.errors import LucidError
from consensus.ids import Millis
from consensus.records import Size, unpack
from consensus.time_units import DAY_MS
from node.net.endpoints import Endpoint
from node.runtime.calendar_waits import wait_for_moment
from node.runtime.nursery import bare_nursery
from node.tor.interface import OnionService, Tor
from node.tor.onion import Bytes32, Onion, OnionRotation, SignedOnion, onion_of
from node.tor.socks import DialFailedError
from pipeline.clock import wall_ms

OVERLAP_MS: Final = 14 * DAY_MS
_NEVER: Final = Millis(0)
_PROBES: Final = 8
_PROBE_S: Final = 5.0


class RotationUnderwayError(LucidError):
    """The previous address is still active. Rotating again would cut off peers that know only that address."""


class NewOnionUnreachableError(LucidError):
    """The new onion service was published but is unreachable, so it was not announced. The next rotation reuses it."""


@dataclass(frozen=True, slots=True)
class OnionKeys:
    """The persistent state of a node's onion services. Seeds are 32 bytes and secret."""

    VERSION: ClassVar = 1
    current: Annotated[bytes, Size(32)] = field(repr=False)
    seq: int = 0
    """The number of rotations so far."""
    next: Bytes32 | None = field(repr=False, default=None)
    """A seed that has been generated but not yet announced."""
    old: Bytes32 | None = field(repr=False, default=None)
    old_until: Millis = _NEVER
    """The time of the last rotation plus `OVERLAP_MS`. It outlives `old`, since it also dates `current`."""
    record: bytes = b""
    """A `SignedOnion`, if release 0.4.0 or earlier made the last rotation. Only its time is read."""

    @property
    def since(self) -> Millis | None:
        """The time of the rotation to `current` in Unix ms, or None if there has been no rotation."""
        if self.record:
            return unpack(OnionRotation, unpack(SignedOnion, self.record).body).not_before
        return Millis(self.old_until - OVERLAP_MS) if self.old_until else None


class RotatingOnion:
    """A node's current onion service and, during the overlap, its previous one.

    `save` must make its argument durable before returning. `now` returns Unix ms.
    """

    def __init__(
        self,
        tor: Tor,
        keys: OnionKeys,
        save: Callable[[OnionKeys], None] = lambda _keys: None,
        *,
        now: Callable[[], Millis] = wall_ms,
    ) -> None:
        self._tor = tor
        self._save = save
        self.now = now
        self._ports: Mapping[int, Endpoint] = {}
        self._readers: tuple[str, ...] = ()
        self._rotating = trio.Lock()
        self.changed = trio.Event()
        """Set and replaced whenever the hosted services change."""
        self.keys = keys

    @property
    def onion(self) -> Onion:
        """The current address, which is the one to announce."""
        return onion_of(self.keys.current)

    @property
    def onions(self) -> tuple[Onion, ...]:
        """All active addresses, newest first."""
        old = self.keys.old if self.now() < self.keys.old_until else None
        return (self.onion,) if old is None else (self.onion, onion_of(old))

    async def run(self, ports: Mapping[int, Endpoint], readers: tuple[str, ...] = ()) -> None:
        """Host the services until cancelled, and withdraw the old one when the overlap ends.

        An interrupted rotation is not resumed here.
        """
        self._ports = ports
        self._readers = readers
        async with bare_nursery() as nursery:
            nursery.start_soon(self._serve, self.keys.current)
            if self.keys.old is not None and self.now() < self.keys.old_until:
                nursery.start_soon(self._serve, self.keys.old)
            while True:
                changed = self.changed
                if self.keys.old is None:
                    await changed.wait()
                elif self.now() < self.keys.old_until:
                    await wait_for_moment(self.keys.old_until, self.now, unless=changed)
                else:
                    await self._forget(self.keys.old)

    async def withdraw(self) -> None:
        """Withdraw all services until the next `run`."""
        for seed in (self.keys.current, self.keys.old, self.keys.next):
            if seed is not None:
                await self._tor.withdraw(onion_of(seed))

    def recheck(self) -> None:
        """Check the clock immediately, for example after it has been set."""
        self.changed.set()
        self.changed = trio.Event()

    async def rotate(self, *, emergency: bool = False) -> None:
        """Publish and dial a new onion service, and switch to it.

        Use `emergency` if the old key is compromised: the old service is withdrawn immediately.

        Raises NewOnionUnreachableError, or RotationUnderwayError if the previous address is still active and this is
        not an emergency.
        """
        async with self._rotating:
            if self.keys.old is not None and not emergency:
                raise RotationUnderwayError(
                    "the previous onion address is still active: rotate again after it has expired"
                )
            if self.keys.old is not None:
                await self._forget(self.keys.old)
            if self.keys.next is None:
                self._commit(replace(self.keys, next=secrets.token_bytes(32)))
            seed = self.keys.next
            assert seed is not None
            await self._serve(seed)
            await self._reach(onion_of(seed))
            former = self.keys.current
            until = Millis(self.now() + OVERLAP_MS)
            self._commit(OnionKeys(seed, self.keys.seq + 1, old=None if emergency else former, old_until=until))
            if emergency:
                await self._tor.withdraw(onion_of(former))

    async def _serve(self, seed: bytes) -> None:
        await self._tor.serve(OnionService(seed, self._ports, self._readers))

    async def _reach(self, onion: Onion) -> None:
        """Dial the service through our own tor on new circuits, with retries."""
        why = ""
        for _ in range(_PROBES):
            try:
                await trio.aclose_forcefully(await self._tor.dial(onion, next(iter(self._ports)), secrets.token_hex(8)))
            except DialFailedError as failed:
                why = str(failed)
            else:
                return
            await trio.sleep(_PROBE_S)
        raise NewOnionUnreachableError(
            f"{why}; the new address was not announced: rotate again to retry with the same address"
        )

    async def _forget(self, seed: bytes) -> None:
        """Withdraw the old service and delete its seed. Open streams are unaffected."""
        await self._tor.withdraw(onion_of(seed))
        if self.keys.old == seed:
            keys = replace(self.keys, old=None)
            with suppress(OSError):  # disk full: the seed has expired, so the next start deletes it
                self._save(keys)
            self.keys = keys
            self.recheck()

    def _commit(self, keys: OnionKeys) -> None:
        self._save(keys)
        self.keys = keys
        self.recheck()
