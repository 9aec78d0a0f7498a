"""File arguments of `verify`, `extract` and `export`: proof pages, missing bundles and misleading extensions."""

import binascii
import contextlib
import os
import re
from base64 import b64decode
from collections.abc import Iterator
from dataclasses import dataclass
from pathlib import Path
from typing import Final

from node.config import Home
from node.console import Console
from node.exits import UnavailableError
from node.input_files import map_input
from node.sessions.id_prefix import is_id_prefix
from node.sessions.proof_page import EMBEDDED_BYTES_MAX
from pipeline.proofs.archive import VERSION_NAME

_DOCTYPE: Final = b"<!doctype html>"
_EMBEDDED: Final = re.compile(rb'<template id="carried">([^<]*)')
_EXTENSIONS: Final = {
    "a tar archive": ".tar",
    "an MP4 file": ".mp4 .m4a .m4v .mov",
    "JSON Lines text": ".jsonl .json .txt",
    "other": ".html .htm .pdf .csv .zip .gz .tgz .xz .zst .7z .webm .mkv .avi .gif .mp3 .wav .ogg .opus .flac",
}
"""Well-known file name extensions by format. The first is the one to suggest."""


@dataclass(frozen=True, slots=True)
class BundleFile:
    """The content of a file that was given as a proof bundle."""

    data: memoryview
    """The file's bytes, or those of the embedded bundle if the file is a proof page."""
    is_page: bool
    is_blank_page: bool = False
    """Whether the file is a verification page without a bundle, as `export --page` writes it."""

    def problem(self) -> str | None:
        """Return a phrase that explains why the file is not a bundle, or None if it starts like one."""
        if self.is_blank_page:
            return "is a verification page that contains no proof bundle: name the tar file that came with it"
        if bytes(self.data[: len(VERSION_NAME)]) == VERSION_NAME.encode():
            return None
        if self.is_page:
            return "is a proof page whose bundle is incomplete or damaged: ask for a new copy"
        return "is not a proof bundle, or it was compressed, repacked or damaged"


@contextlib.contextmanager
def open_bundle_file(name: str) -> Iterator[BundleFile]:
    """Open a bundle, or a page that `export --in-page` wrote. Raise UnavailableError if the file cannot be read."""
    with map_input(name) as view:
        encoded = _embedded_text(view)
        if encoded is None:
            yield BundleFile(view, is_page=False)
            return
        try:
            data = b64decode(encoded)
        except binascii.Error:
            data = b""
        yield BundleFile(memoryview(data), is_page=True, is_blank_page=not encoded)


def _embedded_text(view: memoryview) -> bytes | None:
    """Return the base64 text of the bundle in a proof page, or None if the file is not such a page."""
    if bytes(view[: len(_DOCTYPE)]).lower() != _DOCTYPE:
        return None
    found = _EMBEDDED.search(view, 0, 2 * EMBEDDED_BYTES_MAX)  # enough for the page and the base64 overhead
    return None if found is None else bytes(found[1])


def check_bundle_exists(name: str, home: Home) -> None:
    """Raise UnavailableError if `name` can only be a missing bundle, because there is no data directory.

    Without this check, an auditor who mistypes a file name would be advised to run `init`.
    """
    if is_id_prefix(name):
        return
    try:
        home.check()
    except UnavailableError:
        problem = "is not a regular file" if os.path.exists(name) else "does not exist"
        raise UnavailableError(f"{name} {problem}: name a bundle file or a local session") from None


def warn_if_misnamed(console: Console, name: str, written: str, advice: str = "") -> None:
    """Warn if a file's extension belongs to a format other than `written`, which is a key of `_EXTENSIONS`."""
    suffix = Path(name).suffix.lower()
    if any(suffix in extensions.split() for kind, extensions in _EXTENSIONS.items() if kind != written):
        advice = advice or f"rename it to end in {_EXTENSIONS[written].split()[0]}"
        console.warn(f"{name} is {written}, although its name ends in {suffix}: {advice}")
