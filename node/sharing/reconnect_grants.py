"""Agreements by which a guest comes to a desktop again without another invitation, as both nodes keep them.

Host and guest have signed the same record. `entry` is the public half of what the guest's phrase and his node's key make together
(node/wallet/phrase), so neither the host nor a thief of one half can come in his place. Whoever takes his own copy away ends it.
"""

import fcntl
import os
from collections.abc import Iterator, Sequence
from contextlib import contextmanager, suppress
from dataclasses import dataclass, field
from pathlib import Path
from typing import Annotated, ClassVar, Final

from consensus.encoding import MalformedError
from consensus.ids import Digest, Millis, Network, NodeId, SessionId
from consensus.records import Most, Size, pack, unpack
from consensus.signing import digest, verify
from pipeline import durable
from pipeline.proofs.manifest import Role

DOMAIN: Final = "agreement"
DAYS: Final = 30
DAYS_MAX: Final = 730
DAY_MS: Final = 86_400_000
JOINED_MAX: Final = 2
"""Sessions in any 24 hours to which one comes uninvited."""
CHECK_INTERVAL_S: Final = 0.25
"""How often both sides check that an agreement in use is still valid."""


@dataclass(frozen=True, slots=True)
class GuestAgreement:
    """Who may come to whose desktop again, under which policy, and until when."""

    VERSION: ClassVar = 1
    network: Annotated[Network, Size(32)]
    host: Annotated[NodeId, Size(32)]
    guest: Annotated[NodeId, Size(32)]
    session: Annotated[SessionId, Size(32)]
    """The one in which they met."""
    policy: Annotated[bytes, Size(32)]
    """Of that session; every later one needs exactly the same."""
    role: Role
    entry: Annotated[bytes, Size(32)]
    until: Millis

    @property
    def name(self) -> Digest:
        """What both call it."""
        return digest(DOMAIN, self.network, pack(self))

    def is_signed(self, by: NodeId, signature: bytes) -> bool:
        """Whether one of them signed it."""
        return verify(by, signature, DOMAIN, self.network, pack(self))


@dataclass(frozen=True, slots=True)
class JoinedSession:
    """One that a guest came to by an agreement, and when he first did."""

    VERSION: ClassVar = 1
    session: Annotated[SessionId, Size(32)]
    at: Millis


def joined(before: Sequence[JoinedSession], session: SessionId, now: Millis) -> tuple[JoinedSession, ...] | Millis:
    """What counts once a guest has come to this session, too; or, if that are too many, from when on he may come.

    Each counts for 24 hours, in which he may come back to it as often as he likes.
    """
    recent = tuple(one for one in before if one.at + DAY_MS > now)
    if any(one.session == session for one in recent):
        return recent
    if len(recent) >= JOINED_MAX:
        return Millis(recent[-JOINED_MAX].at + DAY_MS)
    return (*recent, JoinedSession(session, now))


@dataclass(frozen=True, slots=True)
class SignedAgreement:
    """It with both signatures, the node's half of the key on the guest's side, and what counts on the host's."""

    VERSION: ClassVar = 1
    agreement: GuestAgreement
    host: Annotated[bytes, Size(64)]
    guest: Annotated[bytes, Size(64)]
    key: Annotated[bytes, Most(32)] = field(default=b"", repr=False)
    joined: Annotated[tuple[JoinedSession, ...], Most(2)] = ()


class Agreements:
    """Those of one home: a file each, by its name."""

    def __init__(self, folder: Path) -> None:
        self._folder = folder

    def kept(self, now: Millis) -> Sequence[SignedAgreement]:
        """Those that still hold, the first to end first."""
        found = [one for path in self._folder.glob("?" * 64) if (one := _read(path)) and one.agreement.until > now]
        return sorted(found, key=lambda one: (one.agreement.until, one.agreement.name))

    def get(self, name: bytes) -> SignedAgreement | None:
        """One of them, also if its time is over."""
        return _read(self._folder / name.hex())

    def keep(self, one: SignedAgreement, now: Millis) -> None:
        """Keep one more, and forget those whose time is over."""
        self._folder.mkdir(mode=0o700, exist_ok=True)
        for path in self._folder.glob("?" * 64):
            if (
                other := _read(path)
            ) is not None and other.agreement.until <= now:  # an unreadable one may still be valid
                path.unlink(missing_ok=True)
        durable.replace(self._folder / one.agreement.name.hex(), pack(one))

    def is_valid(self, name: bytes, now: Millis) -> bool:
        """Return whether an agreement has neither been ended nor expired."""
        signed = self.get(name)
        return signed is not None and now <= signed.agreement.until

    def update(self, signed: SignedAgreement, now: Millis) -> bool:
        """Store a changed agreement, unless it was ended in the meantime; return whether it was stored."""
        with self._locked():
            if not self.is_valid(signed.agreement.name, now):
                return False
            self.keep(signed, now)
            return True

    def end(self, one: SignedAgreement) -> None:
        """Hold to it no longer."""
        with self._locked():
            (self._folder / one.agreement.name.hex()).unlink(missing_ok=True)

    @contextmanager
    def _locked(self) -> Iterator[None]:
        """Keep `share` from writing back an agreement while `again --end` removes it."""
        self._folder.mkdir(mode=0o700, exist_ok=True)
        fd = os.open(self._folder, os.O_RDONLY | os.O_DIRECTORY | os.O_CLOEXEC)
        try:
            fcntl.flock(fd, fcntl.LOCK_EX)
            yield
        finally:
            os.close(fd)


def _read(path: Path) -> SignedAgreement | None:
    """What a file holds; a damaged one holds nothing, and the other side hears that there is no agreement."""
    with suppress(OSError, MalformedError):
        return unpack(SignedAgreement, path.read_bytes())
    return None
