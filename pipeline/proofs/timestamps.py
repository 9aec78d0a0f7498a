"""The RFC 3161 timestamps of a session: their file in a bundle, their verification and what they prove.

A token covers the SHA-256 of one signed record as it is encoded in the bundle. The auditor's page
(page/timestamps.mjs) implements the same rules with the same messages. The cryptography (pipeline/proofs/rfc3161) is
imported only if there are tokens, to keep `verify` and `record` quick to start.
"""

import hashlib
from collections.abc import Sequence
from dataclasses import dataclass
from enum import IntEnum
from functools import cache
from typing import TYPE_CHECKING, Annotated, Any, ClassVar, Final, Literal, NamedTuple

from consensus.encoding import MalformedError
from consensus.records import Most, pack, unpack
from pipeline.proofs.manifest import CHUNKS_MAX, Signed
from pipeline.proofs.visit_verdict import format_utc

if TYPE_CHECKING:
    from pipeline.proofs.rfc3161 import Certificate

RESPONSE_BYTES_MAX: Final = 32_768

_ONLY_LATEST: Final = "that it was not recorded earlier, or that no other version of it was timestamped too"
_NO_REVOCATION: Final = "that the timestamp authority was honest and its certificate has not been revoked"
_NO_END: Final = "when the recording was finished: its manifest has no timestamp from a trusted authority"


class RecordKind(IntEnum):
    """The kind of signed record that a timestamp covers."""

    OPENING = 0
    HEAD = 1
    MANIFEST = 2


class Subject(NamedTuple):
    """The record that a timestamp covers. `number` is 0 except for a head."""

    kind: RecordKind
    number: int = 0

    @property
    def name(self) -> str:
        """The name used in messages: "opening", "head 19" or "manifest"."""
        return f"head {self.number}" if self.kind is RecordKind.HEAD else self.kind.name.lower()


OPENING: Final = Subject(RecordKind.OPENING)
MANIFEST: Final = Subject(RecordKind.MANIFEST)


@dataclass(frozen=True, slots=True)
class Timestamp:
    """An authority's response for one record, exactly as it was received."""

    VERSION: ClassVar = 1
    kind: RecordKind
    number: int
    response: Annotated[bytes, Most(RESPONSE_BYTES_MAX)]


@dataclass(frozen=True, slots=True)
class Timestamps:
    """The content of `timestamps.cbor`."""

    VERSION: ClassVar = 1
    tokens: Annotated[tuple[Timestamp, ...], Most(CHUNKS_MAX)]


@dataclass(frozen=True, slots=True)
class SignedRecords:
    """The records of a closed session that timestamps can cover."""

    opening: bytes
    heads: Sequence[Signed]
    manifest: bytes

    def of(self, subject: Subject) -> bytes:
        """Return the encoded record. Raises MalformedError if the session has no such record."""
        if subject.kind is RecordKind.HEAD and subject.number < len(self.heads):
            return pack(self.heads[subject.number])
        if subject not in {OPENING, MANIFEST}:
            raise MalformedError("the session has no such record")
        return self.opening if subject == OPENING else self.manifest


@dataclass(frozen=True, slots=True)
class CheckedTimestamp:
    """An undamaged timestamp. With an unknown root, its time and its authority are mere claims."""

    subject: Subject
    latest_s: int
    authority: str
    root: Literal["pinned", "supplied", "unknown"]
    root_sha256: str | None

    @property
    def is_trusted(self) -> bool:
        """Whether its root is one that Lucid pins or that the auditor supplied."""
        return self.root != "unknown"

    def to_json(self) -> dict[str, Any]:
        """Return its entry in `verify --json`."""
        return {
            "record": self.subject.kind.name.lower(),
            "head": self.subject.number if self.subject.kind is RecordKind.HEAD else None,
            "trusted": self.is_trusted,
            "no_later_than": 1000 * self.latest_s if self.is_trusted else None,
            "authority": self.authority,
            "root": self.root,
            "root_sha256": self.root_sha256,
        }


@dataclass(frozen=True, slots=True)
class TimestampVerdict:
    """The result of verifying a session's timestamps."""

    checked: tuple[CheckedTimestamp, ...] = ()

    @property
    def trusted(self) -> list[CheckedTimestamp]:
        """The timestamps with a trusted root, earliest first."""
        return sorted((one for one in self.checked if one.is_trusted), key=lambda one: one.latest_s)

    @property
    def covers_manifest(self) -> bool:
        """Whether a trusted timestamp covers the manifest, and with it the whole recording."""
        return any(one.subject == MANIFEST for one in self.trusted)

    @property
    def proven(self) -> tuple[str, ...]:
        """The statements about the opening, the last timestamped head and the manifest."""
        earliest = {one.subject: one.latest_s for one in reversed(self.trusted)}
        parts = {OPENING: "the session's opening"}
        if heads := [subject for subject in earliest if subject.kind is RecordKind.HEAD]:
            parts[max(heads)] = f"the recording up to {max(heads).name}"
        parts[MANIFEST] = "the whole recording"
        return tuple(
            f"that {part} existed no later than {format_utc(earliest[subject] * 1000)}, "
            "according to a timestamp authority"
            for subject, part in parts.items()
            if subject in earliest
        )

    @property
    def not_proven(self) -> tuple[str, ...]:
        """The statements that do not follow from the timestamps."""
        sentences = list[str]()
        if trusted := len(self.trusted):
            sentences += [_ONLY_LATEST, _NO_REVOCATION] + ([] if self.covers_manifest else [_NO_END])
        if unknown := len(self.checked) - trusted:
            sentences.append(f"anything by the timestamps that lead to no trusted root certificate ({unknown})")
        return tuple(sentences)


def verify_timestamps(
    encoded: bytes, records: SignedRecords, supplied: "Sequence[Certificate]" = ()
) -> TimestampVerdict:
    """Verify `timestamps.cbor` against the pinned and the `supplied` roots. Raises MalformedError if it is damaged."""
    from pipeline.proofs.rfc3161 import fingerprint, pinned_roots, read_token_for, trusted_root

    digest_of = cache(lambda subject: hashlib.sha256(records.of(subject)).digest())
    checked = list[CheckedTimestamp]()
    for stamp in unpack(Timestamps, encoded).tokens:
        subject = Subject(stamp.kind, stamp.number)
        try:
            token = read_token_for(stamp.response, digest_of(subject))
        except MalformedError as error:
            raise MalformedError(f"{subject.name}: {error}") from None
        root = trusted_root(token, [*pinned_roots(), *supplied])
        checked.append(
            CheckedTimestamp(
                subject,
                token.latest_s,
                token.authority,
                "unknown" if root is None else "pinned" if root in pinned_roots() else "supplied",
                None if root is None else fingerprint(root),
            )
        )
    return TimestampVerdict(tuple(checked))
