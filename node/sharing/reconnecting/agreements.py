"""Stored reconnect agreements, which let a guest join later sessions without an invitation.

The host and the guest sign the same record, and each stores a copy. Deleting either copy ends the agreement. `entry` is
the public key derived from the guest's phrase together with a key on the guest's node (node.wallet.reconnect_phrase),
so neither the host nor a thief of one half can impersonate the guest.
"""

from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from dataclasses import dataclass, field
from functools import partial
from pathlib import Path
from typing import Annotated, ClassVar, Final, NamedTuple

from consensus.ids import Digest, Millis, Network, NodeId, SessionId
from consensus.records import Most, Size, pack, unpack
from consensus.signing import digest, verify
from consensus.time_units import DAY_MS
from node.exits import UsageError
from node.files.file_lock import file_lock
from node.files.state_file import OnDamage, StateFile
from pipeline import durable
from pipeline.proofs.manifest import Role

DOMAIN: Final = "agreement"
DAYS: Final = 30
DAYS_MAX: Final = 730
JOINED_MAX: Final = 2
"""Maximum sessions that a guest can join with an agreement in any 24 hours."""
CHECK_INTERVAL_S: Final = 0.25
"""How often both sides check that an agreement in use is still valid."""


@dataclass(frozen=True, slots=True)
class GuestAgreement:
    """The terms of an agreement: which guest may reconnect to which host, under which policy, and until when."""

    VERSION: ClassVar = 1
    network: Annotated[Network, Size(32)]
    host: Annotated[NodeId, Size(32)]
    guest: Annotated[NodeId, Size(32)]
    session: Annotated[SessionId, Size(32)]
    """The session in which the agreement was made."""
    policy: Annotated[bytes, Size(32)]
    """The policy hash of that session. Every later session must have exactly the same."""
    role: Role
    entry: Annotated[bytes, Size(32)]
    until: Millis

    @property
    def name(self) -> Digest:
        """The agreement's ID, which is the same on both sides."""
        return digest(DOMAIN, self.network, pack(self))

    def is_signed(self, by: NodeId, signature: bytes) -> bool:
        """Return whether `signature` is that node's signature on the agreement."""
        return verify(by, signature, DOMAIN, self.network, pack(self))


@dataclass(frozen=True, slots=True)
class JoinedSession:
    """A session that a guest joined with an agreement, and the time of the first connection."""

    VERSION: ClassVar = 1
    session: Annotated[SessionId, Size(32)]
    at: Millis


def count_join(before: Sequence[JoinedSession], session: SessionId, now: Millis) -> tuple[JoinedSession, ...] | Millis:
    """Add a session to the recently joined ones. If that exceeds the limit, return when the guest may join instead.

    A session counts for 24 hours, during which the guest may reconnect to it any number of times.
    """
    recent = tuple(visit for visit in before if visit.at + DAY_MS > now)
    if any(visit.session == session for visit in recent):
        return recent
    if len(recent) >= JOINED_MAX:
        return Millis(recent[-JOINED_MAX].at + DAY_MS)
    return (*recent, JoinedSession(session, now))


@dataclass(frozen=True, slots=True)
class SignedAgreement:
    """A reconnect agreement signed by both nodes.

    The guest also stores the key that complements its phrase, and the host the recently joined sessions.
    """

    VERSION: ClassVar = 1
    agreement: GuestAgreement
    host: Annotated[bytes, Size(64)]
    guest: Annotated[bytes, Size(64)]
    key: Annotated[bytes, Most(32)] = field(default=b"", repr=False)
    joined: Annotated[tuple[JoinedSession, ...], Most(2)] = ()


GRANT: Final[StateFile[SignedAgreement]] = StateFile(
    f"agreements/{'?' * 64}",
    partial(unpack, SignedAgreement),
    OnDamage.IGNORE,
    "the guest of this grant needs a new invitation",
)


class Agreements:
    """The reconnect agreements in a data directory, each in a file named after its ID."""

    def __init__(self, folder: Path) -> None:
        self._folder = folder

    def list_valid(self, now: Millis) -> Sequence[SignedAgreement]:
        """Return the unexpired agreements, ordered by expiry time."""
        grants = [signed for _, signed in GRANT.read_all(self._folder) if signed.agreement.until > now]
        return sorted(grants, key=lambda signed: (signed.agreement.until, signed.agreement.name))

    def get(self, name: bytes) -> SignedAgreement | None:
        """Return the agreement with this ID, even if it has expired."""
        return GRANT.read(self._folder / name.hex())

    def save(self, signed: SignedAgreement, now: Millis) -> None:
        """Store an agreement, and delete the expired ones."""
        self._folder.mkdir(mode=0o700, exist_ok=True)
        for path, other in GRANT.read_all(self._folder):
            if other.agreement.until <= now:
                path.unlink(missing_ok=True)
        durable.replace(self._folder / signed.agreement.name.hex(), pack(signed))

    def is_valid(self, name: bytes, now: Millis) -> bool:
        """Return whether an agreement has neither been ended nor expired."""
        signed = self.get(name)
        return signed is not None and now <= signed.agreement.until

    def update(self, signed: SignedAgreement, now: Millis) -> bool:
        """Store a changed agreement, unless it was ended in the meantime; return whether it was stored."""
        with self._locked():
            if not self.is_valid(signed.agreement.name, now):
                return False
            self.save(signed, now)
            return True

    def end(self, signed: SignedAgreement) -> None:
        """Delete a reconnect agreement, so that the guest needs an invitation again."""
        with self._locked():
            (self._folder / signed.agreement.name.hex()).unlink(missing_ok=True)
            durable.sync(self._folder)

    @contextmanager
    def _locked(self) -> Iterator[None]:
        """Keep `share` from writing back an agreement while `grants --revoke` removes it."""
        self._folder.mkdir(mode=0o700, exist_ok=True)
        with file_lock(self._folder):
            yield


class RevokedGrant(NamedTuple):
    """The result of `revoke_grant`."""

    revoked: SignedAgreement
    remaining: list[SignedAgreement]
    """The other grants between the same host and guest."""


def list_grants(agreements: Agreements, now: Millis) -> list[SignedAgreement]:
    """Return the valid grants, starting with those that let this node connect to others."""
    return sorted(agreements.list_valid(now), key=lambda grant: not grant.key)


def select_grant(grants: Sequence[SignedAgreement], text: str) -> SignedAgreement:
    """Select a grant by its number or by a prefix of the other node's ID. Raises UsageError unless one matches."""
    wanted = text.strip().lower()
    if wanted.isdecimal() and 0 < int(wanted) <= len(grants):
        return grants[int(wanted) - 1]
    others = [(grant.agreement.host if grant.key else grant.agreement.guest).hex() for grant in grants]
    matches = [grant for grant, other in zip(grants, others, strict=True) if other.startswith(wanted)]
    if len(matches) != 1:
        count = f"{len(matches)} grants match" if matches else "no grant matches"
        raise UsageError(
            f"{count} {text or 'this request'}: give a number from the list that `lucid-node grants` prints"
        )
    return matches[0]


def revoke_grant(agreements: Agreements, text: str, now: Millis) -> RevokedGrant:
    """Revoke the grant that `text` selects. An empty text selects none. Raises UsageError."""
    revoked = select_grant(list_grants(agreements, now), text.strip() or "nobody")
    agreements.end(revoked)
    parties = revoked.agreement.host, revoked.agreement.guest
    remaining = list_grants(agreements, now)
    return RevokedGrant(
        revoked, [grant for grant in remaining if (grant.agreement.host, grant.agreement.guest) == parties]
    )
