"""Names that others give their files, made fit for a folder here."""

import re
import unicodedata
from collections.abc import Iterator
from typing import Final

NAME_BYTES_MAX: Final = 200
"""Filesystems take 255; a number may follow."""
NAMELESS: Final = "file"
_RESERVED: Final = re.compile(r"(?i)(con|prn|aux|nul|com[0-9¹²³]|lpt[0-9¹²³])(?=\.|$)")
"""Devices of Windows, whatever follows the dot: the folder may be on a stick or a share."""


def clean(name: str) -> str:
    """A name as one component that shows, starts nothing and fits everywhere; what is clean stays as it is."""
    name = unicodedata.normalize("NFC", name.encode(errors="replace").decode())
    name = re.split(r"[/\\]", name.rstrip("/\\ "))[-1]
    # Controls have no picture, and marks of direction let `exe.txt` look like `txt.exe`.
    name = "".join(
        " " if one in "\t\n\r" else one for one in name if one in "\t\n\r" or unicodedata.category(one)[0] != "C"
    )
    name = re.sub(r'[<>:"|?*]', "_", name).strip().lstrip(".- ").rstrip(". ")
    name = _RESERVED.sub(r"\1_", name, count=1) if _RESERVED.match(name) else name
    stem, dot, ending = name.rpartition(".")
    if not stem or len(ending.encode()) > NAME_BYTES_MAX // 4:
        stem, dot, ending = name, "", ""
    room = NAME_BYTES_MAX - len((dot + ending).encode())
    return (stem.encode()[:room].decode(errors="ignore").rstrip(". ") + dot + ending) or NAMELESS


def free_names(name: str) -> Iterator[str]:
    """A clean name, and what to take in its place while there is such a file: `a.txt`, `a (1).txt`, …"""
    yield name
    stem, dot, ending = name.rpartition(".")
    if not stem:
        stem, dot, ending = name, "", ""
    number = 0
    while True:
        number += 1
        yield f"{stem} ({number}){dot}{ending}"
