"""What the loss of a session's journals or timestamps means."""

import os
from collections.abc import Iterator
from typing import Final

from consensus.ids import SessionId
from node.admin_log.entries import SUCCEEDED
from node.admin_log.files import LogFiles
from node.home.data_directory import Home
from node.home.loss_check import LossCheck
from node.sessions.deletions.queries import DELETIONS
from node.sessions.read_home import open_for_reading
from node.sessions.recording.journal_lock import is_recording
from node.sessions.records import sessions_in
from node.sessions.timestamps.files import TimestampFiles
from pipeline.sealing import journal


def _find_lost_journals(home: Home) -> Iterator[str]:
    for folder in home.journals.directories():
        for stream, index, file in () if is_recording(folder) else journal.find(folder):
            if not journal.has_header(file, stream, index):
                yield (
                    f"{file} was cut off or damaged, so the end of an interrupted session may be lost: "
                    "run `lucid-node recover`, which saves what can be read"
                )


def _find_lost_timestamps(home: Home) -> Iterator[str]:
    """Check the closed sessions that have a directory of tokens, or for which the log shows a request."""
    entries = LogFiles(home.admin_log).newest_first(containing=b'"action":"timestamps"')
    names = {entry["details"].get("session") for entry in entries if entry["outcome"] == SUCCEEDED}
    names |= {folder.name for folder in home.timestamps.glob("*")}
    if not names:
        return
    with open_for_reading(home.records) as reader:
        sessions = sessions_in(reader, "manifests") - sessions_in(reader, DELETIONS)
    for session in sorted(sessions):
        if session.hex() in names and _lacks_tokens(home, session):
            yield (
                f"tokens are missing from {home.timestamps / session.hex()}, so that session's time is not proved: "
                "copy them from a restored backup, "
                f"or request later ones with `lucid-node timestamps --on {session.hex()[:12]}`"
            )


def _lacks_tokens(home: Home, session: SessionId) -> bool:
    if TimestampFiles(home.timestamps).is_pending(session):
        return False
    folder = home.timestamps / session.hex()
    records = {name.partition(".")[0] for name in os.listdir(folder)} if folder.exists() else set()
    return not records >= {"opening", "manifest"}


LOST_JOURNALS: Final = LossCheck(_find_lost_journals, is_restorable=False)
LOST_TIMESTAMPS: Final = LossCheck(_find_lost_timestamps)
