"""Pausing a recorder from elsewhere, or ending it: two words in the folder that it holds, each written by one side alone.

wanted   what was asked last, `pause`, `resume` or `end`
doing    what the recorder does, `recording` or `paused`; not there where it cannot be paused
"""

import time
from pathlib import Path
from typing import Final

import trio

from consensus.ids import SessionId
from node.config import Home
from node.exits import UnavailableError, UsageError
from node.sessions.id_prefix import begun_by, is_beginning
from node.sessions.open_home import is_recording
from node.sessions.recorder import Recorder

PAUSE, RESUME, END = "pause", "resume", "end"
RECORDING, PAUSED = "recording", "paused"
LOOK_S: Final = 0.2
PATIENCE_S: Final = 15.0


async def obey(recorder: Recorder, folder: Path) -> None:
    """Let others pause the recorder that holds this folder, until cancelled."""
    wanted, doing = folder / "wanted", folder / "doing"
    wanted.unlink(missing_ok=True)
    said = ""
    try:
        while True:
            if asked := word(wanted):
                wanted.unlink(missing_ok=True)
                if asked == PAUSE:
                    recorder.pause()
                elif asked == RESUME:  # and not a word that is being written
                    recorder.resume()
                elif asked == END:
                    recorder.stop.set()
            does = PAUSED if recorder.is_quiet else RECORDING
            if does != said and bool(recorder.paused) == recorder.is_quiet:
                doing.write_text(does)
                said = does
            await trio.sleep(LOOK_S)
    finally:
        wanted.unlink(missing_ok=True)
        doing.unlink(missing_ok=True)


def doing(folder: Path) -> str:
    """What the recorder that holds a folder of journals does; empty when it does not say."""
    return word(folder / "doing")


def ask(home: Home, what: str, wanted: str | None) -> tuple[SessionId, bool]:
    """Have a recorder pause or resume, and wait until it has; its session, and whether that changed anything.

    `wanted` is the beginning of the session's id, needed where several are recorded. Raises Usage, Unavailable.
    """
    done = PAUSED if what == PAUSE else RECORDING
    running = {
        SessionId(bytes.fromhex(folder.name)): folder for folder in home.journal_folders() if is_recording(folder)
    }
    able = {session: folder for session, folder in running.items() if doing(folder)}
    if wanted is not None and not is_beginning(wanted):
        raise UsageError(f"{wanted} is not the beginning of a session id: `lucid-node sessions` lists them")
    if not able:
        raise UnavailableError(
            "what is recorded are bytes of a file or a pipe, which cannot be paused"
            if running
            else "nothing is being recorded"
        )
    # Who names none means the one that is not there yet.
    open_ones = [session for session, folder in able.items() if doing(folder) != done] or list(able)
    if wanted is None and len(open_ones) > 1:
        raise UsageError(
            f"{len(open_ones)} sessions are being recorded: name one of {', '.join(one.hex()[:12] for one in open_ones)}"
        )
    session = (
        open_ones[0]
        if wanted is None
        else begun_by(wanted, able, f"no session that begins with {wanted} is being recorded")
    )
    folder = able[session]
    if doing(folder) == done:
        return session, False
    given_up = time.monotonic() + PATIENCE_S
    while doing(folder) != done:
        if not is_recording(folder):
            raise UnavailableError(f"session {session.hex()} has just ended")
        if time.monotonic() > given_up:
            raise UnavailableError(
                f"the recorder of session {session.hex()} does not answer: if Ctrl-Z stopped it, type fg there"
            )
        (folder / "wanted").write_text(what)
        time.sleep(LOOK_S)
    return session, True


def word(file: Path) -> str:
    """What a file says; a word that is being written counts as none."""
    try:
        return file.read_text().strip()
    except (OSError, UnicodeDecodeError):
        return ""
