"""The participants file, stored next to a session's journals so that the manifest lists every guest after a crash."""

from collections.abc import Iterable, Sequence
from pathlib import Path
from typing import Final

from consensus.encoding import MalformedError, decode, encode
from consensus.ids import NodeId
from consensus.records import from_value, to_value
from consensus.signing import verify
from pipeline.durable import replace
from pipeline.proofs.manifest import Incident, Note, Opening, Participant, consent
from pipeline.proofs.policy import POLICY_FILE

NAME: Final = "participants"
LINK_GUESTS_NAME: Final = "link-guests"
NOTES_NAME: Final = "notes"


def save_participants(folder: Path, participants: Sequence[Participant]) -> None:
    """Write the complete list of participants. Raises OSError."""
    replace(folder / NAME, encode([to_value(participant) for participant in participants]))


def load_participants(folder: Path, opening: Opening) -> tuple[Participant, ...]:
    """Read the participants and verify their consent signatures. Raises MalformedError if the file is damaged."""
    try:
        decoded = decode((folder / NAME).read_bytes())
    except FileNotFoundError:
        return ()
    if not isinstance(decoded, list):
        raise MalformedError("the participants file does not contain a list")
    signable = consent(opening.session, opening.policy, opening.started)
    participants = [from_value(Participant, one) for one in decoded]
    if not all(
        verify(participant.key, participant.signature, "consent", opening.network, signable)
        for participant in participants
    ):
        raise MalformedError("a consent signature in the participants file is invalid")
    return tuple(participants)


def save_link_guests(folder: Path, keys: Iterable[NodeId]) -> None:
    """Write the keys of all guests by link. Raises OSError.

    Call this before `save_participants`, so that a crash cannot turn a guest by link into a guest by node.
    """
    replace(folder / LINK_GUESTS_NAME, encode([bytes(key) for key in sorted(set(keys))]))


def load_link_guests(folder: Path) -> tuple[NodeId, ...]:
    """Read the keys of the guests by link. Raises MalformedError if the file is damaged."""
    try:
        decoded = decode((folder / LINK_GUESTS_NAME).read_bytes())
    except FileNotFoundError:
        return ()
    if not isinstance(decoded, list):
        raise MalformedError("the file of guests by link does not contain a list")
    keys = tuple(NodeId(key) for key in decoded if isinstance(key, bytes) and len(key) == 32)
    if len(keys) != len(decoded):
        raise MalformedError("an entry in the file of guests by link is not a key")
    return keys


def save_notes(folder: Path, notes: Sequence[Note]) -> None:
    """Add to what the manifest must say about the guests and the clock. Raises OSError or MalformedError."""
    replace(folder / NOTES_NAME, encode([to_value(note) for note in dict.fromkeys([*load_notes(folder), *notes])]))


def load_notes(folder: Path) -> tuple[Incident, ...]:
    """Read the saved notes. Raises MalformedError if the file is damaged."""
    try:
        decoded = decode((folder / NOTES_NAME).read_bytes())
    except FileNotFoundError:
        return ()
    if not isinstance(decoded, list):
        raise MalformedError("the file of notes does not contain a list")
    return tuple(from_value(Incident, note) for note in decoded)


def remove_session_files(folder: Path) -> None:
    """Delete the files of the participants and the policy. Call this once the manifest has their content."""
    for name in (NAME, LINK_GUESTS_NAME, NOTES_NAME, POLICY_FILE):
        (folder / name).unlink(missing_ok=True)
