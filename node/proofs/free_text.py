"""The text in a session's unencrypted records that is not Lucid's fixed wording.

It is what the owner chose to publish or, in a recording of version 0.5.0 or earlier, a name or an error message.
"""

from contextlib import suppress
from dataclasses import dataclass
from typing import Final

from consensus.encoding import MalformedError
from consensus.ids import SessionId
from node.home.data_directory import Home
from node.sessions.deletions.queries import DELETIONS
from node.sessions.export.proof_bundle import deletion_in_proof
from node.sessions.read_home import closed_session, open_for_reading, resolve_session
from node.text.request_fields import check_type
from pipeline.proofs.deletion import read_deletion
from pipeline.proofs.manifest import Manifest, Opening
from pipeline.proofs.policy import extract_policy, is_policy_part, verify_policy
from pipeline.proofs.wording import is_wording

FREE_TEXT_HEADING: Final = (
    "The signed records contain this text, which anyone who has the proof can read without a passphrase:"
)


@dataclass(frozen=True, slots=True)
class FreeText:
    """A text that every proof of a session shows."""

    place: str
    """"opening", "ending", "gap", "note", "policy" or "deletion"."""
    text: str

    def to_json(self) -> dict[str, str]:
        """Return an entry of the field `free_text` of `export --json`."""
        return {"place": self.place, "text": self.text}


def list_free_text(home: Home, session: SessionId | str) -> tuple[FreeText, ...]:
    """Return the free text of a closed session, given its ID or a prefix of it. Blocks; raises CommandError."""
    check_type("home", home, Home)
    with open_for_reading(home.records) as reader:
        records = closed_session(
            reader, resolve_session(reader, session if isinstance(session, str) else session.hex())
        )
        deletion = reader.get(DELETIONS, (records.opening.session,))
    assert records.manifest is not None
    return free_text_in(records.opening, records.manifest, deletion_in_proof(records, deletion))


def free_text_in(opening: Opening, manifest: Manifest, deletion: bytes | None = None) -> tuple[FreeText, ...]:
    """Return each free text in a session's records once. `deletion` is the signed deletion record."""
    texts = {
        "opening": [opening.codec, opening.recorder],
        "ending": [manifest.reason],
        "gap": [gap.reason for gap in manifest.gaps],
        "note": [incident.what for incident in manifest.incidents if not is_policy_part(incident)],
        "policy": _policy_patterns(opening, manifest),
        "deletion": _deletion_reason(deletion),
    }
    distinct = dict[str, FreeText]()
    for record_part, candidates in texts.items():
        for text in candidates:
            distinct.setdefault(text, FreeText(record_part, text))
    return tuple(entry for text, entry in distinct.items() if text and not is_wording(text))


def _deletion_reason(deletion: bytes | None) -> list[str]:
    with suppress(MalformedError):  # no proof of such a session is written
        return [read_deletion(deletion).reason] if deletion else []
    return []


def _policy_patterns(opening: Opening, manifest: Manifest) -> list[str]:
    with suppress(MalformedError):  # no proof of such a session is written
        if signed := extract_policy(manifest.incidents):
            policy = verify_policy(signed, opening.policy, opening.identity, opening.network)
            return [*policy.covered, *policy.applications, *policy.files, *policy.no_files]
    return []
