"""Takeover of a display: the newest session that shares it continues, and older ones are ended and sealed normally."""

import os
from contextlib import suppress
from pathlib import Path
from typing import Final

from consensus.ids import SessionId
from node.exits import explain_os_errors
from node.home.data_directory import Home
from node.sessions.recording.journal_lock import is_recording
from node.sessions.recording.pause_control import END, read_word
from node.sharing.protocol import GUESTS

_REPLACED: Final = "replaced"
"""Stands in for the name of the display that a session has lost."""


def take_over_display(home: Home, folder: Path, display: str, *, alone: bool = False) -> list[SessionId]:
    """End this node's other sessions that share `display`, or with `alone` any display. Return their IDs.

    Raises UnavailableError if one cannot be ended, because its guests would go on watching.
    """
    display = display.removesuffix(".0")
    ended = list[SessionId]()
    (folder / "display").write_text(display, encoding="utf-8")
    for other in home.journals.directories():
        if other == folder or not os.path.exists(other / GUESTS) or not is_recording(other):
            continue
        if alone or read_word(other / "display") == display:
            with explain_os_errors(f"session {other.name[:12]} cannot be ended"), suppress(FileNotFoundError):
                (other / "display").write_text(_REPLACED, encoding="utf-8")
                (other / "wanted").write_text(END, encoding="utf-8")
                ended.append(SessionId(bytes.fromhex(other.name)))
    return ended


def takeover_reason(folder: Path) -> str:
    """Return what to tell the guests of a session that a newer one has ended, or else an empty string."""
    return "a newer session or visit has taken its place" if read_word(folder / "display") == _REPLACED else ""
