"""File arguments of `verify`, `extract` and `export`: packed or missing bundles, and misleading extensions."""

import contextlib
import os
from collections.abc import Iterator
from pathlib import Path
from typing import Final

from node.config import Home
from node.console import Console
from node.exits import UnavailableError, reason
from node.input_files import map_input
from node.sessions.id_prefix import is_id_prefix
from pipeline.proofs.archive import VERSION_NAME
from pipeline.proofs.packaging import EMPTY_PAGE, Unpacked, name_beside, unpack_bundle

_EXTENSIONS: Final = {
    "a tar archive": ".tar",
    "an MP4 file": ".mp4 .m4a .m4v .mov",
    "JSON Lines text": ".jsonl .json .txt",
    "other": ".html .htm .pdf .csv .zip .gz .tgz .xz .zst .7z .webm .mkv .avi .gif .mp3 .wav .ogg .opus .flac",
}
"""Well-known file name extensions by format. The first is the one to suggest."""


@contextlib.contextmanager
def open_bundle_file(name: str) -> Iterator[tuple[str, Unpacked]]:
    """Open a bundle in any packaging, or the bundle beside a page. Yield the name of the file read, and its content.

    Raise UnavailableError if the file cannot be read or there is no space to unpack it.
    """
    with contextlib.ExitStack() as stack:
        view = stack.enter_context(map_input(name))
        found = _unpack(name, view)
        beside = name_beside(view) if found.problem == EMPTY_PAGE and not found.layers else None
        if beside and Path(beside).name == beside and os.path.isfile(path := Path(name).parent / beside):
            name = str(path)
            found = _unpack(name, stack.enter_context(map_input(name)))
        yield name, found


def _unpack(name: str, view: memoryview) -> Unpacked:
    try:
        return unpack_bundle(view)
    except OSError as error:
        raise UnavailableError(
            f"{name} cannot be unpacked in the temporary directory ({reason(error)}): set TMPDIR to one with more space"
        ) from error


def starts_as_bundle(file: Unpacked) -> bool:
    """Return whether a file's content starts with the name of a bundle's first file."""
    return bytes(file.data[: len(VERSION_NAME)]) == VERSION_NAME.encode()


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
