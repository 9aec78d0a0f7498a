"""The searchable part of an audit trail: guests, files, applications, window titles and chat."""

import json
from collections.abc import Iterable, Iterator, Mapping
from typing import Any, Final

from node.search.index_files import SearchEntry

REPEAT_MS: Final = 60_000
"""The same text is indexed at most once in this time, because focus changes and opened files repeat constantly."""
_FIELDS: Final[Mapping[str, tuple[tuple[str, str], ...]]] = {
    # By kind of event: the kind of each entry, and the field that holds its text.
    "focus": (("application", "class"), ("window", "title")),
    "program": (("application", "name"),),
    "file": (("file", "path"),),
    **dict.fromkeys(("upload", "download", "refused", "paste", "copy"), (("file", "name"),)),
    "chat": (("chat", "text"),),
}


def audit_entries(chunks: Iterable[bytes], zero: int) -> Iterator[SearchEntry]:
    """Yield the entries of a trail in order. Their positions count from the time `zero`."""
    names = dict[str, str]()
    indexed_at = dict[tuple[str, ...], int]()
    for event in _events(chunks):
        ms = max(0, event["t"] - zero)
        guest = "" if event.get("node") in {None, "owner"} else event["node"]
        if event["k"] == "name":
            names[guest] = event["name"]
        texts = [(kind, event[field]) for kind, field in _FIELDS.get(event["k"], ()) if event.get(field)]
        for kind, text in [("guest", "")] if event["k"] in {"guest", "name"} else texts:
            entry = SearchEntry(ms, kind, text, guest, names.get(guest, ""))
            if ms - indexed_at.get(entry[1:], -REPEAT_MS) >= REPEAT_MS:
                indexed_at[entry[1:]] = ms
                yield entry


def _events(chunks: Iterable[bytes]) -> Iterator[dict[str, Any]]:
    rest = b""
    for chunk in chunks:
        *lines, rest = (rest + chunk).split(b"\n")
        for line in lines:
            try:
                yield json.loads(line)
            except ValueError:
                continue  # a crash can cut a line short, and the manifest lists that gap
