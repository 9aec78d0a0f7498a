"""The files that this node has written or signed and that others must still sign or send, in HOME/payrolls/passed.

Such a file travels by mail or by hand, so only the nodes that have handled it can remind their owners.
"""

import json
import os
import re
from pathlib import Path
from typing import Final, NotRequired, TypedDict

from node.control.schema import json_as
from node.files.failures import reporting_failure
from node.files.state_file import OnDamage, StateFile
from node.home.data_directory import Home
from pipeline import durable

UPGRADE: Final = "upgrade"
REVISION: Final = "revision"
NETWORK_NOTES: Final = (UPGRADE, REVISION)
"""The names of the notes on a proposal for the network, and on a network file that this node has yet to install.

Each other note is named by the ID of its last transaction.
"""
_NAME: Final = re.compile("|".join((*NETWORK_NOTES, "[0-9a-f]{64}")))


class PassedFile(TypedDict):
    """A file that collects signatures, as this node last saw it."""

    file: str
    group: str
    """The command that handles it: `treasury`, `wallet` or `network`."""
    signers: list[str]
    """The TRON addresses of those who have signed a transaction."""
    missing: list[str]
    """Those of the others who can."""
    noted: int
    expires: int
    changes_signers: NotRequired[bool]
    is_emergency: NotRequired[bool]


PASSED_FILE: Final = StateFile(
    "payrolls/passed/*", json_as(PassedFile), OnDamage.IGNORE, "you are not reminded of that file", is_transient=True
)


def note_passed(home: Home, name: str, passed: PassedFile) -> None:
    """Store or replace a note. A failure appears in `status`, because the file itself is written by now."""
    with reporting_failure(home.path, "passed-file", f"the reminder of {passed['file']} cannot be saved"):
        home.payrolls.mkdir(mode=0o700, exist_ok=True)
        _folder(home).mkdir(mode=0o700, exist_ok=True)
        durable.replace(_folder(home) / name, json.dumps(passed | {"file": os.path.abspath(passed["file"])}).encode())


def read_passed(home: Home) -> dict[str, PassedFile]:
    """Return the notes by name."""
    return {path.name: passed for path, passed in PASSED_FILE.read_all(_folder(home)) if _NAME.fullmatch(path.name)}


def forget_passed(home: Home, name: str) -> None:
    """Remove a note, if it exists. Raises OSError."""
    (_folder(home) / name).unlink(missing_ok=True)


def _folder(home: Home) -> Path:
    return home.payrolls / "passed"
