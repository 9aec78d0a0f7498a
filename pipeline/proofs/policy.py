"""The signed policy: the limits on what guests may do, fixed by the owner before the first guest connects.

    Policy ── signed by the identity key ──→ its digest is in the opening, on the chain and in each guest's consent
                                        └──→ the record itself is in the manifest's incidents

The record is encoded as incidents of the form "policy 1/2 BASE64". It is therefore present wherever the manifest is: in
every bundle, in every copy of the records, and after the session has been deleted.
"""

import re
from base64 import b64decode, b64encode
from collections.abc import Iterable
from contextlib import suppress
from dataclasses import dataclass
from typing import Annotated, ClassVar, Final

from consensus.encoding import MalformedError
from consensus.ids import Digest, Millis, Network, NodeId
from consensus.records import Between, Most, Size, pack, unpack
from consensus.signing import KeyPair, digest, verify
from pipeline.proofs.manifest import Incident, Signed

NAME: Final = "policy"
"""The name of the signature domain, and the prefix of the incidents that encode a policy."""
POLICY_FILE: Final = "policy"
"""A file next to the session's journals, from which recovery adds the policy to the manifest after a crash."""
BYTES_MAX: Final = 1 << 15
ENTRIES_MAX: Final = 64
"""Maximum length of each list in a policy."""
_PART: Final = 900
_PART_START: Final = re.compile(f"{NAME} [0-9]")

Patterns = Annotated[tuple[Annotated[str, Most(200)], ...], Most(ENTRIES_MAX)]


@dataclass(frozen=True, slots=True)
class Hours:
    """A time window for guests, in minutes since midnight. If `end` is not after `first`, it ends on the next day."""

    VERSION: ClassVar = 1
    days: Annotated[int, Between(1, 127)]
    """Bit 0 is Monday."""
    first: Annotated[int, Between(0, 1439)]
    end: Annotated[int, Between(0, 1440)]


@dataclass(frozen=True, slots=True)
class Zone:
    """A rectangle of the screen, in pixels."""

    VERSION: ClassVar = 1
    x: int
    y: int
    width: int
    height: int


@dataclass(frozen=True, slots=True)
class Policy:
    """The upper limit on what the owner can allow during a session."""

    VERSION: ClassVar = 1
    rights: Annotated[tuple[Annotated[str, Most(32)], ...], Most(32)]
    """The rights that can be granted: values of `Right`, and possibly those of a newer version."""
    begin: Annotated[tuple[Annotated[str, Most(32)], ...], Most(32)]
    """The rights that guests have from the start."""
    files: Patterns
    """Patterns (with * and ?) for the names of files that may be transferred. If empty, all names are allowed."""
    no_files: Patterns
    """Patterns for the names of files that must not be transferred."""
    file_bytes: int
    """The maximum size of a file, or 0 for no limit."""
    guests: Annotated[tuple[Annotated[NodeId, Size(32)], ...], Most(ENTRIES_MAX)]
    """The nodes that may connect. If empty, any invited node may."""
    hours: Annotated[tuple[Hours, ...], Most(ENTRIES_MAX)]
    """The times at which guests may be connected. If empty, there is no restriction."""
    clock: Annotated[str, Most(64)]
    """The IANA name of the time zone of `hours`."""
    visit_s: int
    """The maximum duration of a guest's visit, or 0 for no limit."""
    covered: Patterns
    """Patterns for the classes or titles of windows that are never shown."""
    applications: Patterns
    """Patterns for the classes of the only windows that are shown. If empty, all are shown."""
    ends: bool
    """Whether the session ends when an application that is not in `applications` gets the focus."""
    zones: Annotated[tuple[Zone, ...], Most(ENTRIES_MAX)]
    """Parts of the screen that are never shown."""


def policy_digest(policy: Policy, network: Network) -> Digest:
    """Return the hash of a guest policy, which the session's opening record contains."""
    return digest(NAME, network, pack(policy))


def sign_policy(policy: Policy, key: KeyPair, network: Network) -> bytes:
    """Encode a policy and sign it with the owner's key."""
    body = pack(policy)
    return pack(Signed(body, key.sign(NAME, network, body)))


def verify_policy(signed: bytes, named: bytes, signer: NodeId, network: Network) -> Policy:
    """Decode and verify a signed policy. Raises MalformedError unless its digest is `named` and `signer` signed it."""
    outer = unpack(Signed, signed)
    if digest(NAME, network, outer.body) != named:
        raise MalformedError("it does not match the policy hash in the opening")
    if not verify(signer, outer.signature, NAME, network, outer.body):
        raise MalformedError("the session's signer did not sign it")
    return unpack(Policy, outer.body)


def policy_incidents(signed: bytes, at: Millis) -> list[Incident]:
    """Split a signed guest policy into entries for the manifest's incident list, where it is stored."""
    text = b64encode(signed).decode()
    parts = [text[start : start + _PART] for start in range(0, len(text), _PART)]
    return [Incident(at, False, f"{NAME} {number}/{len(parts)} {part}") for number, part in enumerate(parts, 1)]


def is_policy_part(incident: Incident) -> bool:
    """Return whether an entry in a manifest's incident list holds part of the guest policy, not an event."""
    return _PART_START.match(incident.what) is not None


def extract_policy(incidents: Iterable[Incident]) -> bytes | None:
    """Reassemble the signed policy, if any, from a manifest's incidents. Raises MalformedError if incomplete."""
    parts = [incident.what.split(" ", 2) for incident in incidents if is_policy_part(incident)]
    if not parts:
        return None
    if [part[1:-1] for part in parts] != [[f"{number}/{len(parts)}"] for number in range(1, len(parts) + 1)]:
        raise MalformedError("a part of it is missing")
    text = "".join([part[-1] for part in parts])
    with suppress(ValueError):
        signed = b64decode(text)
        if b64encode(signed).decode() == text:  # decoders differ in what else they accept
            return signed
    raise MalformedError("it is not valid base64")
