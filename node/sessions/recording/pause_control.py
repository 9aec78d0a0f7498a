"""Pausing, resuming or ending a recorder from another process, through files in its journal directory.

wanted   written by the requester: the last request, `pause`, `resume` or `end`
doing    written by the recorder: its state, `recording` or `paused`; absent if it cannot be paused
missing  written by the recorder: why it has no video; absent while it has
"""

import time
from contextlib import suppress
from pathlib import Path
from typing import TYPE_CHECKING, Final

from consensus.ids import SessionId
from node.exits import UnavailableError, UsageError
from node.files.file_changes import watch_writes
from node.home.layout import Journals
from node.runtime.nursery import bare_nursery
from node.sessions.id_prefix import is_id_prefix, resolve_prefix
from node.sessions.recording.journal_lock import is_recording

if TYPE_CHECKING:  # the web UI only sends requests, and should not load the capture code
    from node.sessions.recording.recorder import Recorder

PAUSE = "pause"
RESUME = "resume"
END = "end"
RECORDING = "recording"
PAUSED = "paused"
POLL_S: Final = 0.2
TIMEOUT_S: Final = 15.0
VIDEO_S: Final = 3.0
"""How long `wait_for_video` lets the capture start again."""


async def serve_pause_requests(recorder: "Recorder", folder: Path) -> None:
    """Apply the requests in a journal directory to its recorder and publish its state, until cancelled."""
    wanted = folder / "wanted"
    doing = folder / "doing"
    missing = folder / "missing"
    wanted.unlink(missing_ok=True)
    try:
        with watch_writes(folder, POLL_S) as written:
            async with bare_nursery() as nursery:
                nursery.start_soon(_publish_state, recorder, doing, missing)
                nursery.start_soon(_publish_missing, recorder, missing)
                while True:
                    if asked := read_word(wanted):
                        wanted.unlink(missing_ok=True)
                        _apply(recorder, asked)
                    await written()
    finally:
        wanted.unlink(missing_ok=True)
        doing.unlink(missing_ok=True)
        missing.unlink(missing_ok=True)


def _apply(recorder: "Recorder", asked: str) -> None:
    if asked == PAUSE:
        recorder.pause()
    elif asked == RESUME:  # a partially written request matches no case
        recorder.resume()
    elif asked == END:
        recorder.stop.set()


async def _publish_state(recorder: "Recorder", doing: Path, missing: Path) -> None:
    reported = ""
    while True:
        does = PAUSED if recorder.is_quiet else RECORDING
        if does != reported and bool(recorder.paused) == recorder.is_quiet:
            _write_missing(recorder, missing)  # the requester reads it as soon as the state has changed
            doing.write_text(does, encoding="utf-8")
            reported = does
        await recorder.wait_pause_changed()


async def _publish_missing(recorder: "Recorder", missing: Path) -> None:
    while True:
        _write_missing(recorder, missing)
        await recorder.wait_missing_changed()


def _write_missing(recorder: "Recorder", missing: Path) -> None:
    with suppress(OSError):  # a full disk is handled where the recording is written
        if recorder.figures.missing:
            missing.write_text(recorder.figures.missing, errors="replace", encoding="utf-8")
        else:
            missing.unlink(missing_ok=True)


def wait_for_video(folder: Path) -> str:
    """Wait briefly until the recorder of a journal directory has video. Return why it has none, or an empty string."""
    given_up = time.monotonic() + VIDEO_S
    while (folder / "missing").exists() and time.monotonic() < given_up:
        time.sleep(POLL_S)
    return missing_video(folder)


def missing_video(folder: Path) -> str:
    """Return why the recorder of a journal directory has no video, or an empty string."""
    return read_word(folder / "missing")


def recorder_state(folder: Path) -> str:
    """Return the state of the recorder that holds a journal directory, or an empty string if it publishes none."""
    return read_word(folder / "doing")


def screen_recorders(journals: Journals) -> dict[SessionId, Path]:
    """Return the journal directories of the running recorders that can be paused."""
    return {
        SessionId(bytes.fromhex(folder.name)): folder
        for folder in journals.directories()
        if recorder_state(folder) and is_recording(folder)
    }


def request_end(journals: Journals, wanted: str) -> None:
    """Ask the recorder of the session with this ID to seal it, and wait until it has. Raises UnavailableError."""
    folder = next((path for path in screen_recorders(journals).values() if path.name == wanted), None)
    if folder is None:
        raise UnavailableError("this session is not being recorded: it may have just ended")
    given_up = time.monotonic() + TIMEOUT_S
    with suppress(FileNotFoundError):  # it has just ended
        (folder / "wanted").write_text(END, encoding="utf-8")
    while recorder_state(folder) and is_recording(folder):
        if time.monotonic() > given_up:
            raise UnavailableError(
                f"the recorder of session {wanted} has not stopped yet: if Ctrl-Z suspended it, type fg in its terminal"
            )
        time.sleep(POLL_S)


def request_state(journals: Journals, what: str, wanted: str | None) -> tuple[SessionId, bool]:
    """Ask a recorder to pause or resume, and wait until it has. Return its session, and whether its state changed.

    `wanted` is a prefix of the session ID, required if several are being recorded. Raises UsageError, UnavailableError.
    """
    done = PAUSED if what == PAUSE else RECORDING
    able = screen_recorders(journals)
    if wanted is not None and not is_id_prefix(wanted):
        raise UsageError(f"{wanted} is not a session ID or a prefix of one: `lucid-node sessions` lists them")
    if not able:
        raise UnavailableError(
            "the recording reads from a file or a pipe, which cannot be paused"
            if any(map(is_recording, journals.directories()))
            else "nothing is being recorded"
        )
    # Without an ID, prefer the sessions that are not in the requested state yet.
    open_ones = [session for session, folder in able.items() if recorder_state(folder) != done] or list(able)
    if wanted is None and len(open_ones) > 1:
        raise UsageError(
            f"{len(open_ones)} sessions are being recorded: name one of "
            f"{', '.join(session.hex()[:12] for session in open_ones)}"
        )
    session = (
        open_ones[0]
        if wanted is None
        else resolve_prefix(wanted, able, f"no session whose ID starts with {wanted} is being recorded")
    )
    folder = able[session]
    if recorder_state(folder) == done:
        return session, False
    given_up = time.monotonic() + TIMEOUT_S
    while recorder_state(folder) != done:
        if not is_recording(folder):
            raise UnavailableError(f"session {session.hex()} has just ended")
        if time.monotonic() > given_up:
            raise UnavailableError(
                f"the recorder of session {session.hex()} does not respond: if Ctrl-Z suspended it, "
                "type fg in its terminal"
            )
        (folder / "wanted").write_text(what, encoding="utf-8")
        time.sleep(POLL_S)
    return session, True


def read_word(file: Path) -> str:
    """Return the stripped text of a file, or an empty string if it cannot be read."""
    try:
        return file.read_text(encoding="utf-8").strip()
    except (OSError, UnicodeDecodeError):
        return ""
