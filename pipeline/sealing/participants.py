"""The participants file, stored next to a session's journals so that the manifest lists every guest after a crash."""

from collections.abc import Sequence
from pathlib import Path
from typing import Final

from consensus.encoding import MalformedError, decode, encode
from consensus.records import from_value, to_value
from consensus.signing import verify
from pipeline.durable import replace
from pipeline.proofs.manifest import Opening, Participant, consent
from pipeline.proofs.policy import POLICY_FILE

NAME: Final = "participants"


def save_participants(folder: Path, participants: Sequence[Participant]) -> None:
    """Write the complete list of participants. Raises OSError."""
    replace(folder / NAME, encode([to_value(participant) for participant in participants]))


def load_participants(folder: Path, opening: Opening) -> tuple[Participant, ...]:
    """Read the participants and verify their consent signatures. Raises MalformedError if the file is damaged."""
    try:
        found = decode((folder / NAME).read_bytes())
    except FileNotFoundError:
        return ()
    if not isinstance(found, list):
        raise MalformedError("the participants file does not contain a list")
    signable = consent(opening.session, opening.policy, opening.started)
    participants = [from_value(Participant, one) for one in found]
    if not all(
        verify(participant.key, participant.signature, "consent", opening.network, signable)
        for participant in participants
    ):
        raise MalformedError("a consent signature in the participants file is invalid")
    return tuple(participants)


def remove_session_files(folder: Path) -> None:
    """Delete the participants file and the policy file. Call this once the manifest contains both."""
    for name in (NAME, POLICY_FILE):
        (folder / name).unlink(missing_ok=True)
