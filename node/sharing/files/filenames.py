"""Sanitises untrusted file names for use in a local directory."""

import re
import unicodedata
from collections.abc import Iterator
from typing import Final

NAME_BYTES_MAX: Final = 200
"""Filesystems allow 255 bytes. The rest is left for a numeric suffix."""
NAMELESS: Final = "file"
_RESERVED: Final = re.compile(r"(?i)(con|prn|aux|nul|com[0-9¹²³]|lpt[0-9¹²³])(?=\.|$)")
"""Windows device names, with any extension. The directory may be on a USB stick or a network share."""


def clean(name: str) -> str:
    """Reduce a name to one portable path component, neither hidden nor option-like. A clean name is unchanged."""
    name = unicodedata.normalize("NFC", name.encode(errors="replace").decode())
    name = re.split(r"[/\\]", name.rstrip("/\\ "))[-1]
    # Control characters are invisible, and direction marks can make `exe.txt` look like `txt.exe`.
    name = "".join(
        " " if character in "\t\n\r" else character
        for character in name
        if character in "\t\n\r" or unicodedata.category(character)[0] != "C"
    )
    name = re.sub(r'[<>:"|?*]', "_", name).strip().lstrip(".- ").rstrip(". ")
    name = _RESERVED.sub(r"\1_", name, count=1) if _RESERVED.match(name) else name
    stem, dot, ending = name.rpartition(".")
    if not stem or len(ending.encode()) > NAME_BYTES_MAX // 4:
        stem = name
        dot = ""
        ending = ""
    room = NAME_BYTES_MAX - len((dot + ending).encode())
    return (stem.encode()[:room].decode(errors="ignore").rstrip(". ") + dot + ending) or NAMELESS


def free_names(name: str, *, has_extension: bool = True) -> Iterator[str]:
    """Yield a clean name, then alternatives for use if it is taken: `a.txt`, `a (1).txt`, …"""
    yield name
    stem, dot, ending = name.rpartition(".")
    if not (stem and has_extension):
        stem = name
        dot = ""
        ending = ""
    number = 0
    while True:
        number += 1
        yield f"{stem} ({number}){dot}{ending}"
