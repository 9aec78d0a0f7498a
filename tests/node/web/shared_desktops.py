"""A shared desktop and its guest, as the daemon lists them for the web UI."""

from typing import Any

from pipeline.proofs.rights import RIGHT_NAMES

GUEST = {"node": "ab" * 32, "since": 1_798_031_258_000, "watches": False, "ms": 321, "signed": 7}
LISTED = {"node": "ab" * 32, "name": "Bob", "state": "admitted", "watches": False, "rights": [], "once": []}
DESK: dict[str, Any] = {
    "session": "cd" * 32,
    "answers": True,
    "since": 1_798_031_258_000,
    "display": ":1<b>",
    "guests": [GUEST],
    "asks": [{"node": "ab" * 32, "right": "keyboard", "at": 1}],
    "allowed": ["mouse", "upload", "sound"],
    "once": ["mouse"],
    "possible": [one for one in RIGHT_NAMES if one != "copy"],
    "invitations": [],
    "missing": "the screen <i>is off",
    "sound": False,
    "files": "/srv/files/<u>",
    "policy": ["They never get: copy."],
}
