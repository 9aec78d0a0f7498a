"""The device that made an unattended visit, as a note in the session's signed manifest names it."""

import re
from pathlib import Path
from typing import Final

from consensus.encoding import MalformedError
from consensus.records import pack
from pipeline.proofs.wording import DEVICE_NOTE_START, Published
from pipeline.sealing.participants import load_notes

_AFTER: Final = "”, which signed in with "
_INCIDENT: Final = rb"\xa4av\x01bat\x1b.{8}dwhat(?:\x78.|\x79..)"
"""The canonical encoding of an `Incident` up to its text. Searching for it is many times faster than decoding."""
_NOTE: Final = re.compile(
    rb"%b%b([^\x00-\x1f]+)%b" % (_INCIDENT, DEVICE_NOTE_START.encode(), _AFTER.encode()), re.DOTALL
)


def device_note(name: str, factor: str) -> Published:
    """Return the note that names a device. Stored manifests depend on its wording."""
    return Published(f"{DEVICE_NOTE_START}{name}{_AFTER}{factor}")


def device_in(manifest: bytes | None) -> str | None:
    """Return the device that an encoded manifest names, if any."""
    match = _NOTE.search(manifest or b"")
    return match[1].decode(errors="replace") if match else None


def device_of_open_session(journals: Path) -> str | None:
    """Return the device of a session that has no manifest yet."""
    try:
        return device_in(b"".join(map(pack, load_notes(journals))))
    except (OSError, MalformedError):  # closing the session reports this damage
        return None
