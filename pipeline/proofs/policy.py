"""What an owner lets guests do at most, said before the first of them comes and signed by him.

    Policy ── signed by the identity ──→ its digest in the opening, on the chain, and in what each guest's node signs
                                    └──→ the record itself in the manifest, among what an auditor has to know

It is spelled as incidents of the manifest, "policy 1/2 BASE64", so that it is wherever the manifest is: in each bundle, in
each copy of the records, and after the session's deletion.
"""

from base64 import b64decode, b64encode
from collections.abc import Iterable
from dataclasses import dataclass
from typing import Annotated, ClassVar, Final

from consensus.encoding import MalformedError
from consensus.ids import Digest, Millis, Network, NodeId
from consensus.records import Between, Most, Size, pack, unpack
from consensus.signing import KeyPair, digest, verify
from pipeline.proofs.manifest import Incident, Signed

NAME: Final = "policy"
"""Of the domain in which it is signed, and of what its incidents begin with."""
POLICY_FILE: Final = "policy"
"""Beside a session's journals, so that its manifest has it also where its recorder dies."""
BYTES_MAX: Final = 1 << 15
ENTRIES_MAX: Final = 64
"""In each list of a policy."""
_PART: Final = 900

Patterns = Annotated[tuple[Annotated[str, Most(200)], ...], Most(ENTRIES_MAX)]


@dataclass(frozen=True, slots=True)
class Hours:
    """When guests may be here: from a minute of a day to another one, on the next day where that is not later."""

    VERSION: ClassVar = 1
    days: Annotated[int, Between(1, 127)]
    """Bit 0 is Monday."""
    first: Annotated[int, Between(0, 1439)]
    end: Annotated[int, Between(0, 1440)]


@dataclass(frozen=True, slots=True)
class Zone:
    """A part of the screen, in pixels."""

    VERSION: ClassVar = 1
    x: int
    y: int
    width: int
    height: int


@dataclass(frozen=True, slots=True)
class Policy:
    """The most that a session's owner can allow while it lasts."""

    VERSION: ClassVar = 1
    rights: Annotated[tuple[Annotated[str, Most(32)], ...], Most(32)]
    """Those that can be given at all, by the words of node/sharing/rights."""
    begin: Annotated[tuple[Annotated[str, Most(32)], ...], Most(32)]
    """Those that guests have from the start."""
    files: Patterns
    """Names of files that may pass, with * and ?; without any all may."""
    no_files: Patterns
    """Names of files that may not."""
    file_bytes: int
    """Of one file at the most; 0: no limit."""
    guests: Annotated[tuple[Annotated[NodeId, Size(32)], ...], Most(ENTRIES_MAX)]
    """Who may come; without any whoever is invited."""
    hours: Annotated[tuple[Hours, ...], Most(ENTRIES_MAX)]
    """Without any at all times."""
    clock: Annotated[str, Most(64)]
    """The time zone of the hours, by its name in the IANA's database."""
    visit_s: int
    """How long one guest may stay; 0: no limit."""
    covered: Patterns
    """Windows that are never shown, by class or title."""
    applications: Patterns
    """Windows that are shown, and no others, by class; without any all are."""
    ends: bool
    """Whether the session ends when an application comes to the front that is none of these."""
    zones: Annotated[tuple[Zone, ...], Most(ENTRIES_MAX)]
    """Parts of the screen that are never shown."""


def policy_digest(policy: Policy, network: Network) -> Digest:
    """How the opening names it."""
    return digest(NAME, network, pack(policy))


def sign_policy(policy: Policy, key: KeyPair, network: Network) -> bytes:
    """The record's bytes with its owner's signature."""
    body = pack(policy)
    return pack(Signed(body, key.sign(NAME, network, body)))


def checked_policy(signed: bytes, named: bytes, signer: NodeId, network: Network) -> Policy:
    """The policy that a session names; raises Malformed for another one, or one that the session's signer did not sign."""
    outer = unpack(Signed, signed)
    if digest(NAME, network, outer.body) != named:
        raise MalformedError("it is another one than the opening names")
    if not verify(signer, outer.signature, NAME, network, outer.body):
        raise MalformedError("the session's signer did not sign it")
    return unpack(Policy, outer.body)


def policy_incidents(signed: bytes, at: Millis) -> list[Incident]:
    """The signed policy as a manifest has it."""
    text = b64encode(signed).decode()
    parts = [text[start : start + _PART] for start in range(0, len(text), _PART)]
    return [Incident(at, False, f"{NAME} {number}/{len(parts)} {part}") for number, part in enumerate(parts, 1)]


def is_of_policy(incident: Incident) -> bool:
    """Whether it spells a part of the policy, and tells nothing that happened."""
    first, _, rest = incident.what.partition(" ")
    return first == NAME and rest[:1].isdigit()


def spelled_policy(incidents: Iterable[Incident]) -> bytes | None:
    """The signed policy that a manifest has, None where it has none; raises Malformed where a part is missing."""
    parts = [incident.what.split(" ", 2) for incident in incidents if is_of_policy(incident)]
    if not parts:
        return None
    if [part[1] for part in parts] != [f"{number}/{len(parts)}" for number in range(1, len(parts) + 1)]:
        raise MalformedError("a part of it is missing")
    try:
        return b64decode("".join([part[-1] for part in parts]), validate=True)
    except ValueError:
        raise MalformedError("it is no base64") from None
