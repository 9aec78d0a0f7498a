"""Moving a node to a new onion: both answer for a while, and a crash at any moment goes on where it was.

    rotate:  make and keep `next` → serve it → dial it → sign the record, keep it; next is current, current is old
    overlap: both answer                              → after `old_until` end the old one and forget its seed

What is kept is written before what it allows is done, so that no onion is told to peers whose seed could be lost, and none is
served whose seed is forgotten. Peers learn both from our entry in the directory, which lives for half of the overlap: who has an
entry that names the old onion alone still reaches us there.
Source: node.tor.onion (the record and its signatures); docs/architecture.md.
"""

import secrets
import time
from collections.abc import Callable, Mapping
from contextlib import suppress
from dataclasses import dataclass, field, replace
from typing import Annotated, ClassVar, Final

import trio

from consensus.errors import LucidError
from consensus.ids import Millis, Network, NodeId
from consensus.records import Size, unpack
from consensus.signing import KeyPair
from node.net.endpoints import Endpoint
from node.net.nursery import bare_nursery
from node.tor.interface import OnionService, Tor
from node.tor.onion import Bytes32, Onion, OnionRotation, SignedOnion, onion_of, sign_rotation
from node.tor.socks import DialFailedError

OVERLAP_MS: Final = 14 * 24 * 3_600_000
_NEVER: Final = Millis(0)
_LOOK_S: Final = 3600.0
"""How often the clock is looked at, which may have been set, or have gone on while the machine slept."""
_PROBES: Final = 8
_PROBE_S: Final = 5.0


class RotationUnderwayError(LucidError):
    """The onion before still answers: another rotation would leave the peers who know only that one behind."""


class NewOnionUnreachableError(LucidError):
    """The new onion was published and could not be dialled, so nobody was told of it; rotating again goes on with it."""


@dataclass(frozen=True, slots=True)
class OnionKeys:
    """All that has to be kept of a node's onions; seeds are 32 bytes, and secret."""

    VERSION: ClassVar = 1
    current: Annotated[bytes, Size(32)] = field(repr=False)
    seq: int = 0
    """Of the newest record about them; each is above the one before."""
    next: Bytes32 | None = field(repr=False, default=None)
    """Made, and told to nobody yet."""
    old: Bytes32 | None = field(repr=False, default=None)
    old_until: Millis = _NEVER
    record: bytes = b""
    """The signed rotation to `current`; empty before the first."""

    @property
    def since(self) -> Millis | None:
        """When the node moved to `current`, Unix ms; None if it never moved."""
        return unpack(OnionRotation, unpack(SignedOnion, self.record).body).not_before if self.record else None


def wall() -> Millis:
    """Unix ms by this machine's clock."""
    return Millis(time.time_ns() // 1_000_000)


class RotatingOnion:
    """The onion that a node is met under, and for a while the one before.

    `save` returns when what it was given survives a crash. `now` is Unix ms.
    """

    def __init__(
        self,
        tor: Tor,
        keys: OnionKeys,
        save: Callable[[OnionKeys], None] = lambda _keys: None,
        *,
        now: Callable[[], Millis] = wall,
        seed: Callable[[], bytes] = lambda: secrets.token_bytes(32),
    ) -> None:
        self._tor, self._save, self.now, self._seed = tor, save, now, seed
        self._ports: Mapping[int, Endpoint] = {}
        self._readers: tuple[str, ...] = ()
        self._rotating = trio.Lock()
        self.changed = trio.Event()
        """Set, and another in its place, when what is served changes."""
        self.keys = keys

    @property
    def onion(self) -> Onion:
        """The one to tell."""
        return onion_of(self.keys.current)

    @property
    def onions(self) -> tuple[Onion, ...]:
        """Those that answer, the newest first."""
        old = self.keys.old if self.now() < self.keys.old_until else None
        return (self.onion,) if old is None else (self.onion, onion_of(old))

    async def run(self, ports: Mapping[int, Endpoint], readers: tuple[str, ...] = ()) -> None:
        """Serves them until cancelled, and ends the old one when its time is over; a rotation that was begun is not finished."""
        self._ports, self._readers = ports, readers
        async with bare_nursery() as nursery:
            nursery.start_soon(self._serve, self.keys.current)
            if self.keys.old is not None and self.now() < self.keys.old_until:
                nursery.start_soon(self._serve, self.keys.old)
            while True:
                changed = self.changed
                if self.keys.old is None:
                    await changed.wait()
                elif (left := self.keys.old_until - self.now()) > 0:
                    with trio.move_on_after(min(left / 1000, _LOOK_S)):
                        await changed.wait()
                else:
                    await self._forget(self.keys.old)

    async def withdraw(self) -> None:
        """Ends all of them until the next `run`."""
        for seed in (self.keys.current, self.keys.old, self.keys.next):
            if seed is not None:
                await self._tor.withdraw(onion_of(seed))

    def recheck(self) -> None:
        """Looks at the clock at once: it was set."""
        self.changed.set()
        self.changed = trio.Event()

    async def rotate(
        self, identity: KeyPair, network: Network, *, overlap_ms: int = OVERLAP_MS, emergency: bool = False
    ) -> bytes:
        """Moves to a new onion and returns the signed record of it; takes as long as publishing and dialling it.

        An emergency is for an old key that others have: it ends at once, and the record is of the identity alone. Raises
        RotationUnderway while the onion before answers, unless in an emergency, and NewOnionUnreachable.
        """
        async with self._rotating:
            if self.keys.old is not None and not emergency:
                raise RotationUnderwayError("the onion before this one still answers: rotate when its time is over")
            if self.keys.old is not None:
                await self._forget(self.keys.old)
            if self.keys.next is None:
                self._keep(replace(self.keys, next=self._seed()))
            seed = self.keys.next
            assert seed is not None
            await self._serve(seed)
            await self._reach(onion_of(seed))
            self._keep(
                _moved(self.keys, seed, identity, network, self.now(), 0 if emergency else overlap_ms, emergency)
            )
            if emergency and self.keys.old is not None:
                await self._forget(self.keys.old)
            return self.keys.record

    async def _serve(self, seed: bytes) -> None:
        await self._tor.serve(OnionService(seed, self._ports, self._readers))

    async def _reach(self, onion: Onion) -> None:
        """Dials it through our own tor, on new circuits."""
        why = ""
        for _ in range(_PROBES):
            try:
                await trio.aclose_forcefully(await self._tor.dial(onion, next(iter(self._ports)), secrets.token_hex(8)))
            except DialFailedError as failed:
                why = str(failed)
            else:
                return
            await trio.sleep(_PROBE_S)
        raise NewOnionUnreachableError(f"{why}; nobody was told of it, and rotating again goes on with it")

    async def _forget(self, seed: bytes) -> None:
        """Ends the old onion; streams that are open stay."""
        await self._tor.withdraw(onion_of(seed))
        if self.keys.old == seed:
            keys = replace(self.keys, old=None, old_until=_NEVER)
            with suppress(OSError):  # a full disk: its time is over, and the next start forgets it
                self._save(keys)
            self.keys = keys
            self.recheck()

    def _keep(self, keys: OnionKeys) -> None:
        self._save(keys)
        self.keys = keys
        self.recheck()


def _moved(
    keys: OnionKeys, seed: bytes, identity: KeyPair, network: Network, now: Millis, overlap_ms: int, emergency: bool
) -> OnionKeys:
    """What is kept from a move on."""
    old, new = KeyPair.from_seed(keys.current), KeyPair.from_seed(seed)
    until = Millis(now + overlap_ms)
    body = OnionRotation(NodeId(identity.public), old.public, new.public, keys.seq + 1, now, until, emergency)
    signers = (None, None) if emergency else (old, new)
    record = sign_rotation(body, identity, network, old=signers[0], new=signers[1])
    return OnionKeys(seed, keys.seq + 1, None, keys.current, until, record)
